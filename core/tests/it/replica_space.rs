//! NOSPACE alarms that are cleared automatically, and automatic compaction.
use crate::one_member::ReplicaHarness;
use detcd_core::{
    ClientError, Config, Input, MemberId, Moment, Retention, SeededBug, SeededBugs, Span, Ticket,
    store::Keyspace,
};
use detcd_proto::{
    etcdserverpb::{
        AlarmRequest, AlarmType, CompactionRequest, InternalRaftRequest, PutRequest,
        alarm_request::AlarmAction,
    },
    raftpb::{Message, MessageType},
};

/// A backend quota that about ten of the tests' large values fill.
const QUOTA_BYTES: i64 = 100_000;

fn put(bytes: usize) -> InternalRaftRequest {
    let put = PutRequest { key: "k".into(), value: vec![7; bytes].into(), ..Default::default() };
    InternalRaftRequest { put: Some(put), ..Default::default() }
}

pub fn compact(revision: i64) -> InternalRaftRequest {
    let compaction = Some(CompactionRequest { revision, physical: false });
    InternalRaftRequest { compaction, ..Default::default() }
}

fn alarm(member_id: u64) -> InternalRaftRequest {
    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Nospace.into());
    InternalRaftRequest { alarm: Some(AlarmRequest { action, member_id, alarm }), ..Default::default() }
}

impl ReplicaHarness {
    pub fn boot_with_config(
        members: u64,
        bugs: SeededBugs,
        edit: impl FnOnce(&mut Config),
    ) -> ReplicaHarness {
        let mut config = ReplicaHarness::boot_with(members, bugs).config;
        edit(&mut config);
        let mut node = ReplicaHarness::start(config, Vec::new());
        node.replies.clear();
        node.notes.clear();
        node
    }

    pub fn propose(&mut self, request: InternalRaftRequest) -> Result<(), ClientError> {
        self.turn(vec![Input::Propose { ticket: Ticket(1), request: Box::new(request) }]);
        assert_eq!(self.replies.len() + self.errors.len(), 1, "it is answered at once");
        self.replies.clear();
        self.errors.pop().map_or(Ok(()), Err)
    }

    /// Advances the clock by `span`, running a turn every 100 ms.
    pub fn run_for(&mut self, span: Span) {
        let end = self.now + span;
        while self.now < end {
            self.now = (self.now + Span::millis(100)).min(end);
            self.turn(Vec::new());
        }
    }

    pub fn keyspace(&self) -> Keyspace {
        self.replica.last_update().view.keyspace.clone()
    }

    /// Members with a NOSPACE alarm.
    pub fn alarms(&self) -> Vec<u64> {
        self.replica.last_update().view.alarms.iter().map(|alarm| alarm.member_id).collect()
    }

    pub fn count_notes_containing(&self, word: &str) -> usize {
        self.notes.iter().filter(|note| note.contains(word)).count()
    }
}

fn member_over_quota(bugs: SeededBugs, edit: impl FnOnce(&mut Config)) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with_config(1, bugs, |config| {
        config.quota_backend_bytes = QUOTA_BYTES;
        edit(config);
    });
    while node.propose(put(8_000)).is_ok() {}
    assert_eq!(node.alarms(), [1]);
    node
}

#[test]
fn an_alarm_is_cleared_once_there_has_been_room_for_a_while() {
    let mut node = member_over_quota(SeededBugs::NONE, |_| ());
    for percent in [80, 90, 95] {
        assert_eq!(node.count_notes_containing(&format!("has used {percent}%")), 1);
    }
    node.run_for(Span::secs(60));
    assert_eq!((node.propose(put(1)), node.alarms()), (Err(ClientError::NoSpace), vec![1]));
    let revision = node.keyspace().revision();
    assert_eq!(node.propose(compact(revision)), Ok(()));
    node.run_for(Span::secs(4));
    assert_eq!(node.alarms(), [1]);
    node.run_for(Span::secs(2));
    assert_eq!((node.alarms(), node.propose(put(1))), (vec![], Ok(())));
    // The quota warnings were reset with the alarm, so they are logged again.
    while node.propose(put(8_000)).is_ok() {}
    assert_eq!(node.count_notes_containing("has used 80%"), 2);
}

