//! A member that needs entries which the leader has compacted installs the leader's snapshot. The tests mock the disks
//! and the network of three members.
use crate::paced::Paced;
use detcd_core::{
    ClientError, ClusterId, Config, Effect, Effects, Input, Member, MemberId, Moment, Outcome, SeededBugs,
    Shipment, Span, Ticket, View,
    checkpoint::LogPosition,
    replica::{Recovered, Restored},
    wal::{Reader, Replayed, SegmentName, Start},
};
use detcd_proto::{
    etcdserverpb as pb,
    raftpb::{Message, MessageType, SnapshotMetadata},
};
use std::collections::BTreeMap;

/// One member of the test cluster, with the effects that it has emitted.
struct Actor {
    config: Config,
    replica: Paced,
    /// The whole WAL, as one segment.
    log: Vec<u8>,
    unsynced: Option<(u64, Vec<u8>)>,
    /// The member's stored checkpoints, by log index.
    kept: BTreeMap<u64, (View, LogPosition)>,
    holds_disk: bool,
    outbox: Vec<Message>,
    parcels: Vec<Message>,
    /// Received snapshots that the replica wants to install, each with the ID of its temporary file.
    wanted: Vec<(u64, SnapshotMetadata)>,
    dropped: Vec<u64>,
    notes: Vec<String>,
    outcomes: Vec<(Ticket, Outcome)>,
    jumps: u64,
    forgotten: Vec<(u64, u64)>,
}

struct Trio {
    now: Moment,
    actors: Vec<Actor>,
    is_cut: bool,
    tickets: u64,
    drafts: u64,
}

pub fn member(id: u64) -> Member {
    Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: vec![format!("http://m{id}:2379")],
        is_learner: false,
    }
}

impl Trio {
    fn new() -> Trio {
        Trio::with(|config| config)
    }

    fn with(edit: impl Fn(Config) -> Config) -> Trio {
        let members: Vec<Member> = (1..=3).map(member).collect();
        let cluster = ClusterId::of_members(members.iter().map(|member| member.id));
        let actors = members[..3].iter().map(|me| {
            let config = Config {
                snapshot_count: 10,
                snapshot_catchup_entries: 2,
                ..Config::new(me.clone(), cluster, members.clone())
            };
            let config = edit(config);
            let mut effects = Effects::default();
            let replica = Paced::boot(config.clone(), None, me.id.0, Moment(1), &mut effects);
            let mut actor = Actor {
                config,
                replica,
                log: Vec::new(),
                unsynced: None,
                kept: BTreeMap::new(),
                holds_disk: false,
                outbox: Vec::new(),
                parcels: Vec::new(),
                wanted: Vec::new(),
                dropped: Vec::new(),
                notes: Vec::new(),
                outcomes: Vec::new(),
                jumps: 0,
                forgotten: Vec::new(),
            };
            actor.perform(Moment(1), effects);
            actor
        });
        let mut trio =
            Trio { now: Moment(1), actors: actors.collect(), is_cut: false, tickets: 0, drafts: 0 };
        trio.rest(Span::secs(5));
        trio
    }

    fn leader(&mut self) -> usize {
        let leads = |actor: &Actor| {
            let raft_status = actor.replica.update().raft_status;
            raft_status.leader == Some(actor.config.me.id)
        };
        self.actors.iter().position(leads).expect("somebody leads")
    }

    fn turn(&mut self, who: usize, input: Input) {
        let now = self.now;
        self.actors[who].turn(now, vec![input]);
    }

    /// Runs the cluster for `span`. Messages arrive instantly, except to and from an isolated member.
    fn rest(&mut self, span: Span) {
        let end = self.now + span;
        while self.now < end {
            for who in 0..self.actors.len() {
                self.actors[who].turn(self.now, Vec::new());
            }
            self.deliver();
            self.now = self.now + Span::millis(10);
        }
    }

    fn deliver(&mut self) {
        for _ in 0..1000 {
            let mut messages = Vec::new();
            self.actors.iter_mut().for_each(|actor| messages.append(&mut actor.outbox));
            if messages.is_empty() {
                return;
            }
            for message in messages {
                let (from, to) = (message.from as usize - 1, message.to as usize - 1);
                if self.is_cut && (from == 2 || to == 2) {
                    continue;
                }
                self.turn(to, Input::Receive { from: MemberId(message.from), message: Box::new(message) });
            }
        }
    }

    fn put(&mut self, times: u64) {
        let leader = self.leader();
        for _ in 0..times {
            self.tickets += 1;
            let key = format!("k{}", self.tickets % 5);
            let put = pb::PutRequest { key: key.into(), value: "v".into(), ..Default::default() };
            let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
            self.turn(leader, Input::Propose { ticket: Ticket(self.tickets), request });
            self.rest(Span::millis(30));
        }
    }

