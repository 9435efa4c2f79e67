//! Reads a member's log from its disk, or from the bytes on their way there.
mod protobuf;

use self::protobuf::{Value, fields};
use bytes::Bytes;
use detcd_core::checkpoint::snap;
use detcd_core::{
    SeededBugs,
    wal::{Reader, ReplayedWal, SegmentName, contiguous_segments},
};
use detcd_proto::{Message as _, raftpb, walpb};
use detcd_runtime_sim::{Slot, World};
use detcd_runtime_sim::{disk::DiskContents, transcript::StableHasher};
use std::{
    cell::{OnceCell, RefCell},
    collections::VecDeque,
    fmt,
    ops::Range,
    rc::Rc,
    sync::Arc,
};

/// The folder of the log.
pub const FOLDER: &str = "member/wal";
/// The folder of the checkpoints.
pub const CHECKPOINTS: &str = detcd_core::checkpoint::snap::SNAP_DIR;

/// Whether a file holds a part of the log, also under its first, temporary name. A copy of a torn segment does not.
pub fn is_log(name: &str) -> bool {
    name.starts_with(FOLDER) && !name.ends_with(".broken")
}

/// An entry's term, and a hash of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryHash {
    pub term: u64,
    sum: u64,
}

impl fmt::Display for EntryHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an entry of term {} with the sum {:016x}", self.term, self.sum)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    Entry {
        index: u64,
        hash: EntryHash,
        kind: i32,
        data: Option<Bytes>,
    },
    State(raftpb::HardState),
    /// The checkpoint at this index is complete.
    Checkpoint {
        index: u64,
        term: u64,
    },
}

impl Record {
    pub fn entry(&self) -> Option<raftpb::Entry> {
        let Record::Entry { index, hash, kind, data } = self else { return None };
        Some(raftpb::Entry { r#type: *kind, term: hash.term, index: *index, data: data.clone() })
    }

    /// The index and term of a checkpoint.
    pub fn checkpoint(&self) -> Option<(u64, u64)> {
        let Record::Checkpoint { index, term } = *self else { return None };
        Some((index, term))
    }
}

/// A log: entries from index 1, and the last hard state.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub entries: Vec<EntryHash>,
    pub state: raftpb::HardState,
}

impl Log {
    pub fn at(&self, index: u64) -> Option<EntryHash> {
        self.entries.get(usize::try_from(index.checked_sub(1)?).ok()?).copied()
    }

    pub fn last_index(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Whether this checkpoint is another member's, to which the log does not lead.
    pub fn conflicts(&self, index: u64, term: u64) -> bool {
        self.at(index).is_none_or(|hash| hash.term != term)
    }

    /// Applies a record as the log's reader would: an entry replaces all entries from its index on.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::Entry { index, hash, .. } => {
                self.entries.truncate(index.saturating_sub(1) as usize);
                self.entries.push(*hash);
            }
            Record::State(state) => self.state = *state,
            Record::Checkpoint { .. } => {}
        }
    }

    /// The log that would survive a power loss now. Entries that it has removed are taken from `before`, the member's
    /// log so far, and those that it never had from `committed`, the committed entries from index 1. `None` if it is
    /// damaged.
    pub fn durable(disk: &DiskContents, before: &Log, committed: &[EntryHash]) -> Option<Log> {
        let Some(found) = ReadLog::of(disk.durable(FOLDER)) else { return Some(Log::default()) };
        let read = found.log.as_ref()?;
        let newest = read.committed_checkpoints().map(|start| start.index).max().unwrap_or(0);
        // After a leader's checkpoint the log starts anew, and the older entries do not lead there.
        let is_old = read.last_index() < newest;
        let first = read.entries.first().filter(|_| !is_old).map_or(newest + 1, |first| first.index);
        // A checkpoint holds only committed entries.
        let known = |index: u64| {
            let agreed = committed.get(usize::try_from(index - 1).ok()?).copied();
            agreed.or_else(|| before.at(index))
        };
        let mut entries = (1..first).map(known).collect::<Option<Vec<EntryHash>>>()?;
        if !is_old {
            entries.extend_from_slice(found.hashes.get_or_init(|| read.entries.iter().map(hash).collect()));
        }
        Some(Log { entries, state: read.hard_state })
    }
}

