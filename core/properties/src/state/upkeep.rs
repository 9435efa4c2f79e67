//! Work that no client may notice: compaction, relocation and restarts from a checkpoint. Size counters equal a recount.
use super::{Pair, entries, same};
use bytes::Bytes;
use detcd_core::{
    KeyRange, View, auth,
    checkpoint::{Image, Loader, LogPosition},
    state::State,
    store::{BlockPacker, Keyspace, MappedFile, Record},
};
use detcd_proto::Message as _;
use detcd_runtime_sim::Rng;
use detcd_testkit::reference::{Row, compare::compare_view, outcomes};

/// A row's revision, and its element in a bbolt page.
const ROW_OVERHEAD_BYTES: usize = 17 + 16;

pub fn image(view: View, position: &LogPosition) -> Vec<u8> {
    let (mut image, mut file) = (Image::new(view, position), Vec::new());
    while image.write_next(1 << 20, &mut file) {}
    file
}

/// The hot records with their values in a new file.
pub fn cold_copies(
    keyspace: &Keyspace,
    mmap: impl FnOnce(Bytes) -> MappedFile,
) -> detcd_core::store::ColdRecords {
    let (mut packer, mut file) = (BlockPacker::new(true).sharing_keys_with(keyspace.clone()), Vec::new());
    for record in keyspace.hot_records() {
        let offset = file.len();
        record.write_backend_value(&mut file);
        packer.add(record, &file[offset..], offset as u64);
    }
    packer.finish(mmap(file.into()))
}

impl Pair {
    /// Advances each background job by about `visits` records, and may start one.
    pub fn upkeep(&mut self, rng: &mut Rng, visits: usize) -> Result<(), String> {
        match rng.below(12) {
            0 => self.restart(rng.coin().then(|| rng.coin()))?,
            1..=5 => self.relocate(rng.index(8 * visits), rng),
            _ => {}
        }
        let store = &mut self.state.store;
        store.compact_merged(rng.index(2 * visits), 1 + rng.index(3));

        self.recount()
    }

    /// Completes the background jobs, and compares everything.
    pub fn finish(&mut self) -> Result<(), String> {
        while !self.state.store.compact_step(100) {}

        self.recount()?;
        let (view, model) = (self.state.view(), &self.model);
        let stored = |(_, row): (_, &Row)| {
            (ROW_OVERHEAD_BYTES + row.pair.encoded_len() + usize::from(row.is_tombstone)) as u64
        };
        let rows = Vec::from_iter(model.rows().map(stored));
        same(
            "the records and their bytes",
            (view.keyspace.record_count(), view.keyspace.bytes_total()),
            (rows.len(), rows.iter().sum()),
        )?;
        same("the finished compaction", self.state.store.physical_compact_revision(), model.compacted)?;
        same("the alarms", &*view.alarms, &outcomes::alarms(model))?;
        compare_view(model, &view).map_err(|difference| difference.to_string())
    }

    fn recount(&self) -> Result<(), String> {
        let keyspace = self.state.store.keyspace();
        let live = Vec::from_iter(keyspace.range(&KeyRange::all(), 0).map(|record| record.stored_len()));
        same(
            "the live keys and their bytes",
            (keyspace.len(), keyspace.live_bytes()),
            (live.len(), live.iter().sum()),
        )?;
        ensure!(keyspace.has_exact_footprint(), "the memory counters of {keyspace:?} differ from a recount");
        // The recount shares its formulas with the counters, so the bytes of keys and values bound both.
        let (heap, hot) = (
            keyspace.heap_usage(),
            Vec::from_iter(keyspace.hot_records().map(|record| record.value_len() as u64)),
        );
        let values: u64 = hot.iter().sum();
        // The estimate leaves out the heap copy of a live record that the change log has already moved to a file.
        let keys: u64 = keyspace
            .range(&KeyRange::all(), 0)
            .filter(|record| record.is_cold())
            .map(|record| record.key().len() as u64)
            .sum();
        ensure!(
            (values + hot.len() as u64..=values + 64 * hot.len() as u64).contains(&heap.value_bytes)
                && heap.index_bytes >= keys + (live.len() * size_of::<Record>()) as u64
                && keyspace.deletion_bytes() >= keys + (live.len() * ROW_OVERHEAD_BYTES) as u64
                && (heap.tombstone_bytes > 0 || !keyspace.changes(0).any(|record| record.is_tombstone())),
            "{keys} bytes of keys and {values} bytes of values are counted as {heap:?}"
        );
        Ok(())
    }

    pub fn relocate(&mut self, count: usize, rng: &mut Rng) {
        let mut cold = cold_copies(self.state.store.keyspace(), MappedFile::from);
        self.state.store.relocate(&mut cold, count, rng.coin());
    }

    /// A file from another member can list roles and permissions in any order, and hold leases that are too short here.
    pub fn check_import(&self) -> Result<(), String> {
        let mut state = self.state.clone();
        let mut users = Vec::from_iter(state.auth.users().map(|(_, user)| user.record().clone()));
        let mut roles = Vec::from_iter(state.auth.roles().map(|(_, role)| role.record().clone()));
        users.iter_mut().for_each(|user| user.roles.reverse());
        roles.iter_mut().for_each(|role| role.key_permission.sort_by(|a, b| b.key.cmp(&a.key)));
        let table = auth::Table::from_records(true, 1, users, roles);
        ensure!(
            table.users().eq(state.auth.users()) && table.roles().eq(state.auth.roles()),
            "the order in a file changes users or roles"
        );
        state.set_lease_ttl_min(9);
        same(
            "the raised TTLs",
            Vec::from_iter(state.leases.iter().map(|(_, lease)| lease.ttl)),
            Vec::from_iter(self.model.leases.values().map(|lease| lease.ttl.max(9))),
        )
    }

    pub fn position(&self) -> LogPosition {
        LogPosition { index: self.index, term: entries::TERM, conf_state: Default::default() }
    }

    /// With `None`, the checkpoint is not mmapped at all.
    pub fn restart(&mut self, maps_small_values: Option<bool>) -> Result<(), String> {
        self.forgotten_compaction = self.model.compacted;
        let file = Bytes::from(image(self.state.view(), &self.position()));
        let mut loader = Loader::new(file.len() as u64, self.config.bugs);
        if let Some(maps_small_values) = maps_small_values {
            loader = loader.with_image(file.clone().into(), maps_small_values);
        }
        let loaded =
            loader.feed_all(&file).and_then(|()| loader.finish()).map_err(|damage| damage.to_string())?;
        ensure!(
            image(loaded.view.clone(), &loaded.log_position) == file,
            "a loaded checkpoint is written differently"
        );
        self.state = State::from_view(&self.config, loaded.view);
        Ok(())
    }
}
