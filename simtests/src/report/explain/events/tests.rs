use super::*;
use crate::{
    report::explain::{
        clue::{heaviest, split},
        samples::{MS, call, note, stale_read},
    },
    run::recording::{Fault, RecordedVerdict},
};
use detcd_jepsen_like::history::PutRequest;
use detcd_proto::raftpb::MessageType;
use detcd_runtime_sim::Recorded;

fn texts(clues: &[Clue]) -> Vec<&str> {
    clues.iter().map(|clue| &clue.text[..]).collect()
}

#[test]
fn the_write_the_leader_change_and_the_read_come_first() {
    let recording = stale_read();
    let clues = events(&recording, &Named::by(&recording), &Relevance::default());
    let (steps, others) = split(clues, 10);
    assert_eq!(
        texts(&steps),
        [
            "#1 c0 at m1: put k=b → ok revision=9 (after 1.0 ms)",
            "m1 became leader term=3",
            "m1 answers #3 as the leader, and no other member has confirmed since #3 was sent that m1 leads",
            "#3 c1 at m1: get k → ok revision=8 (after 1.0 ms)",
        ]
    );
    let others = texts(&others);
    assert!(others.contains(&"m2 became leader term=2"), "{others:?}");
    assert!(!others.iter().any(|text| text.contains("progress") || text.contains("term=4")), "{others:?}");
}

#[test]
fn faults_that_the_failure_does_not_need_are_left_out() {
    let fault = |from: u64, text: &str| Fault {
        from: from * MS,
        upto: (from + 5) * MS,
        text: text.into(),
        members: vec![0],
        event: 0,
    };
    let faults = vec![fault(110, "crash: m1"), fault(120, "pause: m2")];
    let recording = Recording { faults, ..stale_read() };
    let relevance = Relevance::from([Some(false), Some(true)]);
    let (steps, _) = split(events(&recording, &Named::by(&recording), &relevance), 10);
    assert_eq!(texts(&steps)[1], "fault: pause: m2 for 5.0 ms");
    assert!(!texts(&steps).iter().any(|text| text.contains("crash")), "{steps:?}");
}

#[test]
fn an_invariant_is_explained_by_the_last_steps_of_the_members_it_names() {
    let sync = |at: u64, member| Recorded { at: at * MS, event: Event::Sync { member, file: 1, ok: true } };
    let send = Event::Send { from: 2, to: 0, kind: 4, term: 3, index: 21, bytes: 9, sum: 1 };
    let disk = |what: &str| Event::Disk { member: 2, what: what.into(), name: "1.wal".into() };
    let recorded = |event| Recorded { at: 3 * MS, event };
    let violation = recorded(Event::Harness { line: "acknowledgement-durable: …".into() });
    let all = vec![
        sync(1, 2),
        sync(2, 1),
        recorded(disk("rename")),
        recorded(disk("open")),
        violation,
        recorded(send),
        sync(4, 2),
    ];
    let verdict = RecordedVerdict {
        text: "m3 acknowledges entries up to 21, and its disk has them up to 20".into(),
        at: 3 * MS,
        event: Some(4),
        ..RecordedVerdict::default()
    };
    let recording = Recording { verdict, events: all, members: 3, ..Recording::default() };
    let (steps, _) = split(events(&recording, &Named::by(&recording), &Relevance::default()), 10);
    assert_eq!(
        texts(&steps),
        ["m3 has synced a file", "m3: rename 1.wal", "m3 sends m1 MsgAppResp, term 3, index 21"]
    );
}

#[test]
fn the_heaviest_are_kept_in_the_order_of_time() {
    let clue = |at, weight| Clue { at, weight, text: String::new() };
    let all = vec![clue(1, 5), clue(2, 1), clue(3, 5), clue(4, 3), clue(5, 1)];
    assert_eq!(heaviest(all.clone(), 3), [clue(1, 5), clue(3, 5), clue(4, 3)]);
    assert_eq!(heaviest(all, 4), [clue(1, 5), clue(3, 5), clue(4, 3), clue(5, 1)]);
}

#[test]
fn long_lists_of_numbers_are_cut() {
    assert_eq!(brief("m2, a power loss after 1 2 3 4 5 us"), "m2, a power loss after 1 2 3 … us");
    assert_eq!(brief("crash: m1"), "crash: m1");
}

/// Lease 7 is late. Granted at 5 ms, with leader changes at 10 and 150 ms.
fn late_lease() -> Recording {
    let mut grant = call(0, 0, 5, None, 8);
    grant.operation.request = Request::LeaseGrant { id: 7, ttl: 3 };
    grant.request = "grant".into();
    let verdict = RecordedVerdict {
        checker: "lease-late".into(),
        text: "m1 still shows lease 7 of 3 s, 25 ms after it had to be gone".into(),
        at: 201 * MS,
        ..RecordedVerdict::default()
    };
    Recording { verdict, calls: vec![grant], ..stale_read() }
}

