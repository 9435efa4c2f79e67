//! Tests of when a replica writes checkpoints and truncates its log. The disk is mocked.
use crate::paced::Paced;
use crate::replica_install::member;
use detcd_core::{
    ClusterId, Config, Effect, Effects, Input, Moment, SeededBugs, Span, Ticket, View,
    checkpoint::LogPosition,
    replica::{Recovered, Restored},
    wal::{Reader, SegmentName},
};
use detcd_proto::{Message, etcdserverpb as pb, raftpb, walpb};

/// A one-member cluster that records its effects for the test to inspect or complete.
struct Alone {
    config: Config,
    replica: Paced,
    now: Moment,
    asked: Vec<(LogPosition, View)>,
    /// The `(checkpoints_below, log_upto)` of each `Effect::Forget`.
    forgotten: Vec<(u64, u64)>,
    notes: Vec<String>,
    log: Vec<walpb::Record>,
    bytes: Vec<u8>,
    tickets: u64,
}

impl Alone {
    fn new(snapshot_count: u64, catchup: u64) -> Alone {
        let me = member(1);
        let cluster = ClusterId::of_members([me.id]);
        let config = Config {
            snapshot_count,
            snapshot_catchup_entries: catchup,
            ..Config::new(me.clone(), cluster, vec![me])
        };
        let mut effects = Effects::default();
        let now = Moment(1);
        let replica = Paced::boot(config.clone(), None, 1, now, &mut effects);
        let mut alone = Alone {
            config,
            replica,
            now,
            asked: Vec::new(),
            forgotten: Vec::new(),
            notes: Vec::new(),
            log: Vec::new(),
            bytes: Vec::new(),
            tickets: 0,
        };
        alone.perform(effects);
        alone.rest(Span::secs(3));
        alone
    }

    /// Executes effects. WAL writes complete immediately; checkpoints stay pending until the test reports their result.
    fn perform(&mut self, mut effects: Effects) {
        let mut done = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, bytes, .. } => {
                    self.log.extend(records(&bytes));
                    self.bytes.extend_from_slice(&bytes);
                    done.push(Input::Persisted { upto });
                }
                Effect::WriteCheckpoint { view, log_position } => self.asked.push((*log_position, *view)),
                Effect::Forget { checkpoints_below, log_upto } => {
                    self.forgotten.push((checkpoints_below, log_upto));
                }
                Effect::Note(note) => self.notes.push(note.to_string()),
                _ => {}
            }
        }
        if !done.is_empty() {
            self.turn(done);
        }
    }

    fn turn(&mut self, inputs: Vec<Input>) {
        let mut effects = Effects::default();
        self.replica.turn(self.now, inputs.into_iter(), &mut effects);
        self.perform(effects);
    }

    /// Advances the clock by `span`, running each turn that becomes due.
    fn rest(&mut self, span: Span) {
        let end = self.now + span;
        while self.now < end {
            let mut effects = Effects::default();
            let next = self.replica.turn(self.now, std::iter::empty(), &mut effects);
            self.perform(effects);
            self.now = next.unwrap_or(end).clamp(self.now + Span::millis(1), end);
        }
    }

    fn put(&mut self, times: u64, value: usize) {
        for _ in 0..times {
            self.tickets += 1;
            let put = pb::PutRequest { key: "k".into(), value: vec![7; value].into(), ..Default::default() };
            let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
            self.turn(vec![Input::Propose { ticket: Ticket(self.tickets), request }]);
        }
    }

    fn done(&mut self, bytes: u64) -> u64 {
        let (log_position, _) = self.asked.pop().expect("a checkpoint was asked for");
        self.turn(vec![Input::CheckpointDone { index: log_position.index, bytes, cold: None }]);
        log_position.index
    }

    fn applied(&self) -> u64 {
        self.replica.update().raft_status.applied
    }
}

fn records(mut bytes: &[u8]) -> Vec<walpb::Record> {
    let mut records = Vec::new();
    while let Some((word, rest)) = bytes.split_first_chunk::<8>() {
        let word = u64::from_le_bytes(*word);
        let length = (word & ((1 << 56) - 1)) as usize;
        records.push(walpb::Record::decode(&rest[..length]).expect("whole frames"));
        bytes = &rest[length.next_multiple_of(8)..];
    }
    records
}

#[test]
fn a_checkpoint_is_due_after_snapshot_count_entries_and_never_beside_another() {
    let mut alone = Alone::new(10, 0);
    let before = alone.applied();
    assert!(alone.asked.is_empty());
    alone.put(10 - before, 10);
    assert!(alone.asked.is_empty());
    alone.put(1, 10);
    let log_position = alone.asked[0].0.clone();
    assert_eq!((log_position.index, log_position.conf_state.voters.clone()), (11, vec![1]));
    assert_eq!(log_position.term, alone.replica.update().raft_status.term);
    alone.put(50, 10);
    assert_eq!(alone.asked.len(), 1);
    assert_eq!(alone.done(100), 11);
    assert_eq!(alone.asked[0].0.index, 61, "what is overdue is asked for at once");
    let told = |what: &str| alone.notes.iter().any(|note| note == what);
    assert!(told(
        "triggering snapshot local-member-id=1 local-member-applied-index=11 local-member-snapshot-index=0 \
         local-member-snapshot-count=10"
    ));
    assert!(told("saved snapshot to disk snapshot-index=11"));
    assert!(told("compacted Raft logs compact-index=11"));
}

