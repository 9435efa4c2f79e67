//! One fault at a time in a generated WAL. The outcome is then exact (docs/reference/formats/wal.md), so salvage must
//! neither lose nor suspect more than it has to.
use super::{
    account::{analyze, classify_unlinked, is_unharmed, places, summary},
    damage::{BLOCK, below, part, put},
    frame::{Content, Frame},
    generated::unstamp,
    history::{Segments, generate},
    oracle::{Log, Written, apply},
    start::{check_truncation, start},
};
use detcd_core::{
    Rng, SeededBugs,
    wal::{SalvageAnalysis, UnusedReason, WalEnd},
};
use detcd_proto::raftpb::Entry;
use detcd_runtime_sim::disk::SECTOR;
use std::ops::Range;

struct Sample {
    wal: Written,
    members: &'static [u64],
    /// For each frame, the number of its write.
    writes: Vec<usize>,
    is_stamped: bool,
    /// The WAL of another cluster, possibly with the same IDs.
    foreign: Written,
    bugs: SeededBugs,
}

pub fn check_single_faults(rng: &mut Rng, bugs: SeededBugs) -> Result<(), String> {
    let members = &[0x1001, 0x1002, 0x1003][..if rng.below(4) == 0 { 1 } else { 3 }];
    let (segment_bytes, stranger) = (4000 << rng.below(4), members[0] << rng.below(2));
    let mut read = |members: &[u64], steps, bytes| {
        Written::read(generate(rng, 9, members, steps, bytes)).ok_or("the writer's output is no regular WAL")
    };
    let (mut wal, foreign) = (read(members, 45, segment_bytes)?, read(&[stranger], 25, u64::MAX)?);
    let ends = wal
        .frames
        .iter()
        .map(|frame| usize::from(wal.segments[frame.segment].1[frame.bytes.start + 7] >> 3 & 1));
    let writes = ends.scan(0, |write, is_last| Some(std::mem::replace(write, *write + is_last))).collect();
    let is_stamped = rng.below(3) > 0;
    if !is_stamped {
        unstamp(&mut wal);
    }
    let sample = Sample { wal, members, writes, is_stamped, foreign, bugs };
    let intact = sample.salvage(&sample.wal.segments, 0);
    let mut log = Log::new();
    sample.wal.frames.iter().for_each(|frame| drop(apply(&mut log, frame)));
    ensure!(sample.salvage(&Vec::new(), 0).end == WalEnd::NoWal, "salvage finds a WAL without segments");
    sample.overwrite_header(rng)?;
    sample.append_copy(&intact, &log, rng)?;
    for _ in 0..6 {
        sample.flip_bit(&intact, rng)?;
        sample.tear(rng)?;
        sample.overwrite_end(rng)?;
        sample.overwrite_block(&log, rng)?;
    }
    Ok(())
}

impl Sample {
    /// Starts from the checkpoint with this number; number 0 is the empty state.
    fn salvage(&self, segments: &Segments, checkpoint: usize) -> SalvageAnalysis {
        analyze(segments, &self.wal.marks().nth(checkpoint).cloned().unwrap_or_default(), self.bugs)
    }

    /// A copy of any frames after the zeros that end the WAL changes nothing.
    fn append_copy(&self, intact: &SalvageAnalysis, log: &Log, rng: &mut Rng) -> Result<(), String> {
        let (frames, mut segments) = (&self.wal.frames, self.wal.segments.clone());
        let copied = &frames[frames.len() - 2 - below(rng, 12)..];
        let copied = &copied[..2 + below(rng, copied.len() - 1)];
        let ((segment, from), (_, to)) = (copied[0].start(), copied[copied.len() - 1].end());
        let is_replaced = |it: &Entry| log.get(&it.index) != Some(&it);
        if copied
            .iter()
            .any(|it| it.bytes.start == 0 || it.bytes.len() > SECTOR || it.entry().is_some_and(is_replaced))
        {
            return Ok(());
        }
        let last = &mut segments[self.wal.segments.len() - 1].1;
        let at = (last.len() + SECTOR).next_multiple_of(BLOCK);
        put(last, at, to - from, &self.wal.segments[segment].1[from..to]);
        let found = self.salvage(&segments, 0);
        ensure!(is_unharmed(&found, intact), "a stale copy of {from}..{to} counts: {}", summary(&found));
        Ok(())
    }

