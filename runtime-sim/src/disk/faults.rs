//! Disk faults: data loss after a power failure or a failed fsync, and the knobs that the nemesis sets.
use super::{Content, DiskContents, Inode, NameChange, SECTOR, Write};
use crate::chance::{Latency, Rng};
use serde::{Deserialize, Serialize};

/// The current behaviour of a disk. The defaults are those of a healthy one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Knobs {
    pub append: Latency,
    /// The time from calling fsync until the data is durable.
    pub sync: Latency,
    /// The time from the data being durable until fsync returns.
    pub answer: Latency,
    /// A factor for all latencies.
    pub slowness: u64,
    /// No operation completes before this world time, in nanoseconds.
    pub stuck_until_ns: u64,
    /// Probability that an fsync fails and drops its dirty pages, in thousandths.
    pub sync_fails_permille: u64,
    /// For scripts: the next fsync fails, regardless of `sync_fails_permille`.
    #[serde(skip)]
    pub next_sync_fails: bool,
    /// For scripts: a power loss or a failed fsync drops all unsynced data, instead of a random part.
    #[serde(skip)]
    pub loses_all_unsynced: bool,
    /// Pages that a failed fsync dropped stay readable until the process dies.
    pub dropped_stay_readable: bool,
    /// fsync reports success but makes nothing durable.
    pub sync_lies: bool,
    pub read_fails: bool,
    /// Probability that an append fails after a partial write, in thousandths.
    pub append_fails_permille: u64,
    /// No space left: every append fails after a partial write.
    pub full: bool,
    /// No space left in this directory, as if it were a separate volume.
    #[serde(default)]
    pub full_folder: Option<String>,
}

impl Default for Knobs {
    fn default() -> Knobs {
        Knobs {
            append: Latency::new(5, 40, 5, 2_000),
            sync: Latency::new(150, 1_500, 15, 40_000),
            answer: Latency::new(2, 30, 5, 3_000),
            slowness: 1,
            stuck_until_ns: 0,
            sync_fails_permille: 0,
            next_sync_fails: false,
            loses_all_unsynced: false,
            dropped_stay_readable: false,
            sync_lies: false,
            read_fails: false,
            append_fails_permille: 0,
            full: false,
            full_folder: None,
        }
    }
}

/// Maximum duration of an operation, unless the disk is stuck: I/O in flight must complete soon after the faults heal.
const SLOWEST_NS: u64 = 1_000_000_000;

impl Knobs {
    pub(super) fn append_ends(&self, now: u64, rng: &mut Rng) -> u64 {
        (now + self.slowed(self.append.draw(rng))).max(self.stuck_until_ns)
    }

    fn slowed(&self, ns: u64) -> u64 {
        ns.saturating_mul(self.slowness).min(SLOWEST_NS)
    }

    /// Draws two times for an fsync: when the data becomes durable, and when the call returns.
    pub(super) fn sync_ends(&self, now: u64, rng: &mut Rng) -> (u64, u64) {
        let safe = (now + self.slowed(self.sync.draw(rng))).max(self.stuck_until_ns);
        (safe, safe + self.slowed(self.answer.draw(rng)))
    }
}

/// The damage of a power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Appended bytes that are lost or changed.
    pub bytes: u64,
    /// Files that end in the middle of one append.
    pub torn: u64,
    /// Files that kept later sectors and lost earlier ones.
    pub holed: u64,
    /// Truncations that were undone.
    pub truncates: u64,
    /// Creations, renames and removals that were undone.
    pub names: u64,
    /// The number of renames among the undone `names`.
    pub renames: u64,
}

impl DiskContents {
    /// Keeps all synced data, and a random part of the unsynced data.
    pub fn lose_power(&mut self, rng: &mut Rng) -> Loss {
        let mut loss = Loss::default();
        self.pages.unmap();
        self.space.held.clear();
        let mut rng = (!self.knobs.loses_all_unsynced).then_some(rng);
        for content in &mut self.files {
            let promised = content.promised.take();
            content.lose_power(rng.as_deref_mut(), &mut loss);
            self.broke_a_promise |= promised.is_some_and(|promised| !content.durable.starts_with(&promised));
        }
        let changes = std::mem::take(&mut self.name_changes);
        let survives = survivors(changes.len(), rng);
        for (change, survives) in changes.iter().zip(survives) {
            if survives {
                change.apply(&mut self.durable_names);
            } else {
                loss.names += 1;
                loss.renames += u64::from(
                    matches!(change, NameChange::Rename { from, .. } if self.durable_names.contains_key(from)),
                );
                self.broke_a_promise |= self.promised_names.is_some();
            }
        }
        self.promised_names = None;
        self.written = None;
        self.names = self.durable_names.clone();
        loss
    }