/// Reads a log from its files, as a member would. `None` if it is damaged, `Some(None)` if there is none.
pub fn read<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> Option<Option<ReplayedWal>> {
    match ReadLog::of(files) {
        Some(known) => known.log.clone().map(Some),
        None => Some(None),
    }
}

/// An ordinary log as [`read`] shows it, but without the entries' data and much faster. `None` if only [`read`] can
/// tell, because the log has its first entry, replaced entries, a gap, or a checkpoint from a leader.
pub fn outline<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> Option<ReplayedWal> {
    let (mut log, mut state) = (ReplayedWal::default(), None);
    for frame in segments(files).into_iter().flat_map(|(_, bytes)| frames(bytes)) {
        match frame.kind {
            ENTRY => {
                let EntryFields { kind, term, index, .. } = EntryFields::read(frame.data)?;
                if !log.entries.is_empty() && index != log.last_index() + 1 {
                    return None;
                }
                log.entries.push(raftpb::Entry { r#type: kind, term, index, data: None });
            }
            STATE => state = Some(frame.data),
            CHECKPOINT => log.snapshots.push(walpb::Snapshot::decode(frame.data).ok()?),
            _ => {}
        }
    }
    log.hard_state = hard_state(state?)?;
    let first = log.entries.first()?;
    let fits = |mark: &walpb::Snapshot| match mark.index.checked_sub(first.index) {
        Some(place) => log.entries.get(place as usize).is_none_or(|held| held.term == mark.term),
        None => mark.index + 1 < first.index || mark.term <= first.term,
    };
    let is_ordinary =
        first.index > 1 && log.hard_state.commit <= log.last_index() && log.snapshots.iter().all(fits);
    is_ordinary.then_some(log)
}

/// A log that was read, with its files.
struct ReadLog {
    segments: Vec<(SegmentName, Bytes)>,
    /// `None` if it is damaged.
    log: Option<ReplayedWal>,
    /// The hashes of its entries, computed on first use.
    hashes: OnceCell<Vec<EntryHash>>,
}

/// The number of logs that are cached: enough for each member's, before and after its last changes.
const KNOWN_MAX: usize = 16;

thread_local! {
    /// Observers read the same log several times at each start, and many starts find it as the last one left it. The
    /// result depends on nothing but the files.
    static KNOWN: RefCell<VecDeque<Rc<ReadLog>>> = const { RefCell::new(VecDeque::new()) };
}

impl ReadLog {
    /// `None` if there is no log.
    fn of<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> Option<Rc<ReadLog>> {
        let segments = segments(files);
        if segments.is_empty() {
            return None;
        }
        let is_same = |known: &&Rc<ReadLog>| {
            let known = known.segments.iter().map(|(name, bytes)| (*name, &bytes[..]));
            // Lengths differ most often.
            known.clone().map(length).eq(segments.iter().copied().map(length))
                && known.eq(segments.iter().copied())
        };
        KNOWN.with_borrow_mut(|all| {
            if let Some(known) = all.iter().find(is_same) {
                return Some(known.clone());
            }
            let segments =
                segments.iter().map(|(name, bytes)| (*name, Bytes::copy_from_slice(bytes))).collect();
            let read = Rc::new(ReadLog::new(segments));
            all.truncate(KNOWN_MAX - 1);
            all.push_front(read.clone());
            Some(read)
        })
    }

    fn new(segments: Vec<(SegmentName, Bytes)>) -> ReadLog {
        let mut reader = Reader::new(SeededBugs::NONE);
        let last = segments.len() - 1;
        let mut parts = segments.iter().enumerate();
        let is_whole =
            parts.all(|(at, (name, bytes))| reader.read_segment_zero_copy(*name, bytes, at == last).is_ok());
        let log = if is_whole { reader.finish().ok() } else { None };
        ReadLog { segments, log, hashes: OnceCell::new() }
    }
}

fn length((name, bytes): (SegmentName, &[u8])) -> (SegmentName, usize) {
    (name, bytes.len())
}

/// Whether the newest entry written at this index has this term. For logs without damage that begin with their first
/// entry or continue one that this member wrote; [`read`] knows all others.
pub fn has_entry<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>, index: u64, term: u64) -> bool {
    // Checkpoints are of late entries, so most segments need not be read, and of the last one only the end.
    let last_upto = |bytes| {
        let bodies: Vec<&[u8]> = bodies(bytes).collect();
        let frames = bodies.into_iter().rev().filter_map(Frame::read).filter(|frame| frame.kind == ENTRY);
        frames.filter_map(|frame| EntryFields::read(frame.data)).find(|entry| entry.index <= index)
    };
    let last = segments(files).into_iter().rev().find_map(|(_, bytes)| last_upto(bytes));
    last.is_some_and(|entry| (entry.index, entry.term) == (index, term))
}

/// The segments that a member would read, in order.
pub fn segments<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> Vec<(SegmentName, &'a [u8])> {
    let mut segments: Vec<(SegmentName, &[u8])> = files
        .filter_map(|(name, bytes)| Some((SegmentName::parse(name.rsplit('/').next()?)?, bytes)))
        .collect();
    segments.sort_by_key(|(name, _)| *name);
    let names: Vec<SegmentName> = segments.iter().map(|(name, _)| *name).collect();
    segments.split_off(names.len() - contiguous_segments(&names).len())
}

pub fn hash(entry: &raftpb::Entry) -> EntryHash {
    EntryHash { term: entry.term, sum: sum(entry.data.as_deref().unwrap_or_default(), entry.r#type) }
}

fn sum(data: &[u8], kind: i32) -> u64 {
    StableHasher::of(data).wrapping_add(kind as u64)
}

/// The ranges of a segment's bytes that hold entries' data, and the beginning of its last record.
pub fn entry_data(bytes: &[u8]) -> (Vec<Range<usize>>, usize) {
    let (mut at, mut last, mut entries) = (0, 0, Vec::new());
    while let Some(word) = bytes.get(at..).and_then(|rest| rest.first_chunk::<8>()) {
        let word = u64::from_le_bytes(*word);
        let length = (word & ((1 << 56) - 1)) as usize;
        let padding = if word >> 63 == 1 { (word >> 56 & 7) as usize } else { 0 };
        let Some(body) = bytes.get(at + 8..at + 8 + length).filter(|body| !body.is_empty()) else { break };
        let Ok(record) = walpb::Record::decode(body) else { break };
        if record.r#type == 2 {
            // The data are a record's last field.
            let end = at + 8 + length;
            entries.push(end - record.data.unwrap_or_default().len()..end);
        }
        last = at;
        at += 8 + length + padding;
    }
    (entries, last)
}

thread_local! {
    /// The last write, because several observers read each. The result depends on nothing but the bytes.
    static LAST: RefCell<(Bytes, Arc<[Record]>)> = RefCell::default();
}

/// The entries, hard states and checkpoints that a member appends to its log.
pub fn records(bytes: &[u8]) -> Arc<[Record]> {
    LAST.with_borrow_mut(|(last, records)| {
        if last[..] != *bytes {
            let write = Bytes::copy_from_slice(bytes);
            *records = frames(&write).filter_map(|frame| frame.record(&write)).collect();
            *last = write;
        }
        records.clone()
    })
}

/// The types of records.
const ENTRY: u64 = 2;
const STATE: u64 = 3;
const CHECKPOINT: u64 = 5;

/// A record of the log.
struct Frame<'a> {
    kind: u64,
    data: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns `None` if the frame is malformed.
    fn read(body: &'a [u8]) -> Option<Frame<'a>> {
        let mut frame = Frame { kind: 0, data: &[] };
        fields(body, |number, field| match (number, field) {
            (1, Value::Number(kind)) => frame.kind = kind,
            (3, Value::Bytes(data)) => frame.data = data,
            _ => {}
        })?;
        Some(frame)
    }

    /// The data of an entry are a part of `bytes`, which this frame is in.
    fn record(&self, bytes: &Bytes) -> Option<Record> {
        match self.kind {
            ENTRY => {
                let EntryFields { kind, term, index, data } = EntryFields::read(self.data)?;
                let hash = EntryHash { term, sum: sum(data.unwrap_or_default(), kind) };
                Some(Record::Entry { index, hash, kind, data: data.map(|data| bytes.slice_ref(data)) })
            }
            STATE => hard_state(self.data).map(Record::State),
            _ => self.checkpoint().map(|(index, term)| Record::Checkpoint { index, term }),
        }
    }

    /// The index and term of a checkpoint, except for the empty one with which a new log begins.
    fn checkpoint(&self) -> Option<(u64, u64)> {
        if self.kind != CHECKPOINT {
            return None;
        }
        let walpb::Snapshot { index, term, .. } = walpb::Snapshot::decode(self.data).ok()?;
        (index > 0).then_some((index, term))
    }
}

/// The complete frames of a segment. Anything else is skipped.
fn frames(bytes: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    bodies(bytes).map_while(Frame::read)
}

/// The records in etcd's log format, each of which has its length and padding bits before it.
fn bodies(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (word, rest) = bytes.split_first_chunk::<8>()?;
        let word = u64::from_le_bytes(*word);
        let length = (word & ((1 << 56) - 1)) as usize;
        let padding = if word >> 63 == 1 { (word >> 56 & 7) as usize } else { 0 };
        let body = rest.get(..length)?;
        bytes = rest.get(length + padding..).unwrap_or_default();
        Some(body)
    })
}