    /// Isolates member 3 until its peers have compacted the entries that it needs. Returns the leader's index in
    /// `nodes`.
    fn leave_behind(&mut self) -> usize {
        if self.leader() == 2 {
            let order = detcd_core::Order::TransferLeadership { to: Some(MemberId(1)) };
            self.turn(2, Input::Admin { ticket: Ticket(9_999), order });
            self.rest(Span::secs(3));
        }
        self.is_cut = true;
        self.put(30);
        self.is_cut = false;
        self.rest(Span::millis(500));
        self.leader()
    }

    /// Delivers the leader's pending snapshot to member 3. Returns the ID of the temporary file, and the `MsgSnap`.
    fn ship(&mut self) -> (u64, Message) {
        let leader = self.leader();
        let message = self.actors[leader].parcels.pop().expect("a checkpoint is to be sent");
        assert_eq!(message.to, 3);
        self.drafts += 1;
        let (draft, from) = (self.drafts, MemberId(message.from));
        self.turn(2, Input::CheckpointArrived { from, message: Box::new(message.clone()), draft });
        (draft, message)
    }

    fn stage(&mut self, draft: u64) {
        let (asked, snapshot) = self.actors[2].wanted.pop().expect("it is wanted");
        assert_eq!(asked, draft);
        let leader = self.leader();
        let (view, log_position) = self.actors[leader].kept[&snapshot.index].clone();
        self.actors[2].kept.insert(snapshot.index, (view.clone(), log_position.clone()));
        let restored = Some(Box::new(Restored { view, log_position, bytes: 4096 }));
        self.turn(2, Input::CheckpointStaged { draft, restored });
    }
}

impl Actor {
    fn turn(&mut self, now: Moment, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(now, inputs.into_iter(), &mut effects);
        self.perform(now, effects);
    }

    fn perform(&mut self, now: Moment, mut effects: Effects) {
        let mut done = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, bytes, .. } if self.holds_disk => {
                    self.unsynced = Some((upto, bytes.to_vec()));
                }
                Effect::Persist { upto, bytes, .. } => {
                    self.log.extend_from_slice(&bytes);
                    done.push(Input::Persisted { upto });
                }
                Effect::WriteCheckpoint { view, log_position } => {
                    let index = log_position.index;
                    self.kept.insert(index, (*view, *log_position));
                    done.push(Input::CheckpointDone { index, bytes: 4096, cold: None });
                }
                Effect::Forget { checkpoints_below, log_upto } => {
                    self.forgotten.push((checkpoints_below, log_upto));
                }
                Effect::Send { message, .. } => self.outbox.push(*message),
                Effect::SendCheckpoint { message, .. } => self.parcels.push(*message),
                Effect::StageCheckpoint { draft, snapshot } => self.wanted.push((draft, *snapshot)),
                Effect::DropCheckpoint { draft } => self.dropped.push(draft),
                Effect::Publish(update) => self.jumps += u64::from(update.is_jump),
                Effect::Reply { ticket, outcome } => self.outcomes.push((ticket, outcome)),
                Effect::Note(note) => self.notes.push(note.to_string()),
                Effect::Spill { .. }
                | Effect::Tokens(_)
                | Effect::Peers { .. }
                | Effect::Expelled
                | Effect::Released => {}
                Effect::Halt { why } => panic!("{why}"),
            }
        }
        if !done.is_empty() {
            self.turn(now, done);
        }
    }

    fn sync(&mut self, now: Moment) {
        self.holds_disk = false;
        let (upto, bytes) = self.unsynced.take().expect("a write is under way");
        self.log.extend_from_slice(&bytes);
        self.turn(now, vec![Input::Persisted { upto }]);
    }

    fn applied(&self) -> u64 {
        self.replica.update().raft_status.applied
    }

    fn read_log(&self) -> Replayed {
        let mut reader = Reader::new(self.config.bugs);
        reader.segment(SegmentName::default(), &self.log, true).expect("the log is sound");
        reader.finish().expect("the log is sound")
    }

    /// Restarts after losing all checkpoints. The WAL's entries are useless without them, and are discarded.
    fn restart_without_checkpoints(&mut self, now: Moment) {
        self.kept.clear();
        let mut log = self.read_log();
        log.forget_entries();
        self.boot(Recovered { checkpoint: None, log }, now);
    }

    /// Restarts; unsynced writes are lost.
    fn restart(&mut self, now: Moment) {
        let log = self.read_log();
        let marks: Vec<Start> = log.starts().filter(|start| start.index > 0).collect();
        let newest = marks.iter().max_by_key(|start| start.index);
        let checkpoint = newest.map(|start| {
            log.check(*start).expect("the log goes on behind the newest mark");
            let (view, log_position) = self.kept[&start.index].clone();
            Restored { view, log_position, bytes: 4096 }
        });
        self.boot(Recovered { checkpoint, log }, now);
    }

    fn boot(&mut self, recovered: Recovered, now: Moment) {
        let mut effects = Effects::default();
        self.replica = Paced::boot(self.config.clone(), Some(recovered), 77, now, &mut effects);
        (self.unsynced, self.holds_disk) = (None, false);
        self.perform(now, effects);
    }
}

