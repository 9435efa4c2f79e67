//! Lists and watches. Client 1 watches.

use super::scene::{LEASE, Scene, at, bytes, lose};
use crate::record::{Delivered, Span, WatchEnd};

/// A list at revision 1, a change, and a watch from `start`.
fn listed(start: i64) -> Scene {
    let mut scene = Scene::default();
    scene.put(1, 0, "config/a", "1");
    scene.list(2, "config/");
    scene.put(3, 0, "config/b", "1");
    scene.watch(4, start);
    scene
}

#[test]
fn a_watch_from_now_after_a_list_is_a_mistake() {
    listed(0).has(&["missed-events"]);
    listed(3).has(&["missed-events"]);
    listed(2).has(&[]);
}

#[test]
fn a_prompt_read_polling_or_a_short_watch_make_up_for_a_gap() {
    let cases: [(&[u64], &[&str]); 3] = [(&[5], &[]), (&[80, 160], &[]), (&[160], &["missed-events"])];
    for (reads, expected) in cases {
        let mut scene = listed(0);
        reads.iter().for_each(|tenths| scene.list(*tenths, "config/"));
        scene.has(expected);
    }
    let mut scene = listed(0);
    scene.record.watches[0].end = Some((at(6), WatchEnd::Closed));
    scene.has(&[]);
}

#[test]
fn a_skipped_value_that_is_replaced_soon_is_a_question() {
    let mut scene = listed(0);
    scene.put(5, 0, "config/b", "2");
    scene.has(&["missed-events?"]);
}

#[test]
fn a_skipped_put_of_the_listed_value_is_a_question() {
    let mut scene = Scene::default();
    scene.put(1, 0, "config/a", "1");
    scene.list(2, "config/");
    scene.put(3, 0, "config/a", "1");
    scene.watch(4, 0);
    scene.has(&["missed-events?"]);
}

#[test]
fn a_process_knows_its_own_writes_unless_another_thread_makes_them() {
    let cases: [(u64, u64, &[&str]); 3] = [(1, 5, &[]), (3, 0, &[]), (3, 5, &["missed-events"])];
    for (before, after, expected) in cases {
        let mut scene = Scene::default();
        scene.list(1, "config/");
        for number in 0..before + after {
            scene.put(2 + number, 1, &format!("config/{number}"), &number.to_string());
            if number + 1 == before {
                scene.watch(2 + number, 0);
            }
        }
        scene.has(expected);
    }
}

/// A watch that ends after revision 1, and misses revision 2.
fn ended(end: WatchEnd, has_listed: bool) -> Scene {
    let mut scene = Scene::default();
    scene.put(1, 0, "config/a", "1");
    if has_listed {
        scene.list(1, "config/");
    }
    scene.watch(2, 0).end = Some((at(4), end));
    scene.put(5, 0, "config/b", "1");
    scene
}

#[test]
fn a_watch_must_go_on_from_its_last_revision_if_the_process_has_listed() {
    let cases: [(i64, bool, &[&str]); 3] =
        [(2, true, &[]), (0, true, &["missed-events"]), (0, false, &["missed-events?"])];
    for (start, has_listed, expected) in cases {
        let mut scene = ended(WatchEnd::Broken("connection reset".to_owned()), has_listed);
        scene.watch(6, start);
        scene.has(expected);
    }
}

/// A fault delays the answer to the list, for which the next watch waits.
#[test]
fn a_list_after_a_compaction_counts_even_if_it_is_late() {
    let mut scene = ended(WatchEnd::Compacted(2), true);
    scene.list(40, "config/");
    scene.record.calls.last_mut().unwrap().told = Some((at(63), Delivered::Answer));
    scene.watch(64, 3);
    scene.has(&[]);
}

#[test]
fn a_watch_that_the_application_ended_misses_nothing() {
    let mut scene = ended(WatchEnd::Closed, true);
    scene.has(&[]);
    scene.watch(6, 0);
    scene.has(&[]);
}

#[test]
fn a_broken_watch_without_a_successor_is_a_question_while_the_process_stays() {
    let mut scene = ended(WatchEnd::Compacted(2), false);
    scene.has(&["missed-events?"]);
    scene.record.close(1, at(14), false);
    scene.has(&[]);
}

#[test]
fn a_watch_that_breaks_early_does_not_hide_the_gap_before_it() {
    let mut scene = listed(0);
    scene.record.watches[0].end = Some((at(6), WatchEnd::Compacted(2)));
    scene.has(&["missed-events"]);
}

