//! Every checker is shown histories that it must reject, and histories that it must accept.

use detcd_core::{
    MemberId, Moment, RaftStatus, SeededBugs, Span, StateUpdate, View,
    lease::Table,
    store::{Record, Store},
    wal::{SegmentName, Writer},
};
use detcd_jepsen_like::history::{History, Outcome, PutResponse, Request, Response};
use detcd_proto::{
    etcdserverpb::{Metadata, ResponseHeader, WatchResponse},
    mvccpb::{self, event::EventType},
    raftpb::{Entry, HardState, Message, MessageType},
};
use detcd_runtime_sim::{
    Keep, Setup, Violation, World, WorldEvent, WorldHandle, clock::Clock, links::Weather, perform,
};
use detcd_simtests::{
    check::{
        checkers::{
            self, Answered, Expected, Leases, Linearizability, RunHistory, ShownRevisions, Work, fenced,
            watches::{self, has_reached},
        },
        invariants::{Durability, OneLeaderPerTerm},
    },
    plan::watch::{Start, WatchOptions},
    world::client::{HistoryRecorder, watcher::WatchHistory},
};
use detcd_testkit::origin::InitialStore;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The invariants that a cluster of three breaks under this schedule.
fn reported(causes: bool, schedule: impl FnOnce(&mut World) + Send + 'static) -> Vec<String> {
    let violations: Vec<Violation> = perform(1, move || async move {
        let members = vec![MemberId(1), MemberId(2), MemberId(3)];
        let clocks = vec![Clock::TRUE; 3];
        let handle = WorldHandle::new(Setup {
            seed: 1,
            members,
            clocks,
            weather: Weather::FINE,
            keep: Keep::Nothing,
            budget: 1,
        });
        let violations = handle.enter(|world| {
            world.add_observer(OneLeaderPerTerm::default());
            world.add_observer(Durability::new(3, causes));
            schedule(world);
            world.violations().to_vec()
        });
        handle.end().await;
        violations
    })
    .expect("the course does not panic");
    violations.into_iter().map(|trouble| trouble.checker).collect()
}

fn sends(world: &mut World, from: usize, to: usize, kind: MessageType, message: Message) {
    let message = Message { r#type: kind.into(), from: from as u64 + 1, to: to as u64 + 1, ..message };
    world.observe(&WorldEvent::Sending { from, to, message: &message });
}

fn entry(term: u64, index: u64, data: &'static [u8]) -> Entry {
    Entry { term, index, data: Some(bytes::Bytes::from_static(data)), ..Entry::default() }
}

/// Each member's WAL writer. All records go to the first segment.
struct LogWriters([Writer; 3]);

impl LogWriters {
    fn new() -> LogWriters {
        let writer = |node_id| Writer::create(&Metadata { node_id, cluster_id: 9 }, u64::MAX);
        LogWriters([writer(1), writer(2), writer(3)])
    }

    fn append(&mut self, world: &mut World, member: usize, entries: &[Entry], state: HardState) {
        self.0[member].save(entries, Some(&state));
        let (_, bytes) = self.0[member].take_write().expect("something was saved");
        let name = format!("member/wal/{}", SegmentName::default());
        world.observe(&WorldEvent::Appending { member, name: &name, bytes: &bytes });
    }

    fn write(&mut self, world: &mut World, member: usize, entries: &[Entry], state: HardState) {
        self.append(world, member, entries, state);
        let name = format!("member/wal/{}", SegmentName::default());
        world.observe(&WorldEvent::Synced { member, name: &name });
    }
}

fn founding() -> Vec<Entry> {
    (1..=3).map(|index| entry(1, index, b"member")).collect()
}

fn state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term, vote, commit }
}

/// All members have the founding entries. The first one leads and has entry 4, like the second.
fn begun(world: &mut World) -> LogWriters {
    let mut writers = LogWriters::new();
    for member in 0..3 {
        writers.write(world, member, &founding(), state(2, 1, 3));
    }
    for member in 0..2 {
        writers.write(world, member, &[entry(2, 4, b"put")], state(2, 1, 3));
    }
    writers
}

#[test]
fn a_correct_run_passes() {
    let reports = reported(true, |world| {
        let mut writers = begun(world);
        sends(world, 1, 0, MessageType::MsgVoteResp, Message { term: 2, ..Message::default() });
        sends(world, 1, 0, MessageType::MsgAppResp, Message { term: 2, index: 4, ..Message::default() });
        sends(world, 0, 2, MessageType::MsgApp, Message { term: 2, commit: 4, ..Message::default() });
        writers.write(world, 2, &[entry(2, 4, b"put")], state(2, 1, 4));
        sends(world, 2, 0, MessageType::MsgAppResp, Message { term: 2, index: 4, ..Message::default() });
    });
    assert_eq!(reports, [""; 0]);
}

