//! Harm to keys, whichever library caused it: two holders, a lost registration, a stale cache.

use super::scene::{LEASE, Scene, at, bytes, everything_below, lose, put};
use crate::record::{Answer, Delivered, Edit, Request, Span, WatchEnd, Write};
use crate::{causes, check};

fn claim() -> Write {
    let compared = vec![Span::of(&bytes("lock"))];
    Write {
        is_guarded: true,
        compared,
        absent: vec![bytes("lock")],
        edits: vec![put("lock", "held", 0)],
        reads: vec![],
    }
}

fn delete(key: &str) -> Write {
    Write { edits: vec![Edit { span: Span::of(&bytes(key)), put: None }], ..Write::default() }
}

#[test]
fn an_unlock_that_removes_the_lock_of_another_process_is_a_mistake() {
    for is_stolen in [false, true] {
        let mut scene = Scene::default();
        scene.write(1, 0, claim());
        refused(&mut scene, 2, 1);
        lose(scene.write(3, 0, delete("lock")));
        scene.write(4, 1, claim());
        scene.write(5, usize::from(!is_stolen), delete("lock"));
        scene.write(6, 2, claim());
        scene.has(if is_stolen { &["two-owners"] } else { &[] });
    }
}

#[test]
fn a_lost_registration_is_a_mistake_if_the_process_ran_on_and_the_key_was_missed() {
    let cases: [(u64, bool, bool, &[&str]); 6] = [
        (20, true, true, &[]),
        (50, true, true, &["lease-ran-out?"]),
        (70, true, true, &["lease-ran-out"]),
        (70, true, false, &["lease-ran-out?"]),
        (130, true, false, &["lease-ran-out"]),
        (130, false, true, &["lease-ran-out?"]),
    ];
    for (ran, is_missed, deregisters, expected) in cases {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.attach(2, 1, "services/a", LEASE);
        scene.renew(30, 0, 0);
        scene.list(40, if is_missed { "services/" } else { "other/" });
        scene.record.clients[1].stalls.push(at(30 + ran)..at(200));
        if deregisters {
            scene.call(190, 1, Request::Write(delete("services/a")), Answer::default());
        }
        scene.has(expected);
    }
}

#[test]
fn a_stale_cache_is_a_mistake_only_if_the_process_could_have_recovered() {
    let cases: [(u64, &[&str]); 3] = [(10, &[]), (50, &["missed-events?"]), (70, &["missed-events"])];
    for ((ran, expected), is_member_slow) in cases.into_iter().flat_map(|case| [(case, false), (case, true)])
    {
        let mut scene = Scene::default();
        scene.put(0, 2, "config/a", "1");
        scene.list(1, "config/");
        scene.watch(2, 2).end = Some((at(5), WatchEnd::Compacted(2)));
        scene.put(10, 2, "config/a", "2");
        if is_member_slow {
            scene.put(10 + ran, 1, "other", "x").told = Some((at(200), Delivered::Answer));
        } else {
            scene.record.clients[1].stalls.push(at(10 + ran)..at(200));
        }
        scene.has(expected);
    }
}

#[test]
fn a_prefix_delete_that_takes_a_live_registration_unseen_is_a_question() {
    for (has_read, is_renewed) in [(false, true), (true, true), (false, false)] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.attach(2, 1, "nodes/10", LEASE);
        if has_read {
            scene.get(3, 2, "nodes/10", "up");
        }
        scene.clear(4, 2, "nodes/1");
        if is_renewed {
            scene.renew(8, 0, 2);
        }
        scene.has(if is_renewed && !has_read { &["two-owners?"] } else { &[] });
    }
}

#[test]
fn a_plain_put_over_the_live_claim_of_another_process_is_a_question() {
    for (tenths, expected) in [(10, &["two-owners?"][..]), (50, &[])] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, leased_claim(LEASE));
        scene.attach(tenths, 2, "lock", 0x88);
        scene.has(expected);
    }
}

#[test]
fn two_holders_of_a_lock_that_guards_no_keys_are_a_question() {
    for (released, guards_key) in [(40, false), (23, false), (40, true)] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        let key = scene.lock(2, 1, LEASE);
        if guards_key {
            scene.guarded(3, 1, "balance", "1");
        }
        scene.lock(22, 2, 0x88);
        scene.unlock(released, 1, key);
        scene.has(if released == 40 && !guards_key { &["two-owners?"] } else { &[] });
    }
}

/// The requests of `recipes.RWMutex`: a reader waits for older writers, and a writer for all older keys.
fn read_write_lock(scene: &mut Scene, tenths: u64, client: usize, lease: i64, side: &str) {
    let key = format!("rw/{side}/{tenths}");
    let entry = Write { absent: vec![bytes(&key)], edits: vec![put(&key, "", lease)], ..claim() };
    let created_max = scene.write(tenths, client, entry).seen().unwrap() - 1;
    let span = everything_below(if side == "read" { "rw/write" } else { "rw/" });
    let wait = Request::Read { span, revision: 0, is_complete: false, created_max };
    scene.call(tenths + 1, client, wait, Answer::default());
}

#[test]
fn only_readers_share_a_read_write_lock() {
    for sides in [["read", "read"], ["read", "write"], ["write", "read"], ["write", "write"]] {
        let mut scene = Scene::default();
        scene.put(0, 0, "plan", "none");
        scene.grant(1, 2);
        read_write_lock(&mut scene, 2, 1, LEASE, sides[0]);
        read_write_lock(&mut scene, 5, 2, 0x88, sides[1]);
        scene.has(if sides == ["read"; 2] { &[] } else { &["two-owners?"] });
    }
}

