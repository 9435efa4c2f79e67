//! Retries.

use super::scene::{Scene, lose};

#[test]
fn a_retry_that_undoes_an_update_of_another_process_is_a_mistake() {
    let cases: [(usize, bool, bool, &[&str]); 4] = [
        (2, true, false, &["doubled-write"]),
        (2, false, false, &["doubled-write?"]),
        (2, true, true, &[]),
        (1, true, false, &[]),
    ];
    for (other, is_update, is_retry_guarded, expected) in cases {
        let mut scene = Scene::default();
        let write = |is_guarded| if is_guarded { Scene::guarded } else { Scene::put };
        lose(scene.put(1, 1, "job", "new"));
        write(is_update)(&mut scene, 2, other, "job", "done");
        write(is_retry_guarded)(&mut scene, 3, 1, "job", "new");
        scene.has(expected);
    }
}

#[test]
fn the_same_value_of_another_process_is_not_overwritten() {
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "mode", "fast"));
    scene.put(2, 2, "mode", "fast");
    scene.put(3, 1, "mode", "fast");
    scene.has(&[]);
}

#[test]
fn a_put_may_be_repeated_if_nobody_wrote_in_between() {
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "order", "book"));
    scene.put(2, 1, "order", "book");
    scene.has(&[]);
}

#[test]
fn a_counter_that_is_increased_again_after_a_lost_answer_is_a_question() {
    for is_guarded in [false, true] {
        let mut scene = Scene::default();
        scene.put(1, 1, "count", "4");
        scene.get(1, 1, "count", "4");
        lose(scene.put(2, 1, "count", "5"));
        scene.get(3, 1, "count", "5");
        if is_guarded {
            scene.guarded(4, 1, "count", "6");
        } else {
            scene.put(4, 1, "count", "6");
        }
        scene.has(if is_guarded { &[] } else { &["doubled-write?"] });
    }
}

/// The application looks whether its write was applied, or repeats it, and goes on with the next number later.
#[test]
fn a_checked_or_repeated_write_is_not_blamed_for_the_next_one() {
    for is_repeated in [false, true] {
        let mut scene = Scene::default();
        scene.put(1, 1, "offset", "4");
        if is_repeated {
            scene.get(1, 1, "offset", "4");
        }
        lose(scene.put(2, 1, "offset", "5"));
        if is_repeated {
            scene.put(3, 1, "offset", "5");
        }
        scene.get(4, 1, "offset", "5");
        scene.put(5, 1, "offset", "6");
        scene.has(&[]);
    }
}

#[test]
fn an_item_that_is_stored_again_under_another_key_is_a_question() {
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "orders/17", "book"));
    scene.put(2, 1, "orders/18", "book");
    scene.has(&["doubled-write?"]);

    // The next customer wants the same.
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "orders/17", "book"));
    scene.get(2, 1, "orders/17", "book");
    scene.put(3, 1, "orders/18", "book");
    scene.has(&[]);

    // These values repeat anyway.
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "shards/1", "free"));
    for shard in ["shards/2", "shards/3", "shards/4"] {
        scene.put(2, 1, shard, "free");
    }
    scene.has(&[]);
}

#[test]
fn a_write_that_was_not_applied_may_be_repeated() {
    let mut scene = Scene::default();
    let refused = scene.put(1, 1, "order", "book");
    lose(refused);
    refused.answer = None;
    scene.put(2, 1, "order", "book");
    scene.has(&[]);
}

#[test]
fn an_at_least_once_producer_of_unique_items_is_only_asked() {
    let mut scene = Scene::default();
    for number in 0..5 {
        scene.put(number, 1, &format!("orders/{number}"), &format!("book {number}"));
    }
    lose(scene.put(6, 1, "orders/6", "pen"));
    scene.put(7, 1, "orders/7", "pen");
    scene.has(&["doubled-write?"]);
}

#[test]
fn unknown_requests_turn_a_mistake_into_a_question() {
    let mut scene = Scene::default();
    lose(scene.put(1, 1, "job", "new"));
    scene.guarded(2, 2, "job", "done");
    scene.put(3, 1, "job", "new");
    scene.record.clients[1].is_partly_unread = true;
    scene.has(&["doubled-write?"]);
}