#[test]
fn a_stale_copy_is_a_question_if_the_process_gets_no_responses() {
    for (told, expected) in [(Some((at(11), 2)), "missed-events"), (None, "missed-events?")] {
        let mut scene = listed(2);
        scene.record.watches[0].end = Some((at(10), WatchEnd::Compacted(2)));
        scene.renew(11, 0, 2);
        scene.record.renewals[0].told = told;
        scene.has(&[expected]);
    }
}

#[test]
fn a_range_delete_and_a_revocation_are_events() {
    for lease in [0, LEASE] {
        let mut scene = Scene::default();
        scene.attach(1, 0, "config/a", lease);
        scene.list(2, "config/");
        if lease == 0 {
            scene.clear(3, 0, "config/")
        } else {
            scene.revoke(3, 0)
        }
        scene.watch(4, 0);
        scene.has(&["missed-events"]);
    }
}

#[test]
fn a_key_that_comes_and_goes_unseen_leaves_the_copy_correct() {
    for is_reopened in [false, true] {
        let mut scene = ended(WatchEnd::Compacted(2), true);
        scene.clear(6, 0, "config/b");
        if is_reopened {
            scene.watch(7, 0);
        }
        scene.has(&["missed-events?"]);
    }
}

#[test]
fn a_process_that_never_reconnects_is_judged_until_it_exits() {
    for (exit, expected) in [(15, &[][..]), (150, &["missed-events"])] {
        let mut scene = listed(2);
        scene.record.close(1, at(10), true);
        scene.record.clients[1].alive_until = at(exit);
        scene.has(expected);
    }
}

#[test]
fn an_expiry_after_the_end_of_a_watch_leaves_the_copy_stale() {
    let cases: [(u64, Option<usize>, &[&str]); 4] = [
        (10, Some(2), &["missed-events"]),
        (10, None, &["missed-events?"]),
        (10, Some(1), &[]),
        (30, Some(2), &[]),
    ];
    for (broken, reader, expected) in cases {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.attach(2, 0, "config/a", LEASE);
        scene.list(3, "config/");
        scene.watch(4, 2).end = Some((at(broken), WatchEnd::Compacted(1)));
        if let Some(reader) = reader {
            scene.list(40, "config/");
            scene.record.calls.last_mut().unwrap().client = reader;
        }
        scene.has(expected);
    }
}

#[test]
fn a_process_that_reads_instead_or_disconnects_is_only_asked() {
    let reactions: [fn(&mut Scene); 3] = [
        |scene| scene.get(100, 1, "config/a", "1"),
        |scene| scene.list(6, "config/"),
        |scene| scene.record.close(1, at(6), false),
    ];
    for react in reactions {
        let mut scene = ended(WatchEnd::Compacted(2), true);
        scene.record.clients[1].alive_until = at(200);
        react(&mut scene);
        scene.put(101, 0, "config/c", "1");
        scene.has(&["missed-events?"]);
    }
}

#[test]
fn a_failed_list_that_is_never_retried_makes_up_for_nothing() {
    let mut scene = ended(WatchEnd::Compacted(2), true);
    scene.list(6, "config/");
    lose(scene.record.calls.last_mut().unwrap());
    scene.has(&["missed-events?"]);
}

#[test]
fn asking_for_a_compacted_revision_again_is_no_recovery() {
    let mut scene = ended(WatchEnd::Compacted(3), true);
    for tenths in 6..200 {
        scene.watch(tenths, 2).end = (tenths < 199).then_some((at(tenths), WatchEnd::Compacted(3)));
    }
    scene.has(&["missed-events"]);
}

#[test]
fn an_expiry_between_a_list_and_its_watch_is_a_question() {
    for (start, expected) in [(2, &[][..]), (3, &["missed-events?"])] {
        let mut scene = Scene::default();
        scene.grant(1, 2);
        scene.attach(2, 0, "config/a", LEASE);
        scene.list(3, "config/");
        scene.watch(30, start);
        scene.list(190, "config/");
        scene.has(expected);
    }
}

#[test]
fn a_dead_watch_of_a_leaders_address_is_a_question() {
    let mut scene = ended(WatchEnd::Compacted(2), false);
    scene.record.watches[0].span = Span::of(&bytes("leader"));
    scene.attach(6, 0, "leader", LEASE);
    scene.has(&["missed-events?"]);
}
