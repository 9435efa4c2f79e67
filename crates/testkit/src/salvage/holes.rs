//! Short, turbulent WALs with several holes between frames. The readable runs are then known, so each rule of
//! docs/reference/formats/wal.md has an exact outcome.
use super::{
    account::{analyze, classify_unlinked, places, summary},
    damage::{BLOCK, below, put},
    frame::{Content, Frame},
    history::{Founding, Segments, generate_turbulent},
    oracle::{Written, check_ranges},
    proofs::{Evidence, is_superseded},
};
use detcd_core::{
    Rng, SeededBugs,
    wal::{SalvageAnalysis, UnusedReason, WalEnd},
};
use detcd_runtime_sim::disk::SECTOR;
use std::ops::Range;

/// A segment and an offset in it.
type Place = (usize, usize);

#[derive(Debug)]
struct Run {
    frames: Range<usize>,
    places: Range<Place>,
    /// Linked runs have the same group.
    group: usize,
    /// A misdirected write has put the run after the end of the WAL.
    is_moved: bool,
}

struct Case<'a> {
    wal: &'a Written,
    segments: Segments,
    /// In the order in which they were written.
    runs: Vec<Run>,
    is_end_garbled: bool,
}

pub fn check_holes(rng: &mut Rng, bugs: SeededBugs) -> Result<(), String> {
    let members = &[0x1001, 0x1002, 0x1003][..if rng.below(6) == 0 { 1 } else { 3 }];
    let founding = [Founding::Restored, Founding::Joint, Founding::Plain][below(rng, 5).min(2)];
    let wal = Written::read(generate_turbulent(rng, members, founding)).ok_or("the WAL is not regular")?;
    for _ in 0..12 {
        let case = Case::draw(&wal, rng);
        let checkpoint = wal.marks().nth(below(rng, 4)).cloned().unwrap_or_default();
        let found = analyze(&case.segments, &checkpoint, bugs);
        let used = Vec::from_iter(case.runs.iter().filter(|run| verdict(run, &found).is_none()));
        let check = || {
            case.check_origins(&found, &used)?;
            let Some(newest) = used.last().filter(|_| case.is_order_evident(&used)) else { return Ok(()) };
            case.check_damages(&found, newest)?;
            case.check_end(&found, newest)?;
            let runs = used.iter().map(|run| run.frames.clone()).collect();
            Evidence { wal: &wal, runs, checkpoint: &checkpoint, found: &found }.check(members.len())
        };
        check()
            .map_err(|why: String| format!("{why}, with the runs {:?}: {}", case.runs, summary(&found)))?;
    }
    Ok(())
}

fn verdict(run: &Run, found: &SalvageAnalysis) -> Option<UnusedReason> {
    let mut unused = found.unused_runs.iter();
    unused.find(|it| (it.segment.seq as usize, it.offset as usize) == run.places.start).map(|it| it.kind)
}

