//! A follower with a diverging log gets its leader's messages in any order, while its disk and its state machine lag.
use super::{
    election,
    subject::{Subject, TERM, UNIT, extend, message, pins_buffer, snapshot},
};
use detcd_core::{Note, SeededBugs};
use detcd_proto::raftpb::{
    ConfChange, ConfChangeType, Entry, EntryType, HardState, Message, MessageType as Type, SnapshotMetadata,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};

const CHANGE: i32 = EntryType::EntryConfChange as i32;

/// The state that the follower must be in. Logs start at index 0.
#[derive(Default)]
struct Model {
    leader_log: Vec<Entry>,
    log: Vec<Entry>,
    commit: u64,
    applied: u64,
    durable: u64,
    /// The last index that is durable once the write in flight completes.
    written: u64,
    written_commit: u64,
    has_new_members: bool,
    acked: u64,
    /// The highest index whose ack the leader awaits.
    awaited: Option<u64>,
    /// The highest index that the disk is known to have lost, or 0.
    lost: u64,
    received: Option<SnapshotMetadata>,
    /// The output of this step, apart from acks.
    messages: Vec<Message>,
    errors: usize,
}

pub fn check(rng: &mut Rng, bugs: SeededBugs) -> Checked {
    let mut leader_log = vec![Entry::default()];
    extend(&mut leader_log, 24, 2, rng);
    leader_log[1..].iter_mut().filter(|_| rng.permille(150)).for_each(|entry| entry.r#type = CHANGE);
    let fork = rng.index(8);
    let mut log = leader_log[..=fork].to_vec();
    extend(&mut log, rng.below(10), leader_log[fork].term + 1, rng);
    log.get_mut(fork + 1).into_iter().filter(|_| rng.coin()).for_each(|entry| entry.r#type = CHANGE);
    let (base, last) = (rng.between(0, fork as u64), log.len() as u64 - 1);
    let commit = rng.between(base, fork as u64 + if last == fork as u64 { 4 } else { 0 });
    let subject =
        &mut Subject::new(&log[base as usize..], HardState { term: TERM, vote: 0, commit }, rng, bugs);
    let mut model = Model {
        leader_log,
        log,
        commit: commit.min(last),
        applied: base,
        durable: last,
        written: last,
        written_commit: commit,
        ..Model::default()
    };
    model.learn_of(commit);
    model.commit_earlier_changes();
    model.heartbeat(subject, 0);
    for _ in 0..40 {
        model.compare(subject)?;
        model.act(subject, rng)?;
    }
    Ok(())
}

impl Model {
    fn last(&self) -> u64 {
        self.log.len() as u64 - 1
    }

    /// The last index at which both logs agree.
    fn common(&self) -> u64 {
        self.log.iter().zip(&self.leader_log).take_while(|(own, other)| own.term == other.term).count() as u64
            - 1
    }

    fn act(&mut self, subject: &mut Subject, rng: &mut Rng) -> Checked {
        let common = self.common();
        let near = if rng.coin() { common } else { (common + rng.below(10)).saturating_sub(3) };
        let Entry { index, term, .. } = self.leader_log[(near as usize).min(self.leader_log.len() - 1)];
        match rng.weighted(&[10, 2, 1, 1, 2, 2, 10, 4, 2, 1, 2]) {
            0 => self.append(subject, index, rng)?,
            1 => self.heartbeat(subject, if index > self.last() { index } else { index.min(common) }),
            2 => {
                subject.raft.record_lost_tail(index);
                self.learn_of(index);
            }
            3 => {
                subject.step(Message {
                    reject: true,
                    commit: index,
                    log_term: term,
                    ..message(Type::MsgVoteResp, 3, TERM - 1)
                });
                self.commit = self.commit.max(if index <= common { index } else { 0 });
            }
            4 if index > 0 => {
                let metadata = snapshot(index, term, vec![100 + index]);
                let snapshot = Some(detcd_proto::raftpb::Snapshot { data: None, metadata: metadata.clone() });
                subject.step(Message { snapshot, ..message(Type::MsgSnap, 2, TERM) });
                self.received = subject.raft.take_received_snapshot();
                same("the snapshot to install", &self.received, &(index > common).then_some(metadata))?;
                if index <= common {
                    self.commit_and_await(index);
                }
            }
            4 | 5 => self.restore(subject)?,
            6 => self.write(subject, rng.permille(200))?,
            7 => self.apply(subject, rng)?,
            8 => subject.evict(rng)?,
            9 => {
                let proposal = Message {
                    entries: vec![Entry::default()],
                    ..message(Type::MsgProp, rng.between(2, 3), 0)
                };
                self.messages.extend((proposal.from == 3).then(|| Message {
                    from: 1,
                    to: 2,
                    ..proposal.clone()
                }));
                subject.step(proposal);
            }
            _ => {
                let knows_members = self.applied >= subject.raft.base().0 && self.next_change() > self.commit;
                election::campaign(subject.clone(), knows_members, rng)?;
                election::lose_leader(subject.clone())?;
                election::vote(subject.clone(), rng)?;
            }
        }
        Ok(())
    }

    fn compare(&mut self, subject: &mut Subject) -> Checked {
        let (acks, others): (Vec<_>, Vec<_>) =
            subject.flush().into_iter().partition(|sent| sent.r#type() == Type::MsgAppResp && !sent.reject);
        same("a follower's messages", others, std::mem::take(&mut self.messages))?;
        let due = self.awaited.take_if(|awaited| *awaited <= self.durable);
        ensure!(acks.last().map(|ack| ack.index) >= due, "the durable index {due:?} is not acked");
        for Message { index, .. } in acks {
            ensure!(index <= self.durable.min(self.common()), "index {index} is acked too early");
            ensure!(index > self.acked || due.is_some(), "index {index} is acked again");
            self.acked = index;
        }
        if self.lost <= self.commit.min(self.durable) {
            self.lost = 0;
        }
        let (status, notes) = (subject.raft.status(), subject.raft.take_notes());
        let errors = notes.iter().filter(|note| matches!(note, Note::LogTailLost { .. })).count();
        same(
            "a lost tail, and its reports",
            (subject.raft.has_lost_tail(), errors),
            (self.lost > 0, std::mem::take(&mut self.errors)),
        )?;
        same(
            "the last, committed, durable and applied index",
            [status.last_index, status.commit, status.durable, status.applied],
            [self.last(), self.commit, self.durable, self.applied],
        )
    }

    /// The follower learns that it once had this index.
    fn learn_of(&mut self, index: u64) {
        if index > self.last().max(self.lost) {
            (self.lost, self.errors) = (index, 1);
        }
    }

    /// A leader proposes a membership change only after the previous change is committed.
    fn commit_earlier_changes(&mut self) {
        let changes = self.log.iter().rev().filter(|entry| entry.r#type == CHANGE);
        self.commit = changes.skip(1).map(|entry| entry.index).fold(self.commit, u64::max);
    }

    fn next_change(&self) -> u64 {
        self.log[self.applied as usize + 1..]
            .iter()
            .find(|entry| entry.r#type == CHANGE)
            .map_or(u64::MAX, |entry| entry.index)
    }

    fn commit_and_await(&mut self, index: u64) {
        self.commit = self.commit.max(index);
        self.awaited = self.awaited.max(Some(self.commit));
    }

    /// Replaces the log after `kept` with the leader's, up to `last`.
    fn adopt(&mut self, kept: u64, last: u64) {
        self.log
            .splice(kept as usize + 1.., self.leader_log[kept as usize + 1..=last as usize].iter().cloned());
        (self.durable, self.written) = (self.durable.min(kept), self.written.min(kept));
    }

    fn heartbeat(&mut self, subject: &mut Subject, commit: u64) {
        subject.step(Message { commit, ..message(Type::MsgHeartbeat, 2, TERM) });
        self.messages.push(Message { to: 2, ..message(Type::MsgHeartbeatResp, 1, TERM) });
        self.learn_of(commit);
        self.commit = self.commit.max(if commit <= self.last() { commit } else { 0 });
    }

    fn append(&mut self, subject: &mut Subject, index: u64, rng: &mut Rng) -> Checked {
        let entries =
            Vec::from_iter(self.leader_log[index as usize + 1..].iter().take(rng.index(4)).cloned());
        let (end, log_term, common) =
            (index + entries.len() as u64, self.leader_log[index as usize].term, self.common());
        let commit = rng.below(end + 3);
        subject.step(Message { index, log_term, entries, commit, ..message(Type::MsgApp, 2, TERM) });
        if index < self.commit {
            self.commit_and_await(0);
        } else if index > common {
            let hint = self
                .log
                .iter()
                .rfind(|own| own.index <= index && own.term <= log_term)
                .expect("index 0 matches");
            self.messages.push(Message {
                to: 2,
                index,
                reject: true,
                reject_hint: hint.index,
                log_term: hint.term,
                ..message(Type::MsgAppResp, 1, TERM)
            });
        } else {
            if end > common {
                self.adopt(common, end);
                let is_pinned =
                    (common + 1..=end).filter_map(|index| subject.raft.entry(index)).any(pins_buffer);
                ensure!(end == index + 1 || !is_pinned, "a large entry keeps the rest of its message alive");
            }
            (self.commit, self.awaited) = (self.commit.max(commit.min(end)), self.awaited.max(Some(end)));
            self.commit_earlier_changes();
        }
        Ok(())
    }

    fn restore(&mut self, subject: &mut Subject) -> Checked {
        let Some(snapshot) = self.received.take() else { return Ok(()) };
        let is_needed = snapshot.index > self.common();
        same("a snapshot is restored", subject.raft.restore(subject.now, &snapshot), is_needed)?;
        if is_needed {
            self.adopt(self.commit, snapshot.index);
            same("the members after a snapshot", subject.raft.conf_state(), snapshot.conf_state)?;
        }
        self.commit_and_await(snapshot.index);
        Ok(())
    }

    /// Completes the WAL write in flight, or starts the next.
    fn write(&mut self, subject: &mut Subject, flushes_commit: bool) -> Checked {
        same(
            "the unwritten bytes",
            subject.raft.unwritten_bytes(),
            subject.bytes(self.written, self.last()),
        )?;
        let write = if flushes_commit {
            subject.raft.take_write_flushing_commit()
        } else {
            subject.raft.take_write()
        };
        if let Some(sequence) = subject.writing.take() {
            subject.raft.on_persisted(subject.now, sequence);
            self.durable = self.written;
            return same("a second write in flight", write, None);
        }
        subject.writing = write.as_ref().map(|write| write.sequence);
        let (write, base) = (write.unwrap_or_default(), subject.raft.base().0);
        let snapshot = (base > self.written).then_some(base);
        let entries = if snapshot.is_some() { &[] } else { &self.log[self.written as usize + 1..] };
        same(
            "a WAL write",
            (write.snapshot.map(|written| written.index), &write.entries[..]),
            (snapshot, entries),
        )?;
        self.written = snapshot.unwrap_or(self.last());
        let is_due = std::mem::take(&mut self.has_new_members)
            || flushes_commit
            || snapshot.is_some()
            || !entries.is_empty();
        ensure!(is_due || subject.writing.is_none(), "the commit index alone causes an fsync");
        self.written_commit = write.hard_state.map_or(self.written_commit, |state| state.commit);
        ensure!(
            !is_due || self.written_commit >= self.commit.min(self.written),
            "the commit index is not written"
        );
        Ok(())
    }

    fn apply(&mut self, subject: &mut Subject, rng: &mut Rng) -> Checked {
        let (base, bytes) = (subject.raft.base().0, UNIT * rng.below(12));
        let restored = (self.applied < base && base <= self.durable).then_some(base);
        same("the snapshot to apply", subject.raft.take_restored_index(), restored)?;
        let after = restored.unwrap_or(self.applied);
        self.applied = after;
        if after >= base {
            self.applied =
                subject.batch_end(after, self.commit.min(self.durable).min(self.next_change()), bytes);
        }
        let batch = subject.raft.take_committed(bytes as usize);
        same("the entries to apply", &batch[..], &self.log[after as usize + 1..=self.applied as usize])?;
        if batch.last().is_some_and(|last| last.r#type == CHANGE) {
            election::campaign(subject.clone(), false, rng)?;
            // The state machine may reject a change by skipping it.
            if rng.coin() {
                return self.apply(subject, rng);
            }
            let change = ConfChange {
                r#type: ConfChangeType::ConfChangeAddLearnerNode.into(),
                node_id: 10 + self.applied,
                ..ConfChange::default()
            };
            subject.raft.apply_conf_change_v1(subject.now, &change);
            self.has_new_members = true;
        }
        Ok(())
    }
}