    /// Another cluster's first block over the WAL's first block is reported, and is not applied.
    fn overwrite_header(&self, rng: &mut Rng) -> Result<(), String> {
        let (mut segments, block) = (self.wal.segments.clone(), part(&self.foreign.segments[0].1, 0, BLOCK));
        let rest = self.wal.frames.iter().filter(|it| it.start() > (0, BLOCK)).skip(1);
        // A short rest of the foreign frame can equal the bytes that follow the block.
        let differs = |len| part(&segments[0].1, BLOCK, len) != part(&self.foreign.segments[0].1, BLOCK, len);
        let breaks_off = self
            .foreign
            .frames
            .iter()
            .any(|it| it.start() < (0, BLOCK) && BLOCK < it.bytes.end && differs(it.bytes.end - BLOCK));
        if self.foreign.owner == self.wal.owner
            || !breaks_off
            || rest.map(|it| it.bytes.len()).sum::<usize>() <= BLOCK
        {
            return Ok(());
        }
        put(&mut segments[0].1, 0, BLOCK, &block);
        let found = self.salvage(&segments, below(rng, 2));
        ensure!(
            found.owner != Some(self.foreign.owner)
                && places(&found.damages).iter().any(|it| *it <= (0, BLOCK)),
            "a foreign first block goes unnoticed: {}",
            summary(&found)
        );
        Ok(())
    }

    /// Salvage locates and corrects any flipped bit, also if the next frame has one too.
    fn flip_bit(&self, intact: &SalvageAnalysis, rng: &mut Rng) -> Result<(), String> {
        let frames = &self.wal.frames;
        let Frame { segment, bytes, .. } =
            &frames[[below(rng, 5), frames.len() - 1, below(rng, frames.len())][below(rng, 5).min(2)]];
        // The length, the type, the CRC, or any byte of the record.
        let offset = [below(rng, 7), 9, 8 + below(rng, 4), 8 + below(rng, bytes.len() - 8)][below(rng, 4)];
        // Only the low bits of the type and of the CRC's last byte have a meaning.
        let (mut segments, bit) =
            (self.wal.segments.clone(), rng.below(if [9, 15].contains(&offset) { 3 } else { 8 }));
        segments[*segment].1[bytes.start + offset] ^= 1 << bit;
        // The first checksum is zero, with or without its field.
        ensure!(
            start(&segments, self.bugs).is_err() || (*segment, bytes.start) == (0, 0),
            "a start misses bit {bit} of byte {offset} in {bytes:?}"
        );
        let mut flipped = vec![(*segment, bytes.start)];
        let next = (*segment, bytes.end.next_multiple_of(8));
        if rng.below(4) == 0
            && let Some(length) = segments[*segment].1.get_mut(next.1)
        {
            *length ^= 1 << bit;
            flipped.push(next);
        }
        let found = self.salvage(&segments, 0);
        ensure!(
            is_unharmed(&found, intact) && places(&found.corrected_bit_flips) == flipped,
            "bit {bit} of byte {offset} of the frame {bytes:?} in segment {segment} is not corrected: {}",
            summary(&found)
        );
        Ok(())
    }

