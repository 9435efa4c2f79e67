//! File operations whose errors name the path.
use std::{
    fmt::Display,
    fs, io,
    path::{Path, PathBuf},
};

pub fn error_at(path: &Path, error: impl Display) -> String {
    format!("{}: {error}", path.display())
}

pub fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| error_at(path, error))
}

pub fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    fs::write(path, content).map_err(|error| error_at(path, error))
}

pub fn create_folder(path: &Path) -> Result<(), String> {
    fs::create_dir_all(path).map_err(|error| error_at(path, error))
}

/// The paths in a directory, sorted.
pub fn list(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let paths: io::Result<Vec<PathBuf>> =
        fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths = paths.map_err(|error| error_at(folder, error))?;
    paths.sort();
    Ok(paths)
}
