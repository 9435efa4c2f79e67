//! Formatting for error messages: paths and sizes as in etcd, and shell quoting.
use std::{io, path::Path};

/// Formats an error as Go's `PathError` does: `open a.db: permission denied`.
pub fn format_path_error(operation: &str, path: &Path, error: &io::Error) -> String {
    let reason = match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_string(),
        io::ErrorKind::PermissionDenied => "permission denied".to_string(),
        _ => error.to_string(),
    };
    format!("{operation} {}: {reason}", path.display())
}

/// Quotes a word for a shell, so that a suggested command can be copied.
pub fn shell_quote(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/:.,_-[]".contains(letter);
    if word.chars().all(is_plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Formats a size in SI units, with one decimal place below ten: `999 B`, `1.0 kB`, `20 kB`, `2.1 GB`.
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
