//! Tests of when a replica writes checkpoints and truncates its log. The disk is mocked.
use crate::paced::PacedReplica;
use crate::replica_install::member;
use detcd_core::{
    ClusterId, Config, Effect, Effects, Input, Moment, SeededBugs, Span, Ticket, View,
    checkpoint::LogPosition,
    replica::{RecoveredData, RestoredState},
    wal::{Reader, SegmentName},
};
use detcd_proto::{Message, etcdserverpb as pb, raftpb, walpb};

/// A one-member cluster that records its effects for the test to inspect or complete.
struct SingleMemberCluster {
    config: Config,
    replica: PacedReplica,
    now: Moment,
    pending_checkpoints: Vec<(LogPosition, View)>,
    /// The `(checkpoints_below, log_upto)` of each `Effect::Forget`.
    purge_requests: Vec<(u64, u64)>,
    notes: Vec<String>,
    wal_records: Vec<walpb::Record>,
    wal_bytes: Vec<u8>,
    last_ticket: u64,
}

impl SingleMemberCluster {
    fn new(snapshot_count: u64, catchup: u64) -> SingleMemberCluster {
        let me = member(1);
        let cluster = ClusterId::from_members([me.id]);
        let config = Config {
            snapshot_count,
            snapshot_catchup_entries: catchup,
            ..Config::new(me.clone(), cluster, vec![me])
        };
        let mut effects = Effects::default();
        let now = Moment(1);
        let replica = PacedReplica::boot(config.clone(), None, 1, now, &mut effects);
        let mut node = SingleMemberCluster {
            config,
            replica,
            now,
            pending_checkpoints: Vec::new(),
            purge_requests: Vec::new(),
            notes: Vec::new(),
            wal_records: Vec::new(),
            wal_bytes: Vec::new(),
            last_ticket: 0,
        };
        node.execute_effects(effects);
        node.run_for(Span::secs(3));
        node
    }

