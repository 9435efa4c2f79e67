//! One backend file: loads its state, commits later views to it, and tells where their values are (ADR 21).

use super::{
    backend_rows::{LoadingSink, StoredRows, lease_rows},
    page_file::{PacedFile, PauseSlot},
    wal_writer::is_disk_full,
};
use crate::{Disk, File};
use detcd_backend::{Backend, PlacedRow, RowId, Sweep, damaged};
use detcd_core::{
    Config, View,
    checkpoint::{BackendContents, Checksums, Damage, LoadedState, LogPosition, StateBuilder},
    store::{
        BlockPacker, ColdRecords, HeapUsage, Keyspace, LARGE_VALUE_BYTES, MappedFile, Record, RecordList,
        RowMap, RowMove,
    },
};
use std::io;

/// The effort that a commit spends on removing compacted rows and on shrinking the file.
#[derive(Clone, Copy, Default)]
pub struct Upkeep {
    pub bytes_max: u64,
    /// Return all space, even where that rewrites far more than it frees.
    pub is_forced: bool,
    /// The index takes much of the memory budget, so fewer compacted rows may stay.
    pub is_short_of_memory: bool,
}

/// The need for another commit of an unchanged state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FollowUp {
    #[default]
    None,
    /// It can free pages that the older meta page or a reader refers to now.
    Later,
    /// Upkeep is under way.
    Now,
}

/// Records that replace those in the store.
#[derive(Default)]
pub struct Relocation {
    pub records: ColdRecords,
    pub keeps_live_on_heap: bool,
    /// More records follow when these are in place.
    pub is_partial: bool,
}

pub struct LiveBackend<F> {
    pub path: String,
    /// A read-only handle.
    pub file: F,
    pub pages: Backend,
    pub pause: PauseSlot,
    /// Compacted records that are newer than the last commit.
    removed: Vec<Record>,
    /// The replaced pages that readers kept from the last commit.
    pub pinned_bytes: u64,
    /// Whether values can leave the heap, as far as that was tried.
    pub can_map: bool,
    stored: StoredRows,
    sweep: Sweep,
    is_shrinking: bool,
    /// The commits for which forced upkeep lasts after its sweep: the swept pages are free only then.
    forced_commits: u8,
    rows: RowMap,
    /// The committed changes that `rows` lacks.
    moves: Vec<RowMove>,
    /// Each of these changes at most once, when the state outgrows the heap.
    packs_small_values: bool,
    keeps_live_on_heap: bool,
}

pub struct OpenedBackend<F> {
    pub backend: LiveBackend<F>,
    pub state: LoadedState,
    /// The heap that the state needs, if that is too much. `state` then lacks keys and leases, and must not be committed.
    pub excess: Option<HeapUsage>,
}

/// Verifies an image against the checksums that were computed while it was written.
pub async fn verify_image(file: &mut impl File, checksums: &Checksums) -> io::Result<()> {
    for block in 0..checksums.blocks() {
        let (offset, length) = checksums.block_extent(block);
        if !checksums.is_block_valid(block, &file.read_at(offset, length).await?) {
            return Err(damaged(format!("wrong checksum of the block at byte {offset}")));
        }
    }
    Ok(())
}

impl<F: File> LiveBackend<F> {
    fn new(
        path: &str,
        file: F,
        pages: Backend,
        pause: PauseSlot,
        packs_small_values: bool,
    ) -> LiveBackend<F> {
        LiveBackend {
            path: path.into(),
            file,
            pages,
            pause,
            removed: Vec::new(),
            pinned_bytes: 0,
            can_map: true,
            stored: StoredRows::default(),
            sweep: Sweep::new(-1),
            is_shrinking: false,
            forced_commits: 0,
            rows: RowMap::default(),
            moves: Vec::new(),
            packs_small_values,
            keeps_live_on_heap: true,
        }
    }

    pub async fn create(
        disk: &impl Disk<File = F>,
        path: &str,
        config: &Config,
        packs_small_values: bool,
    ) -> io::Result<LiveBackend<F>> {
        let mut file = disk.open_for_update(path).await?;
        file.truncate(0).await?;
        let file = Box::new(PacedFile::new(file, &config.limits));
        let (pause, pages) = (file.pause.clone(), Backend::create(file).await?);
        Ok(LiveBackend::new(path, disk.open_read_only(path).await?, pages, pause, packs_small_values))
    }

