//! The files of one member's recording.
use crate::report::files::{error_at, list};
use bytes::Bytes;
use detcd_driver::recorder::{GroupHeader, TurnGroup, UnreadableRecording, is_file_name, read_header};
use std::{
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
};

/// An upper bound on the size of a file's header.
const HEADER_BYTES_MAX: u64 = 4096;

pub struct Folder {
    /// The files of the newest member in the directory, oldest first.
    pub files: Vec<(PathBuf, GroupHeader)>,
    /// Files without a turn, as a power failure can leave them.
    pub short: Vec<PathBuf>,
    /// Files whose header is damaged.
    pub damaged: Vec<PathBuf>,
    /// Files of an earlier member, or of a version with another layout.
    pub others: Vec<PathBuf>,
}

/// Whether the path names a recording, rather than a token or a saved failure.
pub fn is_recording(path: &Path) -> bool {
    path.is_dir() || path.file_name().and_then(|name| name.to_str()).is_some_and(is_file_name)
}

impl Folder {
    /// Reads the file headers. `path` is a directory that `etcd --record` wrote, or one of its files.
    pub fn open(path: &Path) -> Result<Folder, String> {
        let mut paths = vec![path.to_owned()];
        if path.is_dir() {
            paths = list(path)?;
            paths.retain(|path| path.is_file() && is_recording(path));
        }
        let (mut files, mut short) = (Vec::<(PathBuf, GroupHeader)>::new(), Vec::new());
        let (mut others, mut damaged, mut refused) = (Vec::new(), Vec::new(), None);
        for path in paths {
            let mut bytes = Vec::new();
            let read = File::open(&path).and_then(|file| file.take(HEADER_BYTES_MAX).read_to_end(&mut bytes));
            read.map_err(|error| error_at(&path, error))?;
            match read_header(&bytes.into()) {
                Ok((head, _)) => files.push((path, head)),
                Err(UnreadableRecording::Truncated) => short.push(path),
                Err(why @ UnreadableRecording::UnsupportedLayout { .. }) => {
                    refused = Some(error_at(&path, why));
                    others.push(path);
                }
                Err(why @ UnreadableRecording::Damaged) => {
                    refused = Some(error_at(&path, why));
                    damaged.push(path);
                }
                Err(why) => return Err(error_at(&path, why)),
            }
        }
        let Some(member) = files.last().map(|(_, head)| head.member) else {
            return Err(
                refused.unwrap_or_else(|| error_at(path, "there is no recording of a member with a turn"))
            );
        };
        // A replaced member has another ID and the same directory.
        let (files, earlier): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|(_, head)| head.member == member);
        others.extend(earlier.into_iter().map(|(path, _)| path));
        Ok(Folder { files, short, damaged, others })
    }

    /// Reads a whole file. The outer error is an I/O error; the inner error means that the content is unreadable.
    pub fn group(path: &Path) -> Result<Result<TurnGroup, UnreadableRecording>, String> {
        let bytes = fs::read(path).map_err(|error| error_at(path, error))?;
        Ok(TurnGroup::read(&Bytes::from(bytes)))
    }
}