    /// Executes effects. WAL writes complete immediately; checkpoints stay pending until the test reports their result.
    fn execute_effects(&mut self, mut effects: Effects) {
        let mut done = Vec::new();
        for effect in effects.drain() {
            match effect {
                Effect::Persist { upto, bytes, .. } => {
                    self.wal_records.extend(records(&bytes));
                    self.wal_bytes.extend_from_slice(&bytes);
                    done.push(Input::Persisted { upto });
                }
                Effect::WriteCheckpoint { view, log_position } => {
                    self.pending_checkpoints.push((*log_position, *view))
                }
                Effect::Forget { checkpoints_below, log_upto } => {
                    self.purge_requests.push((checkpoints_below, log_upto));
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
        self.execute_effects(effects);
    }

    /// Advances the clock by `span`, running each turn that becomes due.
    fn run_for(&mut self, span: Span) {
        let end = self.now + span;
        while self.now < end {
            let mut effects = Effects::default();
            let next = self.replica.turn(self.now, std::iter::empty(), &mut effects);
            self.execute_effects(effects);
            self.now = next.unwrap_or(end).clamp(self.now + Span::millis(1), end);
        }
    }

    fn put(&mut self, times: u64, value_bytes: usize) {
        for _ in 0..times {
            self.last_ticket += 1;
            let put =
                pb::PutRequest { key: "k".into(), value: vec![7; value_bytes].into(), ..Default::default() };
            let request = Box::new(pb::InternalRaftRequest { put: Some(put), ..Default::default() });
            self.turn(vec![Input::Propose { ticket: Ticket(self.last_ticket), request }]);
        }
    }

    fn complete_checkpoint(&mut self, bytes: u64) -> u64 {
        let (log_position, _) = self.pending_checkpoints.pop().expect("a checkpoint was asked for");
        self.turn(vec![Input::CheckpointDone { index: log_position.index, bytes, cold: None }]);
        log_position.index
    }

    fn applied_index(&self) -> u64 {
        self.replica.last_update().raft_status.applied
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
fn checkpoints_start_after_snapshot_count_entries_and_never_overlap() {
    let mut node = SingleMemberCluster::new(10, 0);
    let before = node.applied_index();
    assert!(node.pending_checkpoints.is_empty());
    node.put(10 - before, 10);
    assert!(node.pending_checkpoints.is_empty());
    node.put(1, 10);
    let log_position = node.pending_checkpoints[0].0.clone();
    assert_eq!((log_position.index, log_position.conf_state.voters.clone()), (11, vec![1]));
    assert_eq!(log_position.term, node.replica.last_update().raft_status.term);
    node.put(50, 10);
    assert_eq!(node.pending_checkpoints.len(), 1);
    assert_eq!(node.complete_checkpoint(100), 11);
    assert_eq!(node.pending_checkpoints[0].0.index, 61, "what is overdue is asked for at once");
    let has_logged = |message: &str| node.notes.iter().any(|note| note == message);
    assert!(has_logged(
        "triggering snapshot local-member-id=1 local-member-applied-index=11 local-member-snapshot-index=0 \
         local-member-snapshot-count=10"
    ));
    assert!(has_logged("saved snapshot to disk snapshot-index=11"));
    assert!(has_logged("compacted Raft logs compact-index=11"));
}

#[test]
fn a_checkpoint_mark_is_written_after_its_index_is_committed() {
    let mut node = SingleMemberCluster::new(10, 0);
    node.put(20, 10);
    let index = node.complete_checkpoint(100);
    let mut commit = 0;
    let mut has_mark = false;
    for record in &node.wal_records {
        let data = record.data.clone().unwrap_or_default();
        match record.r#type {
            3 => commit = raftpb::HardState::decode(data).unwrap().commit,
            5 => {
                let mark = walpb::Snapshot::decode(data).unwrap();
                assert!(mark.index <= commit, "the mark at {} and commit {commit}", mark.index);
                if mark.index == index {
                    assert_eq!(mark.conf_state.unwrap().voters, [1]);
                    has_mark = true;
                }
            }
            _ => {}
        }
    }
    assert!(has_mark);
}

#[test]
fn purging_keeps_two_checkpoints_and_the_wal_since_the_older() {
    let mut node = SingleMemberCluster::new(10, 4);
    node.put(20, 10);
    let first = node.complete_checkpoint(100);
    assert!(node.purge_requests.is_empty(), "with one checkpoint the whole log stays");
    node.put(20, 10);
    let second = node.complete_checkpoint(100);
    assert_eq!(node.purge_requests, [(first, first)]);
    node.put(20, 10);
    node.complete_checkpoint(100);
    assert_eq!(node.purge_requests[1..], [(second, second)]);
}

#[test]
fn entries_for_members_that_lag_stay_on_the_disk_too() {
    let mut node = SingleMemberCluster::new(10, 1000);
    for _ in 0..2 {
        node.put(20, 10);
        node.complete_checkpoint(100);
    }
    assert_eq!(node.purge_requests.len(), 1);
    assert_eq!(node.purge_requests[0].1, 0);
}

#[test]
fn a_large_checkpoint_waits_for_proportional_wal_growth() {
    let mut node = SingleMemberCluster::new(10, 0);
    node.put(20, 10);
    node.complete_checkpoint(8 << 20);
    node.put(60, 10);
    assert!(node.pending_checkpoints.is_empty(), "sixty small entries are no quarter of it");
    node.run_for(Span::secs(60));
    assert!(node.pending_checkpoints.is_empty(), "nor does time make one due");
    node.put(3, 1_000_000);
    node.run_for(Span::secs(6));
    assert_eq!(node.pending_checkpoints.len(), 1);
}

#[test]
fn a_small_checkpoint_depends_only_on_the_entry_count() {
    let (mut node, mut newest) = (SingleMemberCluster::new(10, 0), 0);
    for _ in 0..5 {
        while node.pending_checkpoints.is_empty() {
            node.put(1, 10);
        }
        assert_eq!(node.pending_checkpoints[0].0.index, newest + 11);
        newest = node.complete_checkpoint(2 << 20);
    }
}

#[test]
fn a_failed_checkpoint_is_retried_with_exponential_backoff() {
    let mut node = SingleMemberCluster::new(10, 0);
    node.put(20, 10);
    let mut backoff_secs = Vec::new();
    for _ in 0..3 {
        let (log_position, _) = node.pending_checkpoints.pop().unwrap();
        let failed_at = node.now;
        node.turn(vec![Input::CheckpointFailed { index: log_position.index }]);
        node.put(5, 10);
        assert!(node.pending_checkpoints.is_empty(), "not at once");
        while node.pending_checkpoints.is_empty() {
            node.run_for(Span::millis(500));
        }
        backoff_secs.push((node.now - failed_at).as_millis() / 1000);
    }
    assert_eq!(backoff_secs, [5, 10, 20]);
    let newest = node.applied_index();
    assert_eq!(node.complete_checkpoint(100), newest, "it is of the state of today");
    assert!(node.purge_requests.is_empty());
}

#[test]
fn a_member_restarts_from_a_checkpoint_and_the_wal_after_it() {
    for catchup in [0, 4, 1000] {
        let mut node = SingleMemberCluster::new(10, catchup);
        node.put(20, 10);
        let (log_position, view) = node.pending_checkpoints[0].clone();
        node.complete_checkpoint(100);
        node.put(7, 10);
        let before = node.replica.last_update();

        let mut reader = Reader::new(SeededBugs::NONE);
        reader.read_segment(SegmentName::default(), &node.wal_bytes, true).unwrap();
        let wal = reader.finish().unwrap();
        let commit = wal.hard_state.commit;
        let checkpoint = Some(RestoredState { view, log_position: log_position.clone(), bytes: 100 });
        let mut effects = Effects::default();
        let recovered = Some(RecoveredData { checkpoint, wal });
        let replica = PacedReplica::boot(node.config.clone(), recovered, 2, node.now, &mut effects);
        assert!(
            effects.iter().any(|effect| matches!(effect, Effect::Peers { peers, .. } if peers.is_empty()))
        );
        let after = replica.last_update();
        assert!(commit > log_position.index);
        assert_eq!(after.raft_status.applied, commit, "what the log knows to be committed is applied");
        let mut restarted = SingleMemberCluster { replica, ..node };
        restarted.execute_effects(effects);
        restarted.run_for(Span::secs(3));
        restarted.put(1, 10);
        let (before, after) = (before.view.keyspace.revision(), restarted.replica.last_update());
        assert_eq!(after.view.keyspace.revision(), before + 1);
        assert_eq!(after.view.members[0].name, "m1");
    }
}