fn hard_state(message: &[u8]) -> Option<raftpb::HardState> {
    let mut state = raftpb::HardState::default();
    fields(message, |number, field| match (number, field) {
        (1, Value::Number(term)) => state.term = term,
        (2, Value::Number(vote)) => state.vote = vote,
        (3, Value::Number(commit)) => state.commit = commit,
        _ => {}
    })?;
    Some(state)
}

/// An entry, as [`raftpb::Entry`] with borrowed data.
#[derive(Default)]
struct EntryFields<'a> {
    kind: i32,
    term: u64,
    index: u64,
    data: Option<&'a [u8]>,
}

impl EntryFields<'_> {
    fn read(message: &[u8]) -> Option<EntryFields<'_>> {
        let mut entry = EntryFields::default();
        fields(message, |number, field| match (number, field) {
            (1, Value::Number(kind)) => entry.kind = kind as i32,
            (2, Value::Number(term)) => entry.term = term,
            (3, Value::Number(index)) => entry.index = index,
            (4, Value::Bytes(data)) => entry.data = Some(data),
            _ => {}
        })?;
        Some(entry)
    }
}

/// The last entry that was applied to a backend file.
pub fn position_of(file: &[u8]) -> Option<detcd_core::wal::CheckpointPosition> {
    let mut reader = detcd_core::checkpoint::PositionReader::new(file.len() as u64);
    let position = reader.feed_all(file).and_then(|()| reader.finish()).ok()?;
    Some(detcd_core::wal::CheckpointPosition { index: position.index, term: position.term })
}