    /// The WAL ends with zeros and a few frames. Within one write that is a tear; with a sign of a later write, corruption.
    fn tear(&self, rng: &mut Rng) -> Result<(), String> {
        let (frames, first) = (&self.wal.frames, below(rng, self.wal.frames.len()));
        let Frame { segment, bytes, .. } = &frames[first];
        let (begin, end) = (
            frames.partition_point(|it| it.segment < *segment),
            frames.partition_point(|it| it.segment <= *segment),
        );
        let boundary = (bytes.start + 1).next_multiple_of(SECTOR);
        let keeps_start = bytes.start > BLOCK && boundary + 8 < bytes.end && rng.below(4) > 0;
        let zeros = if keeps_start { boundary..boundary + SECTOR } else { bytes.start..boundary };
        // Stamps repeat after seven writes.
        let write = self.writes[first] + [0, 0, 1, 7][below(rng, 4)];
        let next =
            (first + 1..end).find(|at| frames[*at].bytes.start >= zeros.end && self.writes[*at] >= write);
        // The first write of a segment is never torn.
        let Some(next) = next.filter(|_| self.writes[first] > self.writes[begin]) else { return Ok(()) };
        let last = if rng.below(2) == 0 {
            self.writes.partition_point(|it| *it <= write)
        } else {
            next + below(rng, 6)
        };
        let rest = next..last.clamp(next, end);
        let mut segments = self.wal.segments[..=*segment].to_vec();
        segments[*segment].1[zeros.start..frames[next].bytes.start].fill(0);
        segments[*segment].1.truncate(frames[rest.end - 1].bytes.end.next_multiple_of(8));
        let (started, story) = (
            start(&segments, self.bugs),
            format!("zeros from byte {} of segment {segment} up to the frames {rest:?}", zeros.start),
        );
        if self.writes[rest.clone()].iter().any(|write| *write > self.writes[first]) {
            ensure!(
                started.is_err() || !self.shows_later_write(first, rest),
                "{story} pass for a torn write"
            );
            return Ok(());
        }
        let torn_at = (keeps_start || !rest.is_empty()).then_some(bytes.start);
        ensure!(started == Ok(torn_at), "with {story}, a start yields {started:?}");
        // Blocks that the file system has allocated to the torn write may still hold a deleted file.
        if self.foreign.owner != self.wal.owner && self.foreign.has_request_within(BLOCK) {
            let at = segments[*segment].1.len().next_multiple_of(BLOCK);
            put(&mut segments[*segment].1, at, BLOCK, &part(&self.foreign.segments[0].1, 0, BLOCK));
        }
        let found = self.salvage(&segments, 0);
        segments[*segment].1.truncate(bytes.start);
        ensure!(
            bytes.start <= BLOCK || is_unharmed(&found, &self.salvage(&segments, 0)),
            "{story} are a torn write: {}",
            summary(&found)
        );
        Ok(())
    }

    fn shows_later_write(&self, first: usize, mut rest: Range<usize>) -> bool {
        let (before, frames) = (&self.wal.frames[..first], &self.wal.frames[rest.clone()]);
        let indices = before.iter().filter_map(|it| Some(it.entry()?.index));
        let known = indices.chain(self.wal.marks().map(|mark| mark.index)).max().unwrap_or(0);
        let skips = frames
            .windows(2)
            .any(|pair| pair[0].state().and(pair[1].entry()).is_some_and(|it| it.index > known + 1));
        let closed =
            frames.iter().skip_while(|it| it.entry().is_none()).skip_while(|it| it.state().is_none());
        // Two bytes of padding hold any offset within these writes.
        let is_labelled = |at: usize| {
            let distance = self.writes[at] - self.writes[first];
            !distance.is_multiple_of(7)
                || distance > 0 && (1..=6).contains(&(self.wal.frames[at].bytes.end % 8))
        };
        skips
            || closed.skip(1).any(|it| !matches!(it.content, Content::Mark(_)))
            || self.is_stamped && rest.any(is_labelled)
    }

