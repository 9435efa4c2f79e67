//! Writes under locks.

use super::scene::{LEASE, Scene};

#[test]
fn a_write_after_the_lease_of_its_lock_is_a_question_unless_it_compares() {
    for is_fenced in [false, true] {
        let mut scene = Scene::default();
        scene.put(0, 1, "balance", "0");
        scene.grant(1, 2);
        let key = scene.lock(2, 1, LEASE);
        scene.get(3, 1, "balance", "0");
        if is_fenced {
            scene.guarded(50, 1, "balance", "1");
        } else {
            scene.put(50, 1, "balance", "1");
        }
        scene.unlock(51, 1, key);
        scene.has(if is_fenced { &[] } else { &["write-after-lost-lock?"] });
    }
}

#[test]
fn a_renewed_lock_protects_its_writes() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    let key = scene.lock(2, 1, LEASE);
    for tenths in [8, 16, 24, 32, 40, 48] {
        scene.renew(tenths, 0, 2);
    }
    scene.put(50, 1, "balance", "1");
    scene.unlock(51, 1, key);
    scene.has(&[]);
}

#[test]
fn the_next_holder_and_a_key_without_a_lock_are_not_blamed() {
    let mut scene = Scene::default();
    scene.put(0, 1, "heartbeat", "0");
    scene.grant(1, 2);
    let key = scene.lock(2, 1, LEASE);
    scene.put(5, 1, "heartbeat", "1");
    // The second client's lease is unknown, so it may live.
    let next = scene.lock(30, 2, 0x88);
    scene.put(40, 2, "balance", "1");
    scene.unlock(41, 2, next);
    scene.put(50, 1, "heartbeat", "2");
    scene.unlock(51, 1, key);
    scene.put(60, 1, "heartbeat", "3");
    scene.has(&[]);
}

/// The first holder sleeps while `next` takes the lock and writes `key`.
fn overtaken(next: usize, key: &str, value: &str) -> Scene {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    let first = scene.lock(2, 1, LEASE);
    let second = scene.lock(30, next, 0x88);
    scene.put(31, next, key, value);
    scene.unlock(32, next, second);
    scene.put(50, 1, "plan", "old");
    scene.unlock(51, 1, first);
    scene
}

#[test]
fn a_former_holder_that_replaces_the_value_of_its_successor_makes_a_mistake() {
    overtaken(2, "plan", "new").has(&["write-after-lost-lock"]);
}

#[test]
fn the_same_value_a_key_of_its_own_and_another_thread_prove_nothing() {
    for (next, key, value) in [(2, "plan", "old"), (2, "other", "new"), (1, "plan", "new")] {
        overtaken(next, key, value).has(&["write-after-lost-lock?"]);
    }
}

#[test]
fn a_process_is_not_blamed_for_the_lock_of_another() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    let key = scene.lock(2, 1, LEASE);
    scene.put(50, 2, "workers/2", "idle");
    scene.unlock(51, 1, key);
    scene.has(&[]);
}
