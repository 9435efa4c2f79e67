//! A leader gets proposals, reads, transfer requests and arbitrary responses, while it evicts its log.
use super::{
    flow::Peer,
    subject::{
        ELECTION, HEARTBEAT, Subject, TERM, UNCOMMITTED_BYTES, draw_payload, extend, message, pins_buffer,
        snapshot,
    },
};
use detcd_core::{MemberId, Moment, Note, SeededBugs};
use detcd_proto::raftpb::{Entry, EntryType, HardState, Message, MessageType as Type};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};

struct Leader {
    subject: Subject,
    peers: [Peer; 2],
    commit: u64,
    snapshot: Option<u64>,
    /// The target and the deadline of a leadership transfer.
    transfer: Option<(MemberId, Moment)>,
    is_target_told: bool,
    /// The warnings that this step must log.
    warnings: Vec<Note>,
}

pub fn check(rng: &mut Rng, bugs: SeededBugs) -> Checked {
    let mut log = vec![Entry::default()];
    extend(&mut log, 12, 2, rng);
    let commit = rng.below(13);
    let mut subject = Subject::new(
        &log[rng.between(0, commit) as usize..],
        HardState { term: TERM - 1, vote: 0, commit },
        rng,
        bugs,
    );
    subject.raft.shorten_election_timeout(subject.now);
    let early = subject.raft.deadline() - subject.now;
    ensure!(
        (HEARTBEAT.times(2)..=HEARTBEAT.times(2) + ELECTION).contains(&early),
        "the first campaign is due after {early:?}"
    );
    subject.wait(ELECTION.times(2));
    subject.persist_all();
    subject.step(message(Type::MsgVoteResp, 2, TERM));
    ensure!(subject.raft.is_leader(), "a candidate with a quorum does not lead");
    let mut leader = Leader {
        subject,
        peers: [2, 3].map(Peer::new),
        commit,
        snapshot: None,
        transfer: None,
        is_target_told: false,
        warnings: Vec::new(),
    };
    for _ in 0..120 {
        if leader.subject.raft.is_leader() {
            leader.flush()?;
            leader.act(rng)?;
        }
    }
    Ok(())
}

impl Leader {
    fn interval(&self) -> u64 {
        self.subject.now.0 / ELECTION.0
    }

    fn act(&mut self, rng: &mut Rng) -> Checked {
        let (interval, subject, peer) =
            (self.interval(), &mut self.subject, &mut self.peers[rng.weighted(&[2, 1])]);
        match rng.weighted(&[20, 4, 6, 4, 3, 2, 4, 1, 1]) {
            0 => {
                peer.heard_in = Some(interval);
                peer.respond(subject, rng)?;
            }
            1 => peer.report(subject, rng)?,
            2 => (0..=rng.below(3)).try_for_each(|_| self.propose(rng))?,
            3 => {
                subject.persist_all();
                subject.raft.take_committed(usize::MAX);
            }
            4 => subject.evict(rng)?,
            5 => {
                let (removed, added) =
                    (rng.between(0, self.commit), rng.between(subject.raft.base().0, self.commit));
                subject.raft.unregister_snapshot(removed);
                subject.raft.register_snapshot(snapshot(added, TERM, Vec::new()));
                self.snapshot = self.snapshot.filter(|index| *index != removed).max(Some(added));
            }
            6 => self.tick()?,
            7 => self.start_transfer(MemberId(rng.between(1, 3)))?,
            _ => {
                subject.step(message(Type::MsgVote, 3, TERM + 1));
                let mut reader = subject.clone();
                same("a read", reader.raft.read_index(1), Ok(()))?;
                same(
                    "a ReadIndex round starts",
                    !reader.flush().is_empty(),
                    reader.raft.entry_term(self.commit) == Some(TERM),
                )?;
            }
        }
        Ok(())
    }