    /// A misdirected write of old records over the end of the WAL passes neither for its end nor for a torn write.
    fn overwrite_end(&self, rng: &mut Rng) -> Result<(), String> {
        let (frames, first) = (&self.wal.frames, below(rng, self.wal.frames.len()));
        let (source, segment, at) =
            (&frames[below(rng, first)], frames[first].segment, frames[first].bytes.start);
        let (from, size) =
            (source.bytes.start, (at + 32).next_multiple_of([SECTOR, BLOCK][below(rng, 2)]) - at);
        let between =
            frames[..first].iter().filter(|it| (it.segment, it.bytes.start) > (source.segment, from + size));
        let commits = Vec::from_iter(between.filter_map(|it| Some(it.state()?.commit)));
        let is_old =
            |it: &Entry| commits.len() > 3 && it.term > 1 && commits.last() > Some(&it.index.max(commits[0]));
        if !source.entry().is_some_and(is_old) || at % SECTOR + 32 > SECTOR || at == 0 {
            return Ok(());
        }
        let (mut segments, is_moved) = (self.wal.segments[..=segment].to_vec(), rng.below(2) == 0);
        segments[segment].1.splice(at.., part(&self.wal.segments[source.segment].1, from, size));
        put(&mut segments[source.segment].1, from, if is_moved { size } else { 0 }, &[]);
        check_truncation(&segments, self.bugs)?;
        let found = self.salvage(&segments, 0);
        ensure!(
            matches!(&found.end, WalEnd::Damaged(end) if is_moved || end.offset == at as u64),
            "{size} old bytes at byte {at} of segment {segment} are not reported as the end: {}",
            summary(&found)
        );
        Ok(())
    }

    /// A sector or block in the middle of the WAL holds zeros, a copy of an earlier block, or a foreign block.
    fn overwrite_block(&self, log: &Log, rng: &mut Rng) -> Result<(), String> {
        let (frames, size) = (&self.wal.frames, [SECTOR, BLOCK][below(rng, 2)]);
        let Frame { segment, bytes, .. } = &frames[below(rng, frames.len())];
        let (segment, at, mut segments) = (*segment, bytes.start / size * size, self.wal.segments.clone());
        let from = size * (1 + below(rng, self.foreign.segments[0].1.len() / size));
        let is_foreign = rng.below(2) == 0 && (segment, at) >= (0, 2 * BLOCK);
        let content = match (is_foreign, at > from + size) {
            (true, _) => part(&self.foreign.segments[0].1, from, size),
            (false, true) => part(&segments[segment].1, from, size),
            (false, false) => Vec::new(),
        };
        put(&mut segments[segment].1, at, size, &content);
        let is_hit = |it: &Frame| {
            it.segment == segment
                && segments[segment].1[it.bytes.clone()] != self.wal.segments[segment].1[it.bytes.clone()]
        };
        let (Some(first), Some(last)) = (frames.iter().position(is_hit), frames.iter().rposition(is_hit))
        else {
            return Ok(());
        };
        // A lone block that breaks off within a record would pass for a foreign header.
        if (segment, frames[first].bytes.start) <= (0, BLOCK) {
            // Zeros would also hit a frame in which the copy happens to change nothing.
            if !content.is_empty() {
                return Ok(());
            }
            segments[0].1[frames[first].bytes.start.min(at)..at + size].fill(0);
        }
        // No checksum verifies the first record after the hole, but its sector can vouch for it.
        let is_vouched = content.is_empty()
            && first < last
            && frames.get(last + 1..last + 3).is_some_and(|next| {
                next[1].segment == segment
                    && next[0].bytes.start / SECTOR == (next[1].bytes.start + 8) / SECTOR
            });
        let (before, after) =
            (&frames[..first], frames.get(last + 2 - usize::from(is_vouched)..).unwrap_or_default());
        let has_header = after.iter().any(|it| it.bytes.start == 0);
        let is_linked = has_header
            || before.iter().all(|it| it.process.is_none()) && after.iter().any(|it| it.process.is_some())
            || after
                .iter()
                .any(|it| it.process.is_some() && before.iter().any(|other| other.process == it.process));
        let progress = |frames: &[Frame]| {
            frames.iter().rev().find_map(Frame::state).map(|state| (state.term, state.commit))
        };
        if !is_linked
            || after.iter().filter_map(Frame::state).count() < 4
            || after.iter().filter_map(Frame::entry).count() < 8
            || progress(before) == progress(after)
        {
            return Ok(());
        }
        let found = self.salvage(&segments, below(rng, 3));
        let check = || {
            self.check_kept(&found, log, before, after)?;
            let (damages, hole) = (places(&found.damages), (segment, frames[first].bytes.start));
            let is_in_hole =
                |place: &(usize, usize)| (hole..=(after[0].segment, after[0].bytes.start)).contains(place);
            ensure!(damages.is_sorted() && damages.iter().all(is_in_hole), "damage is reported elsewhere");
            ensure!(
                damages.contains(&hole)
                    || !found.corrected_bit_flips.is_empty()
                    || damages == [(segment + 1, 0)],
                "the damage is not reported"
            );
            for run in &found.unused_runs {
                ensure!(
                    is_in_hole(&(run.segment.seq as usize, run.offset as usize)),
                    "intact records are unused"
                );
                let kind = if is_foreign {
                    self.classify(from + run.offset as usize - at..from + size, &found)
                } else {
                    UnusedReason::Stale
                };
                ensure!(run.kind == kind, "the block is not reported as {kind:?}");
            }
            let is_named = log.keys().next_back() >= segments.last().map(|(name, _)| &name.first_index);
            let is_clear = is_named
                && found.unused_runs.iter().all(|run| {
                    !is_foreign || run.kind == UnusedReason::Foreign && self.foreign.owner != self.wal.owner
                });
            let bytes =
                |frames: &[Frame]| frames.iter().map(|it| it.bytes.len().next_multiple_of(8)).sum::<usize>();
            let is_plausible = if found.end == WalEnd::Intact {
                bytes(&frames[last..]) > BLOCK
            } else {
                !is_clear || bytes(after) <= BLOCK
            };
            ensure!(is_plausible, "the end is certain if and only if more than a block follows the damage");
            Ok(())
        };
        check().map_err(|why: String| {
            format!(
                "{size} bytes at byte {at} of segment {segment} are overwritten: {why}: {}",
                summary(&found)
            )
        })
    }