fn same_state(trio: &Trio) -> bool {
    let of = |who: usize| {
        let update = trio.actors[who].replica.update();
        let keyspace = &update.view.keyspace;
        (update.raft_status.applied, keyspace.revision(), update.view.members.clone())
    };
    of(0) == of(1) && of(1) == of(2)
}

#[test]
fn a_member_that_lags_behind_the_log_installs_the_leaders_state() {
    let mut trio = Trio::new();
    let leader = trio.leave_behind();
    let before = trio.actors[2].applied();
    let (draft, message) = trio.ship();
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    assert!(trio.actors[leader].parcels.is_empty(), "one at a time");
    trio.actors[2].holds_disk = true;
    trio.stage(draft);
    assert_eq!((trio.actors[2].applied(), trio.actors[2].jumps), (before, 0), "the log does not say so yet");
    let now = trio.now;
    trio.actors[2].sync(now);
    assert_eq!((trio.actors[2].applied(), trio.actors[2].jumps), (index, 1));
    assert_eq!(trio.actors[2].forgotten.last(), Some(&(index, index)), "what was before leads nowhere");
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Complete });
    trio.rest(Span::secs(2));
    assert!(same_state(&trio));
    trio.put(5);
    trio.actors[2].restart(trio.now);
    trio.rest(Span::secs(3));
    assert!(same_state(&trio), "what it jumped to is on its disk");
}

#[test]
fn a_crash_before_the_mark_brings_the_old_state_back() {
    let mut trio = Trio::new();
    let leader = trio.leave_behind();
    let before = trio.actors[2].applied();
    let (draft, message) = trio.ship();
    trio.actors[2].holds_disk = true;
    trio.stage(draft);
    let now = trio.now;
    trio.actors[2].restart(now);
    assert!(trio.actors[2].applied() <= before);
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Failed });
    trio.rest(Span::secs(1));
    let (draft, _) = trio.ship();
    trio.stage(draft);
    trio.rest(Span::secs(2));
    assert!(trio.actors[2].applied() >= index);
}

/// Dropping the second snapshot is safe: the leader resends it if it is still needed.
#[test]
fn a_snapshot_is_dropped_while_another_is_installed() {
    let mut trio = Trio::new();
    trio.leave_behind();
    let (first, message) = trio.ship();
    let from = MemberId(message.from);
    trio.turn(2, Input::CheckpointArrived { from, message: Box::new(message), draft: 77 });
    assert_eq!(trio.actors[2].dropped, [77]);
    trio.stage(first);
    trio.rest(Span::secs(2));
    assert_eq!(trio.actors[2].jumps, 1);
}

#[test]
fn a_snapshot_that_is_no_longer_needed_changes_nothing() {
    let mut trio = Trio::new();
    let leader = trio.leave_behind();
    let (draft, message) = trio.ship();
    trio.stage(draft);
    trio.rest(Span::secs(1));
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Complete });
    trio.rest(Span::secs(2));
    let from = MemberId(message.from);
    trio.turn(2, Input::CheckpointArrived { from, message: Box::new(message), draft: 78 });
    assert_eq!((trio.actors[2].dropped.clone(), trio.actors[2].jumps), (vec![78], 1));
    assert!(same_state(&trio));
}

/// A damaged snapshot is not installed, and the leader's retry succeeds.
#[test]
fn an_unreadable_draft_changes_nothing() {
    let mut trio = Trio::new();
    let leader = trio.leave_behind();
    let before = trio.actors[2].applied();
    let (draft, message) = trio.ship();
    trio.actors[2].wanted.clear();
    trio.turn(2, Input::CheckpointStaged { draft, restored: None });
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Failed });
    trio.rest(Span::secs(1));
    assert_eq!(trio.actors[2].applied(), before);
    let (draft, _) = trio.ship();
    trio.stage(draft);
    trio.rest(Span::secs(1));
    assert_eq!(trio.actors[2].jumps, 1);
}

