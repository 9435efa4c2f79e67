//! Leases that end.

use super::scene::{LEASE, Scene, at, put};
use crate::record::{Answer, Request, Write};

#[test]
fn a_registration_that_ends_with_its_lease_is_a_question_unless_it_is_made_again() {
    for is_renewed in [false, true] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
        scene.renew(8, 0, 2);
        // The proxy held this one back.
        scene.renew(40, 0, 0);
        if is_renewed {
            scene.write(41, 1, Write { edits: vec![put("services/a", "up", 0x88)], ..Write::default() });
        }
        scene.put(120, 1, "other", "1");
        scene.has(if is_renewed { &[] } else { &["lease-ran-out?"] });
    }
}

#[test]
fn a_registration_may_come_back_under_a_new_name() {
    for (key, expected) in [
        ("services/77", &[][..]),
        ("services/119", &[]),
        ("services/a-1", &[]),
        ("nodes/a", &["lease-ran-out?"]),
    ] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put(key, "up", LEASE)], ..Write::default() });
        scene.renew(8, 0, 2);
        scene.renew(40, 0, 0);
        scene.write(41, 1, Write { edits: vec![put("services/88", "up", 0x88)], ..Write::default() });
        scene.put(120, 1, "other", "1");
        scene.has(expected);
    }
}

#[test]
fn a_lease_that_is_given_up_or_granted_again_is_not_blamed() {
    let registered = || {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
        scene.renew(8, 0, 2);
        scene
    };
    // The application stops asking, and the stream stays open for other leases.
    let mut scene = registered();
    scene.put(120, 1, "other", "1");
    scene.has(&[]);

    let mut scene = registered();
    scene.renew(40, 0, 0);
    scene.grant(41, 2);
    scene.write(42, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
    for tenths in (50..130).step_by(8) {
        scene.renew(tenths, 0, 2);
    }
    scene.record.end = at(130);
    scene.has(&[]);
}

#[test]
fn a_lease_as_a_time_limit_may_run_out() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    scene.write(2, 1, Write { edits: vec![put("cache/a", "1", LEASE)], ..Write::default() });
    // Tests clean up like this.
    scene.call(110, 1, Request::Revoke { lease: LEASE }, Answer::default());
    scene.put(120, 1, "other", "1");
    scene.has(&[]);
}

#[test]
fn renewing_a_lease_that_has_ended_is_a_mistake() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
    scene.renew(8, 0, 2);
    for tenths in 40..46 {
        scene.renew(tenths, 0, 0);
    }
    scene.has(&["lease-ran-out"]);
}

#[test]
fn a_late_grant_does_not_excuse_an_unused_lease() {
    let mut scene = Scene::default();
    scene.grant(1, 2);
    scene.write(2, 1, Write { edits: vec![put("services/a", "up", LEASE)], ..Write::default() });
    scene.renew(8, 0, 2);
    scene.renew(40, 0, 0);
    for (tenths, lease) in [(41, 0x88), (195, 0x99)] {
        scene.call(tenths, 1, Request::Grant { ttl: 2 }, Answer { lease, ttl: 2, ..Answer::default() });
    }
    scene.put(200, 1, "other", "1");
    scene.record.end = at(200);
    scene.has(&["lease-ran-out?"]);
}

#[test]
fn a_process_that_turns_to_other_keys_after_the_expiry_may_be_draining() {
    for (key, expected) in [("work", "lease-ran-out"), ("draining", "lease-ran-out?")] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.attach(2, 1, "services/a", LEASE);
        scene.put(3, 1, "work", "1");
        scene.renew(30, 0, 0);
        scene.put(31, 1, key, "2");
        scene.list(40, "services/");
        scene.has(&[expected]);
    }
}

#[test]
fn every_key_of_a_lease_is_judged() {
    for other_keys in [0, 100, 20_000] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        (0..other_keys).for_each(|number| scene.attach(2, 1, &format!("metadata/{number}"), LEASE));
        scene.attach(2, 1, "services/web", LEASE);
        scene.renew(8, 0, 2);
        scene.renew(40, 0, 0);
        scene.list(150, "services/");
        scene.has(&["lease-ran-out"]);
    }
}
