//! Harm to keys, whichever library caused it: two holders, a lost registration, a stale cache.

use super::scene::{LEASE, Scene, at, bytes, put};
use crate::record::{Answer, Edit, Request, Span, WatchEnd, Write};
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

/// Shows that the machine was not stalled.
fn keep_busy(scene: &mut Scene, tenths: std::ops::Range<u64>) {
    tenths.for_each(|tenth| scene.get(tenth, 2, "other", "x"));
}

#[test]
fn an_unlock_that_removes_the_lock_of_another_process_is_a_mistake() {
    for is_stolen in [false, true] {
        let mut scene = Scene::default();
        scene.write(1, 0, claim());
        scene.call(2, 1, Request::Write(claim()), Answer::default()).answer.as_mut().unwrap().succeeded =
            false;
        super::scene::lose(scene.write(3, 0, delete("lock")));
        scene.write(4, 1, claim());
        scene.write(5, usize::from(!is_stolen), delete("lock"));
        scene.write(6, 2, claim());
        scene.has(if is_stolen { &["two-owners"] } else { &[] });
    }
}

#[test]
fn a_lost_registration_is_a_mistake_only_if_the_application_ran_on() {
    for (busy_until, expected) in [(42, "lease-ran-out?"), (120, "lease-ran-out")] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
        scene.renew(30, 0, 0);
        scene.list(40, "services/");
        keep_busy(&mut scene, 41..busy_until);
        scene.call(150, 1, Request::Write(delete("services/a")), Answer::default());
        scene.has(&[expected]);
    }
}

#[test]
fn a_stale_cache_is_a_mistake_only_if_the_application_ran_on() {
    for (busy_until, expected) in [(12, "missed-events?"), (120, "missed-events")] {
        let mut scene = Scene::default();
        scene.put(0, 2, "config/a", "1");
        scene.list(1, "config/");
        scene.watch(2, 2).end = Some((at(5), WatchEnd::Compacted(2)));
        scene.put(10, 2, "config/a", "2");
        keep_busy(&mut scene, 11..busy_until);
        scene.has(&[expected]);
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
