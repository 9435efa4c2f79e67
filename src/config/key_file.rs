//! The file with the archive's encryption keys.
use super::document;
use detcd_archive_stores::{KeySource, Keys};
use detcd_runtime_tokio::process::reload::{Reload, Reloadable};
use std::{fmt, fs::File, io::Read as _, path::Path, sync::Arc};

/// Stops a read of the wrong file, such as a snapshot or /dev/urandom.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub struct KeyFile {
    name: String,
    keys: Reloadable<Keys, String>,
}

impl KeyFile {
    /// None for an empty path, which is how an empty variable arrives.
    pub fn open(path: &Path) -> Result<Option<Arc<KeyFile>>, String> {
        let (name, path) = (path.to_string_lossy().escape_debug().to_string(), path.to_owned());
        if name.is_empty() {
            return Ok(None);
        }
        if name.contains("AGE-SECRET-KEY-") {
            return Err("expected the name of a file, not the key itself".to_owned());
        }
        let keys = Reloadable::open(vec![path.clone()], move || read(&path));
        Ok(Some(Arc::new(KeyFile { keys: keys.map_err(|why| format!("{name}: {why}"))?, name })))
    }
}

fn read(path: &Path) -> Result<Keys, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err("the file is too large for a key file".to_owned());
    }
    if bytes.starts_with(b"age-encryption.org/") || bytes.starts_with(b"-----BEGIN AGE") {
        return Err("the file is itself encrypted; decrypt it with `age --decrypt`".to_owned());
    }
    document::decode(&bytes).map_err(|problem| format!("line {}: {}", problem.line, problem.why))?.parse()
}

impl KeySource for KeyFile {
    fn current(&self) -> Arc<Keys> {
        self.keys.current()
    }
}

impl Reload for KeyFile {
    fn reload(&self, is_forced: bool) {
        self.keys.reload_and_log(is_forced, &format!("the archive's keys in {self}"));
    }
}

impl fmt::Display for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
