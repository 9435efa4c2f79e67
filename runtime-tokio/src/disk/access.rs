//! Permission checks on an existing data directory. Like etcd, this warns of a mode other than 0700 and does not change
//! it: the volume may belong to a group, or a backup may read it.
use std::{
    fs, io,
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

pub const PRIVATE_DIR_MODE: u32 = 0o700;

/// A member's directories in the order in which etcd checks them, each with etcd's error message.
const CHECKED_DIRS: [(&str, &str); 4] = [
    ("", "cannot access data directory"),
    ("member", "cannot access member directory"),
    ("member/snap", "cannot access snapshot directory"),
    ("member/wal", "cannot write to WAL directory"),
];

/// Warns about directories whose mode is not 0700. Fails if this process cannot write to a directory.
pub fn check(root: &Path) -> io::Result<()> {
    for (name, error_prefix) in CHECKED_DIRS {
        let dir = if name.is_empty() { root.to_path_buf() } else { root.join(name) };
        let Ok(metadata) = fs::metadata(&dir) else { continue };
        let mode = metadata.permissions().mode();
        if mode & 0o777 != PRIVATE_DIR_MODE {
            let error = format!(
                "directory {:?} exist, but the permission is {:?}. The recommended permission is \"-rwx------\" to \
                 prevent possible unprivileged access to the data",
                dir,
                format_mode(mode)
            );
            tracing::warn!(error, "check file permission");
        }
        check_writable(&dir)
            .map_err(|error| io::Error::new(error.kind(), format!("{error_prefix}: {error}")))?;
    }
    Ok(())
}

/// Writes and removes a file: the mode alone does not tell whether this process may write.
fn check_writable(dir: &Path) -> io::Result<()> {
    let path = dir.join(".touch");
    let created = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
    match created.and_then(|_| fs::remove_file(&path)) {
        // Another starting process removed the probe file first.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // A member with a full disk starts anyway and waits for space.
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            Ok(())
        }
        result => result.map_err(super::with_path(&path)),
    }
}

/// Formats a directory's mode as Go does: `dgrwxrwxr-x`.
fn format_mode(mode: u32) -> String {
    let special = [(0o4000, 'u'), (0o2000, 'g'), (0o1000, 't')];
    let special = special.into_iter().filter(|(bit, _)| mode & bit != 0).map(|(_, letter)| letter);
    let plain = (0..9).map(|at| if mode & (0o400 >> at) != 0 { ['r', 'w', 'x'][at % 3] } else { '-' });
    std::iter::once('d').chain(special).chain(plain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_test_cluster::TempDir;

    #[test]
    fn modes_are_shown_as_go_shows_them() {
        for (mode, text) in [
            (0o40_700, "drwx------"),
            (0o42_775, "dgrwxrwxr-x"),
            (0o41_777, "dtrwxrwxrwx"),
            (0o47_005, "dugt------r-x"),
        ] {
            assert_eq!(format_mode(mode), text);
        }
    }

    #[test]
    fn a_check_keeps_the_mode_and_leaves_no_file() {
        let dir = TempDir::new("access");
        for mode in [0o755, 0o2775, 0o700] {
            fs::set_permissions(dir.path(), fs::Permissions::from_mode(mode)).unwrap();
            check(dir.path()).unwrap();
            let now = fs::metadata(dir.path()).unwrap().permissions().mode();
            assert_eq!(now & 0o7777, mode);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        fs::write(dir.path().join("member"), "a file").unwrap();
        let error = check(dir.path()).unwrap_err().to_string();
        assert!(error.starts_with("cannot access member directory: "), "{error}");
    }
}
