//! The files of a package, in memory. Their tar file is sorted, belongs to root and has one time, so that equal files
//! give equal bytes.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, EntryType, Header};

use super::read;
use crate::Failure;

#[derive(Default)]
pub struct Tree(BTreeMap<String, Entry>);

struct Entry {
    mode: u32,
    /// The content of a file; `None` for a folder.
    data: Option<Vec<u8>>,
}

impl Tree {
    pub fn folder(&mut self, path: &str, mode: u32) {
        self.add_parents(path);
        self.0.insert(path.to_owned(), Entry { mode, data: None });
    }

    pub fn file(&mut self, path: &str, mode: u32, data: impl Into<Vec<u8>>) {
        self.add_parents(path);
        self.0.insert(path.to_owned(), Entry { mode, data: Some(data.into()) });
    }

    fn add_parents(&mut self, path: &str) {
        for (end, _) in path.match_indices('/') {
            self.0.entry(path[..end].to_owned()).or_insert(Entry { mode: 0o755, data: None });
        }
    }

    /// Copies a file, or a folder with everything in it. Links are followed.
    pub fn copy(&mut self, path: &str, from: &Path) -> Result<(), Failure> {
        if !from.is_dir() {
            self.file(path, 0o644, read(from)?);
            return Ok(());
        }
        for entry in std::fs::read_dir(from)? {
            let name = entry?.file_name();
            self.copy(&format!("{path}/{}", name.to_string_lossy()), &from.join(&name))?;
        }
        Ok(())
    }

    /// Replaces the text of each Markdown file with `edit(path, text)`.
    pub fn edit_markdown(&mut self, edit: impl Fn(&str, &str) -> String) {
        for (path, entry) in &mut self.0 {
            if let Some(data) = entry.data.as_mut().filter(|_| path.ends_with(".md")) {
                let text = edit(path, &String::from_utf8_lossy(data));
                *data = text.into_bytes();
            }
        }
    }

    /// The size of all files in bytes.
    pub fn size(&self) -> usize {
        self.0.values().filter_map(|entry| entry.data.as_ref()).map(Vec::len).sum()
    }

    /// `before` is put in front of every path.
    pub fn tar(&self, before: &str, time: u64) -> Result<Vec<u8>, Failure> {
        let mut tar = Builder::new(Vec::new());
        for (path, Entry { mode, data }) in &self.0 {
            let (kind, end) = match data {
                Some(_) => (EntryType::Regular, ""),
                None => (EntryType::Directory, "/"),
            };
            let path = format!("{before}{path}{end}");
            let data = data.as_deref().unwrap_or_default();
            let mut header = Header::new_gnu();
            // `set_path` would drop the `./` that Debian's packages begin their paths with.
            let name = &mut header.as_old_mut().name;
            let name =
                name.get_mut(..path.len()).ok_or_else(|| Failure::new(format!("{path} is too long")))?;
            name.copy_from_slice(path.as_bytes());
            header.set_entry_type(kind);
            header.set_mode(*mode);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(time);
            header.set_size(data.len() as u64);
            header.set_cksum();
            tar.append(&header, data)?;
        }
        Ok(tar.into_inner()?)
    }
}

/// Compresses without a time or a name.
pub fn gzip(bytes: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}
