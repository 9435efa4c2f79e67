//! Scans damaged WAL segments for runs of intact records, at any offset and regardless of which member wrote them.
use super::{
    Damage, LearnerLimit, SegmentName,
    damage::Why,
    frame::{self, Frame, Header, Kind, SECTOR, Stamp, WORD},
    limits,
    mend::{self, Mended},
    tear,
};
use alloc::{collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState},
    walpb,
};

/// A byte offset in a segment. `segment` is an index into the list of scanned segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub segment: usize,
    pub offset: usize,
}

#[derive(Debug)]
pub enum Content {
    Crc,
    Metadata(Metadata),
    Entry(Entry),
    State(HardState, Option<LearnerLimit>),
    Mark(walpb::Snapshot),
}

#[derive(Debug)]
pub struct Record {
    pub at: Position,
    /// The length of the record's frame in bytes.
    pub len: usize,
    pub crc: u32,
    pub stamp: Stamp,
    pub content: Content,
}

impl Record {
    pub fn end(&self) -> Position {
        Position { offset: self.at.offset + self.len, ..self.at }
    }
}

/// Consecutive WAL records from one writer: each record continues the CRC chain of the previous record.
#[derive(Debug, Default)]
pub struct Run {
    /// The records in write order. Never empty.
    pub records: Vec<Record>,
    /// The owner metadata, if the run contains a segment header whose CRC is plausible for that segment's sequence
    /// number.
    pub head: Option<Metadata>,
    /// The index of the preceding run, if only one record with a damaged body separates the two runs.
    pub continues: Option<usize>,
    /// The length word after the run is zero, or the file ends there.
    pub is_followed_by_zeros: bool,
    /// The single-bit flips that were corrected. The affected records have their original content.
    pub mended: Vec<Damage>,
    /// The offsets, within and after the run, at which the next record was expected but could not be read.
    pub damages: Vec<Damage>,
}

impl Run {
    pub fn first(&self) -> &Record {
        self.records.first().expect("a run has a record")
    }

    pub fn last(&self) -> &Record {
        self.records.last().expect("a run has a record")
    }

    pub fn bytes(&self) -> usize {
        self.records.iter().map(|record| record.len).sum()
    }

    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.records.iter().filter_map(|record| {
            let Content::Entry(entry) = &record.content else { return None };
            Some(entry)
        })
    }

    pub fn states(&self) -> impl DoubleEndedIterator<Item = &HardState> {
        self.records.iter().filter_map(|record| {
            let Content::State(state, _) = &record.content else { return None };
            Some(state)
        })
    }

    pub fn marks(&self) -> impl Iterator<Item = &walpb::Snapshot> {
        self.records.iter().filter_map(|record| {
            let Content::Mark(mark) = &record.content else { return None };
            Some(mark)
        })
    }
}

/// Returns the runs of intact records in all segments, and any damage found at the start of a segment.
pub fn scan(segments: &[(SegmentName, Bytes)]) -> (Vec<Run>, Vec<Damage>) {
    let (mut runs, mut damages) = (Vec::new(), Vec::new());
    for (segment, (name, bytes)) in segments.iter().enumerate() {
        let expected_seq = segment.checked_sub(1).map(|previous| segments[previous].0.seq + 1);
        let mut scan = Scan { segment, name: *name, bytes, runs: &mut runs, unverified: BTreeMap::new() };
        let (mut at, why) = scan.head(expected_seq == Some(name.seq));
        let missing = expected_seq.filter(|seq| *seq != name.seq);
        let why = missing.map(|expected_seq| Why::SegmentMissing { expected_seq }).or(why);
        damages.extend(why.map(|why| scan.damage(0, why)));
        while let Some(end) = scan.next_run(at) {
            at = end;
        }
    }
    (runs, damages)
}

struct Scan<'a> {
    segment: usize,
    name: SegmentName,
    bytes: &'a Bytes,
    runs: &'a mut Vec<Run>,
    /// Frames that belong to no run, keyed by the offset of the following frame. Their stored CRC can verify that
    /// following frame.
    unverified: BTreeMap<usize, Unverified>,
}

