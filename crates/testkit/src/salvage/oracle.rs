//! Judges the account that salvage gives of a damaged WAL. It knows the WAL as it was written, and shares no code with
//! salvage.
use super::{
    frame::{Content, Frame},
    history::Segments,
};
use detcd_core::wal::{CheckpointPosition, SalvageAnalysis, UnusedReason, WalEnd};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, Metadata},
    raftpb::{ConfChange, Entry, HardState},
    walpb,
};
use detcd_runtime_sim::disk::SECTOR;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// An undamaged WAL.
pub struct Written {
    pub segments: Segments,
    pub owner: Metadata,
    pub frames: Vec<Frame>,
}

pub type Log<'a> = BTreeMap<u64, &'a Entry>;

impl Written {
    /// None if the member has lost entries or forced a new cluster, so that Raft's invariants do not hold for its WAL.
    pub fn read(segments: Segments) -> Option<Written> {
        let (mut frames, mut owner) = (Vec::new(), None);
        for (segment, (_, bytes)) in segments.iter().enumerate() {
            let mut at = 0;
            while let Some(word) = bytes[at..].first_chunk::<4>().filter(|word| **word != [0; 4]) {
                let end = at + 8 + u32::from_le_bytes(*word) as usize;
                let record = walpb::Record::decode(bytes.get(at + 8..end)?).ok()?;
                let data = record.data.unwrap_or_default();
                let content = match record.r#type {
                    2 => Content::Entry(Entry::decode(data).ok()?),
                    3 => Content::State(HardState::decode(data).ok()?),
                    5 => Content::Mark(walpb::Snapshot::decode(data).ok()?),
                    kind => {
                        owner = owner.or(Metadata::decode(data).ok().filter(|_| kind == 1));
                        Content::Header
                    }
                };
                let process = if let Content::Entry(entry) = &content { process(entry) } else { None };
                frames.push(Frame { segment, bytes: at..end, content, process });
                at = end.next_multiple_of(8).min(bytes.len());
            }
        }
        let written = Written { segments, owner: owner?, frames };
        written.is_regular().then_some(written)
    }

    fn is_regular(&self) -> bool {
        let (mut log, mut last_state, mut marked) = (Log::new(), HardState::default(), 0);
        self.frames.iter().all(|frame| {
            let is_regular = match &frame.content {
                Content::Entry(entry) => {
                    entry.index > last_state.commit
                        && log.get(&entry.index).is_none_or(|held| held.term != entry.term)
                }
                Content::State(state) => {
                    let is_held =
                        log.last_key_value().is_none_or(|(last, _)| state.commit <= marked.max(*last));
                    std::mem::replace(&mut last_state, *state).commit <= state.commit && is_held
                }
                Content::Mark(mark) => {
                    marked = marked.max(mark.index);
                    true
                }
                Content::Header => true,
            };
            apply(&mut log, frame);
            is_regular
        }) && marked <= last_state.commit
    }

    pub fn marks(&self) -> impl Iterator<Item = &walpb::Snapshot> {
        self.frames.iter().filter_map(Frame::mark)
    }

    /// The frames that replace entries.
    pub fn overwrites(&self) -> Vec<&Frame> {
        let mut log = Log::new();
        self.frames.iter().filter(|frame| !apply(&mut log, frame).is_empty()).collect()
    }

    /// Whether the first `bytes` of a segment hold a request.
    pub fn has_request_within(&self, bytes: usize) -> bool {
        self.frames.iter().any(|frame| frame.process.is_some() && frame.bytes.end <= bytes)
    }

    /// The start of the first frame at or after an offset.
    pub fn frame_after(&self, segment: usize, at: usize) -> usize {
        let next = self.frames.iter().find(|frame| frame.segment == segment && frame.bytes.start >= at);
        next.map_or(usize::MAX, |frame| frame.bytes.start)
    }

    /// A member ID that no cluster under test has.
    pub fn unknown_member(&self) -> u64 {
        self.owner.node_id ^ 0x5a5a
    }

    /// Checks the account of `damaged`, given a checkpoint at `start`.
    pub fn judge(
        &self,
        damaged: &Segments,
        start: CheckpointPosition,
        account: &SalvageAnalysis,
    ) -> Result<(), String> {
        let case = Case::new(self, damaged, start, account);
        let last = check_ranges(account)?;
        let times = case.times();
        let earliest = case.earliest_time();
        ensure!(
            times.last().is_some_and(|(time, _)| *time >= earliest),
            "salvage keeps {}, which were never in the log together after its record {earliest}",
            case.kept()
        );
        let has_unverified = account.unused_runs.iter().any(|stray| stray.kind == UnusedReason::Unverified);
        ensure!(
            account.end != WalEnd::Intact
                || has_unverified
                || times.iter().any(|&(time, last_index)| last_index <= last && case.may_end_at(time)),
            "salvage keeps {} and says that the log ends at index {last}, and it went on",
            case.kept()
        );
        case.check_intact_entries()?;
        case.check_superseded()
    }
}