#[test]
fn two_leaders_in_one_term_are_reported() {
    let reports = reported(true, |world| {
        for leader in [0, 1] {
            sends(world, leader, 2, MessageType::MsgHeartbeat, Message { term: 7, ..Message::default() });
        }
        sends(world, 1, 2, MessageType::MsgHeartbeat, Message { term: 8, ..Message::default() });
    });
    assert_eq!(reports, ["one-leader-per-term"]);
}

#[test]
fn votes_and_acknowledgements_are_durable_before_they_are_sent() {
    let schedule = |world: &mut World| {
        let mut writers = begun(world);
        writers.append(world, 2, &[entry(2, 4, b"put")], state(3, 2, 3));
        sends(world, 2, 1, MessageType::MsgVoteResp, Message { term: 3, ..Message::default() });
        sends(world, 2, 0, MessageType::MsgAppResp, Message { term: 2, index: 4, ..Message::default() });
        // A rejection promises nothing.
        let error = Message { term: 9, index: 99, reject: true, ..Message::default() };
        sends(world, 2, 0, MessageType::MsgVoteResp, error.clone());
        sends(world, 2, 0, MessageType::MsgAppResp, error);
    };
    assert_eq!(reported(true, schedule), ["vote-durable", "acknowledgement-durable"]);
    assert_eq!(reported(false, schedule), [""; 0], "no harm came of it");
}

#[test]
fn an_entry_on_one_disk_is_not_committed() {
    let reports = reported(true, |world| {
        let mut writers = begun(world);
        writers.write(world, 0, &[entry(2, 5, b"alone")], state(2, 1, 4));
        sends(world, 0, 1, MessageType::MsgApp, Message { term: 2, commit: 5, ..Message::default() });
    });
    assert_eq!(reports, ["committed-durable"]);
}

#[test]
fn an_old_leader_may_overwrite_an_entry_that_was_committed_later() {
    let reports = reported(false, |world| {
        let mut writers = begun(world);
        // Entry 4 was committed by a leader of term 4 and two others; this member is in term 2 and follows a leader of
        // term 3.
        sends(world, 0, 2, MessageType::MsgApp, Message { term: 4, commit: 4, ..Message::default() });
        writers.write(world, 1, &[entry(3, 4, b"other")], state(2, 1, 3));
    });
    assert_eq!(reports, [""; 0]);
}

#[test]
fn a_committed_entry_stays_and_is_the_same_on_all_members() {
    let reports = reported(false, |world| {
        let mut writers = begun(world);
        sends(world, 0, 1, MessageType::MsgApp, Message { term: 2, commit: 4, ..Message::default() });
        writers.write(world, 1, &[entry(3, 4, b"other")], state(3, 3, 3));
        writers.write(world, 2, &[entry(3, 4, b"other")], state(3, 3, 4));
    });
    assert_eq!(reports, ["committed-stays", "same-entry"]);
}

#[test]
fn votes_terms_and_commit_indexes_do_not_go_back() {
    for (second, why) in [(state(1, 1, 3), "term"), (state(2, 2, 3), "vote"), (state(2, 1, 2), "commit")] {
        let reports = reported(true, move |world| {
            let mut writers = begun(world);
            writers.write(world, 0, &[], second);
        });
        assert_eq!(reports, ["hard-state"], "{why}");
    }
    let gap = reported(true, |world| {
        begun(world).write(world, 0, &[entry(2, 6, b"gap")], state(2, 1, 3));
    });
    assert_eq!(gap, ["log-contiguous"]);
}

fn update(store: &Store, leases: Table, applied: u64) -> StateUpdate {
    StateUpdate {
        view: View {
            keyspace: store.keyspace().clone(),
            leases,
            auth: Default::default(),
            members: Arc::default(),
            removed: Arc::default(),
            alarms: Arc::default(),
            cluster_version: None,
            downgrade: None,
        },
        changes: Vec::new(),
        entries: Vec::new(),
        is_from_snapshot: false,
        raft_status: RaftStatus { applied, ..RaftStatus::default() },
        log_position: Default::default(),
        tally: Default::default(),
    }
}