    fn propose(&mut self, rng: &mut Rng) -> Checked {
        let (subject, data) = (&mut self.subject, draw_payload(rng));
        let last = subject.raft.last_index();
        if rng.permille(300) {
            let entries = vec![Entry { data: Some(data), ..Entry::default() }; 2];
            subject.step(Message { entries, ..message(Type::MsgProp, 2, 0) });
            ensure!(
                !subject.raft.entry(last + 1).is_some_and(pins_buffer),
                "a large proposal keeps its message alive"
            );
            return Ok(());
        }
        let fits = data.is_empty()
            || last == self.commit
            || subject.bytes(self.commit, last) + data.len() as u64 <= UNCOMMITTED_BYTES;
        // There is no joint configuration to leave, so an empty change becomes a no-op entry.
        let kind =
            if data.is_empty() && rng.coin() { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
        let (is_accepted, expected) =
            (subject.raft.propose(kind, data).is_ok(), fits && self.transfer.is_none());
        same(
            "a proposal and its entry",
            (is_accepted, subject.raft.entry(last + 1).map(Entry::r#type)),
            (expected, expected.then_some(EntryType::EntryNormal)),
        )
    }

    fn tick(&mut self) -> Checked {
        let (ended, now) = (self.interval(), self.subject.now + HEARTBEAT);
        same("a leader's deadline", self.subject.raft.deadline(), now)?;
        self.subject.wait(HEARTBEAT);
        let stays = self.interval() == ended || self.peers.iter().any(|peer| peer.heard_in == Some(ended));
        same("the leader stays", self.subject.raft.is_leader(), stays)?;
        if !stays {
            self.warnings.push(Note::QuorumLost { term: TERM });
            return self.check_warnings();
        }
        self.warnings.extend(
            self.transfer
                .take_if(|(_, deadline)| *deadline == now)
                .map(|(to, _)| Note::TransferAborted { to }),
        );
        let commits = Vec::from_iter(self.subject.raft.take_messages().map(|heartbeat| heartbeat.commit));
        same(
            "the commit indexes in heartbeats",
            commits,
            self.peers.iter().map(|peer| peer.highest_ack.min(self.commit)).collect(),
        )
    }

    fn start_transfer(&mut self, to: MemberId) -> Checked {
        let (now, status) = (self.subject.now, self.subject.raft.status());
        if let Some(at) = status.peers.iter().position(|peer| peer.id == to && status.transferee != Some(to))
        {
            self.warnings.extend(
                self.transfer.replace((to, now + ELECTION)).map(|(to, _)| Note::TransferAborted { to }),
            );
            self.peers[at].is_in_doubt |= status.peers[at].matched < status.last_index;
            self.is_target_told = false;
        }
        same("a transfer", self.subject.raft.transfer_leadership(now, Some(to)), Ok(to))
    }

    fn flush(&mut self) -> Checked {
        let (before, sent, interval) = (self.subject.raft.status(), self.subject.flush(), self.interval());
        let raft = &self.subject.raft;
        let mut held = [before.durable, before.peers[0].matched, before.peers[1].matched];
        held.sort_unstable();
        self.commit = self.commit.max(if raft.entry_term(held[1]) == Some(TERM) { held[1] } else { 0 });
        same(
            "the commit index and the transferee",
            (raft.commit(), before.transferee),
            (self.commit, self.transfer.map(|(to, _)| to)),
        )?;
        let is_ready = before
            .peers
            .iter()
            .any(|peer| Some(peer.id) == before.transferee && peer.matched == before.last_index);
        let is_due = is_ready && !std::mem::replace(&mut self.is_target_told, true);
        same("MsgTimeoutNow is sent", sent.iter().any(|sent| sent.r#type() == Type::MsgTimeoutNow), is_due)?;
        let mut needs_snapshot = false;
        for (peer, progress) in self.peers.iter_mut().zip(before.peers) {
            let is_active = peer.heard_in >= Some(interval - 1);
            same("a peer is active", raft.is_peer_active(progress.id), is_active)?;
            let snapshot = self.snapshot.filter(|index| is_active && *index >= raft.base().0);
            self.warnings.extend(peer.receive(&self.subject, progress, &sent, snapshot)?);
            needs_snapshot |= is_active && peer.is_stranded;
        }
        same("a new snapshot is requested", raft.peer_needs_snapshot(), needs_snapshot)?;
        self.check_warnings()
    }

    fn check_warnings(&mut self) -> Checked {
        let mut notes = self.subject.raft.take_notes();
        notes.retain(|note| {
            matches!(
                note,
                Note::QuorumLost { .. } | Note::TransferAborted { .. } | Note::SnapshotNeeded { .. }
            )
        });
        same("a leader's warnings", notes, std::mem::take(&mut self.warnings))
    }
}
