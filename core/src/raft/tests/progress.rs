use crate::raft::log::Log;
use crate::raft::progress::{Limits, Progress, ProgressMode};
use crate::{MemberId, SeededBugs};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::Entry;

const PEER: MemberId = MemberId(2);

struct Fixture {
    log: Log,
    peer: Progress,
    commit: u64,
    limits: Limits,
}

fn fixture(entries: u64) -> Fixture {
    let entry =
        |index| Entry { index, term: 1, data: Some(Bytes::from_static(b"12345678")), ..Entry::default() };
    Fixture {
        log: Log::new((0, 0), (1..=entries).map(entry).collect()),
        peer: Progress::new(entries, false),
        commit: 0,
        limits: Limits {
            message_bytes: 100,
            inflight_messages: 2,
            repeats_commit: false,
            bugs: SeededBugs::NONE,
        },
    }
}

impl Fixture {
    /// Drains the appends that are due, each formatted as `<previous index>+<entry count> c<commit>`.
    fn drain_appends(&mut self) -> String {
        let mut sent = Vec::new();
        while let Some(m) = self.peer.next_append(PEER, &self.log, self.commit, self.limits).unwrap() {
            sent.push(alloc::format!("{}+{} c{}", m.index, m.entries.len(), m.commit));
        }
        sent.join(", ")
    }

    fn ack(&mut self, index: u64) {
        self.peer.on_append_acked(index, self.log.base_index(), self.limits.bugs);
    }

    fn append(&mut self, count: u64) {
        for _ in 0..count {
            let index = self.log.last_index() + 1;
            self.log.append(Entry {
                index,
                term: 1,
                data: Some(Bytes::from_static(b"12345678")),
                ..Entry::default()
            });
        }
    }
}

#[test]
fn a_probe_waits_for_its_response() {
    let mut fixture = fixture(3);
    assert_eq!(fixture.drain_appends(), "3+0 c0");
    fixture.append(1);
    assert_eq!(fixture.drain_appends(), "", "one probe at a time");
    fixture.ack(3);
    assert_eq!(fixture.peer.mode, ProgressMode::Replicate);
    assert_eq!(fixture.drain_appends(), "3+1 c0");
}

#[test]
fn a_commit_index_is_repeated_if_the_peer_may_have_ignored_it() {
    let mut fixture = fixture(3);
    fixture.limits.repeats_commit = true;
    fixture.append(2);
    fixture.commit = 4;
    assert_eq!(fixture.drain_appends(), "3+2 c4");
    fixture.commit = 5;
    fixture.peer.on_heartbeat_response(5, SeededBugs::NONE);
    assert_eq!(fixture.drain_appends(), "3+2 c5", "this begins below the peer's commit index");
    fixture.ack(5);
    assert_eq!(fixture.drain_appends(), "5+0 c5");
    fixture.append(1);
    assert_eq!(fixture.drain_appends(), "5+1 c5", "a peer that keeps up gets no further append");
}

#[test]
fn a_lost_probe_is_sent_again_after_a_heartbeat_response() {
    let mut fixture = fixture(3);
    assert_eq!(fixture.drain_appends(), "3+0 c0");
    fixture.peer.on_heartbeat_response(3, SeededBugs::NONE);
    assert_eq!(fixture.drain_appends(), "3+0 c0");
    fixture.ack(3);
    fixture.peer.on_heartbeat_response(3, SeededBugs::NONE);
    assert_eq!(fixture.drain_appends(), "", "nothing is missing");
}

#[test]
fn replication_runs_ahead_up_to_the_window() {
    let mut fixture = fixture(0);
    fixture.drain_appends();
    fixture.ack(0);
    fixture.append(6);
    assert_eq!(fixture.drain_appends(), "0+2 c0, 2+2 c0", "two messages of two entries");
    fixture.ack(2);
    assert_eq!(fixture.drain_appends(), "4+2 c0");
    fixture.ack(6);
    fixture.commit = 6;
    assert_eq!(fixture.drain_appends(), "6+0 c6", "the new commit index");
    assert_eq!(fixture.drain_appends(), "");
}

