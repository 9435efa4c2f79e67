//! A member that joins a cluster created by `snapshot restore` must get a snapshot. The log alone has only the
//! membership entries, not the restored data.
use crate::paced::Paced;
use detcd_core::{
    ClusterId, Config, Effect, Effects, Input, Member, MemberChange, MemberId, Moment, Order, SeededBugs,
    Shipment, Span, Ticket,
    checkpoint::{Loaded, LogPosition, new_cluster},
    replica::{Recovered, Restored},
    wal::Reader,
};
use detcd_proto::{
    etcdserverpb as pb,
    raftpb::{Message, MessageType},
};

const SECOND: MemberId = MemberId(2);

struct Leader {
    replica: Paced,
    now: Moment,
    /// Indexes of the entries and of the snapshots that the second member was sent.
    entries: Vec<u64>,
    snapshots: Vec<u64>,
}

fn config(bugs: SeededBugs) -> Config {
    let me = Member {
        id: MemberId(1),
        name: "m1".into(),
        peer_urls: vec!["http://m1:2380".into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    Config { bugs, ..Config::new(me.clone(), ClusterId::of_members([me.id]), vec![me]) }
}

impl Leader {
    fn boot(config: Config, recovered: Option<Recovered>) -> Leader {
        let mut effects = Effects::default();
        let now = Moment(1);
        let replica = Paced::boot(config, recovered, 1, now, &mut effects);
        let mut leader = Leader { replica, now, entries: Vec::new(), snapshots: Vec::new() };
        leader.perform(effects);
        leader.rest();
        leader
    }

    fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(self.now, inputs.into_iter(), &mut effects);
        self.perform(effects);
    }

    fn rest(&mut self) {
        for _ in 0..50 {
            self.now = self.now + Span::millis(100);
            self.turn(Vec::new());
        }
    }

    /// Executes all effects immediately. The mock second member starts with an empty log and accepts every snapshot and
    /// contiguous append.
    fn perform(&mut self, mut effects: Effects) {
        let mut done = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, .. } => done.push(Input::Persisted { upto }),
                Effect::WriteCheckpoint { log_position, .. } => {
                    done.push(Input::CheckpointDone { index: log_position.index, bytes: 4096, cold: None });
                }
                Effect::SendCheckpoint { to, message } => {
                    let index = message.snapshot.expect("a snapshot").metadata.index;
                    self.snapshots.push(index);
                    done.push(Input::CheckpointSent { to, index, shipment: Shipment::Complete });
                }
                Effect::Send { message, .. } => done.extend(self.answer(&message)),
                _ => {}
            }
        }
        if !done.is_empty() {
            self.turn(done);
        }
    }

    fn answer(&mut self, message: &Message) -> Option<Input> {
        let has = self.entries.last().or(self.snapshots.last()).copied().unwrap_or(0);
        let kind = match message.r#type() {
            MessageType::MsgApp => MessageType::MsgAppResp,
            MessageType::MsgHeartbeat => MessageType::MsgHeartbeatResp,
            _ => return None,
        };
        let is_append = kind == MessageType::MsgAppResp;
        let reject = is_append && message.index > has;
        if is_append && !reject {
            self.entries.extend(message.entries.iter().map(|entry| entry.index));
        }
        let index = if reject { message.index } else { message.index + message.entries.len() as u64 };
        let answer = Message {
            r#type: kind.into(),
            from: SECOND.0,
            to: 1,
            term: message.term,
            index: if is_append { index } else { 0 },
            reject,
            reject_hint: if reject { has } else { 0 },
            ..Message::default()
        };
        Some(Input::Receive { from: SECOND, message: Box::new(answer) })
    }

    fn put(&mut self, key: &str) {
        let put = pb::PutRequest { key: key.to_string().into(), value: "v".into(), ..Default::default() };
        let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
        self.turn(vec![Input::Propose { ticket: Ticket(1), request }]);
    }
}

/// Lets a second member join the restored cluster.
fn joined(bugs: SeededBugs) -> Leader {
    let mut old = Leader::boot(config(SeededBugs::NONE), None);
    (0..3).for_each(|key| old.put(&format!("k{key}")));
    let view = old.replica.update().view.clone();
    assert_eq!(view.keyspace.revision(), 4);
    let config = config(bugs);
    let loaded = Loaded { view, log_position: LogPosition::default(), storage_version: None };
    let founding =
        new_cluster(loaded, config.bootstrap.clone(), config.me.id, None).expect("nothing is skipped");
    let mut reader = Reader::new(SeededBugs::NONE);
    reader.segment(founding.segment.0, &founding.segment.1, true).expect("a sound segment");
    let checkpoint = Some(Restored { view: founding.view, log_position: founding.log_position, bytes: 4096 });
    let recovered = Recovered { checkpoint, log: reader.finish().expect("a whole log") };
    let mut leader = Leader::boot(config, Some(recovered));
    let urls = vec!["http://m2:2380".to_string()];
    let change = MemberChange::Add { id: SECOND, peer_urls: urls, is_learner: false };
    leader.turn(vec![Input::Admin { ticket: Ticket(2), order: Order::ChangeMembers(change) }]);
    leader.turn(vec![Input::Linked { peer: SECOND }]);
    leader.rest();
    leader
}

#[test]
fn a_joining_member_gets_a_snapshot_and_the_entries_behind_it() {
    let Leader { entries, snapshots, .. } = joined(SeededBugs::NONE);
    assert_eq!(snapshots.len(), 1, "{snapshots:?} {entries:?}");
    assert!(entries.iter().all(|index| *index > snapshots[0]), "{snapshots:?} {entries:?}");
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn restored_log_is_whole_sends_the_log_from_its_first_entry() {
    let Leader { entries, snapshots, .. } =
        joined(SeededBugs::only(detcd_core::SeededBug::RestoredLogIsWhole));
    assert_eq!((entries.first(), &snapshots[..]), (Some(&1), &[][..]));
}