    /// Verifies and loads a file without changing it. The state may take `memory` bytes.
    pub async fn open(
        disk: &impl Disk<File = F>,
        path: &str,
        config: &Config,
        memory: Option<u64>,
    ) -> io::Result<OpenedBackend<F>> {
        let (mut reader, mut file) = (disk.open_read_only(path).await?, disk.open_for_update(path).await?);
        // Loading has a mapping of its own, so that the pages that it touches do not stay resident.
        let (bytes, mapped) = (file.len().await?, file.mmap().await.ok());
        let packs_small_values = config.keeps_small_values_on_disk(bytes)
            || config.memory.is_some_and(|budget| bytes > budget.hot);
        let mut state = StateBuilder::new(bytes, config.bugs);
        state.keyspace.limit_memory(memory);
        if let Ok(values) = mmap_values(&mut reader, config).await {
            state.keyspace.use_mapped_file(values, packs_small_values);
        }
        let mut sink = LoadingSink { state, stored: StoredRows::default(), bucket: None };
        let file = Box::new(PacedFile::new(file, &config.limits));
        let (pause, pages) = (file.pause.clone(), Backend::open(file, mapped, &mut sink, config.bugs).await?);
        let (mut stored, excess) = (sink.stored, sink.state.keyspace.usage_over_limit());
        // Not simulated: intact pages whose rows do not form a valid state.
        let state = sink.state.finish().map_err(|reason| damaged(Damage { page: 0, reason }))?;
        let View { keyspace, leases, .. } = &state.view;
        (stored.revision, stored.leases) = (keyspace.revision(), lease_rows(leases));
        let backend = LiveBackend {
            stored,
            sweep: Sweep::new(keyspace.physical_compact_revision()),
            rows: RowMap::of_loaded(keyspace),
            keeps_live_on_heap: !config.keeps_small_values_on_disk(keyspace.live_bytes()),
            ..LiveBackend::new(path, reader, pages, pause, packs_small_values)
        };
        Ok(OpenedBackend { backend, state, excess })
    }

    /// Makes `view` the durable state of the file. After a failure, the file has that state or the previous one.
    pub async fn commit(
        &mut self,
        view: &View,
        position: &LogPosition,
        upkeep: Upkeep,
        config: &Config,
    ) -> io::Result<FollowUp> {
        self.plan_upkeep(&view.keyspace, upkeep, config);
        let mut committed = self.write(view, position, Some(upkeep.bytes_max), config).await;
        // Otherwise no delete would make the commit smaller.
        if committed.as_ref().is_err_and(is_disk_full) && !self.removed.is_empty() {
            committed = self.write(view, position, None, config).await;
        }
        self.pages.trim().await;
        committed
    }

    /// Reports the records that compactions have removed since the last call. A commit must follow.
    pub fn add_removed(&mut self, removed: &RecordList) {
        for record in removed.iter() {
            let (revision, sub_revision) = record.revision();
            self.sweep.add_dead(
                RowId { revision, sub_revision: sub_revision as u32, is_tombstone: record.is_tombstone() },
                record.stored_len() as u32,
            );
            if revision > self.stored.revision {
                self.removed.push(record.into_owned());
            }
        }
    }

    fn plan_upkeep(&mut self, keyspace: &Keyspace, upkeep: Upkeep, config: &Config) {
        self.sweep.end_compaction(keyspace.physical_compact_revision());
        // A few rows are cheap wherever they are. Many take memory, now and at the next start.
        let (dead, records) = (self.sweep.dead_rows(), keyspace.record_count());
        if upkeep.is_forced
            || dead <= 8 * config.limits.store.compaction_slice
            || dead > records / if upkeep.is_short_of_memory { 8 } else { 2 }
        {
            self.sweep.force();
        }
        // New rows fill a moderate surplus at no cost.
        let is_idle = keyspace.revision() == self.stored.revision && !self.sweep.has_work();
        self.forced_commits = if upkeep.is_forced {
            4
        } else {
            self.forced_commits.saturating_sub(u8::from(!self.sweep.has_work()))
        };
        let tolerated = if self.forced_commits > 0 {
            0
        } else if is_idle {
            self.pages.used_bytes() / 8
        } else {
            self.pages.used_bytes() / 2 + 4 * config.commit_bytes()
        };
        self.is_shrinking |= self.pages.surplus_bytes() > tolerated;
    }