/// The content of `member/snap/db`.
pub fn backend(world: &World, member: Slot) -> &[u8] {
    let mut files = world.disk(member).cached(snap::SNAP_DIR);
    files
        .find(|(name, _)| name.rsplit('/').next() == Some(snap::BACKEND_FILE))
        .map_or(&[], |(_, bytes)| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_as_prost_reads_them() {
        let data = |text: &'static [u8]| Some(Bytes::from_static(text));
        let entry = |r#type, index, data| raftpb::Entry { r#type, term: 1 << 40, index, data };
        let all = [
            entry(0, 7, None),
            entry(0, 8, data(b"")),
            entry(0, 300, data(b"put")),
            entry(1, 301, data(b"+")),
        ];
        let state = raftpb::HardState { term: 3, vote: u64::MAX, commit: 300 };
        let mark = walpb::Snapshot { index: 9, term: 2, ..Default::default() };
        let mut bytes = Vec::new();
        let mut append = |kind, data: Vec<u8>| {
            let record =
                walpb::Record { r#type: kind, crc: u32::MAX, data: Some(data.into()) }.encode_to_vec();
            let padding = record.len().wrapping_neg() % 8;
            let mark = if padding == 0 { 0 } else { 0x80 | padding as u64 };
            bytes.extend_from_slice(&(record.len() as u64 | mark << 56).to_le_bytes());
            bytes.extend_from_slice(&record);
            bytes.resize(bytes.len() + padding, 0);
        };
        all.iter().for_each(|entry| append(2, entry.encode_to_vec()));
        append(3, state.encode_to_vec());
        append(5, mark.encode_to_vec());

        assert!(records(&bytes).iter().filter_map(Record::entry).eq(all.clone()));
        let mut expected: Vec<Record> = all
            .iter()
            .map(|entry| Record::Entry {
                index: entry.index,
                hash: hash(entry),
                kind: entry.r#type,
                data: entry.data.clone(),
            })
            .collect();
        expected.extend([Record::State(state), Record::Checkpoint { index: 9, term: 2 }]);
        assert_eq!(records(&bytes)[..], expected);
        assert_eq!(records(&bytes[..bytes.len() - 9])[..], expected[..5], "an incomplete frame is skipped");
    }
}
