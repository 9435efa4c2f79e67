//! Validates whole backends. The backends of a run share most keyspace rows, so each distinct row is loaded only once.
use detcd_core::{
    SeededBugs,
    checkpoint::{Damage, LogPosition, PageWalker, RowSink, StateBuilder},
    store::parse_revision,
};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Images {
    sound: SoundRows,
}

/// The values of the keyspace's rows that could be loaded, by revision and whether the row is a tombstone.
type SoundRows = BTreeMap<((i64, i64), bool), Vec<u8>>;

impl Images {
    /// The log position in an image, if the image is complete.
    pub fn position(&mut self, image: &[u8]) -> Result<LogPosition, String> {
        let loading = StateBuilder::new(0, SeededBugs::NONE);
        let rows = Rows { loading, sound: &mut self.sound, in_keyspace: false, revision: None };
        let mut walk = PageWalker::with_sink(image.len() as u64, rows);
        walk.feed_all(image).map_err(|damage| damage.to_string())?;
        let finish = |rows: Rows<'_>| rows.loading.finish().map_err(|reason| Damage { page: 0, reason });
        let loaded = walk.into_sink().and_then(finish).map_err(|damage| damage.to_string())?;

        Ok(loaded.log_position)
    }
}

/// Loads an image, skipping the keyspace rows that were already validated.
struct Rows<'a> {
    loading: StateBuilder,
    sound: &'a mut SoundRows,
    in_keyspace: bool,
    /// The revision of the last row of the keyspace that was read.
    revision: Option<(i64, i64)>,
}

impl RowSink for Rows<'_> {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        self.in_keyspace = bucket == b"key";
        self.loading.enter_bucket(bucket)
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let row = if self.in_keyspace { parse_revision(key) } else { None };
        let Some(row) = row else { return self.loading.visit_row(key, value) };
        // The tree walk checks only key order. It misses a duplicate revision whose keys differ in the tombstone
        // marker.
        if self.revision.replace(row.0) == Some(row.0) {
            return Err("revisions out of order");
        }
        if self.sound.get(&row).is_none_or(|known| known != value) {
            self.loading.visit_row(key, value)?;
            self.sound.insert(row, value.to_vec());
        }
        Ok(())
    }
}