/// If the checkpoint file is lost, the leader writes and sends a new one, even at the same index: it may be unable to
/// commit further entries without the lagging member.
#[test]
fn a_checkpoint_that_cannot_be_read_is_written_again() {
    let mut trio = Trio::new();
    let leader = trio.leave_behind();
    let mut lost = Vec::new();
    for _ in 0..3 {
        let message = trio.actors[leader].parcels.pop().expect("a checkpoint is to be sent");
        let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
        trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Unreadable });
        trio.rest(Span::secs(2));
        lost.push(index);
    }
    assert!(lost[0] < lost[1] && lost[1] == lost[2], "{lost:?}");
    let (draft, message) = trio.ship();
    assert_eq!(message.snapshot.as_ref().expect("a snapshot").metadata.index, lost[2]);
    trio.stage(draft);
    trio.rest(Span::secs(1));
    assert_eq!(trio.actors[2].jumps, 1);
}

/// Requests that are pending during a snapshot install are served from the new state or time out.
#[test]
fn requests_survive_the_replacement_of_the_state_or_time_out() {
    let mut trio = Trio::new();
    trio.leave_behind();
    let put = pb::PutRequest { key: "waits".into(), value: "v".into(), ..Default::default() };
    let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
    trio.turn(2, Input::Propose { ticket: Ticket(501), request });
    trio.turn(2, Input::ReadPoint { ticket: Ticket(502) });
    trio.rest(Span::millis(100));
    let outcomes = |trio: &Trio| trio.actors[2].outcomes.clone();
    assert!(outcomes(&trio).iter().all(|(ticket, _)| ticket.0 < 501), "it is behind");
    let (draft, message) = trio.ship();
    trio.stage(draft);
    let leader = trio.leader();
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Complete });
    trio.rest(Span::secs(10));
    let outcomes = outcomes(&trio);
    let of = |ticket: u64| {
        let mut all = outcomes.iter().filter(|(known, _)| known.0 == ticket).map(|(_, outcome)| outcome);
        (all.next(), all.next())
    };
    assert!(matches!(of(501), (Some(Ok(_) | Err(ClientError::Timeout)), None)), "{:?}", of(501));
    assert!(matches!(of(502), (Some(Ok(_)), None)), "{:?}", of(502));
}

/// A member loses its state after it may have acknowledged its whole log. It gets back a snapshot and one entry, then
/// loses power. Returns whether it then votes for a candidate whose log is just as incomplete.
fn votes_with_half_of_what_it_had(bugs: SeededBugs) -> bool {
    let mut trio = Trio::with(|config| Config { bugs, max_message_bytes: 1, ..config });
    if trio.leader() == 2 {
        let order = detcd_core::Order::TransferLeadership { to: Some(MemberId(1)) };
        trio.turn(2, Input::Admin { ticket: Ticket(9_999), order });
        trio.rest(Span::secs(3));
    }
    trio.put(30);
    let leader = trio.leader();
    let newest = |trio: &Trio| trio.actors[leader].kept.keys().last().copied();
    while newest(&trio).is_none_or(|newest| newest + 6 > trio.actors[2].applied()) {
        trio.put(1);
    }
    let had = trio.actors[2].applied();
    trio.actors[2].restart_without_checkpoints(trio.now);
    while trio.actors.iter().all(|actor| actor.parcels.is_empty()) {
        trio.rest(Span::millis(50));
    }
    let (draft, message) = trio.ship();
    let index = message.snapshot.as_ref().expect("a snapshot").metadata.index;
    assert!(index + 2 < had, "more than an entry follows: {index} of {had}");
    trio.stage(draft);
    trio.actors[2].holds_disk = true;
    let leader = trio.leader();
    trio.turn(leader, Input::CheckpointSent { to: MemberId(3), index, shipment: Shipment::Complete });
    trio.rest(Span::millis(500));
    let (_, written) = trio.actors[2].unsynced.take().expect("a write is under way");
    trio.actors[2].log.extend_from_slice(&written);
    trio.actors[2].restart(trio.now);
    let update = trio.actors[2].replica.update();
    assert!((index..had).contains(&update.raft_status.applied));
    trio.actors[2].outbox.clear();
    let last = trio.actors[2].read_log().entries.last().cloned().expect("an entry");
    let ask = Message {
        r#type: MessageType::MsgVote.into(),
        from: 2,
        to: 3,
        term: update.raft_status.term + 5,
        index: last.index,
        log_term: last.term,
        ..Message::default()
    };
    trio.turn(2, Input::Receive { from: MemberId(2), message: Box::new(ask) });
    let answers = trio.actors[2].outbox.iter().filter(|m| m.r#type() == MessageType::MsgVoteResp);
    let answers: Vec<bool> = answers.map(|answer| !answer.reject).collect();
    assert_eq!(answers.len(), 1);
    answers[0]
}

#[test]
fn a_member_that_lost_entries_does_not_vote_until_it_has_them_again() {
    assert!(!votes_with_half_of_what_it_had(SeededBugs::NONE));
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn vote_promise_forgotten_votes_after_a_restart() {
    assert!(votes_with_half_of_what_it_had(SeededBugs::only(detcd_core::SeededBug::VotePromiseForgotten)));
}
