//! Inspects a backend file for `etcdutl`: hashes its rows as stored, and loads its state.
use super::{Damage, Loaded, Loading, Sink, Walk};
use crate::{SeededBugs, crc32c, store::parse_revision};

#[derive(Clone, Debug)]
pub struct Inspected {
    /// CRC-32C over all buckets and rows.
    pub hash: u32,
    /// The revision of the last change, 0 if there is none.
    pub revision: i64,
    /// The size of all pages in bytes, including free pages.
    pub size: u64,
    /// The file has buckets or metadata that this server does not know.
    pub has_unknown_data: bool,
    pub loaded: Loaded,
}

#[derive(Debug)]
pub struct Inspecting {
    hash: u32,
    revision: i64,
    in_keys: bool,
    has_unknown_data: bool,
    loading: Loading,
}

impl Sink for Inspecting {
    fn enter(&mut self, bucket: &[u8]) -> bool {
        self.hash = crc32c::chain(self.hash, bucket);
        self.in_keys = bucket == b"key";
        self.has_unknown_data |= !self.loading.enter(bucket);
        true
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        self.note(key, value);
        self.loading.row(key, value)
    }

    fn row_at(&mut self, key: &[u8], value: &[u8], offset: u64) -> Result<(), &'static str> {
        self.note(key, value);
        self.loading.row_at(key, value, offset)
    }
}

impl AsMut<Loading> for Inspecting {
    fn as_mut(&mut self) -> &mut Loading {
        &mut self.loading
    }
}

impl Inspecting {
    fn note(&mut self, key: &[u8], value: &[u8]) {
        self.hash = crc32c::chain(crc32c::chain(self.hash, key), value);
        if self.in_keys
            && let Some(((main, _), _)) = parse_revision(key)
        {
            self.revision = main;
        }
    }
}

pub type Inspector = Walk<Inspecting>;

impl Inspector {
    pub fn new(file_len: u64) -> Inspector {
        let loading = Loading::new(file_len, SeededBugs::NONE);
        let inspecting =
            Inspecting { hash: 0, revision: 0, in_keys: false, has_unknown_data: false, loading };
        Walk::through(file_len, inspecting)
    }

    pub fn finish(self) -> Result<Inspected, Damage> {
        let size = self.size();
        let Inspecting { hash, revision, has_unknown_data, loading, .. } = self.into_sink()?;
        let has_unknown_data = has_unknown_data || loading.has_unknown_data();
        let loaded = loading.finish().map_err(|why| Damage { page: 0, why })?;
        Ok(Inspected { hash, revision, size, has_unknown_data, loaded })
    }
}