/// Each index is in the checkpoint, kept or lost, exactly once. Returns the last.
pub fn check_ranges(account: &SalvageAnalysis) -> Result<u64, String> {
    let mut ranges: Vec<_> = account.kept_entries.iter().map(|entry| entry.index..=entry.index).collect();
    ranges.extend(account.lost_ranges.iter().cloned());
    ranges.sort_by_key(|range| *range.start());
    ranges.iter().try_fold(account.checkpoint_index, |last, range| {
        ensure!(
            *range.start() == last + 1 && !range.is_empty(),
            "salvage does not account for index {}",
            last + 1
        );
        Ok(*range.end())
    })
}

fn process(entry: &Entry) -> Option<u64> {
    let data = entry.data.clone()?;
    let id = match entry.r#type {
        0 => InternalRaftRequest::decode(data).ok()?.header?.id,
        _ => ConfChange::decode(data).ok()?.id,
    };
    Some(id >> 20).filter(|process| *process != 0)
}

/// Returns the entries that the frame replaces.
pub fn apply<'a>(log: &mut Log<'a>, frame: &'a Frame) -> Log<'a> {
    match &frame.content {
        Content::Entry(entry) => {
            let replaced = log.split_off(&entry.index);
            log.insert(entry.index, entry);
            replaced
        }
        Content::Mark(mark)
            if log.range(mark.index..).next().is_some_and(|(index, held)| {
                held.term < mark.term || (*index == mark.index && held.term != mark.term)
            }) =>
        {
            log.split_off(&mark.index)
        }
        Content::Mark(_) | Content::State(_) | Content::Header => Log::new(),
    }
}

struct Case<'a> {
    written: &'a Written,
    /// The content of each segment now.
    damaged: Vec<&'a [u8]>,
    start: CheckpointPosition,
    account: &'a SalvageAnalysis,
    kept: Log<'a>,
    /// Whether each frame is unchanged.
    intact: Vec<bool>,
}