    /// Without a limit of `upkeep_bytes`, this completes the sweep, and so can leave out new rows that are compacted already.
    async fn write(
        &mut self,
        view: &View,
        position: &LogPosition,
        upkeep_bytes: Option<u64>,
        config: &Config,
    ) -> io::Result<FollowUp> {
        let (is_pinned, is_map_behind) = (self.rows.pinned_rows(), !self.moves.is_empty());
        let (id, finished) = (self.pages.transaction_id(), self.sweep.finished_revision());
        // Shrinking fills holes, so it needs no free space on the disk.
        let shrink_bytes = (self.pages.surplus_bytes() / 8).min(4 * config.commit_chunk_bytes() as u64);
        let (used_bytes, mut pinned_bytes) = (self.pages.used_bytes(), 0);
        let mut transaction = self
            .pages
            .begin(|range| {
                let is_pinned = is_map_behind || is_pinned(range.clone());
                pinned_bytes += if is_pinned { range.end - range.start } else { 0 };
                is_pinned
            })
            .await?;
        self.pinned_bytes = pinned_bytes;
        let removed = if upkeep_bytes.is_some() { &self.removed[..] } else { &[] };
        let mut placed = self.stored.write_keys(&mut transaction, view, removed, config).await?;
        let mut contents = BackendContents::new(view.clone(), position);
        contents.set_finished_compaction(finished);
        let stored = self.stored.write_rest(&mut transaction, view, &contents).await?;
        let step = match upkeep_bytes {
            Some(bytes) => self.sweep.step(&mut transaction, bytes).await?,
            None => self.sweep.complete(&mut transaction, config.commit_bytes()).await?,
        };
        let written_bytes = transaction.written_bytes();
        if self.is_shrinking
            && let Some(upkeep_bytes @ 1..) = upkeep_bytes
        {
            // Not simulated: an I/O error or a damaged page while shrinking.
            transaction.shrink(upkeep_bytes.max(shrink_bytes)).await?;
            self.is_shrinking = transaction.written_bytes() > written_bytes;
        }
        placed.extend(transaction.commit().await?);

        self.add_moves(placed);
        if !self.rows.is_empty() || !self.moves.is_empty() {
            self.moves.extend(step.rows().iter().map(|row| (row.revisions(), None)));
        }
        self.sweep.confirm(step);
        (self.stored, self.removed) = (stored, Vec::new());
        Ok(if self.sweep.has_work() || self.is_shrinking {
            FollowUp::Now
        } else if self.pages.transaction_id() > id
            || pinned_bytes > 0
            || self.pages.used_bytes() < used_bytes
            || self.sweep.finished_revision() > finished
        {
            FollowUp::Later
        } else {
            FollowUp::None
        })
    }

    fn add_moves(&mut self, placed: Vec<PlacedRow>) {
        let cold = placed.into_iter().filter(|row| {
            self.packs_small_values || row.value.end - row.value.start >= LARGE_VALUE_BYTES as u64
        });
        // This reuses the memory of `placed`, which a large delete makes long.
        let mut moves =
            Vec::from_iter(cold.map(|PlacedRow { row, value }| (row.revisions(), Some(value.start))));
        // The last move of a row counts, so the pending ones go first.
        moves.splice(..0, self.moves.drain(..));
        self.moves = moves;
    }

    /// The records whose values have got a place in the file since the last call. `keyspace` must include the last commit.
    /// They share their keys with the records of `indexed`.
    pub async fn relocation(
        &mut self,
        keyspace: &Keyspace,
        indexed: Keyspace,
        config: &Config,
    ) -> io::Result<Relocation> {
        let is_heap_full =
            config.memory.is_some_and(|budget| keyspace.heap_usage().value_bytes > budget.hot / 2);
        if !self.packs_small_values
            && (config.keeps_small_values_on_disk(keyspace.bytes_total()) || is_heap_full)
        {
            let placed = self.pages.placed_rows().await?;
            self.packs_small_values = true;
            self.add_moves(placed);
        }
        if self.moves.is_empty() {
            return Ok(Relocation::default());
        }
        let file = match mmap_values(&mut self.file, config).await {
            // Without mmap, all values stay on the heap.
            Err(error) if error.kind() == io::ErrorKind::Unsupported && self.rows.is_empty() => {
                (self.moves, self.can_map) = (Vec::new(), false);
                return Ok(Relocation::default());
            }
            mapped => mapped?,
        };
        self.can_map = true;
        let packer = BlockPacker::new(self.packs_small_values).sharing_keys_with(indexed);
        let mut records = self.rows.update(&mut self.moves, config.commit_bytes(), keyspace, packer, file);
        if self.keeps_live_on_heap && config.keeps_small_values_on_disk(keyspace.live_bytes()) {
            (self.keeps_live_on_heap, records) = (false, self.rows.records());
        }
        Ok(Relocation {
            records,
            keeps_live_on_heap: self.keeps_live_on_heap,
            is_partial: !self.moves.is_empty(),
        })
    }
}

async fn mmap_values(file: &mut impl File, config: &Config) -> io::Result<MappedFile> {
    let mut mapped = MappedFile::from(file.mmap().await?);
    // If the file does not fit in memory, readahead around each value would evict many other values from the page cache.
    if config.memory.is_some()
        && let Ok(at_random) = file.mmap_for_random_reads().await
    {
        mapped.random_access = at_random;
    }
    Ok(mapped)
}
