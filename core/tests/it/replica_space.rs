//! NOSPACE alarms that are cleared automatically, and automatic compaction.
use crate::one_member::OneMember;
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
const QUOTA: i64 = 100_000;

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

impl OneMember {
    pub fn with(members: u64, bugs: SeededBugs, edit: impl FnOnce(&mut Config)) -> OneMember {
        let mut config = OneMember::boot_with(members, bugs).config;
        edit(&mut config);
        let mut one = OneMember::start(config, Vec::new());
        one.replies.clear();
        one.notes.clear();
        one
    }

    pub fn ask(&mut self, request: InternalRaftRequest) -> Result<(), ClientError> {
        self.turn(vec![Input::Propose { ticket: Ticket(1), request: Box::new(request) }]);
        assert_eq!(self.replies.len() + self.errors.len(), 1, "it is answered at once");
        self.replies.clear();
        self.errors.pop().map_or(Ok(()), Err)
    }

    /// Advances the clock by `span`, running a turn every 100 ms.
    pub fn rest(&mut self, span: Span) {
        let end = self.now + span;
        while self.now < end {
            self.now = (self.now + Span::millis(100)).min(end);
            self.turn(Vec::new());
        }
    }

    pub fn keyspace(&self) -> Keyspace {
        self.replica.update().view.keyspace.clone()
    }

    /// Members with a NOSPACE alarm.
    pub fn alarms(&self) -> Vec<u64> {
        self.replica.update().view.alarms.iter().map(|alarm| alarm.member_id).collect()
    }

    pub fn noted(&self, word: &str) -> usize {
        self.notes.iter().filter(|note| note.contains(word)).count()
    }
}

fn full(bugs: SeededBugs, edit: impl FnOnce(&mut Config)) -> OneMember {
    let mut one = OneMember::with(1, bugs, |config| {
        config.quota_backend_bytes = QUOTA;
        edit(config);
    });
    while one.ask(put(8_000)).is_ok() {}
    assert_eq!(one.alarms(), [1]);
    one
}

#[test]
fn an_alarm_is_cleared_once_there_has_been_room_for_a_while() {
    let mut one = full(SeededBugs::NONE, |_| ());
    for percent in [80, 90, 95] {
        assert_eq!(one.noted(&format!("has used {percent}%")), 1);
    }
    one.rest(Span::secs(60));
    assert_eq!((one.ask(put(1)), one.alarms()), (Err(ClientError::NoSpace), vec![1]));
    let revision = one.keyspace().revision();
    assert_eq!(one.ask(compact(revision)), Ok(()));
    one.rest(Span::secs(4));
    assert_eq!(one.alarms(), [1]);
    one.rest(Span::secs(2));
    assert_eq!((one.alarms(), one.ask(put(1))), (vec![], Ok(())));
    // The quota warnings were reset with the alarm, so they are logged again.
    while one.ask(put(8_000)).is_ok() {}
    assert_eq!(one.noted("has used 80%"), 2);
}

#[test]
fn an_alarm_stays_without_auto_disarm() {
    let mut one = full(SeededBugs::NONE, |config| config.auto_disarm = false);
    let revision = one.keyspace().revision();
    assert_eq!(one.ask(compact(revision)), Ok(()));
    one.rest(Span::secs(60));
    assert_eq!((one.ask(put(1)), one.alarms()), (Err(ClientError::NoSpace), vec![1]));
}

/// Raises NOSPACE for member 1 (the leader) and member 2 while there is free space. Returns the members whose alarms
/// are not cleared automatically.
fn left_by_the_leader(bugs: SeededBugs, is_2_there: bool) -> Vec<u64> {
    let mut one = OneMember::with(3, bugs, |_| ());
    one.silent = (!is_2_there).then_some(2);
    one.rest(Span::secs(3));
    assert_eq!((one.ask(alarm(1)), one.ask(alarm(2))), (Ok(()), Ok(())));
    one.rest(Span::secs(6));
    one.alarms()
}

