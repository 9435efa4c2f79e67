//! A WAL replays as what was saved, across overwrites, installed snapshots, rotations, purges and restarts.
use super::{Checked, same};
use bytes::Bytes;
use detcd_core::{
    SeededBugs,
    wal::{
        CheckpointPosition, LearnerLimit, Reader, ReplayedWal, SalvageBase, SegmentName, Writer,
        obsolete_segments, salvage_analysis,
    },
};
use detcd_proto::{
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState},
    walpb,
};
use detcd_runtime_sim::Rng;
use std::collections::BTreeMap;

const SEGMENT_BYTES: u64 = 400;

struct Member {
    writer: Writer,
    segments: BTreeMap<SegmentName, Bytes>,
    /// The sequence number of the segment for the next write.
    seq: u64,
    /// The term at each index from 0.
    terms: Vec<u64>,
    state: HardState,
    checkpoint: CheckpointPosition,
    /// Each limit with the sequence number of its segment.
    limits: Vec<(u64, LearnerLimit)>,
    bugs: SeededBugs,
}

pub fn check(rng: &mut Rng, bugs: SeededBugs) -> Checked {
    let (writer, state) = (
        Writer::create(&Metadata { node_id: 1, cluster_id: 1 }, SEGMENT_BYTES),
        HardState { term: 2, vote: 1, commit: 1 },
    );
    let mut member = Member {
        writer,
        segments: BTreeMap::new(),
        seq: 0,
        terms: vec![0],
        state,
        checkpoint: CheckpointPosition::default(),
        limits: Vec::new(),
        bugs,
    };
    member.append(1, rng);
    for step in 1..rng.between(5, 40) {
        member.write(rng.permille(100))?;
        if rng.permille(300) {
            member.restart(rng)?;
        }
        member.act(step, rng);
    }
    member.append(member.terms.len() as u64, rng);
    member.write(false)?;
    member.lose_state(rng)
}

impl Member {
    fn entries(&self, from: u64) -> Vec<Entry> {
        (from..)
            .zip(&self.terms[from as usize..])
            .map(|(index, &term)| Entry { index, term, ..Entry::default() })
            .collect()
    }

    fn append(&mut self, from: u64, rng: &mut Rng) {
        self.terms.splice(from as usize.., vec![self.state.term; 1 + rng.index(4)]);
        self.writer.save(&self.entries(from), Some(&self.state));
    }

    fn act(&mut self, step: u64, rng: &mut Rng) {
        let (commit, next) = (self.state.commit, self.terms.len() as u64);
        match rng.weighted(&[4, 2, 1, 1, 1]) {
            0 => {
                self.state.commit = rng.between(commit, next - 1);
                self.append(next, rng);
            }
            1 => {
                self.state.term += 1;
                self.append(rng.between(commit + 1, next), rng);
            }
            2 => self.mark(),
            3 => {
                self.state = HardState {
                    term: self.state.term + 1,
                    vote: 0,
                    commit: rng.between(commit + 1, next + 2),
                };
                self.terms
                    .splice(commit as usize + 1.., (commit..self.state.commit).map(|_| self.state.term));
                self.mark();
                self.writer.save(&[], Some(&self.state));
            }
            _ => {
                // An entry that is applied again keeps its first limit.
                let limits = [1, 2].map(|max| LearnerLimit { upto: step, max });
                limits.into_iter().for_each(|limit| self.writer.set_learner_limit(limit));
                self.limits.push((self.seq, limits[0]));
            }
        }
    }

    fn mark(&mut self) {
        let (index, term) = (self.state.commit, self.terms[self.state.commit as usize]);
        self.checkpoint = CheckpointPosition { index, term };
        self.writer.mark_checkpoint(&walpb::Snapshot { index, term, conf_state: Some(Default::default()) });
    }

    fn write(&mut self, rotates: bool) -> Checked {
        if rotates {
            self.writer.rotate_after_next_write();
        }
        let (name, bytes) = self.writer.take_write().ok_or("saved records are not written")?;
        same(
            "the segment of a write, and a further write",
            (name.seq, self.writer.take_write()),
            (self.seq, None),
        )?;
        let segment = self.segments.entry(name).or_default();
        self.seq += u64::from(
            rotates && !segment.is_empty() || (segment.len() + bytes.len()) as u64 >= SEGMENT_BYTES,
        );
        *segment = [&segment[..], &bytes].concat().into();
        Ok(())
    }

    fn read(&self, keep_from: u64) -> Checked<ReplayedWal> {
        let mut reader = Reader::new(self.bugs).keep_entries_from(keep_from);
        let read = self
            .segments
            .iter()
            .try_for_each(|(name, bytes)| reader.read_segment_zero_copy(*name, bytes, false));
        read.and_then(|()| reader.finish()).map_err(|damage| format!("an intact WAL is refused: {damage}"))
    }

    fn restart(&mut self, rng: &mut Rng) -> Checked {
        let (names, start) = (Vec::from_iter(self.segments.keys().copied()), self.checkpoint.index);
        let kept = &names[obsolete_segments(&names, start).len()..];
        ensure!(kept[1..].iter().all(|name| name.first_index > start), "an obsolete segment is kept");
        self.segments = self.segments.split_off(&kept[0]);
        self.limits.retain(|(seq, _)| *seq >= kept[0].seq);
        let keep_from = start * rng.below(2);
        let wal = self.read(keep_from)?;
        same("the WAL continues its checkpoint", wal.check_continues_from(self.checkpoint), Ok(()))?;
        same("the hard state and the lost tail", (wal.hard_state, wal.lost_upto_index), (self.state, 0))?;
        let (covered, later) =
            wal.entries.split_at(wal.entries.partition_point(|entry| entry.index <= start));
        same("the replayed entries", later, &self.entries(start + 1))?;
        ensure!(
            covered.iter().all(|it| it.term == self.terms[it.index as usize]),
            "a replaced entry counts as committed"
        );
        ensure!(keep_from == 0 || covered.len() <= 1, "entries before the checkpoint stay in memory");
        let salvaged = salvage_analysis(
            &Vec::from_iter(self.segments.clone()),
            &SalvageBase::default(),
            false,
            self.bugs,
        );
        let limits = Vec::from_iter(self.limits.iter().map(|(_, limit)| *limit));
        same("the learner limits", [&wal.learner_limits, &salvaged.learner_limits], [&limits; 2])?;
        (self.writer, self.seq) = (Writer::resume(&wal, SEGMENT_BYTES), wal.tail.segment.seq);
        Ok(())
    }

    /// A member that lost its state remembers the length of its log, also after the leader has begun to resend it.
    fn lose_state(&mut self, rng: &mut Rng) -> Checked {
        let (mut wal, last) = (self.read(0)?, self.terms.len() as u64 - 1);
        wal.discard_entries();
        let start = *rng.pick(&[CheckpointPosition::default(), self.checkpoint]);
        let resent = &self.entries(start.index + 1)[..1];
        self.writer.save(resent, None);
        self.write(false)?;
        let refilled = self.read(0)?;
        same("the lost tail", [wal.lost_upto_index, refilled.lost_upto_index], [last; 2])?;
        same(
            "the resent log",
            (refilled.check_continues_from(start), refilled.entries.last()),
            (Ok(()), resent.last()),
        )
    }
}
