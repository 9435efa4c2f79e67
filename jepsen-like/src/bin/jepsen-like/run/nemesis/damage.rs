//! Damages the WAL of a member that is down.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::rng::Rng;
use crate::util::at_path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Flips a bit, at this position in the newest segment.
    Flip { permille: u64 },
    /// Truncates the newest segment.
    Cut { bytes: u64 },
}

impl Damage {
    pub fn random(rng: &mut Rng) -> Damage {
        if rng.percent(50) {
            Damage::Flip { permille: rng.below(1_000) }
        } else {
            Damage::Cut { bytes: 1 + rng.below(2_000) }
        }
    }

    /// Corrupts the WAL in a data directory and returns a description of the damage.
    pub fn apply(self, data: &Path) -> Result<String, String> {
        let path = newest(&data.join("member/wal"))?;
        let file = File::options().read(true).write(true).open(&path).map_err(at_path(&path))?;
        let bytes = std::fs::read(&path).map_err(at_path(&path))?;
        // etcd preallocates segments, which end with zeros.
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        match self {
            Damage::Flip { permille } => {
                let at = used * permille / 1_000;
                let byte = bytes.get(at as usize).copied().unwrap_or(0);
                file.write_all_at(&[byte ^ 4], at).map_err(at_path(&path))?;
                Ok(format!("a bit of byte {at} of {used} of {name} flipped"))
            }
            Damage::Cut { bytes } => {
                let len = used.saturating_sub(bytes);
                file.set_len(len).map_err(at_path(&path))?;
                Ok(format!("{name} cut from {used} to {len} bytes"))
            }
        }
    }
}

fn newest(folder: &Path) -> Result<PathBuf, String> {
    let entries = std::fs::read_dir(folder).map_err(at_path(folder))?;
    let segments = entries.flatten().map(|entry| entry.path());
    let newest = segments.filter(|path| path.extension().is_some_and(|end| end == "wal")).max();
    newest.ok_or_else(|| format!("{}: no segment found", folder.display()))
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Damage::Flip { .. } => f.write_str("flip a bit of its log"),
            Damage::Cut { bytes } => write!(f, "take the last {bytes} bytes of its log away"),
        }
    }
}