#[test]
fn a_broken_lease_is_explained_from_its_grant_on() {
    let mut recording = late_lease();
    recording.events.insert(4, note(170, 0, "lease expired id=7"));
    recording.events.insert(5, note(171, 0, "lease expired id=8"));
    let (steps, _) = split(events(&recording, &Named::by(&recording), &Relevance::default()), 10);
    assert_eq!(
        texts(&steps),
        [
            "#0 c0 at m1: grant → ok revision=8 (after 1.0 ms)",
            "m2 became leader term=2",
            "m1 became leader term=3",
            "m1 finds that lease 7 has expired",
        ]
    );
}

#[test]
fn writes_with_a_lease_belong_to_violations_about_its_keys() {
    let mut recording = late_lease();
    let mut put = call(1, 0, 50, Some("a"), 9);
    put.operation.request = Request::Put(PutRequest { lease: 7, ..PutRequest::default() });
    recording.calls.push(put);
    for (checker, is_step) in [("lease-late", false), ("lease-keys", true)] {
        recording.verdict.checker = checker.into();
        let (steps, _) = split(events(&recording, &Named::by(&recording), &Relevance::default()), 10);
        assert_eq!(steps.iter().any(|clue| clue.text.contains("put k=a")), is_step, "{checker}: {steps:?}");
    }
}

#[test]
fn faults_do_not_displace_the_leader_changes_of_a_broken_lease() {
    let fault = |at: u64| Fault {
        from: at * MS,
        upto: at * MS,
        text: format!("crash {at}: m1"),
        members: vec![0],
        event: 0,
    };
    let recording = Recording { faults: (20..40).map(fault).collect(), ..late_lease() };
    for relevance in [Relevance::default(), Relevance::from([Some(true); 20])] {
        let (steps, _) = split(events(&recording, &Named::by(&recording), &relevance), 5);
        assert_eq!(
            texts(&steps),
            [
                "#0 c0 at m1: grant → ok revision=8 (after 1.0 ms)",
                "m2 became leader term=2",
                "fault: crash 38: m1",
                "fault: crash 39: m1",
                "m1 became leader term=3",
            ]
        );
    }
}

#[test]
fn a_trigger_that_hits_a_named_member_is_told_of_that_one() {
    let fault = |at: u64, member: Slot| Fault {
        from: at * MS,
        upto: at * MS,
        text: format!("Pause of m{} (triggered: m{} at Polling)", member + 1, member + 1),
        members: vec![member],
        event: 0,
    };
    let recording = Recording { faults: vec![fault(160, 0), fault(170, 1), fault(180, 0)], ..stale_read() };
    let relevance = Relevance::from([Some(true); 3]);
    let (steps, others) = split(events(&recording, &Named::by(&recording), &relevance), 10);
    let faults = |clues: &[Clue]| {
        let mut faults: Vec<String> = clues.iter().map(|clue| clue.text.clone()).collect();
        faults.retain(|text| text.starts_with("fault"));
        faults
    };
    let text = |member| {
        let trigger = "triggered when it is about to ask its followers to confirm a read";
        format!("fault: {member} is paused for 0.0 ms; {trigger}")
    };
    assert_eq!(faults(&steps), [format!("{} (2 times)", text("m1"))]);
    assert_eq!(faults(&others), [text("m2")]);
}

#[test]
fn a_vote_after_a_loss_is_explained_by_the_loss() {
    let harness = |line: &str| Recorded { at: 9 * MS, event: Event::Harness { line: line.into() } };
    let message = |at: u64, kind: MessageType| {
        let event = Event::Deliver { from: 0, to: 2, kind: kind.into(), sum: at };
        Recorded { at: at * MS, event }
    };
    let loss = Event::PowerLoss { member: 2, bytes: 88, torn: 0, holed: 0, names: 0 };
    let mut all = vec![
        Recorded { at: MS, event: loss },
        note(2, 2, "the log ends before the commit index commit=33 last-index=21"),
        note(3, 2, "the log ends before the commit index commit=33 last-index=21"),
        message(4, MessageType::MsgVote),
    ];
    all.extend((5..9).map(|at| message(at, MessageType::MsgHeartbeat)));
    all.push(harness("lost-tail: …"));
    let verdict = RecordedVerdict {
        checker: "lost-tail".into(),
        text: "m3 lost a part of its log, and takes part in an election".into(),
        at: 9 * MS,
        event: Some(8),
        ..RecordedVerdict::default()
    };
    let lying = Fault { from: 0, upto: MS, text: "lying disk: m3".into(), members: vec![2], event: 0 };
    let recording =
        Recording { verdict, events: all, faults: vec![lying], members: 3, ..Recording::default() };
    let (steps, _) = split(events(&recording, &Named::by(&recording), &Relevance::default()), 10);
    assert_eq!(
        texts(&steps),
        [
            "fault: lying disk: m3 for 1.0 ms",
            "m3 loses 88 bytes that were not synced",
            "m3 the log ends before the commit index commit=33 last-index=21 (2 times)",
            "m3 receives MsgVote from m1",
            "m3 receives MsgHeartbeat from m1",
            "m3 has not noted since then that its log is whole again",
        ]
    );
}