impl<'a> Case<'a> {
    fn new(
        written: &'a Written,
        damaged: &'a Segments,
        start: CheckpointPosition,
        account: &'a SalvageAnalysis,
    ) -> Case<'a> {
        let now = |name| damaged.iter().find(|(other, _)| *other == name).map_or(&[][..], |(_, bytes)| bytes);
        let damaged: Vec<&[u8]> = written.segments.iter().map(|(name, _)| now(*name)).collect();
        let is_intact = |Frame { segment, bytes, .. }: &Frame| {
            damaged[*segment].len() >= bytes.end.next_multiple_of(8)
                && damaged[*segment][bytes.clone()] == written.segments[*segment].1[bytes.clone()]
        };
        let kept = account.kept_entries.iter().map(|entry| (entry.index, entry)).collect();
        Case {
            written,
            start,
            account,
            kept,
            intact: written.frames.iter().map(is_intact).collect(),
            damaged,
        }
    }

    fn is_kept(&self, entry: &Entry) -> bool {
        self.kept.get(&entry.index) == Some(&entry)
    }

    /// Whether the frame is intact, and the checksum of the previous frame vouches for it.
    fn is_verifiable(&self, frame: usize) -> bool {
        let frames = &self.written.frames;
        frame > 0
            && self.intact[frame - 1]
            && self.intact[frame]
            && frames[frame - 1].segment == frames[frame].segment
    }

    /// The frames from this one on that chain without damage.
    fn stretch(&self, from: usize) -> Range<usize> {
        from..(from..self.intact.len()).find(|frame| !self.is_verifiable(*frame)).unwrap_or(self.intact.len())
    }

    /// The numbers of frames after which the log held every kept entry, each with the last index then.
    fn times(&self) -> Vec<(usize, u64)> {
        let (mut log, mut held, mut times) = (Log::new(), 0, Vec::new());
        for (time, frame) in (1..).zip(&self.written.frames) {
            held -= apply(&mut log, frame).values().filter(|entry| self.is_kept(entry)).count();
            held += usize::from(matches!(&frame.content, Content::Entry(entry) if self.is_kept(entry)));
            if held == self.kept.len() {
                let last = log.values().next_back().filter(|last| last.term >= self.start.term);
                times.push((time, last.map_or(0, |last| last.index)));
            }
        }
        times
    }

    /// Salvage has read a kept request, so it knows every record that chains from there.
    fn earliest_time(&self) -> usize {
        let mut seen = BTreeSet::new();
        let first_writes = self.written.frames.iter().enumerate().filter(|(at, frame)| {
            matches!(&frame.content, Content::Entry(entry)
                if self.is_kept(entry) && seen.insert(entry.index) && frame.process.is_some() && self.is_verifiable(*at))
        });
        first_writes.last().map_or(0, |(at, _)| self.stretch(at).end)
    }

    /// Whether the WAL ends after this many frames, or looks as if a power failure had torn the next write.
    fn may_end_at(&self, time: usize) -> bool {
        let frames = &self.written.frames;
        let Some(Frame { segment, bytes, .. }) = frames.get(time) else { return true };
        let now = self.damaged[*segment];
        let is_missing =
            |at: usize| now.iter().take((at + 1).next_multiple_of(SECTOR)).skip(at).all(|byte| *byte == 0);
        let end = bytes.end.max(bytes.start + self.lookalike_bytes(time).unwrap_or(0));
        let mut sectors = (bytes.start.next_multiple_of(SECTOR)..end).step_by(SECTOR).chain([bytes.start]);
        let lacks_sector = now.len() < end.next_multiple_of(8) || sectors.any(is_missing);
        let stamp = |frame: &Frame| self.written.segments[frame.segment].1[frame.bytes.start + 7] >> 4 & 7;
        let later = || (time..frames.len()).filter(|at| self.is_verifiable(*at)).map(|at| &frames[at]);
        let (is_entry, is_state) = (|it: &&Frame| it.entry().is_some(), |it: &&Frame| it.state().is_some());
        let has_two_writes = later().any(|frame| stamp(frame) != stamp(&frames[time]))
            || later().skip_while(|it| !is_entry(it)).skip_while(|it| !is_state(it)).any(|it| is_entry(&it));
        // The only copy of the previous record may have landed on the end of the WAL.
        let has_moved = || {
            let Frame { segment, bytes, .. } = &frames[time - 1];
            let (frame, last) =
                (&self.written.segments[*segment].1[bytes.clone()], self.damaged[self.damaged.len() - 1]);
            !self.intact[time - 1] && (0..last.len()).step_by(8).any(|at| last[at..].starts_with(frame))
        };
        !has_two_writes && (*segment + 1 == self.damaged.len() && lacks_sector || has_moved())
    }

    /// The length of the frame that now starts in the place of frame `time`, unless its entry is known to be committed.
    fn lookalike_bytes(&self, time: usize) -> Option<usize> {
        let frames = &self.written.frames;
        let now: &[u8; 16] =
            self.damaged[frames[time].segment].get(frames[time].bytes.start..)?.first_chunk()?;
        let state =
            (0..time).rev().take_while(|at| self.is_verifiable(*at)).find_map(|at| frames[at].state());
        let source =
            frames.iter().find(|it| self.written.segments[it.segment].1[it.bytes.clone()].starts_with(now));
        let is_committed =
            source.and_then(Frame::entry).zip(state).is_some_and(|(it, state)| it.index <= state.commit);
        (!is_committed && now[3..7] == [0; 4]).then_some(8 + u32::from_le_bytes(*now.first_chunk()?) as usize)
    }

    /// A request is kept if its record and the record of its commit chain, and another request of its process is kept.
    fn check_intact_entries(&self) -> Result<(), String> {
        let frames = &self.written.frames;
        let is_kept = |frame: &&Frame| matches!(&frame.content, Content::Entry(entry) if self.is_kept(entry));
        let processes: BTreeSet<u64> =
            frames.iter().filter(is_kept).filter_map(|frame| frame.process).collect();
        let torn = self.account.unused_runs.iter().filter(|stray| stray.kind == UnusedReason::Torn);
        let torn = torn.filter_map(|stray| stray.indices.clone()).collect::<Vec<_>>();
        // From the end: the commit index that follows without damage, and the lowest index written since.
        let (mut commit, mut lowest) = (0, u64::MAX);
        for (at, frame) in frames.iter().enumerate().rev() {
            match &frame.content {
                _ if !self.is_verifiable(at) => commit = 0,
                Content::State(state) => commit = commit.max(state.commit),
                Content::Mark(_) | Content::Header => commit = 0,
                Content::Entry(entry @ Entry { index, .. }) => {
                    let is_due = (self.start.index + 1..=commit).contains(index)
                        && *index < lowest
                        && frame.process.is_some_and(|process| processes.contains(&process))
                        && !torn.iter().any(|torn| torn.contains(index));
                    ensure!(
                        !is_due || self.is_kept(entry),
                        "salvage drops the intact, committed entry {index}"
                    );
                    lowest = lowest.min(*index);
                }
            }
        }
        Ok(())
    }

    /// Only replaced entries are superseded. If every record is intact, the account is exactly the final log.
    fn check_superseded(&self) -> Result<(), String> {
        let (mut log, mut replaced) = (Log::new(), BTreeSet::new());
        for frame in &self.written.frames {
            replaced.extend(apply(&mut log, frame).values().map(|entry| (entry.index, entry.term)));
        }
        let told =
            self.account.superseded.iter().flat_map(|it| it.indices.clone().map(|index| (index, it.term)));
        let told: BTreeSet<(u64, u64)> = told.collect();
        let installed =
            self.written.marks().filter(|mark| !log.contains_key(&mark.index)).map(|mark| mark.index);
        let installed = installed.max().unwrap_or(0);
        if let Some((index, term)) = told.difference(&replaced).find(|(index, _)| *index > installed) {
            return Err(format!(
                "salvage calls entry {index} of term {term} superseded, and nothing replaced it"
            ));
        }
        let first = log.keys().next().map_or(0, |first| first - 1);
        if self.intact.contains(&false) || self.start.index < installed.max(first) {
            return Ok(());
        }
        let log = log.split_off(&(self.start.index + 1));
        // The first entries of a restored cluster stand for its checkpoint.
        let is_restored = |index: &u64| log.get(index).is_some_and(|entry| entry.term == 1);
        let lost: Vec<u64> = self.account.lost_ranges.iter().flat_map(Clone::clone).collect();
        ensure!(
            lost.iter().all(is_restored) && lost.len() + self.kept.len() == log.len(),
            "every record is intact, and salvage keeps {} and reports {:?} as lost",
            self.kept(),
            self.account.lost_ranges
        );
        replaced.retain(|(index, term)| {
            *index > self.start.index && log.get(index).is_none_or(|it| it.term != *term)
        });
        ensure!(told == replaced, "salvage calls {told:?} superseded, and not {replaced:?}");
        Ok(())
    }

    /// The kept entries as text.
    fn kept(&self) -> String {
        let runs = self
            .account
            .kept_entries
            .chunk_by(|one, next| (one.index + 1, one.term) == (next.index, next.term));
        let runs =
            runs.map(|run| format!("{}-{} of term {}", run[0].index, run[run.len() - 1].index, run[0].term));
        format!("the entries [{}]", runs.collect::<Vec<_>>().join(", "))
    }
}