impl<'a> Case<'a> {
    fn draw(wal: &'a Written, rng: &mut Rng) -> Case<'a> {
        let frames = &wal.frames;
        let is_header = |at: usize| frames.get(at).is_some_and(|it| matches!(it.content, Content::Header));
        // No hole separates the two records of a segment header.
        let align = |at: usize| at + usize::from(is_header(at) && frames[at].bytes.start > 0);
        let count = align(frames.len().min(8 + below(rng, frames.len() * 5 / 4)));
        let (last_segment, end) = frames[count - 1].end();
        let segments = wal.segments[..=last_segment].to_vec();
        let mut case = Case { wal, segments, runs: Vec::new(), is_end_garbled: false };
        let boundary = end.next_multiple_of(SECTOR);
        let is_torn = frames.get(count).is_some_and(|next| boundary + 8 < next.bytes.end);
        case.segments[last_segment].1.truncate(if is_torn { boundary } else { end });

        let (mut at, mut may_move) = (0, rng.below(2) == 0);
        while at < count {
            let length_max = [5, 12, count * 3 / 2][below(rng, 3)];
            let length = if at == 0 && rng.below(6) == 0 { 0 } else { 2 + below(rng, length_max) };
            let hole = align(at + length).min(count);
            case.add_run(at..hole, None);
            case.is_end_garbled = hole < count && !is_header(hole) && rng.below(3) == 0;
            at = align(hole + if case.is_end_garbled { 1 } else { 1 + below(rng, 7) }).min(count);
            for frame in &frames[hole..at] {
                let bytes = &mut case.segments[frame.segment].1;
                if case.is_end_garbled {
                    bytes[frame.bytes.end - 1] ^= 0x33;
                } else {
                    bytes[frame.bytes.start..frame.end().1].fill(0);
                }
            }
            if at > hole + 1 && !(hole..at).any(is_header) && std::mem::take(&mut may_move) {
                let (segment, from) = frames[hole].start();
                let content = &wal.segments[segment].1[from..frames[at - 1].end().1];
                let to = boundary + 2 * BLOCK + from % SECTOR;
                put(&mut case.segments[last_segment].1, to, content.len(), content);
                case.add_run(hole..at, Some(to - from % SECTOR));
            }
        }
        case
    }

    /// Adds the readable part of intact frames. `moved_to` is the offset of their first sector in the last segment.
    fn add_run(&mut self, mut frames: Range<usize>, moved_to: Option<usize>) {
        let [first, rest @ ..] = &self.wal.frames[frames.clone()] else { return };
        let previous = self.runs.iter().rfind(|run| !run.is_moved && run.places.end.0 == first.segment);
        let break_at = previous.filter(|_| moved_to.is_none()).map_or(0, |run| run.places.end.1);
        let is_suspect = break_at % SECTOR > 0 && break_at / SECTOR == first.bytes.start / SECTOR;
        let is_vouched = rest.first().is_some_and(|next| {
            let [own, following] = [first, next].map(|it| (it.bytes.start + 8) / SECTOR);
            next.segment == first.segment && (following <= own + 1 || (first.bytes.end - 1) / SECTOR == own)
        });
        frames.start +=
            usize::from(first.bytes.start > 0 && !self.is_end_garbled && (is_suspect || !is_vouched));
        let readable = &self.wal.frames[frames.clone()];
        let (Some(head), Some(tail)) = (readable.first(), readable.last()) else { return };
        let place = |(segment, at): Place| match moved_to {
            Some(to) => (self.segments.len() - 1, to + at - first.bytes.start / SECTOR * SECTOR),
            None => (segment, at),
        };
        let (group, places) = (self.runs.len(), place(head.start())..place(tail.end()));
        let run = Run { frames, places, group, is_moved: moved_to.is_some() };
        // A garbled record links its neighbours if one sector holds its checksum and the end of the previous record.
        let neighbour =
            previous.filter(|_| self.is_end_garbled && (32..SECTOR - 8).contains(&(break_at % SECTOR)));
        let is_linked = |other: &&Run| {
            let mut processes = self.frames(other).iter().filter_map(|it| it.process);
            self.has_header(other) && self.has_header(&run)
                || processes
                    .any(|one| readable.iter().any(|it| it.process.is_some_and(|it| it.abs_diff(one) <= 1)))
        };
        let linked = Vec::from_iter(self.runs.iter().filter(is_linked).chain(neighbour).map(|it| it.group));
        self.runs.iter_mut().filter(|it| linked.contains(&it.group)).for_each(|it| it.group = group);
        self.runs.push(run);
    }

    fn frames(&self, run: &Run) -> &'a [Frame] {
        &self.wal.frames[run.frames.clone()]
    }

    fn has_header(&self, run: &Run) -> bool {
        run.places.start <= (run.places.end.0, 0)
    }

    fn bytes(&self, run: &Run) -> usize {
        self.frames(run).iter().map(|it| it.bytes.len().next_multiple_of(8)).sum()
    }

    /// Whether the content of the runs shows that the last run in place is the newest.
    fn is_order_evident(&self, used: &[&Run]) -> bool {
        let state = |run| self.frames(run).iter().rev().find_map(Frame::state).map(|it| (it.term, it.commit));
        let entry = |run| self.frames(run).iter().rev().find_map(Frame::entry);
        let continues = |one, next| {
            entry(one)
                .zip(entry(next))
                .is_some_and(|(one, next)| one.term == next.term && one.index < next.index)
        };
        let Some((&newest, older)) = used.split_last() else { return false };
        !newest.is_moved
            && older.iter().all(|&run| match (state(run), state(newest)) {
                (Some(old), Some(new)) if old < new => true,
                // Figure 8 of the Raft paper can bring back a lower index of the same term.
                _ if !run.is_moved => !continues(newest, run),
                (None, Some((_, commit))) if entry(run).is_some_and(|it| it.index <= commit) => true,
                _ => continues(run, newest),
            })
    }

