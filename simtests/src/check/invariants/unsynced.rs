//! Describes the unsynced part of a member's WAL, for violation messages.
use detcd_runtime_sim::disk::DiskContents;
use detcd_testkit::wal::FOLDER;
use std::collections::BTreeMap;

/// Returns `(not synced: the name 1.wal, 120 bytes of 2.wal)`, or `(no write waits for a sync)`.
pub fn unsynced(disk: &DiskContents) -> String {
    let durable: BTreeMap<&str, usize> =
        disk.durable(FOLDER).map(|(name, bytes)| (name, bytes.len())).collect();
    let short = |name: &str| name.rsplit('/').next().unwrap_or_default().to_owned();
    let missing = disk.cached(FOLDER).filter_map(|(name, cached)| match durable.get(name) {
        None => Some(format!("the name {}", short(name))),
        Some(&bytes) if bytes < cached.len() => {
            Some(format!("{} bytes of {}", cached.len() - bytes, short(name)))
        }
        Some(_) => None,
    });
    let missing: Vec<String> = missing.collect();
    if missing.is_empty() {
        return "(no write waits for a sync)".to_owned();
    }
    format!("(not synced: {})", missing.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn unsynced_names_and_bytes_are_listed() {
        let mut disk = DiskContents::default();
        assert_eq!(unsynced(&disk), "(no write waits for a sync)");
        let file = disk.open(&format!("{FOLDER}/1.wal"));
        assert_eq!(unsynced(&disk), "(not synced: the name 1.wal)");
        disk.sync_dir(FOLDER);
        disk.append(file, Bytes::from_static(b"entry"));
        disk.appended(file);
        assert_eq!(unsynced(&disk), "(not synced: 5 bytes of 1.wal)");
    }
}
