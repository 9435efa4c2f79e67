use crate::raft::log::Log;
use crate::raft::progress::{Limits, Mode, Progress};
use crate::{MemberId, SeededBugs};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::Entry;

const PEER: MemberId = MemberId(2);

struct Scene {
    log: Log,
    peer: Progress,
    commit: u64,
    limits: Limits,
}

fn scene(entries: u64) -> Scene {
    let entry =
        |index| Entry { index, term: 1, data: Some(Bytes::from_static(b"12345678")), ..Entry::default() };
    Scene {
        log: Log::new((0, 0), (1..=entries).map(entry).collect()),
        peer: Progress::new(entries, false),
        commit: 0,
        limits: Limits { message_bytes: 100, inflight_messages: 2, bugs: SeededBugs::NONE },
    }
}

impl Scene {
    /// Drains the appends that are due, each formatted as `<previous index>+<entry count> c<commit>`.
    fn sent(&mut self) -> String {
        let mut sent = Vec::new();
        while let Some(m) = self.peer.next_append(PEER, &self.log, self.commit, self.limits).unwrap() {
            sent.push(alloc::format!("{}+{} c{}", m.index, m.entries.len(), m.commit));
        }
        sent.join(", ")
    }

    fn acknowledged(&mut self, index: u64) {
        self.peer.acknowledged(index, self.log.base_index(), self.limits.bugs);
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
    let mut scene = scene(3);
    assert_eq!(scene.sent(), "3+0 c0");
    scene.append(1);
    assert_eq!(scene.sent(), "", "one probe at a time");
    scene.acknowledged(3);
    assert_eq!(scene.peer.mode, Mode::Replicate);
    assert_eq!(scene.sent(), "3+1 c0");
}

#[test]
fn a_lost_probe_is_sent_again_after_a_heartbeat_response() {
    let mut scene = scene(3);
    assert_eq!(scene.sent(), "3+0 c0");
    scene.peer.answered_heartbeat(3, SeededBugs::NONE);
    assert_eq!(scene.sent(), "3+0 c0");
    scene.acknowledged(3);
    scene.peer.answered_heartbeat(3, SeededBugs::NONE);
    assert_eq!(scene.sent(), "", "nothing is missing");
}

#[test]
fn replication_runs_ahead_up_to_the_window() {
    let mut scene = scene(0);
    scene.sent();
    scene.acknowledged(0);
    scene.append(6);
    assert_eq!(scene.sent(), "0+2 c0, 2+2 c0", "two messages of two entries");
    scene.acknowledged(2);
    assert_eq!(scene.sent(), "4+2 c0");
    scene.acknowledged(6);
    scene.commit = 6;
    assert_eq!(scene.sent(), "6+0 c6", "the new commit index");
    assert_eq!(scene.sent(), "");
}

/// Returns the appends that are sent after a single ack covers two in-flight appends.
fn sent_behind_two_at_once(bugs: SeededBugs) -> String {
    let mut scene = scene(0);
    scene.limits.bugs = bugs;
    scene.sent();
    scene.acknowledged(0);
    scene.append(8);
    assert_eq!(scene.sent(), "0+2 c0, 2+2 c0");
    scene.acknowledged(4);
    scene.sent()
}

#[test]
fn an_acknowledgement_frees_every_slot_that_it_covers() {
    assert_eq!(sent_behind_two_at_once(SeededBugs::NONE), "4+2 c0, 6+2 c0");
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn window_frees_one_slot_leaves_the_window_half_full() {
    let bugs = SeededBugs::only(crate::SeededBug::WindowFreesOneSlot);
    assert_eq!(sent_behind_two_at_once(bugs), "4+2 c0");
}

#[test]
fn a_full_window_of_lost_messages_is_detected() {
    let mut scene = scene(0);
    scene.sent();
    scene.acknowledged(0);
    scene.append(8);
    assert_eq!(scene.sent(), "0+2 c0, 2+2 c0");
    scene.peer.answered_heartbeat(8, SeededBugs::NONE);
    assert_eq!(scene.sent(), "4+0 c0", "an empty append asks");
    scene.peer.rejected(4, 0);
    assert_eq!(scene.sent(), "0+2 c0");
    assert_eq!(scene.peer.mode, Mode::Probe { waiting: true });
}

#[test]
fn late_responses_change_nothing() {
    let mut scene = scene(9);
    scene.sent();
    scene.peer.rejected(9, 5);
    assert_eq!(scene.sent(), "5+2 c0");
    scene.peer.rejected(9, 3);
    assert_eq!(scene.sent(), "", "this rejection was handled already");
    scene.acknowledged(7);
    scene.peer.rejected(5, 2);
    assert_eq!((scene.peer.mode, scene.peer.matched), (Mode::Replicate, 7));
    scene.acknowledged(6);
    assert_eq!((scene.peer.matched, scene.peer.next), (7, 8));
}

#[test]
fn a_hint_never_leads_below_what_is_known_to_match() {
    let mut scene = scene(9);
    scene.sent();
    scene.peer.rejected(9, 2);
    assert_eq!(scene.sent(), "2+2 c0");
    scene.acknowledged(4);
    scene.sent();
    scene.peer.lost();
    assert_eq!(scene.sent(), "4+2 c0");
    scene.peer.rejected(3, 0);
    assert_eq!(scene.peer.next, 5);
}

#[test]
fn a_member_that_rejects_an_acknowledged_index_is_probed_from_zero() {
    let mut scene = scene(9);
    scene.sent();
    scene.acknowledged(9);
    scene.peer.lost();
    assert_eq!(scene.sent(), "9+0 c0");
    scene.peer.rejected(9, 4);
    assert_eq!((scene.peer.matched, scene.peer.acked, scene.peer.next), (0, 9, 5));
    // A delayed or duplicate ack must not resend the whole window, which would only be rejected again.
    scene.acknowledged(9);
    assert_eq!((scene.peer.matched, scene.sent()), (0, String::new()));
    scene.peer.answered_heartbeat(9, SeededBugs::NONE);
    assert_eq!(scene.sent(), "4+2 c0");
    scene.acknowledged(6);
    assert_eq!((scene.peer.matched, scene.peer.mode), (6, Mode::Replicate));
}

/// A fixture whose peer needs entries up to index 5, which the leader has compacted.
fn behind() -> Scene {
    let mut scene = scene(0);
    scene.log = Log::new((5, 1), Vec::new());
    scene.peer = Progress::new(5, true);
    assert_eq!(scene.sent(), "5+0 c0");
    scene.peer.rejected(5, 2);
    assert_eq!(scene.peer.next_append(PEER, &scene.log, 5, scene.limits), Err(3));
    scene
}

#[test]
fn entries_follow_after_the_snapshot_and_not_beside_it() {
    let mut scene = behind();
    scene.peer.snapshot_begun(7);
    scene.append(4);
    scene.peer.rejected(5, 2);
    scene.peer.answered_heartbeat(9, SeededBugs::NONE);
    assert_eq!((scene.sent().as_str(), scene.peer.pending()), ("", Some(7)));
    scene.peer.snapshot_sent(6, true);
    assert_eq!(scene.peer.pending(), Some(7), "that was another one");
    scene.peer.snapshot_sent(7, true);
    assert_eq!(scene.sent(), "", "it may not have gone on from there yet");
    scene.peer.answered_heartbeat(9, SeededBugs::NONE);
    assert_eq!(scene.sent(), "7+2 c0");
    scene.acknowledged(7);
    assert_eq!(scene.peer.mode, Mode::Probe { waiting: true }, "the probe went up to 9");
    scene.acknowledged(9);
    assert_eq!((scene.peer.mode, scene.peer.next), (Mode::Replicate, 10));
}

#[test]
fn a_member_that_acknowledges_the_snapshot_needs_no_probe() {
    let mut scene = behind();
    scene.peer.snapshot_begun(7);
    scene.append(4);
    scene.peer.snapshot_sent(7, true);
    scene.acknowledged(2);
    assert_eq!(scene.peer.mode, Mode::Probe { waiting: true }, "a late message");
    scene.acknowledged(7);
    assert_eq!((scene.peer.mode, scene.sent().as_str()), (Mode::Replicate, "7+2 c0"));
}

#[test]
fn a_snapshot_that_failed_is_needed_again_once_the_member_is_heard() {
    let mut scene = behind();
    scene.peer.snapshot_begun(5);
    scene.peer.snapshot_sent(5, false);
    assert_eq!((scene.sent().as_str(), scene.peer.next), ("", 1));
    scene.peer.answered_heartbeat(5, SeededBugs::NONE);
    assert_eq!(scene.peer.next_append(PEER, &scene.log, 5, scene.limits), Err(1));
    assert!(scene.peer.snapshot_missing(), "a missing snapshot is reported");
    assert_eq!(scene.sent(), "");
    scene.peer.answered_heartbeat(5, SeededBugs::NONE);
    assert_eq!(scene.peer.next_append(PEER, &scene.log, 5, scene.limits), Err(1));
    assert!(!scene.peer.snapshot_missing(), "and reported once");
}

#[test]
fn a_member_that_another_leader_brought_up_needs_no_snapshot() {
    let mut scene = behind();
    scene.peer.snapshot_begun(9);
    scene.acknowledged(4);
    assert_eq!(scene.peer.pending(), Some(9));
    scene.acknowledged(5);
    assert_eq!(scene.peer.mode, Mode::Replicate);
    scene.peer.snapshot_sent(9, true);
    assert_eq!(scene.peer.mode, Mode::Replicate, "a late message");
}

#[test]
fn only_the_response_to_the_probe_ends_probing() {
    let mut scene = scene(9);
    scene.sent();
    scene.peer.rejected(9, 2);
    assert_eq!(scene.sent(), "2+2 c0");
    scene.acknowledged(2);
    assert_eq!(scene.peer.mode, Mode::Probe { waiting: true }, "this answers something older");
    scene.acknowledged(4);
    assert_eq!(scene.peer.mode, Mode::Replicate);
}
