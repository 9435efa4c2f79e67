//! A WAL replays as what was saved, across overwrites, installed snapshots, rotations, purges and restarts.
use bytes::Bytes;
use detcd_core::{
    SeededBugs,
    wal::{
        CheckpointPosition, LearnerLimit, Reader, ReplayedWal, SalvageAnalysis, SalvageBase, SegmentName,
        SupersededEntries, Writer, obsolete_segments, salvage_analysis,
    },
};
use detcd_proto::{
    Message as _,
    etcdserverpb::Metadata,
    raftpb::{Entry, HardState},
    walpb,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};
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
    /// The first index after a checkpoint that got an earlier term. Without the replaced entry, that looks like a resend.
    ambiguous_from: u64,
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
        ambiguous_from: u64::MAX,
        bugs,
    };
    member.append(1, rng);
    for step in 1..rng.between(5, 40) {
        member.write(rng.permille(100))?;
        if rng.permille(300) {
            member.restart(rng)?;
        }
        member.act(step, rng)?;
    }
    member.append(member.terms.len() as u64, rng);
    member.write(false)?;
    if rng.permille(200) { member.force_new_cluster() } else { member.lose_state(rng) }
}

/// The types and payloads in the write of a hard state.
fn next_records(mut writer: Writer) -> Vec<(i64, Option<Bytes>)> {
    writer.save(&[], Some(&HardState::default()));
    let mut rest = writer.take_write().unwrap_or_default().1;
    Vec::from_iter(std::iter::from_fn(|| {
        let end = 8 + u32::from_le_bytes(*rest.first_chunk()?) as usize;
        let record = walpb::Record::decode(&rest.split_to(end.next_multiple_of(8))[8..end]).ok()?;
        Some((record.r#type, record.data))
    }))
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

    fn act(&mut self, step: u64, rng: &mut Rng) -> Checked {
        let (commit, next) = (self.state.commit, self.terms.len() as u64);
        match rng.weighted(&[4, 2, 1, 1, 1, 2, 1]) {
            0 => {
                self.state.commit = rng.between(commit, next - 1);
                self.append(next, rng);
            }
            1 => {
                self.state.term += 2;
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
            4 => {
                // A commit index can precede its entries if the disk has lost them.
                self.state.commit = next;
                self.writer.save(&[], Some(&self.state));
                self.append(next, rng);
            }
            5 if self.terms.get(commit as usize + 1) > Some(&self.terms[commit as usize]) => {
                // Figure 8 of the Raft paper: an entry of an earlier term replaces the tail.
                self.state.term += 1;
                self.terms.truncate(commit as usize + 2);
                self.terms[commit as usize + 1] -= 1;
                if commit == self.checkpoint.index {
                    self.ambiguous_from = self.ambiguous_from.min(commit + 1);
                }
                self.writer.save(&self.entries(commit + 1), Some(&self.state));
            }
            _ => {
                // An entry that is applied again keeps its first limit.
                let limits = [1, 2].map(|max| LearnerLimit { upto: step, max });
                limits.into_iter().for_each(|limit| self.writer.set_learner_limit(limit));
                self.limits.push((self.seq, limits[0]));
                let [redacted, real] =
                    [self.writer.without_checksums(), self.writer.clone()].map(next_records);
                same("the records of a writer in a redacted recording", redacted, real)?;
            }
        }
        Ok(())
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

    fn salvage(&self) -> SalvageAnalysis {
        salvage_analysis(&Vec::from_iter(self.segments.clone()), &SalvageBase::default(), false, self.bugs)
    }

    /// `--force-new-cluster` replaces the uncommitted entries without a new term.
    fn force_new_cluster(&mut self) -> Checked {
        self.state.commit += 1;
        let forced =
            Entry { index: self.state.commit, term: self.state.term, data: Some("forced".into()), r#type: 0 };
        self.writer.save(std::slice::from_ref(&forced), Some(&self.state));
        self.write(false)?;
        same(
            "the last replayed and salvaged entry",
            [self.read(0)?.entries.last(), self.salvage().kept_entries.last()],
            [Some(&forced); 2],
        )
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
        same("the hard state", wal.hard_state, self.state)?;
        ensure!(
            wal.lost_upto_index == 0 || start >= self.ambiguous_from,
            "an overwrite passes for a lost tail"
        );
        let (covered, later) =
            wal.entries.split_at(wal.entries.partition_point(|entry| entry.index <= start));
        same("the replayed entries", later, &self.entries(start + 1))?;
        ensure!(
            covered.iter().all(|it| it.term == self.terms[it.index as usize]),
            "a replaced entry counts as committed"
        );
        ensure!(keep_from == 0 || covered.len() <= 1, "entries before the checkpoint stay in memory");
        let (mut last, name) = (Reader::new(self.bugs), wal.tail.segment);
        let alone =
            last.read_segment_zero_copy(name, &self.segments[&name], true).and_then(|()| last.finish());
        same("the hard state in the last segment", alone.map(|wal| wal.hard_state), Ok(self.state))?;
        // Salvage does not rely on the order of the files.
        let mut swapped = Vec::from_iter(self.segments.clone());
        if let [_, .., (_, one), (_, other)] = &mut swapped[..] {
            std::mem::swap(one, other);
        }
        let salvaged = salvage_analysis(&swapped, &SalvageBase::default(), false, self.bugs);
        let limits = Vec::from_iter(self.limits.iter().map(|(_, limit)| *limit));
        same("the learner limits", [&wal.learner_limits, &salvaged.learner_limits], [&limits; 2])?;
        (self.writer, self.seq) = (Writer::resume(&wal, SEGMENT_BYTES), wal.tail.segment.seq);
        Ok(())
    }

    /// A member that lost its state remembers the length of its log, also after the leader has begun to resend it.
    fn lose_state(&mut self, rng: &mut Rng) -> Checked {
        let (mut wal, last) = (self.read(0)?, self.terms.len() as u64 - 1);
        let (last, before) = (last.max(wal.lost_upto_index), self.salvage());
        let wal_start = wal.entries[0].index;
        wal.discard_entries();
        // The leader's snapshot can be older than all entries of the WAL.
        let older = wal_start.saturating_sub(2).min(self.state.commit - 1);
        let index = *rng.pick(&[0, older, self.checkpoint.index]);
        let start = CheckpointPosition { index, term: self.terms[index as usize] };
        if index > 0 {
            self.writer.mark_checkpoint(&walpb::Snapshot { index, term: start.term, conf_state: None });
        }
        let resent = &self.entries(start.index + 1)[..1];
        self.writer.save(resent, None);
        self.write(false)?;
        let is_current = |it: &SupersededEntries| it.term == self.state.term;
        let after = self.salvage();
        ensure!(!after.superseded.iter().any(is_current), "a resent entry supersedes the log");
        ensure!(
            index + 1 < wal_start || after.kept_entries == before.kept_entries,
            "a repeated entry changes the salvaged log"
        );
        let refilled = self.read(0)?;
        same("the lost tail", [wal.lost_upto_index, refilled.lost_upto_index], [last; 2])?;
        same(
            "the resent log",
            (refilled.check_continues_from(start), refilled.entries.last()),
            (Ok(()), resent.last()),
        )
    }
}