struct Unverified {
    header: Header,
    /// The frame does not continue the previous frame's CRC, or its sector is known to be damaged.
    has_failed: bool,
    /// The index of the run that ends right before this frame, in the sector that also stores this frame's CRC.
    after: Option<usize>,
}

impl Scan<'_> {
    /// Reads the run at the start of the segment. Returns the run's end offset, and any damage to the segment header.
    fn head(&mut self, has_previous: bool) -> (usize, Option<Why>) {
        let previous = self.runs.last().map(|run| run.last().crc).filter(|_| has_previous);
        let expected = if self.name.seq == 0 { Some(0) } else { previous };
        let mended = expected.and_then(|crc| mend::mended(self.bytes, 0, crc, Some(Kind::Crc)));
        let (crc, next) = match (&mended, Header::read(self.bytes, 0)) {
            (Some(mended), _) => (mended.record.crc, mended.next),
            (None, Some(header)) if header.kind == Kind::Crc => (header.crc, header.next()),
            (None, _) => return (0, Some(Why::Frame)),
        };
        let (run, is_new) = self.run_after(crc);
        let record = self.record(0, next, crc, Content::Crc);
        self.runs[run].records.push(record);
        if mended.is_some() {
            let damage = self.damage(0, Why::Crc);
            self.runs[run].mended.push(damage);
        }
        let count = self.runs[run].records.len();
        let end = self.extend(run, next, crc);
        let run = &mut self.runs[run];
        // Only the first segment starts the checksum at zero.
        let is_in_place = (crc == 0) == (self.name.seq == 0);
        if let Some(Record { content: Content::Metadata(metadata), .. }) = run.records.get(count)
            && is_in_place
        {
            run.head = Some(*metadata);
        }
        (end, (!is_in_place || is_new && has_previous).then_some(Why::Crc))
    }

    /// Reads the next run at or after `from`, the end of the previous run. Returns the new run's end offset.
    fn next_run(&mut self, from: usize) -> Option<usize> {
        let position = Position { segment: self.segment, offset: from };
        let ended = self.runs.iter().rposition(|run| run.last().end() == position);
        let mut at = from;
        while at < self.bytes.len() {
            if at.is_multiple_of(SECTOR) && tear::is_zero(self.bytes, at..at + SECTOR) {
                at += SECTOR;
                continue;
            }
            if let Some(header) = Header::read(self.bytes, at) {
                let previous = self.unverified.remove(&at);
                // If the previous run broke off within this sector, the sector is partly corrupt, and its other frames
                // are suspect too.
                let is_in_damage = at == from || !from.is_multiple_of(SECTOR) && from / SECTOR == at / SECTOR;
                let has_failed = previous.is_some() || is_in_damage && ended.is_some();
                if let Some(previous) = previous
                    && let Ok(record) = self.read(at, previous.header.crc, previous.header.kind == Kind::Crc)
                {
                    return Some(self.begin(&previous, record));
                }
                let after = ended.filter(|_| at == from && (at - 1) / SECTOR == (at + WORD) / SECTOR);
                self.unverified.insert(header.next(), Unverified { header, has_failed, after });
            }
            at += WORD;
        }
        None
    }

    /// Starts a run with `record`, which was verified against the CRC stored in `previous`. Returns the run's end
    /// offset.
    fn begin(&mut self, previous: &Unverified, record: Record) -> usize {
        let Unverified { header, has_failed, after } = previous;
        let (run, is_new) = self.run_after(header.crc);
        if is_new {
            // The payload of `previous` cannot be verified. But the two CRCs chain, so the sectors that store them
            // belong together: accept the payload if it lies within these sectors.
            let proven = [header.at, record.at.offset].map(|at| (at + WORD) / SECTOR);
            let mut sectors = header.data.start / SECTOR..header.data.end.div_ceil(SECTOR);
            let is_whole = !has_failed && sectors.all(|sector| proven.contains(&sector));
            let content = decode(header.kind as i64, self.bytes.slice(header.data.clone()), false);
            let first =
                content.filter(|_| is_whole).map(|it| self.record(header.at, header.next(), header.crc, it));
            self.runs[run].records.extend(first);
            self.runs[run].continues = *after;
        }
        let (end, crc) = (record.end().offset, record.crc);
        self.runs[run].records.push(record);
        self.extend(run, end, crc)
    }

    /// Finds the longest run that ends with `crc`, or creates a run. Returns its index and whether it is new.
    fn run_after(&mut self, crc: u32) -> (usize, bool) {
        let ending = self.runs.iter().enumerate().filter(|(_, run)| crc != 0 && run.last().crc == crc);
        if let Some((run, _)) = ending.max_by_key(|(_, run)| run.records.len()) {
            return (run, false);
        }
        self.runs.push(Run::default());
        (self.runs.len() - 1, true)
    }

    /// Appends records from offset `at` on to the run while they continue the CRC chain. Returns the offset after the
    /// last record.
    fn extend(&mut self, run: usize, mut at: usize, mut crc: u32) -> usize {
        loop {
            let is_after_crc = matches!(self.runs[run].last().content, Content::Crc);
            self.runs[run].is_followed_by_zeros = tear::is_zero(self.bytes, at..at + WORD);
            let record = match self.read(at, crc, is_after_crc) {
                Ok(record) => record,
                Err(_) if tear::is_zero(self.bytes, at..self.bytes.len()) => return at,
                Err(why) => {
                    let damage = self.damage(at, why);
                    let Some(record) = self.mended(at, crc, is_after_crc) else {
                        self.runs[run].damages.push(damage);
                        return at;
                    };
                    self.runs[run].mended.push(damage);
                    record
                }
            };
            (at, crc) = (record.end().offset, record.crc);
            self.runs[run].records.push(record);
        }
    }

    fn read(&self, at: usize, before: u32, is_after_crc: bool) -> Result<Record, Why> {
        let Frame::Record { record, next, .. } = frame::decode_shared(self.bytes, at) else {
            return Err(Why::Frame);
        };
        let data = record.data.unwrap_or_default();
        if data.is_empty() || frame::chain(before, &data) != record.crc {
            return Err(Why::Crc);
        }
        let content = decode(record.r#type, data, is_after_crc).ok_or(Why::UnknownRecord(record.r#type))?;
        Ok(self.record(at, next, record.crc, content))
    }

    fn mended(&self, at: usize, before: u32, is_after_crc: bool) -> Option<Record> {
        let Mended { record, next, .. } =
            mend::mended(self.bytes, at, before, is_after_crc.then_some(Kind::Metadata))?;
        // Larger damage can look like a single bit flip by chance, so reject the correction if the next frame is
        // corrupt too.
        let is_next_sound = tear::is_zero(self.bytes, next..next + WORD)
            || Header::read(self.bytes, next).is_some()
            || mend::mended(self.bytes, next, record.crc, None).is_some();
        let content = decode(record.r#type, record.data?, is_after_crc).filter(|_| is_next_sound)?;
        Some(self.record(at, next, record.crc, content))
    }

    fn record(&self, at: usize, next: usize, crc: u32, content: Content) -> Record {
        let stamp = frame::word_at(self.bytes, at).and_then(frame::read_word).unwrap_or_default().1;
        Record { at: Position { segment: self.segment, offset: at }, len: next - at, crc, stamp, content }
    }

    fn damage(&self, at: usize, why: Why) -> Damage {
        Damage { segment: self.name, offset: at as u64, why }
    }
}

/// Decodes a record's payload. `None` if it is invalid for the record type. A CRC record must be followed by metadata,
/// and metadata is valid nowhere else.
fn decode(kind: i64, data: Bytes, is_after_crc: bool) -> Option<Content> {
    match Kind::of(kind).filter(|kind| (*kind == Kind::Metadata) == is_after_crc)? {
        Kind::Crc => data.is_empty().then_some(Content::Crc),
        Kind::Metadata => Metadata::decode(data).ok().map(Content::Metadata),
        Kind::Entry => {
            let entry = frame::usual_entry(&data).or_else(|| Entry::decode(data).ok());
            entry.filter(mend::is_entry).map(Content::Entry)
        }
        Kind::State => {
            let state = HardState::decode(&data[..]).ok()?;
            let is_state = mend::is_state(&state) && !mend::has_payload(&data);
            is_state.then(|| Content::State(state, limits::decode(&data)))
        }
        Kind::Snapshot => walpb::Snapshot::decode(data).ok().map(Content::Mark),
    }
}