#[test]
fn a_mark_follows_the_commit_index_that_covers_it() {
    let mut alone = Alone::new(10, 0);
    alone.put(20, 10);
    let index = alone.done(100);
    let mut commit = 0;
    let mut marked = false;
    for record in &alone.log {
        let data = record.data.clone().unwrap_or_default();
        match record.r#type {
            3 => commit = raftpb::HardState::decode(data).unwrap().commit,
            5 => {
                let mark = walpb::Snapshot::decode(data).unwrap();
                assert!(mark.index <= commit, "the mark at {} and commit {commit}", mark.index);
                if mark.index == index {
                    assert_eq!(mark.conf_state.unwrap().voters, [1]);
                    marked = true;
                }
            }
            _ => {}
        }
    }
    assert!(marked);
}

#[test]
fn the_newest_two_checkpoints_stay_and_the_log_from_the_older_one_on() {
    let mut alone = Alone::new(10, 4);
    alone.put(20, 10);
    let first = alone.done(100);
    assert!(alone.forgotten.is_empty(), "with one checkpoint the whole log stays");
    alone.put(20, 10);
    let second = alone.done(100);
    assert_eq!(alone.forgotten, [(first, first)]);
    alone.put(20, 10);
    alone.done(100);
    assert_eq!(alone.forgotten[1..], [(second, second)]);
}

#[test]
fn entries_for_members_that_lag_stay_on_the_disk_too() {
    let mut alone = Alone::new(10, 1000);
    for _ in 0..2 {
        alone.put(20, 10);
        alone.done(100);
    }
    assert_eq!(alone.forgotten.len(), 1);
    assert_eq!(alone.forgotten[0].1, 0);
}

#[test]
fn a_large_checkpoint_waits_for_a_log_in_proportion() {
    let mut alone = Alone::new(10, 0);
    alone.put(20, 10);
    alone.done(8 << 20);
    alone.put(60, 10);
    assert!(alone.asked.is_empty(), "sixty small entries are no quarter of it");
    alone.rest(Span::secs(60));
    assert!(alone.asked.is_empty(), "nor does time make one due");
    alone.put(3, 1_000_000);
    alone.rest(Span::secs(6));
    assert_eq!(alone.asked.len(), 1);
}

#[test]
fn a_burst_of_writes_delays_a_large_checkpoint_for_a_bounded_amount_of_log() {
    let megabytes_until_checkpoint = |megabytes: u64, pause: Span| {
        let mut alone = Alone::new(10, 0);
        alone.put(20, 10);
        alone.done(megabytes * 1_000_000);
        let mut puts = 0;
        while alone.asked.is_empty() {
            alone.put(1, 100_000);
            alone.rest(pause);
            puts += 1;
        }
        puts / 10
    };
    assert_eq!(megabytes_until_checkpoint(16, Span::millis(100)), 16);
    assert_eq!(megabytes_until_checkpoint(300, Span::millis(1)), 255, "four segments, with their frames");
    assert_eq!(megabytes_until_checkpoint(540, Span::millis(1)), 269, "half of the checkpoint");
    assert_eq!(megabytes_until_checkpoint(16, Span::secs(3)), 4, "slow writes are no burst");
}

#[test]
fn a_small_checkpoint_waits_for_the_count_of_entries_alone() {
    let (mut alone, mut newest) = (Alone::new(10, 0), 0);
    for _ in 0..5 {
        while alone.asked.is_empty() {
            alone.put(1, 10);
        }
        assert_eq!(alone.asked[0].0.index, newest + 11);
        newest = alone.done(2 << 20);
    }
}

#[test]
fn a_failed_checkpoint_is_retried_with_growing_pauses() {
    let mut alone = Alone::new(10, 0);
    alone.put(20, 10);
    let mut waits = Vec::new();
    for _ in 0..3 {
        let (log_position, _) = alone.asked.pop().unwrap();
        let begun = alone.now;
        alone.turn(vec![Input::CheckpointFailed { index: log_position.index }]);
        alone.put(5, 10);
        assert!(alone.asked.is_empty(), "not at once");
        while alone.asked.is_empty() {
            alone.rest(Span::millis(500));
        }
        waits.push((alone.now - begun).as_millis() / 1000);
    }
    assert_eq!(waits, [5, 10, 20]);
    let newest = alone.applied();
    assert_eq!(alone.done(100), newest, "it is of the state of today");
    assert!(alone.forgotten.is_empty());
}

#[test]
fn a_member_restarts_from_a_checkpoint_and_the_log_behind_it() {
    for catchup in [0, 4, 1000] {
        let mut alone = Alone::new(10, catchup);
        alone.put(20, 10);
        let (log_position, view) = alone.asked[0].clone();
        alone.done(100);
        alone.put(7, 10);
        let before = alone.replica.update();

        let mut reader = Reader::new(SeededBugs::NONE);
        reader.segment(SegmentName::default(), &alone.bytes, true).unwrap();
        let log = reader.finish().unwrap();
        let commit = log.hard_state.commit;
        let checkpoint = Some(Restored { view, log_position: log_position.clone(), bytes: 100 });
        let mut effects = Effects::default();
        let recovered = Some(Recovered { checkpoint, log });
        let replica = Paced::boot(alone.config.clone(), recovered, 2, alone.now, &mut effects);
        assert!(
            effects.iter().any(|effect| matches!(effect, Effect::Peers { peers, .. } if peers.is_empty()))
        );
        let after = replica.update();
        assert!(commit > log_position.index);
        assert_eq!(after.raft_status.applied, commit, "what the log knows to be committed is applied");
        let mut again = Alone { replica, ..alone };
        again.perform(effects);
        again.rest(Span::secs(3));
        again.put(1, 10);
        let (before, after) = (before.view.keyspace.revision(), again.replica.update());
        assert_eq!(after.view.keyspace.revision(), before + 1);
        assert_eq!(after.view.members[0].name, "m1");
    }
}