/// Returns the appends that are sent after a single ack covers two in-flight appends.
fn appends_after_cumulative_ack(bugs: SeededBugs) -> String {
    let mut fixture = fixture(0);
    fixture.limits.bugs = bugs;
    fixture.drain_appends();
    fixture.ack(0);
    fixture.append(8);
    assert_eq!(fixture.drain_appends(), "0+2 c0, 2+2 c0");
    fixture.ack(4);
    fixture.drain_appends()
}

#[test]
fn an_acknowledgement_frees_every_slot_that_it_covers() {
    assert_eq!(appends_after_cumulative_ack(SeededBugs::NONE), "4+2 c0, 6+2 c0");
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn window_frees_one_slot_leaves_the_window_half_full() {
    let bugs = SeededBugs::only(crate::SeededBug::WindowFreesOneSlot);
    assert_eq!(appends_after_cumulative_ack(bugs), "4+2 c0");
}

#[test]
fn a_full_window_of_lost_messages_is_detected() {
    let mut fixture = fixture(0);
    fixture.drain_appends();
    fixture.ack(0);
    fixture.append(8);
    assert_eq!(fixture.drain_appends(), "0+2 c0, 2+2 c0");
    fixture.peer.on_heartbeat_response(8, SeededBugs::NONE);
    assert_eq!(fixture.drain_appends(), "4+0 c0", "an empty append asks");
    fixture.peer.on_append_rejected(4, 0);
    assert_eq!(fixture.drain_appends(), "0+2 c0");
    assert_eq!(fixture.peer.mode, ProgressMode::Probe { waiting: true });
}

#[test]
fn late_responses_change_nothing() {
    let mut fixture = fixture(9);
    fixture.drain_appends();
    fixture.peer.on_append_rejected(9, 5);
    assert_eq!(fixture.drain_appends(), "5+2 c0");
    fixture.peer.on_append_rejected(9, 3);
    assert_eq!(fixture.drain_appends(), "", "this rejection was handled already");
    fixture.ack(7);
    fixture.peer.on_append_rejected(5, 2);
    assert_eq!((fixture.peer.mode, fixture.peer.matched), (ProgressMode::Replicate, 7));
    fixture.ack(6);
    assert_eq!((fixture.peer.matched, fixture.peer.next), (7, 8));
}

#[test]
fn a_rejection_hint_never_rewinds_below_the_match_index() {
    let mut fixture = fixture(9);
    fixture.drain_appends();
    fixture.peer.on_append_rejected(9, 2);
    assert_eq!(fixture.drain_appends(), "2+2 c0");
    fixture.ack(4);
    fixture.drain_appends();
    fixture.peer.on_unreachable();
    assert_eq!(fixture.drain_appends(), "4+2 c0");
    fixture.peer.on_append_rejected(3, 0);
    assert_eq!(fixture.peer.next, 5);
}

#[test]
fn a_member_that_rejects_an_acknowledged_index_is_probed_from_zero() {
    let mut fixture = fixture(9);
    fixture.drain_appends();
    fixture.ack(9);
    fixture.peer.on_unreachable();
    assert_eq!(fixture.drain_appends(), "9+0 c0");
    fixture.peer.on_append_rejected(9, 4);
    assert_eq!((fixture.peer.matched, fixture.peer.highest_acked, fixture.peer.next), (0, 9, 5));
    // A delayed or duplicate ack must not resend the whole window, which would only be rejected again.
    fixture.ack(9);
    assert_eq!((fixture.peer.matched, fixture.drain_appends()), (0, String::new()));
    fixture.peer.on_heartbeat_response(9, SeededBugs::NONE);
    assert_eq!(fixture.drain_appends(), "4+2 c0");
    fixture.ack(6);
    assert_eq!((fixture.peer.matched, fixture.peer.mode), (6, ProgressMode::Replicate));
}

/// A fixture whose peer needs entries up to index 5, which the leader has compacted.
fn lagging_peer_fixture() -> Fixture {
    let mut fixture = fixture(0);
    fixture.log = Log::new((5, 1), Vec::new());
    fixture.peer = Progress::new(5, true);
    assert_eq!(fixture.drain_appends(), "5+0 c0");
    fixture.peer.on_append_rejected(5, 2);
    assert_eq!(fixture.peer.next_append(PEER, &fixture.log, 5, fixture.limits), Err(3));
    fixture
}

#[test]
fn appends_pause_while_a_snapshot_is_in_flight() {
    let mut fixture = lagging_peer_fixture();
    fixture.peer.on_snapshot_started(7);
    fixture.append(4);
    fixture.peer.on_append_rejected(5, 2);
    fixture.peer.on_heartbeat_response(9, SeededBugs::NONE);
    assert_eq!((fixture.drain_appends().as_str(), fixture.peer.pending_snapshot_index()), ("", Some(7)));
    fixture.peer.on_snapshot_sent(6, true);
    assert_eq!(fixture.peer.pending_snapshot_index(), Some(7), "that was another one");
    fixture.peer.on_snapshot_sent(7, true);
    assert_eq!(fixture.drain_appends(), "", "it may not have gone on from there yet");
    fixture.peer.on_heartbeat_response(9, SeededBugs::NONE);
    assert_eq!(fixture.drain_appends(), "7+2 c0");
    fixture.ack(7);
    assert_eq!(fixture.peer.mode, ProgressMode::Probe { waiting: true }, "the probe went up to 9");
    fixture.ack(9);
    assert_eq!((fixture.peer.mode, fixture.peer.next), (ProgressMode::Replicate, 10));
}

#[test]
fn a_member_that_acknowledges_the_snapshot_needs_no_probe() {
    let mut fixture = lagging_peer_fixture();
    fixture.peer.on_snapshot_started(7);
    fixture.append(4);
    fixture.peer.on_snapshot_sent(7, true);
    fixture.ack(2);
    assert_eq!(fixture.peer.mode, ProgressMode::Probe { waiting: true }, "a late message");
    fixture.ack(7);
    assert_eq!((fixture.peer.mode, fixture.drain_appends().as_str()), (ProgressMode::Replicate, "7+2 c0"));
}

#[test]
fn a_failed_snapshot_is_retried_after_a_heartbeat_response() {
    let mut fixture = lagging_peer_fixture();
    fixture.peer.on_snapshot_started(5);
    fixture.peer.on_snapshot_sent(5, false);
    assert_eq!((fixture.drain_appends().as_str(), fixture.peer.next), ("", 1));
    fixture.peer.on_heartbeat_response(5, SeededBugs::NONE);
    assert_eq!(fixture.peer.next_append(PEER, &fixture.log, 5, fixture.limits), Err(1));
    assert!(fixture.peer.mark_snapshot_needed(), "a missing snapshot is reported");
    assert_eq!(fixture.drain_appends(), "");
    fixture.peer.on_heartbeat_response(5, SeededBugs::NONE);
    assert_eq!(fixture.peer.next_append(PEER, &fixture.log, 5, fixture.limits), Err(1));
    assert!(!fixture.peer.mark_snapshot_needed(), "and reported once");
}

#[test]
fn a_peer_caught_up_by_another_leader_needs_no_snapshot() {
    let mut fixture = lagging_peer_fixture();
    fixture.peer.on_snapshot_started(9);
    fixture.ack(4);
    assert_eq!(fixture.peer.pending_snapshot_index(), Some(9));
    fixture.ack(5);
    assert_eq!(fixture.peer.mode, ProgressMode::Replicate);
    fixture.peer.on_snapshot_sent(9, true);
    assert_eq!(fixture.peer.mode, ProgressMode::Replicate, "a late message");
}

#[test]
fn only_the_response_to_the_probe_ends_probing() {
    let mut fixture = fixture(9);
    fixture.drain_appends();
    fixture.peer.on_append_rejected(9, 2);
    assert_eq!(fixture.drain_appends(), "2+2 c0");
    fixture.ack(2);
    assert_eq!(fixture.peer.mode, ProgressMode::Probe { waiting: true }, "this answers something older");
    fixture.ack(4);
    assert_eq!(fixture.peer.mode, ProgressMode::Replicate);
}