    fn check_origins(&self, found: &SalvageAnalysis, used: &[&Run]) -> Result<(), String> {
        ensure!(used.len() + found.unused_runs.len() == self.runs.len(), "salvage finds other runs");
        let weight = |run: &Run| {
            let group = || self.runs.iter().filter(|it| it.group == run.group);
            let has_requests = group().flat_map(|it| self.frames(it)).any(|it| it.process.is_some());
            (has_requests, group().map(|it| self.bytes(it)).sum::<usize>())
        };
        let is_anonymous = found.checkpoint_index == 0 && !self.runs.iter().any(|it| self.has_header(it));
        for run in &self.runs {
            let Some(kind) = verdict(run, found).filter(|kind| *kind != UnusedReason::Torn) else { continue };
            ensure!(used.iter().all(|it| it.group != run.group), "the linked {run:?} is unused");
            ensure!(
                !self.has_header(run)
                    || weight(run).1 <= BLOCK
                        && self.runs.iter().any(
                            |it| self.bytes(it) > BLOCK && used.iter().any(|used| used.group == it.group)
                        ),
                "the segment header is distrusted"
            );
            ensure!(
                !is_anonymous || used.iter().any(|it| weight(it) >= weight(run)),
                "the largest linked part is unused"
            );
            // The holes may hide that a proposer is a member.
            let may_look_foreign = found.checkpoint_index == 0 && weight(run).0;
            let doubt = if found.commit == 0 { UnusedReason::Unverified } else { UnusedReason::Foreign };
            ensure!(
                kind == classify_unlinked(self.frames(run).iter(), found)
                    || may_look_foreign && kind == doubt,
                "{run:?} is reported as {kind:?}"
            );
        }
        Ok(())
    }

    /// Damage is reported exactly where a run breaks off that matters, or that begins a segment.
    fn check_damages(&self, found: &SalvageAnalysis, newest: &Run) -> Result<(), String> {
        let is_reported = |run: &&Run| {
            let (segment, end) = run.places.end;
            let matters = verdict(run, found).is_none_or(|kind| {
                kind == UnusedReason::Unverified || kind == UnusedReason::Stale && run.places.start.1 == 0
            });
            matters && self.segments[segment].1[end..].iter().rev().any(|byte| *byte != 0)
        };
        let mut expected = Vec::from_iter(self.runs.iter().filter(is_reported).map(|run| run.places.end));
        expected.sort_unstable();
        let is_hole = |place: &Place| place.1 > 0 && *place != newest.places.end;
        ensure!(
            places(&found.damages).into_iter().filter(is_hole).eq(expected.into_iter().filter(is_hole)),
            "the damage is not reported where it is"
        );
        Ok(())
    }

    fn check_end(&self, found: &SalvageAnalysis, newest: &Run) -> Result<(), String> {
        let (frames, (segment, end)) = (self.frames(newest), newest.places.end);
        let (last_entry, damages) = (frames.iter().rfind(|it| it.entry().is_some()), places(&found.damages));
        let first_index = self.segments[segment].0.first_index;
        let is_trusted = self.bytes(newest) > BLOCK
            && last_entry
                .and_then(Frame::entry)
                .map_or(self.has_header(newest), |it| it.index >= first_index)
            && self.runs.iter().all(|run| {
                run.places.start < newest.places.start
                    || verdict(run, found).is_none_or(|kind| kind == UnusedReason::Foreign)
            });
        if let WalEnd::Damaged(damage) = &found.end {
            let at_end = damages.iter().position(|place| *place == newest.places.end);
            ensure!(at_end.is_none_or(|at| found.damages[at] == *damage), "the end has the wrong cause");
            let is_complete = segment + 1 == self.segments.len()
                && self.wal.segments[segment].1[end..].starts_with(&self.segments[segment].1[end..])
                && frames.iter().filter_map(Frame::entry).any(|it| it.index >= found.checkpoint_index)
                && frames.iter().any(|it| it.state().is_some());
            ensure!(!is_complete || !is_trusted && !damages.is_empty(), "the true end is doubted");
        } else {
            ensure!(
                is_trusted || damages.iter().all(|it| *it > newest.places.end),
                "a doubtful end is trusted"
            );
        }
        // The name of a later segment proves an index, unless a snapshot has replaced that entry.
        let later = &self.segments[last_entry.map_or(newest.places.start.0, |it| it.segment + 1)..];
        let named = later.iter().map(|(name, _)| (name.seq as usize, name.first_index.saturating_sub(1)));
        let named = named.filter(|(segment, index)| {
            damages.contains(&(*segment, 0)) || found.superseded.iter().all(|it| !it.indices.contains(index))
        });
        let used =
            self.runs.iter().filter(|run| verdict(run, found).is_none()).flat_map(|run| self.frames(run));
        let standing =
            used.filter_map(Frame::entry).filter(|it| !is_superseded(found, it)).map(|it| it.index);
        let last = named.map(|(_, index)| index).chain(standing).fold(found.commit, u64::max);
        ensure!(check_ranges(found)? == last, "the account does not end at index {last}");
        Ok(())
    }
}