fn put(store: &mut Store, key: &str, value: &str) {
    let mut write = store.begin();
    write.put(key.as_bytes(), value.as_bytes(), 0);
    write.finish();
}

fn delete(store: &mut Store, key: &str) {
    let mut write = store.begin();
    write.delete(key.as_bytes());
    write.finish();
}

#[test]
fn different_states_of_members_are_reported() {
    let (mut one, mut two) = (Store::new(SeededBugs::NONE), Store::new(SeededBugs::NONE));
    let recorder = HistoryRecorder::default();
    let revisions = ShownRevisions::new(recorder.clone());
    put(&mut one, "k0", "a");
    put(&mut two, "k0", "a");
    let check_state = |member, store: &Store, applied| {
        revisions.check_state(member, 1, &update(store, Table::new(), applied))
    };
    assert_eq!(check_state(0, &one, 5), None);
    assert_eq!(check_state(1, &two, 5), None);
    put(&mut one, "k1", "b");
    put(&mut two, "k1", "c");
    assert_eq!(check_state(0, &one, 6), None);
    assert!(check_state(1, &two, 6).is_some_and(|text| text.contains("revision 3")));
    put(&mut one, "k1", "d");
    assert!(check_state(2, &one, 6).is_some_and(|text| text.contains("6 entries applied")));
    // Each revision was read once, at the first member that showed it.
    assert_eq!(recorder.take().len(), 2);
}

const SECOND: u64 = 1_000_000_000;

/// A request that a member has answered at this second.
fn answered(member: usize, life: u64, now: u64) -> Answered {
    let now_ns = now * SECOND;
    let election = Span::millis(100);
    Answered {
        member,
        life,
        asked_ns: now_ns.saturating_sub(SECOND / 10),
        now_ns,
        led_write: false,
        election,
    }
}

/// The clocks of two members, of which the second has been running for a day.
fn clocks(now: u64) -> Vec<Moment> {
    vec![Moment(now * SECOND), Moment((86_400 + now) * SECOND)]
}

fn check_state(leases: &Leases, update: &StateUpdate, answered: Answered) -> Option<(&'static str, String)> {
    leases.check_state(update, answered, || clocks(answered.now_ns / SECOND))
}

fn granted(ids: &[i64], ttl: i64) -> Table {
    let mut table = Table::new();
    for &id in ids {
        table.grant(id, ttl);
    }
    table
}

