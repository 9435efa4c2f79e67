//! Detects a directory whose file system is in /etc/fstab but not mounted.
use detcd_archive::StoreError;
use std::{
    fs,
    path::{Path, PathBuf},
};

fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.map(|line| line.split_ascii_whitespace().collect())
}

/// See getmntent(3).
fn unescape(field: &str) -> PathBuf {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn missing_mount(root: &Path, fstab: &str, mountinfo: impl FnOnce() -> Option<String>) -> Option<PathBuf> {
    let resolved = resolve(root);
    let (point, options) = rows(fstab)
        .filter_map(|row| Some((unescape(row.get(1)?), row.get(3).copied().unwrap_or_default())))
        // Other mount points are not resolved, because they may hang.
        .filter(|(point, _)| {
            point.parent().is_some() && (root.starts_with(point) || resolved.starts_with(point))
        })
        .map(|(point, options)| (resolve(&point), options))
        .filter(|(point, _)| resolved.starts_with(point))
        .max()?;
    let mountinfo = mountinfo()?;
    let mounts: Vec<[&str; 5]> = rows(&mountinfo).filter_map(|row| row.first_chunk().copied()).collect();
    let may_share_device = options.contains("bind") || options.contains("subvol");
    let is_mounted = mounts.iter().any(|&[_, parent, device, _, target]| {
        let target = unescape(target);
        // systemd's ReadWritePaths= binds a bare mount point onto itself.
        let is_self_bind = || mounts.iter().any(|mount| mount[0] == parent && mount[2] == device);
        target.starts_with(&point) && resolved.starts_with(&target) && (may_share_device || !is_self_bind())
    });
    (!is_mounted).then_some(point)
}

/// Passes if either table is unavailable, as in most containers.
pub fn require_mounted(root: &Path) -> Result<(), StoreError> {
    let read = |path| fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    match read("/etc/fstab").and_then(|fstab| missing_mount(root, &fstab, detcd_platform::mount_table)) {
        Some(point) => Err(StoreError::Failed(format!(
            "{} is in /etc/fstab but is not mounted: mount it to reach the archive in {}",
            point.display(),
            root.display()
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_under_a_missing_mount_is_refused() {
        let fstab =
            "/dev/a / ext4\n\n#nas:/ /old nfs\nnas:/ /my\\040nas/ nfs nofail\r\n/dev/a /sub btrfs subvol=sub";
        for (root, mount, is_missing) in [
            ("/my nas/etcd", "", true),
            ("/my nas", "2 1 8:1 /my\\040nas /my\\040nas", true),
            ("/my nas/etcd", "2 1 0:9 / /my\\040nas", false),
            ("/my nas/etcd", "2 1 0:9 / /my\\040nas/etcd", false),
            ("/my nas2", "", false),
            ("/old", "", false),
            ("/sub", "2 1 8:1 /sub /sub", false),
        ] {
            let missing = missing_mount(Path::new(root), fstab, || Some(format!("1 0 8:1 / /\n{mount}")));
            assert_eq!(missing.is_some(), is_missing, "{root} {mount}");
        }
    }
}