#[test]
fn a_former_writer_of_a_read_write_lock_may_not_overwrite_its_successor() {
    let mut scene = Scene::default();
    scene.put(0, 0, "plan", "none");
    scene.grant(1, 2);
    read_write_lock(&mut scene, 2, 1, LEASE, "write");
    read_write_lock(&mut scene, 30, 2, 0x88, "write");
    scene.put(35, 2, "plan", "new");
    scene.put(40, 1, "plan", "old");
    scene.has(&["write-after-lost-lock"]);
}

/// If both transfers write the same keys, the last writer wins and the total holds, as with weights that are rebalanced.
#[test]
fn a_transfer_that_changes_the_total_is_a_mistake() {
    let cases: [(&str, &str, &str, &[&str]); 2] =
        [("c", "50", "57", &["lost-update"]), ("b", "51", "58", &["lost-update?"; 2])];
    for (target, read, written, expected) in cases {
        let mut scene = Scene::default();
        let transfer = |pairs: [(&str, &str); 2]| Write {
            edits: pairs.map(|(key, value)| put(key, value, 0)).into(),
            ..Write::default()
        };
        for key in ["a", "b", "c"] {
            scene.put(0, 0, key, "50");
            scene.get(1, 1, key, "50");
        }
        scene.write(2, 1, transfer([("a", "49"), ("b", "51")]));
        for (client, key, value) in [(1, "a", "49"), (1, "b", "51"), (2, "a", "49"), (2, target, read)] {
            scene.get(3, client, key, value);
        }
        scene.write(4, 1, transfer([("a", "46"), ("b", "54")]));
        scene.write(5, 2, transfer([("a", "42"), (target, written)]));
        scene.has(expected);
    }
}

#[test]
fn a_put_may_replace_a_value_that_its_process_knows_from_a_watch() {
    for (received, expected) in [(1, &["lost-update?"][..]), (2, &[])] {
        let mut scene = Scene::default();
        scene.put(0, 0, "config/a", "old");
        scene.get(1, 1, "config/a", "old");
        scene.watch(2, 2).received = received;
        scene.put(3, 0, "config/a", "newer");
        scene.put(4, 1, "config/a", "newest");
        scene.has(expected);
    }
}

#[test]
fn one_cause_is_one_question() {
    let mut scene = Scene::default();
    for (start, key) in [(0, "users/11"), (10, "users/12"), (20, "stock")] {
        scene.put(start, 0, key, "a");
        scene.get(start + 1, 1, key, "a");
        scene.get(start + 2, 2, key, "a");
        scene.put(start + 3, 2, key, "b");
        scene.put(start + 4, 1, key, "c");
    }
    let keys = Vec::from_iter(causes::merge(check(&scene.record)).into_iter().map(|finding| finding.key));
    assert_eq!(keys, ["users/*", "stock"]);
}

fn refused(scene: &mut Scene, tenths: u64, client: usize) {
    scene
        .call(tenths, client, Request::Write(claim()), Answer::default())
        .answer
        .as_mut()
        .unwrap()
        .succeeded = false;
}

fn leased_claim(lease: i64) -> Write {
    Write { edits: vec![put("lock", "held", lease)], ..claim() }
}

#[test]
fn a_flag_that_losers_clear_too_is_only_a_question() {
    let mut scene = Scene::default();
    scene.write(1, 0, claim());
    refused(&mut scene, 2, 1);
    scene.write(3, 0, delete("lock"));
    scene.write(4, 2, claim());
    scene.write(5, 1, delete("lock"));
    scene.write(6, 0, claim());
    scene.has(&["two-owners?"]);
}

#[test]
fn a_mailbox_that_a_consumer_empties_is_no_lock() {
    let mut scene = Scene::default();
    scene.grant(1, 60);
    scene.write(2, 1, leased_claim(LEASE));
    scene.write(3, 0, Write { is_guarded: true, ..delete("lock") });
    scene.write(4, 2, leased_claim(0x88));
    scene.has(&[]);
}

#[test]
fn a_write_to_the_holders_key_after_a_failed_attempt_is_a_question() {
    for (key, expected) in [("plan", &["two-owners?"][..]), ("status", &[])] {
        let mut scene = Scene::default();
        scene.write(1, 1, leased_claim(LEASE));
        refused(&mut scene, 2, 2);
        scene.put(3, 2, key, "b");
        scene.put(4, 1, "plan", "a");
        scene.write(5, 1, delete("lock"));
        scene.has(expected);
    }
}

#[test]
fn two_threads_that_both_find_a_key_absent_and_put_it_are_a_question() {
    for (checks, expected) in [(2, &["two-owners?"][..]), (1, &[])] {
        let mut scene = Scene::default();
        scene.grant(1, 60);
        (0..checks).for_each(|_| scene.list(2, "lock"));
        scene.attach(3, 1, "lock", LEASE);
        scene.attach(4, 1, "lock", 0x88);
        scene.has(expected);
    }
}

#[test]
fn a_failed_registration_that_is_never_retried_is_a_question() {
    for (deleted, expected) in [(100, &["lease-ran-out?"][..]), (30, &[])] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.attach(2, 1, "services/a", LEASE);
        lose(scene.record.calls.last_mut().unwrap());
        scene.call(deleted, 1, Request::Write(delete("services/a")), Answer::default());
        scene.has(expected);
    }
}