    /// The process dies, but not the machine: the page cache survives. An append in flight may be cut short.
    pub fn lose_process(&mut self, rng: &mut Rng) {
        self.pages.unmap();
        self.space.held.clear();
        for content in &mut self.files {
            content.evict_dropped_pages();
            let Some(from) = content.appending_from.take() else { continue };
            let part = rng.below(content.cached.len() as u64 - from + 1);
            if rng.coin() {
                content.cut_last_append(from, part);
            }
        }
    }

    /// Simulates a short write: only a random prefix of `bytes` is appended.
    pub fn fail_append(&mut self, file: Inode, bytes: bytes::Bytes, rng: &mut Rng) {
        let part = rng.index(bytes.len() + 1);
        if part > 0 {
            self.append(file, bytes.slice(..part));
            self.appended(file);
        }
    }

    /// Simulates a failed fsync: a random part of the dirty pages reaches the disk, and the rest is dropped.
    pub fn fail_sync(&mut self, file: Inode, rng: &mut Rng) -> Loss {
        let mut loss = Loss::default();
        let rng = (!self.knobs.loses_all_unsynced).then_some(rng);
        let content = &mut self.files[file];
        let before = content.cached.clone();
        let promised = content.promised.take();
        content.lose_power(rng, &mut loss);
        self.broke_a_promise |= promised.is_some_and(|promised| !content.durable.starts_with(&promised));
        if self.knobs.dropped_stay_readable && content.cached != before {
            content.cached = before;
            content.has_dropped_pages = true;
        }
        loss
    }

    /// Reports an fsync as done without doing it.
    pub fn lie(&mut self, file: Inode) {
        let content = &mut self.files[file];
        if !content.dirty.is_empty() {
            content.promised = Some(content.cached.clone());
        }
    }

    /// Reports a `sync_dir` as done without doing it.
    pub fn lie_about_names(&mut self, folder: &str) {
        let promised = self.name_changes.iter().filter(|change| change.folder() == folder);
        for change in promised {
            change.apply(self.promised_names.get_or_insert_with(|| self.durable_names.clone()));
        }
    }

    /// Whether a power loss destroyed data that an fsync had reported as durable.
    pub fn broke_a_promise(&self) -> bool {
        self.broke_a_promise
    }

    /// Overwrites synced data. Returns false if there is no synced data at `offset`, or nothing would change.
    pub fn damage(&mut self, name: &str, offset: usize, bytes: &[u8]) -> bool {
        let Some(&inode) = self.durable_names.get(name).filter(|&inode| self.names.get(name) == Some(inode))
        else {
            return false;
        };
        let content = &mut self.files[inode];
        let place = offset..offset + bytes.len();
        if content.dirty.iter().any(|write| matches!(write, Write::At(..)))
            || content.durable.get(place.clone()).is_none_or(|old| old == bytes)
            || content.cached.get(place.clone()).is_none_or(|old| old == bytes)
        {
            return false;
        }
        content.durable[place.clone()].copy_from_slice(bytes);
        content.cached[place].copy_from_slice(bytes);
        self.damaged.insert(inode);
        true
    }

    pub fn damaged(&self) -> impl Iterator<Item = &str> {
        self.damaged.iter().filter_map(|&inode| self.name_of(inode))
    }

    /// Whether a file has ever been damaged. A power loss can bring it back after its removal.
    pub fn was_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }
}

/// Draws which of `n` name changes survive: none, all, the first few, or any. Without a generator, none does.
fn survivors(n: usize, rng: Option<&mut Rng>) -> Vec<bool> {
    let Some(rng) = rng.filter(|_| n > 0) else { return vec![false; n] };
    match rng.weighted(&[30, 20, 30, 20]) {
        0 => vec![false; n],
        1 => vec![true; n],
        2 => {
            let kept = rng.index(n + 1);
            (0..n).map(|i| i < kept).collect()
        }
        _ => (0..n).map(|_| rng.coin()).collect(),
    }
}

impl Content {
    /// Drops pages that a failed fsync had left readable.
    fn evict_dropped_pages(&mut self) {
        if std::mem::take(&mut self.has_dropped_pages) {
            self.cached.clone_from(&self.durable);
            for write in &self.dirty {
                write.apply(&mut self.cached);
            }
        }
    }

