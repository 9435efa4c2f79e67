//! Sizes in bytes as etcd prints them.

/// Decimal units with one decimal below ten: `999 B`, `1.0 kB`, `20 kB`, `2.1 GB`.
pub fn human_size(bytes: impl TryInto<i64>) -> String {
    const UNITS: &[&str] = &["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let bytes = bytes.try_into().unwrap_or(i64::MAX) as u64;
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = (bytes.ilog(1000)) as usize;
    let tenths = (bytes as f64 / 1000f64.powi(power as i32) * 10.0 + 0.5).floor();
    let value = tenths / 10.0;
    let decimals = usize::from(value < 10.0);
    format!("{value:.decimals$} {}", UNITS[power])
}
