//! Inspects a backend file for `etcdutl`: hashes its rows as stored, and loads its state.
use super::{Damage, LoadedState, PageWalker, RowSink, StateBuilder};
use crate::{SeededBugs, crc32c, store::parse_revision};

#[derive(Clone, Debug)]
pub struct Inspection {
    /// CRC-32C over all buckets and rows.
    pub hash: u32,
    /// The revision of the last change, 0 if there is none.
    pub revision: i64,
    /// The size of all pages in bytes, including free pages.
    pub size: u64,
    /// The file has buckets or metadata that this server does not know.
    pub has_unknown_data: bool,
    pub loaded: LoadedState,
}

#[derive(Debug)]
pub struct InspectSink {
    hash: u32,
    revision: i64,
    in_key_bucket: bool,
    has_unknown_data: bool,
    builder: StateBuilder,
}

impl RowSink for InspectSink {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        self.hash = crc32c::chain(self.hash, bucket);
        self.in_key_bucket = bucket == b"key";
        self.has_unknown_data |= !self.builder.enter_bucket(bucket);
        true
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        self.hash_row(key, value);
        self.builder.visit_row(key, value)
    }

    fn visit_row_at(&mut self, key: &[u8], value: &[u8], offset: u64) -> Result<(), &'static str> {
        self.hash_row(key, value);
        self.builder.visit_row_at(key, value, offset)
    }
}

impl AsMut<StateBuilder> for InspectSink {
    fn as_mut(&mut self) -> &mut StateBuilder {
        &mut self.builder
    }
}

impl InspectSink {
    fn hash_row(&mut self, key: &[u8], value: &[u8]) {
        self.hash = crc32c::chain(crc32c::chain(self.hash, key), value);
        if self.in_key_bucket
            && let Some(((main, _), _)) = parse_revision(key)
        {
            self.revision = main;
        }
    }
}

pub type Inspector = PageWalker<InspectSink>;

impl Inspector {
    pub fn new(file_len: u64) -> Inspector {
        let builder = StateBuilder::new(file_len, SeededBugs::NONE);
        let sink =
            InspectSink { hash: 0, revision: 0, in_key_bucket: false, has_unknown_data: false, builder };
        PageWalker::with_sink(file_len, sink)
    }

    pub fn finish(self) -> Result<Inspection, Damage> {
        let size = self.size();
        // Not simulated: finishing before the walk is complete.
        let InspectSink { hash, revision, has_unknown_data, builder, .. } = self.into_sink()?;
        let has_unknown_data = has_unknown_data || builder.has_unknown_data();
        let loaded = builder.finish().map_err(|reason| Damage { page: 0, reason })?;
        Ok(Inspection { hash, revision, size, has_unknown_data, loaded })
    }
}
