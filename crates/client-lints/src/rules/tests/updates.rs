//! Values that are read, changed and put.

use super::scene::{Scene, at};
use crate::record::Delivered;

/// Client `slow` reads `base`, client 2 updates the key to each of `theirs`, and then `slow` puts `mine`.
fn race(slow: usize, base: &str, theirs: &[&str], mine: &str) -> Scene {
    let mut scene = Scene::default();
    scene.put(0, 0, "key", base);
    scene.get(1, slow, "key", base);
    scene.record.calls.last_mut().unwrap().told = Some((at(19), Delivered::Answer));
    let mut last = base;
    for (tenths, value) in (2..).step_by(2).zip(theirs) {
        scene.get(tenths, 2, "key", last);
        scene.put(tenths + 1, 2, "key", value);
        last = value;
    }
    scene.put(20, slow, "key", mine);
    scene
}

#[test]
fn a_counter_that_goes_back_has_lost_updates_also_among_threads() {
    for slow in [1, 2] {
        race(slow, "4", &["5", "6", "7"], "5").has(&["lost-update"]);
        race(slow, r#"{"left":9}"#, &[r#"{"left":8}"#, r#"{"left":7}"#], r#"{"left":8}"#)
            .has(&["lost-update"]);
    }
}

#[test]
fn an_edit_that_undoes_another_is_a_mistake() {
    race(1, "a", &["a,b"], "a,c").has(&["lost-update"]);
}

#[test]
fn the_last_writer_may_be_meant_to_win() {
    race(1, "idle", &["busy"], "done").has(&["lost-update?"]);
    race(1, "100", &["93", "120"], "104").has(&["lost-update?"]);
    race(1, "stale", &["fresh"], "fresh").has(&[]);
}

#[test]
fn a_comparison_is_never_blamed() {
    let mut scene = race(1, "4", &["5", "6", "7"], "5");
    scene.record.calls.pop();
    scene.guarded(20, 1, "key", "5");
    scene.has(&[]);
}

#[test]
fn one_thread_may_reset_its_counter_or_vary_a_document() {
    let mut scene = Scene::default();
    scene.put(0, 1, "n", "0");
    scene.get(1, 1, "n", "0");
    for number in 0..4 {
        scene.get(2 + 2 * number, 1, "n", &number.to_string());
        scene.put(3 + 2 * number, 1, "n", &(number + 1).to_string());
    }
    scene.put(20, 1, "n", "1");
    scene.put(21, 1, "list", "a");
    scene.get(22, 1, "list", "a");
    scene.get(23, 1, "list", "a");
    scene.put(24, 1, "list", "a,b");
    scene.put(25, 1, "list", "a,c");
    scene.has(&[]);
}