    /// Every readable entry with a proof is kept, and every readable entry that contradicts a kept entry is superseded.
    fn check_kept(
        &self,
        found: &SalvageAnalysis,
        log: &Log,
        before: &[Frame],
        after: &[Frame],
    ) -> Result<(), String> {
        let is_held = |index, term| log.get(&index).is_some_and(|held| held.term == term);
        ensure!(found.kept_entries.iter().all(|it| is_held(it.index, it.term)), "a replaced entry is kept");
        ensure!(found.superseded.is_sorted_by_key(|it| it.term), "the report is out of order");
        let installed = self.wal.marks().filter(|mark| !is_held(mark.index, mark.term));
        let start = installed.map(|mark| mark.index).fold(found.checkpoint_index, u64::max);
        let states = Vec::from_iter(before.iter().chain(after).filter_map(Frame::state));
        for (at, frame) in before.iter().chain(after).enumerate() {
            let Some(&Entry { index, term, .. }) = frame.entry().filter(|it| it.index > start) else {
                continue;
            };
            let next = found.kept_entries.get(found.kept_entries.partition_point(|it| it.index < index));
            if let Some(kept) = next.filter(|it| it.index == index) {
                let is_superseded =
                    found.superseded.iter().any(|it| it.term == term && it.indices.contains(&index));
                ensure!(is_superseded == (kept.term != term), "entry {index} of term {term} is misjudged");
            } else if is_held(index, term)
                && self.wal.frames.iter().filter(|it| it.entry() == frame.entry()).count() == 1
            {
                let is_proven = at >= before.len()
                    || self.members.len() == 1
                    || next.is_some_and(|it| it.term == term)
                    || states.iter().all(|state| state.term <= term)
                    || before[at..].iter().filter_map(Frame::state).any(|state| state.commit >= index)
                    || states.iter().any(|state| state.term <= term && state.commit >= index);
                ensure!(!is_proven, "entry {index} is dropped");
            }
        }
        Ok(())
    }

    /// Records of the other cluster count as a possible loss unless they are evidently foreign or add nothing.
    fn classify(&self, bytes: Range<usize>, found: &SalvageAnalysis) -> UnusedReason {
        let is_inside = |it: &&Frame| bytes.start <= it.bytes.start && it.bytes.end <= bytes.end;
        let frames = || self.foreign.frames.iter().filter(is_inside);
        if self.foreign.owner != self.wal.owner && frames().any(|it| it.process.is_some()) {
            return UnusedReason::Foreign;
        }
        classify_unlinked(frames(), found)
    }
}
