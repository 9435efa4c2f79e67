//! Errors of file operations.

use std::io;
use std::path::Path;

/// Formats an error as Go's `PathError` does: `open a.db: permission denied`.
pub fn describe(doing: &str, path: &Path, error: &io::Error) -> String {
    let why = match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_string(),
        io::ErrorKind::PermissionDenied => "permission denied".to_string(),
        _ => error.to_string(),
    };
    format!("{doing} {}: {why}", path.display())
}