    /// Without a generator, no unsynced data survives.
    fn lose_power(&mut self, rng: Option<&mut Rng>, loss: &mut Loss) {
        self.appending_from = None;
        self.evict_dropped_pages();
        if self.dirty.is_empty() {
            return;
        }
        let dirty = std::mem::take(&mut self.dirty);
        let whole = self.cached.clone();
        // Writes of many sectors are more likely to be reordered.
        let unsynced: usize =
            dirty.iter().map(|write| if let Write::Append(_, bytes) = write { bytes.len() } else { 0 }).sum();
        let in_sectors = if unsynced > 2 * SECTOR { 60 } else { 25 };
        match rng.map(|rng| (rng.weighted(&[25, 10, 40, in_sectors]), rng)) {
            None | Some((0, _)) => loss.truncates += truncates(&dirty),
            Some((1, _)) => self.durable.clone_from(&whole),
            Some((_, rng)) if dirty.iter().any(|write| matches!(write, Write::At(..))) => {
                self.keep_any(&dirty, rng, loss)
            }
            Some((2, rng)) => self.keep_prefix(&dirty, rng, loss),
            Some((_, rng)) => self.keep_sectors(&dirty, rng, loss),
        }
        let same = whole.iter().zip(&self.durable).filter(|(a, b)| a == b).count();
        loss.bytes += (whole.len() - same) as u64;
        self.cached.clone_from(&self.durable);
    }

    /// Keeps, loses or tears each in-place write, independently of earlier writes.
    fn keep_any(&mut self, dirty: &[Write], rng: &mut Rng, loss: &mut Loss) {
        for write in dirty {
            match (write, rng.below(3)) {
                (_, 0) => write.apply(&mut self.durable),
                (Write::At(at, bytes), 1) => {
                    loss.holed += 1;
                    for (at, sector) in
                        (*at..).step_by(SECTOR).zip(bytes.chunks(SECTOR)).filter(|_| rng.coin())
                    {
                        Write::At(at, bytes.slice_ref(sector)).apply(&mut self.durable);
                    }
                }
                _ => loss.truncates += truncates(std::slice::from_ref(write)),
            }
        }
    }

    /// Keeps a random prefix of the writes, and tears the next write at a byte or sector boundary.
    fn keep_prefix(&mut self, dirty: &[Write], rng: &mut Rng, loss: &mut Loss) {
        let kept = rng.index(dirty.len() + 1);
        for write in &dirty[..kept] {
            write.apply(&mut self.durable);
        }
        loss.truncates += truncates(&dirty[kept..]);
        if let Some(Write::Append(at, bytes)) = dirty.get(kept) {
            self.durable.resize((*at).max(self.durable.len()), 0);
            let from = self.durable.len();
            let mut part = rng.index(bytes.len() + 1);
            if rng.coin() {
                // Disks write whole sectors.
                part = ((from + part) / SECTOR * SECTOR).saturating_sub(from);
            }
            loss.torn += u64::from(part > 0 && part < bytes.len());
            self.durable.extend_from_slice(&bytes[..part]);
        }
    }

    /// Simulates reordering: keeps the file's length as of a random write, and a random subset of the changed sectors.
    fn keep_sectors(&mut self, dirty: &[Write], rng: &mut Rng, loss: &mut Loss) {
        let old = self.durable.clone();
        let kept = 1 + rng.index(dirty.len());
        let mut first_changed = old.len();
        for write in &dirty[..kept] {
            write.apply(&mut self.durable);
            if let Write::Truncate(len) = write {
                first_changed = first_changed.min(*len as usize);
            }
        }
        loss.truncates += truncates(&dirty[kept..]);
        let mut missing_before = false;
        let mut sector = first_changed / SECTOR * SECTOR;
        while sector < self.durable.len() {
            let end = (sector + SECTOR).min(self.durable.len());
            if rng.coin() {
                // The sector was not written: it has its old data, or zeros.
                for (at, byte) in self.durable.iter_mut().enumerate().take(end).skip(sector) {
                    *byte = old.get(at).copied().unwrap_or(0);
                }
                missing_before = true;
            } else if missing_before {
                loss.holed += 1;
                missing_before = false;
            }
            sector = end;
        }
    }

    /// Keeps only `part` bytes of the last append, which began at `from`.
    fn cut_last_append(&mut self, from: u64, part: u64) {
        let Some(Write::Append(_, bytes)) = self.dirty.last_mut() else { return };
        bytes.truncate(part as usize);
        self.cached.truncate((from + part) as usize);
        if part == 0 {
            self.dirty.pop();
        }
    }
}

impl Write {
    pub(super) fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Write::Append(at, bytes) => {
                // Dropped pages before this write read as zeros.
                to.resize((*at).max(to.len()), 0);
                to.extend_from_slice(bytes);
            }
            Write::At(at, bytes) => {
                to.resize((at + bytes.len()).max(to.len()), 0);
                to[*at..][..bytes.len()].copy_from_slice(bytes);
            }
            Write::Truncate(len) => to.truncate(*len as usize),
        }
    }
}

fn truncates(writes: &[Write]) -> u64 {
    writes.iter().filter(|write| matches!(write, Write::Truncate(_))).count() as u64
}
