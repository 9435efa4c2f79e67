//! A member that joins a cluster created by `snapshot restore` must get a snapshot. The log alone has only the
//! membership entries, not the restored data.
use crate::paced::PacedReplica;
use detcd_core::{
    AdminRequest, ClusterId, Config, Effect, Effects, Input, Member, MemberChange, MemberId, Moment,
    SeededBugs, SnapshotSendResult, Span, Ticket,
    checkpoint::{LoadedState, LogPosition, new_cluster},
    replica::{RecoveredData, RestoredState},
    wal::Reader,
};
use detcd_proto::{
    etcdserverpb as pb,
    raftpb::{Message, MessageType},
};

const JOINING_MEMBER: MemberId = MemberId(2);

struct Leader {
    replica: PacedReplica,
    now: Moment,
    /// Indexes of the entries and of the snapshots that the second member was sent.
    sent_entries: Vec<u64>,
    sent_snapshots: Vec<u64>,
}

fn config(bugs: SeededBugs) -> Config {
    let me = Member {
        id: MemberId(1),
        name: "m1".into(),
        peer_urls: vec!["http://m1:2380".into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    Config { bugs, ..Config::new(me.clone(), ClusterId::from_members([me.id]), vec![me]) }
}

impl Leader {
    fn boot(config: Config, recovered: Option<RecoveredData>) -> Leader {
        let mut effects = Effects::default();
        let now = Moment(1);
        let replica = PacedReplica::boot(config, recovered, 1, now, &mut effects);
        let mut leader = Leader { replica, now, sent_entries: Vec::new(), sent_snapshots: Vec::new() };
        leader.execute_effects(effects);
        leader.run_for_five_seconds();
        leader
    }

    fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(self.now, inputs.into_iter(), &mut effects);
        self.execute_effects(effects);
    }

    fn run_for_five_seconds(&mut self) {
        for _ in 0..50 {
            self.now = self.now + Span::millis(100);
            self.turn(Vec::new());
        }
    }

    /// Executes all effects immediately. The mock second member starts with an empty log and accepts every snapshot and
    /// contiguous append.
    fn execute_effects(&mut self, mut effects: Effects) {
        let mut next_inputs = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, .. } => next_inputs.push(Input::Persisted { upto }),
                Effect::WriteCheckpoint { log_position, .. } => {
                    next_inputs.push(Input::CheckpointDone {
                        index: log_position.index,
                        bytes: 4096,
                        cold: None,
                    });
                }
                Effect::SendCheckpoint { to, message, .. } => {
                    let index = message.snapshot.expect("a snapshot").metadata.index;
                    self.sent_snapshots.push(index);
                    next_inputs.push(Input::CheckpointSent {
                        to,
                        index,
                        shipment: SnapshotSendResult::Complete,
                    });
                }
                Effect::Send { message, .. } => next_inputs.extend(self.peer_response(&message)),
                _ => {}
            }
        }
        if !next_inputs.is_empty() {
            self.turn(next_inputs);
        }
    }

    fn peer_response(&mut self, message: &Message) -> Option<Input> {
        let peer_last_index = self.sent_entries.last().or(self.sent_snapshots.last()).copied().unwrap_or(0);
        let kind = match message.r#type() {
            MessageType::MsgApp => MessageType::MsgAppResp,
            MessageType::MsgHeartbeat => MessageType::MsgHeartbeatResp,
            _ => return None,
        };
        let is_append = kind == MessageType::MsgAppResp;
        let reject = is_append && message.index > peer_last_index;
        if is_append && !reject {
            self.sent_entries.extend(message.entries.iter().map(|entry| entry.index));
        }
        let index = if reject { message.index } else { message.index + message.entries.len() as u64 };
        let peer_response = Message {
            r#type: kind.into(),
            from: JOINING_MEMBER.0,
            to: 1,
            term: message.term,
            index: if is_append { index } else { 0 },
            reject,
            reject_hint: if reject { peer_last_index } else { 0 },
            ..Message::default()
        };
        Some(Input::Receive { from: JOINING_MEMBER, message: Box::new(peer_response) })
    }

    fn put(&mut self, key: &str) {
        let put = pb::PutRequest { key: key.to_string().into(), value: "v".into(), ..Default::default() };
        let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
        self.turn(vec![Input::Propose { ticket: Ticket(1), request }]);
    }
}

/// Lets a second member join the restored cluster.
fn restore_and_add_member(bugs: SeededBugs) -> Leader {
    let mut old = Leader::boot(config(SeededBugs::NONE), None);
    (0..3).for_each(|key| old.put(&format!("k{key}")));
    let view = old.replica.last_update().view.clone();
    assert_eq!(view.keyspace.revision(), 4);
    let config = config(bugs);
    let loaded = LoadedState { view, log_position: LogPosition::default(), storage_version: None };
    let restored_cluster =
        new_cluster(loaded, config.bootstrap.clone(), config.me.id, None).expect("nothing is skipped");
    let mut reader = Reader::new(SeededBugs::NONE);
    reader
        .read_segment(restored_cluster.segment.0, &restored_cluster.segment.1, true)
        .expect("a sound segment");
    let checkpoint = Some(RestoredState {
        view: restored_cluster.view,
        log_position: restored_cluster.log_position,
        bytes: 4096,
    });
    let recovered = RecoveredData { checkpoint, wal: reader.finish().expect("a whole log") };
    let mut leader = Leader::boot(config, Some(recovered));
    let urls = vec!["http://m2:2380".to_string()];
    let change = MemberChange::Add { id: JOINING_MEMBER, peer_urls: urls, is_learner: false };
    leader.turn(vec![Input::Admin { ticket: Ticket(2), order: AdminRequest::ChangeMembers(change) }]);
    leader.turn(vec![Input::Linked { peer: JOINING_MEMBER }]);
    leader.run_for_five_seconds();
    leader
}

#[test]
fn a_joining_member_gets_a_snapshot_and_the_entries_after_it() {
    let Leader { sent_entries, sent_snapshots, .. } = restore_and_add_member(SeededBugs::NONE);
    assert_eq!(sent_snapshots.len(), 1, "{sent_snapshots:?} {sent_entries:?}");
    assert!(
        sent_entries.iter().all(|index| *index > sent_snapshots[0]),
        "{sent_snapshots:?} {sent_entries:?}"
    );
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_sends_the_restored_log_instead_of_a_snapshot() {
    let Leader { sent_entries, sent_snapshots, .. } =
        restore_and_add_member(SeededBugs::only(detcd_core::SeededBug::RestoredLogIsWhole));
    assert_eq!((sent_entries.first(), &sent_snapshots[..]), (Some(&1), &[][..]));
}