fn rule(fault: Option<(&'static str, String)>) -> Option<&'static str> {
    fault.map(|(rule, _)| rule)
}

#[test]
fn a_lease_that_ends_early_is_reported() {
    let leases = Leases::default();
    let store = Store::new(SeededBugs::NONE);
    let (with, without) = (update(&store, granted(&[7, 8, 9], 10), 1), update(&store, Table::new(), 2));
    leases.promise(7, clocks(0), 10);
    leases.promise(8, clocks(0), 10);
    leases.promise(9, clocks(0), 1);
    // This member never had the leases.
    assert_eq!(check_state(&leases, &without, answered(2, 1, 5)), None);
    assert_eq!(check_state(&leases, &with, answered(0, 1, 5)), None);
    leases.revoke(8);
    let (rule, text) =
        check_state(&leases, &without, answered(0, 1, 5)).expect("lease 7 has five seconds left");
    assert!(rule == "lease-promise" && text.contains("lease 7"), "{text}");
    // In another life, and late enough.
    assert_eq!(check_state(&leases, &with, answered(0, 2, 5)), None);
    leases.promise(7, clocks(1), 10);
    assert_eq!(check_state(&leases, &without, answered(0, 2, 11)), None);
}

#[test]
fn a_lease_may_end_by_the_fastest_clock_and_no_sooner() {
    let store = Store::new(SeededBugs::NONE);
    let mut table = Table::new();
    table.grant(7, 10);
    let (with, without) = (update(&store, table, 1), update(&store, Table::new(), 2));
    // Since the request, one clock has stood still and the other has jumped.
    let end = |ms: u64| {
        let leases = Leases::default();
        leases.promise(7, vec![Moment(500), Moment(700)], 10);
        assert_eq!(leases.check_state(&with, answered(0, 1, 0), Vec::new), None);
        leases.check_state(&without, answered(0, 1, 0), || vec![Moment(500), Moment(700 + ms * 1_000_000)])
    };
    assert_eq!(end(10_000), None);
    assert!(end(9_999).is_some_and(|(_, text)| text.contains("9999 of its 10000 ms")));
}

#[test]
fn a_leader_that_does_not_revoke_an_expired_lease_is_reported() {
    let store = Store::new(SeededBugs::NONE);
    let (with, without) = (update(&store, granted(&[7], 10), 1), update(&store, Table::new(), 1));
    let leads = |now| Answered { led_write: true, ..answered(0, 1, now) };
    let schedule = |leases: &Leases, third: Answered| {
        leases.extension_ended(7, 2 * SECOND);
        assert_eq!(check_state(leases, &with, leads(1)), None);
        // The lease ran out at 12.7 s by the slowest clock; the write of 14 s may be before the revocation in the log.
        assert_eq!(check_state(leases, &with, leads(14)), None);
        rule(check_state(leases, &with, third))
    };
    assert_eq!(schedule(&Leases::default(), leads(15)), Some("lease-late"));
    let other_life = Answered { life: 2, ..leads(15) };
    assert_eq!(schedule(&Leases::default(), other_life), None, "who boots begins anew");
    assert_eq!(schedule(&Leases::default(), answered(0, 1, 15)), None, "a follower may not know yet");
    let early = Answered { asked_ns: 13 * SECOND, ..leads(15) };
    assert_eq!(schedule(&Leases::default(), early), None, "it was asked before the other was answered");

    let renewed = Leases::default();
    renewed.extension_ended(7, 5 * SECOND);
    assert_eq!(schedule(&renewed, leads(15)), None, "a client renewed it");
    let renewing = Leases::default();
    renewing.extension_sent(7);
    renewing.extension_sent(7);
    assert_eq!(schedule(&renewing, leads(15)), None, "a client may be renewing it just now");
    let transferred = Leases::default();
    transferred.transfer();
    assert_eq!(schedule(&transferred, leads(15)), None, "the proposal may have been dropped once");
    let refusing = || {
        let leases = Leases::default();
        leases.expect(false, false, true);
        leases
    };
    let soon = Answered { asked_ns: 14 * SECOND + SECOND / 2, ..leads(15) };
    assert_eq!(schedule(&refusing(), soon), None, "the revocation may have been refused until 14 s");
    assert_eq!(schedule(&refusing(), leads(15)), Some("lease-late"));

    let in_time = Leases::default();
    for now in [1, 14] {
        assert_eq!(check_state(&in_time, &with, leads(now)), None);
    }
    assert_eq!(check_state(&in_time, &without, leads(15)), None);
}

#[test]
fn a_lease_that_begins_anew_is_reported_with_the_time_that_was_left() {
    let (store, leases) = (Store::new(SeededBugs::NONE), Leases::default());
    let mut table = Table::new();
    table.restore(7, 10, 1);
    let with = update(&store, table, 1);
    let leads = |now| check_state(&leases, &with, Answered { led_write: true, ..answered(0, 1, now) });
    assert_eq!((leads(1), leads(3)), (None, None));
    let (rule, text) = leads(4).expect("it had one second at 1 s");
    assert_eq!(rule, "lease-late");
    assert!(text.contains("lease 7 of 10 s (1 s was left 3000 ms ago), "), "{text}");
}

#[test]
fn a_lease_that_never_ends_is_reported() {
    let (store, leases) = (Store::new(SeededBugs::NONE), Leases::default());
    let with = update(&store, granted(&[7], 10), 1);
    let overdue = |leases: &Leases, now_ns| leases.overdue(&with, 2 * SECOND, now_ns, Span::millis(100));
    // Ten seconds and an election by the slowest clock, and a second for the revocation.
    assert_eq!(overdue(&leases, 13 * SECOND), None);
    assert!(overdue(&leases, 14 * SECOND).is_some_and(|text| text.contains("lease 7")));
    leases.extension_ended(7, 4 * SECOND);
    assert_eq!(overdue(&leases, 14 * SECOND), None);
    assert!(overdue(&leases, 16 * SECOND).is_some());
    assert_eq!(leases.overdue(&update(&store, Table::new(), 1), 0, 99 * SECOND, Span::millis(100)), None);
}

#[test]
fn a_renewal_of_an_expired_lease_is_reported() {
    let leases = Leases::default();
    let store = Store::new(SeededBugs::NONE);
    assert_eq!(check_state(&leases, &update(&store, granted(&[7], 1), 1), answered(0, 1, 1)), None);
    assert_eq!(leases.renewed(7, 2 * SECOND), None);
    assert_eq!(check_state(&leases, &update(&store, Table::new(), 2), answered(0, 1, 5)), None);
    assert_eq!(leases.renewed(7, 5 * SECOND - 1), None, "it may have been there when it was asked about");
    assert!(leases.renewed(7, 6 * SECOND).is_some_and(|text| text.contains("1000 ms")));
    assert_eq!(leases.renewed(8, 6 * SECOND), None, "its end was not seen");
}

#[test]
fn a_key_that_disagrees_with_its_lease_is_reported() {
    let mut store = Store::new(SeededBugs::NONE);
    let mut write = store.begin();
    write.put(b"k0", b"a", -7);
    write.put(b"k1", b"b", 0);
    write.finish();
    let check_state =
        |table| rule(self::check_state(&Leases::default(), &update(&store, table, 1), answered(0, 1, 1)));
    let hanging = |on: &[(i64, &[u8])]| {
        let mut table = granted(&[-7, 8], 10);
        for (id, key) in on {
            assert!(table.attach(*id, key));
        }
        table
    };
    assert_eq!(check_state(hanging(&[(-7, b"k0")])), None);
    assert_eq!(check_state(hanging(&[])), Some("lease-keys"), "it carries the lease and does not hang on it");
    assert_eq!(check_state(hanging(&[(-7, b"k0"), (8, b"k0")])), Some("lease-keys"), "it hangs on two");
    assert_eq!(
        check_state(hanging(&[(-7, b"k0"), (8, b"k9")])),
        Some("lease-keys"),
        "a key that is not there hangs"
    );
    assert_eq!(check_state(granted(&[8], 10)), Some("lease-keys"), "its lease is gone");
}

/// Writes a contender's key or a guarded value, in a revision of its own.
fn turn(store: &mut Store, key: &str, value: &str) -> i64 {
    put(store, key, value);
    store.keyspace().revision()
}

#[test]
fn holders_that_write_one_after_the_other_pass() {
    let mut store = Store::new(SeededBugs::NONE);
    let first = turn(&mut store, "turn/a", "candidate");
    let second = turn(&mut store, "turn/b", "candidate");
    put(&mut store, "k0", "of no concern");
    turn(&mut store, "guarded", &format!("{first}-1"));
    turn(&mut store, "turn/a", &format!("{first}-2"));
    delete(&mut store, "turn/a");
    turn(&mut store, "guarded", &format!("{second}-1"));
    assert_eq!(fenced(&made(&store)), None);
}

#[test]
fn two_holders_at_the_same_time_are_reported() {
    let begun = || {
        let mut store = Store::new(SeededBugs::NONE);
        let first = turn(&mut store, "turn/a", "candidate");
        let second = turn(&mut store, "turn/b", "candidate");
        (store, first, second)
    };
    let (mut store, _, second) = begun();
    turn(&mut store, "guarded", &format!("{second}-1"));
    assert!(fenced(&made(&store)).is_some_and(|text| text.contains("stood before it")));

    let (mut store, first, second) = begun();
    delete(&mut store, "turn/a");
    turn(&mut store, "guarded", &format!("{second}-1"));
    let mut interleaved = made(&store);
    turn(&mut store, "guarded", &format!("{first}-1"));
    assert!(fenced(&made(&store)).is_some_and(|text| text.contains("had written before")));

    let (mut store, first, _) = begun();
    delete(&mut store, "turn/a");
    delete(&mut store, "turn/b");
    turn(&mut store, "guarded", &format!("{first}-1"));
    assert!(fenced(&made(&store)).is_some_and(|text| text.contains("its key was gone")));
    // The revision that deleted the keys is missing, so the queue is not known.
    interleaved.remove(&4);
    assert_eq!(fenced(&interleaved), None);
    let mut unseen = made(&store);
    unseen.remove(&4);
    assert_eq!(fenced(&unseen), None);
}

fn made(store: &Store) -> BTreeMap<i64, Vec<Record>> {
    let mut made: BTreeMap<i64, Vec<Record>> = BTreeMap::new();
    for record in store.keyspace().changes(2) {
        made.entry(record.mod_revision()).or_default().push(record.into_owned());
    }
    made
}

fn options() -> WatchOptions {
    WatchOptions { key: b"k".to_vec(), range_end: b"l".to_vec(), prev_kv: true, ..WatchOptions::default() }
}

fn reply(revision: i64, events: Vec<mvccpb::Event>) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    WatchResponse { header, events, ..WatchResponse::default() }
}

fn events(store: &Store, revision: i64) -> Vec<mvccpb::Event> {
    let keyspace = store.keyspace();
    let of = keyspace.changes(revision).take_while(|record| record.mod_revision() == revision);
    of.map(|record| mvccpb::Event {
        r#type: if record.is_tombstone() { EventType::Delete } else { EventType::Put }.into(),
        kv: Some(record.to_kv()),
        prev_kv: keyspace.prev(&record).map(|prev| prev.to_kv()),
    })
    .collect()
}

/// Revisions 2 to 5: put, put again, put another, delete.
fn watched_store() -> Store {
    let mut store = Store::new(SeededBugs::NONE);
    put(&mut store, "k0", "a");
    put(&mut store, "k0", "b");
    put(&mut store, "k1", "c");
    delete(&mut store, "k0");
    store
}

fn watched(from: i64) -> WatchHistory {
    let watched = WatchHistory::new(options());
    assert_eq!(watched.hear(&WatchResponse { created: true, ..reply(from - 1, vec![]) }), Ok(true));
    watched
}

fn check(watched: &WatchHistory, store: &Store, compactions: &BTreeSet<i64>) -> Result<(), String> {
    watches::check(watched, &watches::events_of(&made(store)), compactions)
}

#[test]
fn a_complete_watch_passes() {
    let store = watched_store();
    let all = watched(2);
    for revision in 2..=5 {
        assert!(!has_reached(&all, 5, &made(&store), &BTreeSet::new()));
        assert_eq!(all.hear(&reply(revision, events(&store, revision))), Ok(true));
    }
    assert!(has_reached(&all, 5, &made(&store), &BTreeSet::new()));
    assert_eq!(check(&all, &store, &BTreeSet::new()), Ok(()));
    assert_eq!(all.events(), 4);
    // From the middle on, and without the last event.
    let half = watched(4);
    assert_eq!(half.hear(&reply(4, events(&store, 4))), Ok(true));
    assert_eq!(check(&half, &store, &BTreeSet::new()), Ok(()));
}

#[test]
fn missing_repeated_and_invented_events_are_reported() {
    let store = watched_store();
    let missed = watched(2);
    missed.hear(&reply(2, events(&store, 2))).unwrap();
    missed.hear(&reply(4, events(&store, 4))).unwrap();
    assert!(check(&missed, &store, &BTreeSet::new()).unwrap_err().contains("revision 3"));

    let promised = watched(2);
    promised.hear(&reply(5, vec![])).unwrap();
    assert!(check(&promised, &store, &BTreeSet::new()).unwrap_err().contains("revision 2"));

    let repeated = watched(2);
    repeated.hear(&reply(2, events(&store, 2))).unwrap();
    assert!(repeated.hear(&reply(2, events(&store, 2))).is_err());
    let turned = watched(2);
    let both = [events(&store, 3), events(&store, 2)].concat();
    assert!(turned.hear(&reply(3, both)).is_err());

    let invented = watched(2);
    let mut event = events(&store, 2);
    event[0].kv.as_mut().unwrap().value = bytes::Bytes::from_static(b"z");
    invented.hear(&reply(2, event)).unwrap();
    assert!(check(&invented, &store, &BTreeSet::new()).is_err());

    let wrong_past = watched(2);
    wrong_past.hear(&reply(2, events(&store, 2))).unwrap();
    let mut event = events(&store, 3);
    event[0].prev_kv = None;
    wrong_past.hear(&reply(3, event)).unwrap();
    assert!(check(&wrong_past, &store, &BTreeSet::new()).unwrap_err().contains("previous pair"));
    assert_eq!(check(&wrong_past, &store, &BTreeSet::from([3])), Ok(()), "a compaction may have taken it");
}

#[test]
fn only_a_compaction_that_passed_a_watch_cancels_it() {
    let cancel = |compact_revision| WatchResponse { canceled: true, compact_revision, ..reply(0, vec![]) };
    assert_eq!(watched(4).hear(&cancel(6)), Ok(false));
    assert!(watched(4).hear(&cancel(4)).is_err());
}

#[test]
fn no_event_follows_progress_beyond_it() {
    let store = watched_store();
    let late = watched(2);
    assert_eq!(late.hear(&reply(3, vec![])), Ok(true));
    assert!(late.hear(&reply(3, events(&store, 3))).unwrap_err().contains("revision 3"));
    let in_time = watched(2);
    assert_eq!(in_time.hear(&reply(3, vec![])), Ok(true));
    assert_eq!(in_time.hear(&reply(4, events(&store, 4))), Ok(true));
}

#[test]
fn a_watch_begins_at_its_start_revision() {
    let store = watched_store();
    let from = |start| {
        let watched = WatchHistory::new(WatchOptions { start, ..options() });
        let begin = watched.opened(0, 0, 3, -1);
        watched.hear(&WatchResponse { created: true, ..reply(3, vec![]) }).unwrap();
        (begin, watched)
    };
    let (begin, future) = from(Start::Future(2));
    assert_eq!(begin, 5);
    assert!(future.hear(&reply(4, events(&store, 4))).is_err());
    assert_eq!(from(Start::Future(2)).1.hear(&reply(5, events(&store, 5))), Ok(true));

    let (begin, past) = from(Start::Past(1));
    assert_eq!(begin, 2);
    past.hear(&reply(3, events(&store, 3))).unwrap();
    assert!(check(&past, &store, &BTreeSet::new()).unwrap_err().contains("revision 2"));
}

#[test]
fn a_revision_is_split_only_into_marked_fragments() {
    let mut store = Store::new(SeededBugs::NONE);
    let mut write = store.begin();
    write.put(b"k0", b"a", 0);
    write.put(b"k1", b"a", 0);
    write.finish();
    let run_plan = |fragment, marks: [bool; 2]| {
        let watched = WatchHistory::new(WatchOptions { fragment, ..options() });
        watched.hear(&WatchResponse { created: true, ..reply(1, vec![]) }).unwrap();
        for (event, mark) in events(&store, 2).into_iter().zip(marks) {
            watched.hear(&WatchResponse { fragment: mark, ..reply(2, vec![event]) })?;
        }
        Ok::<_, String>(watched)
    };
    let whole = run_plan(true, [true, false]).unwrap();
    assert_eq!(check(&whole, &store, &BTreeSet::new()), Ok(()));
    assert!(run_plan(true, [false, false]).is_err());
    assert!(run_plan(false, [true, false]).is_err(), "the watch did not ask for fragments");
    let torn = run_plan(true, [true, true]).unwrap();
    assert!(torn.hear(&reply(2, vec![])).is_err(), "the last piece is missing");
    // A stream may end between two pieces: the next one begins with the whole revision.
    let again = run_plan(true, [true, true]).unwrap();
    assert_eq!(again.opened(0, 0, 2, -1), 2);
    again.hear(&reply(2, events(&store, 2))).unwrap();
    assert_eq!(check(&again, &store, &BTreeSet::new()), Ok(()));
}

#[test]
fn a_watch_that_starts_below_a_compaction_is_cancelled() {
    let store = watched_store();
    let opened = |compacted| {
        let watched = WatchHistory::new(WatchOptions { start: Start::Past(3), ..options() });
        assert_eq!(watched.opened(0, 0, 5, compacted), 2);
        watched.hear(&WatchResponse { created: true, ..reply(5, vec![]) }).unwrap();
        watched
    };
    let cancel = WatchResponse { canceled: true, compact_revision: 4, ..reply(0, vec![]) };
    assert_eq!(opened(4).hear(&cancel), Ok(false));
    assert!(opened(4).hear(&reply(5, events(&store, 4))).unwrap_err().contains("not cancelled"));
    assert!(opened(4).hear(&reply(5, vec![])).is_err());
    assert_eq!(opened(2).hear(&reply(5, events(&store, 2))), Ok(true));
}

#[test]
fn a_compaction_keeps_the_last_change_of_a_key_at_its_revision() {
    let mut store = Store::new(SeededBugs::NONE);
    let mut write = store.begin();
    write.put(b"k0", b"a", 0);
    write.delete(b"k0");
    write.finish();
    let heard = |events| {
        let watched = watched(2);
        watched.hear(&reply(2, events)).unwrap();
        watched
    };
    let both = events(&store, 2);
    let bounds = BTreeSet::from([2]);
    assert_eq!(check(&heard(both.clone()), &store, &bounds), Ok(()));
    assert_eq!(check(&heard(both[1..].to_vec()), &store, &bounds), Ok(()));
    assert!(check(&heard(both[1..].to_vec()), &store, &BTreeSet::from([3])).is_err());
    assert!(check(&heard(both[..1].to_vec()), &store, &bounds).is_err(), "the tombstone stays");
    assert!(has_reached(&heard(vec![]), 2, &made(&store), &BTreeSet::new()));
    assert!(check(&heard(vec![]), &store, &bounds).is_err());

    let puts_alone = WatchHistory::new(WatchOptions { no_deletes: true, ..options() });
    puts_alone.hear(&WatchResponse { created: true, ..reply(1, vec![]) }).unwrap();
    assert!(has_reached(&puts_alone, 2, &made(&store), &bounds), "the compaction has removed the put");
    assert!(!has_reached(&puts_alone, 2, &made(&store), &BTreeSet::new()));
}

#[test]
fn fragments_are_in_order_and_optional_fields_are_requested() {
    let store = watched_store();
    let pieces = || {
        let watched = WatchHistory::new(WatchOptions { fragment: true, ..options() });
        watched.opened(0, 0, 1, 0);
        assert_eq!(watched.hear(&WatchResponse { created: true, ..reply(1, vec![]) }), Ok(true));
        watched
    };
    let piece = |revision, fragment| WatchResponse { fragment, ..reply(9, events(&store, revision)) };
    let ordered = pieces();
    for revision in 2..=5 {
        assert_eq!(ordered.hear(&piece(revision, revision < 5)), Ok(true));
    }
    assert_eq!(check(&ordered, &store, &BTreeSet::new()), Ok(()));
    let turned = pieces();
    assert_eq!(turned.hear(&piece(3, true)), Ok(true));
    assert!(turned.hear(&piece(2, false)).is_err());
    assert!(watched(2).hear(&reply(2, events(&store, 3))).unwrap_err().contains("in a reply of revision 2"));
    let plain = WatchHistory::new(WatchOptions { prev_kv: false, ..options() });
    plain.opened(0, 0, 1, 0);
    plain.hear(&WatchResponse { created: true, ..reply(2, vec![]) }).unwrap();
    assert!(plain.hear(&reply(3, events(&store, 3))).unwrap_err().contains("nobody had asked"));
    let ends = WatchResponse { canceled: true, ..reply(0, vec![]) };
    assert!(watched(2).hear(&ends).is_err(), "no reason at all");
}

#[test]
fn only_a_compaction_that_passed_removes_previous_pairs() {
    let store = watched_store();
    let watched = watched(2);
    watched.hear(&reply(2, events(&store, 2))).unwrap();
    let mut event = events(&store, 3);
    event[0].prev_kv = None;
    watched.hear(&reply(3, event)).unwrap();
    assert!(check(&watched, &store, &BTreeSet::from([2])).is_err());
    assert_eq!(check(&watched, &store, &BTreeSet::from([3])), Ok(()));
}

#[test]
fn a_queue_that_only_grows_is_reported() {
    assert_eq!(checkers::queues::fault("inbox", 100), None);
    assert!(checkers::queues::fault("inbox", 5_000).is_some());
    assert_eq!(checkers::queues::stream_fault(130, 1), None);
    assert!(checkers::queues::stream_fault(200, 1).is_some());
}

#[test]
fn the_changed_keys_of_a_revision_are_those_of_its_write() {
    let mut history = History::new();
    let put = history.call(1, 1, Request::put("k0", "a"));
    history.ret(put, 2, Outcome::Ok(Response::Put(PutResponse { revision: 2, prev_kv: None })));
    let changed = |keys: &[&str]| {
        let mut store = Store::new(SeededBugs::NONE);
        let mut write = store.begin();
        for key in keys {
            write.put(key.as_bytes(), b"a", 0);
        }
        write.finish();
        checkers::linearizable(RunHistory {
            history: &history,
            made: &made(&store),
            initial: &InitialStore::default(),
            compacts: false,
        })
    };
    assert!(matches!(changed(&["k0"]), Linearizability::Legal(_)));
    assert!(
        matches!(changed(&["k0", "k1"]), Linearizability::Illegal(text) if text.contains("what changed was k0, k1"))
    );
    assert!(matches!(changed(&["k1"]), Linearizability::Illegal(_)));
}

#[test]
fn checkers_without_work_are_reported() {
    let busy = Work { writes: 50, queue_looks: 50, revisions_compared: 50, ..Work::default() };
    let plain = Expected { several_members: true, ..Expected::default() };
    assert_eq!(busy.idle(&plain), [""; 0]);
    let everything = Expected { watches: true, leases: true, turns: true, ..plain };
    assert_eq!(busy.idle(&everything), ["idle: watch", "idle: leases", "idle: fencing"]);
    assert_eq!(Work::default().idle(&Expected::default()), ["idle: linearizability", "idle: bounded-queues"]);
}