#[test]
fn an_alarm_stays_without_auto_disarm() {
    let mut node = member_over_quota(SeededBugs::NONE, |config| config.auto_disarm = false);
    let revision = node.keyspace().revision();
    assert_eq!(node.propose(compact(revision)), Ok(()));
    node.run_for(Span::secs(60));
    assert_eq!((node.propose(put(1)), node.alarms()), (Err(ClientError::NoSpace), vec![1]));
}

/// Raises NOSPACE for member 1 (the leader) and member 2 while there is free space. Returns the members whose alarms
/// are not cleared automatically.
fn alarms_after_auto_disarm(bugs: SeededBugs, is_member_2_responsive: bool) -> Vec<u64> {
    let mut node = ReplicaHarness::boot_with_config(3, bugs, |_| ());
    node.silent_peer = (!is_member_2_responsive).then_some(2);
    node.run_for(Span::secs(3));
    assert_eq!((node.propose(alarm(1)), node.propose(alarm(2))), (Ok(()), Ok(())));
    node.run_for(Span::secs(6));
    node.alarms()
}

#[test]
fn the_leader_clears_alarms_of_silent_members() {
    assert_eq!(alarms_after_auto_disarm(SeededBugs::NONE, true), [2], "it knows best itself");
    assert_eq!(alarms_after_auto_disarm(SeededBugs::NONE, false), [0; 0]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_keeps_the_alarm_of_a_dead_member() {
    assert_eq!(alarms_after_auto_disarm(SeededBugs::only(detcd_core::SeededBug::AlarmOfTheDead), false), [2]);
}

/// A follower asks the leader to clear only the follower's own alarm.
#[test]
fn a_follower_clears_its_own_alarm() {
    let mut node = ReplicaHarness::boot_with_config(3, SeededBugs::NONE, |_| ());
    assert_eq!((node.propose(alarm(1)), node.propose(alarm(3))), (Ok(()), Ok(())));
    for _ in 0..30 {
        let kind = MessageType::MsgHeartbeat as i32;
        let message = Box::new(Message { r#type: kind, from: 3, to: 1, term: 9, ..Message::default() });
        node.turn(vec![Input::Receive { from: MemberId(3), message }]);
        node.now = node.now + Span::millis(500);
    }
    let disarmed_members: Vec<u64> =
        node.forwarded_proposals.iter().filter_map(|request| Some(request.alarm?.member_id)).collect();
    assert!(
        !disarmed_members.is_empty() && disarmed_members.iter().all(|member| *member == 1),
        "{disarmed_members:?}"
    );
}

/// Every revision that was current within the retention period stays readable, and few older revisions do.
#[test]
fn periodic_compaction_keeps_the_retention_period() {
    let period = Span::secs(600);
    let mut node = ReplicaHarness::boot_with_config(1, SeededBugs::NONE, |config| {
        config.auto_compaction = Some(Retention::Period(period));
    });
    let mut revision_times = vec![Moment(0); 2];
    let mut compactions = Vec::new();
    for _ in 0..3600 {
        assert_eq!(node.propose(put(1)), Ok(()));
        revision_times.push(node.now);
        node.run_for(Span::secs(1));
        let compact_revision = node.keyspace().compact_revision();
        if compactions.last() != Some(&compact_revision) && compact_revision > 0 {
            compactions.push(compact_revision);
            // The compaction revision must be older than the period, and its successor not much older.
            let next =
                revision_times.get(compact_revision as usize + 1).copied().expect("it was current once");
            assert!(
                revision_times[compact_revision as usize] + period <= node.now
                    && node.now - next < period + Span::secs(70)
            );
        }
    }
    assert_eq!(compactions.len(), 6, "{compactions:?}");
    assert_eq!(node.count_notes_containing("starting auto periodic compaction"), 6);
    assert_eq!(node.count_notes_containing("completed auto periodic compaction"), 6);
    // A member that has just started does not know the age of revisions.
    let compact_revision = node.keyspace().compact_revision();
    let mut restarted = node.restart();
    restarted.run_for(Span::secs(590));
    assert_eq!(restarted.keyspace().compact_revision(), compact_revision);
    restarted.run_for(Span::secs(20));
    let keyspace = restarted.keyspace();
    // The member may have applied the last entry only after its restart, so allow one revision less.
    assert!(keyspace.compact_revision() >= keyspace.revision() - 1);
}

#[test]
fn revision_compaction_keeps_the_configured_number_of_revisions() {
    let every = Span::secs(300);
    let mut node = ReplicaHarness::boot_with_config(1, SeededBugs::NONE, |config| {
        config.auto_compaction = Some(Retention::Revisions { kept: 1000, every });
    });
    for _ in 0..3600 {
        assert_eq!(node.propose(put(1)), Ok(()));
        node.run_for(Span::secs(1));
    }
    let keyspace = node.keyspace();
    let kept = keyspace.revision() - keyspace.compact_revision();
    assert!((1000..1300).contains(&kept), "{kept}");
    assert_eq!(node.count_notes_containing("completed auto revision compaction"), 9);
}

#[test]
fn a_compaction_visits_as_many_records_in_a_turn_as_configured() {
    let turns = |batch| {
        let mut node = ReplicaHarness::boot_with_config(1, SeededBugs::NONE, |config| {
            (config.compaction_batch, config.upkeep_pause) = (batch, Span::ZERO)
        });
        for _ in 0..20 {
            assert_eq!(node.propose(put(1)), Ok(()));
        }
        let revision = node.keyspace().revision();
        assert_eq!(node.propose(compact(revision)), Ok(()));
        let mut turns = 0;
        while node.keyspace().record_count() > 1 {
            node.turn(Vec::new());
            turns += 1;
        }
        turns
    };
    assert!(turns(1) > turns(5) && turns(5) > turns(100));
}

/// A member two seconds into a compaction of forty revisions, which visits ten records a second.
fn member_mid_compaction(bugs: SeededBugs) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with_config(1, bugs, |config| {
        config.compaction_batch = 10;
        config.compaction_pause = Span::secs(1);
    });
    for _ in 0..40 {
        assert_eq!(node.propose(put(1)), Ok(()));
    }
    let revision = node.keyspace().revision();
    assert_eq!(node.propose(compact(revision)), Ok(()));
    node.run_for(Span::secs(2));
    node
}

#[test]
fn a_compaction_pauses_between_its_turns() {
    let mut node = member_mid_compaction(SeededBugs::NONE);
    assert!(node.keyspace().record_count() > 1);
    node.run_for(Span::secs(5));
    assert_eq!(node.keyspace().record_count(), 1);
}

#[test]
fn a_compaction_resumes_after_a_restart() {
    let records_after_restart = |bugs| {
        let mut node = member_mid_compaction(bugs);
        // The commit index that covers the compaction reaches the WAL only with a later write.
        assert_eq!((node.propose(put(1)), node.propose(put(1))), (Ok(()), Ok(())));
        assert!(node.keyspace().record_count() > 3, "it is unfinished");
        let mut node = node.restart();
        node.run_for(Span::secs(10));
        node.keyspace().record_count()
    };
    assert_eq!(records_after_restart(SeededBugs::NONE), 3);
    if cfg!(feature = "seeded-bugs") {
        assert_eq!(records_after_restart(SeededBugs::only(SeededBug::CompactionForgottenAtRestart)), 42);
    }
}