#[test]
fn the_leader_clears_alarms_of_silent_members() {
    assert_eq!(left_by_the_leader(SeededBugs::NONE, true), [2], "it knows best itself");
    assert_eq!(left_by_the_leader(SeededBugs::NONE, false), [0; 0]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn alarm_of_the_dead_stays() {
    assert_eq!(left_by_the_leader(SeededBugs::only(detcd_core::SeededBug::AlarmOfTheDead), false), [2]);
}

/// A follower asks the leader to clear only the follower's own alarm.
#[test]
fn a_follower_clears_its_own_alarm() {
    let mut one = OneMember::with(3, SeededBugs::NONE, |_| ());
    assert_eq!((one.ask(alarm(1)), one.ask(alarm(3))), (Ok(()), Ok(())));
    for _ in 0..30 {
        let kind = MessageType::MsgHeartbeat as i32;
        let message = Box::new(Message { r#type: kind, from: 3, to: 1, term: 9, ..Message::default() });
        one.turn(vec![Input::Receive { from: MemberId(3), message }]);
        one.now = one.now + Span::millis(500);
    }
    let asked: Vec<u64> = one.forwarded.iter().filter_map(|request| Some(request.alarm?.member_id)).collect();
    assert!(!asked.is_empty() && asked.iter().all(|member| *member == 1), "{asked:?}");
}

/// Every revision that was current within the retention period stays readable, and few older revisions do.
#[test]
fn periodic_compaction_keeps_the_period() {
    let period = Span::secs(600);
    let mut one = OneMember::with(1, SeededBugs::NONE, |config| {
        config.auto_compaction = Some(Retention::Period(period));
    });
    let mut made = vec![Moment(0); 2];
    let mut compactions = Vec::new();
    for _ in 0..3600 {
        assert_eq!(one.ask(put(1)), Ok(()));
        made.push(one.now);
        one.rest(Span::secs(1));
        let bound = one.keyspace().compact_revision();
        if compactions.last() != Some(&bound) && bound > 0 {
            compactions.push(bound);
            // The compaction revision must be older than the period, and its successor not much older.
            let next = made.get(bound as usize + 1).copied().expect("it was current once");
            assert!(made[bound as usize] + period <= one.now && one.now - next < period + Span::secs(70));
        }
    }
    assert_eq!(compactions.len(), 6, "{compactions:?}");
    assert_eq!(one.noted("starting auto periodic compaction"), 6);
    assert_eq!(one.noted("completed auto periodic compaction"), 6);
    // A member that has just started does not know the age of revisions.
    let bound = one.keyspace().compact_revision();
    let mut again = one.boot_again();
    again.rest(Span::secs(590));
    assert_eq!(again.keyspace().compact_revision(), bound);
    again.rest(Span::secs(20));
    let keyspace = again.keyspace();
    // The member may have applied the last entry only after its restart, so allow one revision less.
    assert!(keyspace.compact_revision() >= keyspace.revision() - 1);
}

#[test]
fn revision_compaction_keeps_so_many_revisions() {
    let every = Span::secs(300);
    let mut one = OneMember::with(1, SeededBugs::NONE, |config| {
        config.auto_compaction = Some(Retention::Revisions { kept: 1000, every });
    });
    for _ in 0..3600 {
        assert_eq!(one.ask(put(1)), Ok(()));
        one.rest(Span::secs(1));
    }
    let keyspace = one.keyspace();
    let kept = keyspace.revision() - keyspace.compact_revision();
    assert!((1000..1300).contains(&kept), "{kept}");
    assert_eq!(one.noted("completed auto revision compaction"), 9);
}

#[test]
fn a_compaction_visits_as_many_records_in_a_turn_as_configured() {
    let turns = |batch| {
        let mut one = OneMember::with(1, SeededBugs::NONE, |config| {
            (config.compaction_batch, config.upkeep_pause) = (batch, Span::ZERO)
        });
        for _ in 0..20 {
            assert_eq!(one.ask(put(1)), Ok(()));
        }
        let revision = one.keyspace().revision();
        assert_eq!(one.ask(compact(revision)), Ok(()));
        let mut turns = 0;
        while one.keyspace().records() > 1 {
            one.turn(Vec::new());
            turns += 1;
        }
        turns
    };
    assert!(turns(1) > turns(5) && turns(5) > turns(100));
}

/// A member two seconds into a compaction of forty revisions, which visits ten records a second.
fn compacting(bugs: SeededBugs) -> OneMember {
    let mut one = OneMember::with(1, bugs, |config| {
        config.compaction_batch = 10;
        config.compaction_pause = Span::secs(1);
    });
    for _ in 0..40 {
        assert_eq!(one.ask(put(1)), Ok(()));
    }
    let revision = one.keyspace().revision();
    assert_eq!(one.ask(compact(revision)), Ok(()));
    one.rest(Span::secs(2));
    one
}

#[test]
fn a_compaction_pauses_between_its_turns() {
    let mut one = compacting(SeededBugs::NONE);
    assert!(one.keyspace().records() > 1);
    one.rest(Span::secs(5));
    assert_eq!(one.keyspace().records(), 1);
}

#[test]
fn a_restart_does_not_end_a_compaction() {
    let left = |bugs| {
        let mut one = compacting(bugs);
        // The commit index that covers the compaction reaches the WAL only with a later write.
        assert_eq!((one.ask(put(1)), one.ask(put(1))), (Ok(()), Ok(())));
        assert!(one.keyspace().records() > 3, "it is unfinished");
        let mut one = one.boot_again();
        one.rest(Span::secs(10));
        one.keyspace().records()
    };
    assert_eq!(left(SeededBugs::NONE), 3);
    if cfg!(feature = "seeded-bugs") {
        assert_eq!(left(SeededBugs::only(SeededBug::CompactionForgottenAtRestart)), 42);
    }
}
