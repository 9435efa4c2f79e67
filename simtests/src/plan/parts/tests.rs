use super::*;
use crate::{plan::profile::Profile, run::Options};

fn plans() -> impl Iterator<Item = Plan> {
    [Profile::Swarm, Profile::Members, Profile::Auth].into_iter().flat_map(|profile| {
        (0..30).map(move |seed| crate::run::plan(seed, Options { profile, ..Options::default() }))
    })
}

#[test]
fn each_part_can_be_left_out_alone() {
    for plan in plans() {
        let all = parts(&plan);
        assert_eq!(without(&plan, &[]), plan);
        for &part in &all {
            let reduced = without(&plan, &[part]);
            assert_ne!(reduced, plan, "{part:?} changes nothing");
            assert_eq!(parts(&reduced).len(), all.len() - 1, "{part:?} takes others with it");
        }
        let bare = without(&plan, &all);
        assert_eq!((parts(&bare), bare.check()), (Vec::new(), Ok(())));
    }
}

#[test]
fn what_is_left_is_what_the_failure_needs() {
    let needed = [3, 17, 18, 39];
    let mut tried = 0;
    let left = reduce((0..40).collect(), |rest: &[i32]| {
        tried += 1;
        needed.iter().all(|item| rest.contains(item))
    });
    assert_eq!(left, needed);
    assert!(tried < 60, "{tried} tries for 40 items");
    assert!(reduce((0..40).collect(), |_: &[i32]| true).is_empty());
    assert_eq!(reduce(vec![1, 2], |_: &[i32]| false), [1, 2]);
    assert!(reduce(Vec::<i32>::new(), |_| true).is_empty());
}

#[test]
fn an_item_that_could_not_go_before_another_is_tried_again() {
    // `b` can go only after `a`.
    let left = reduce(vec!['a', 'x', 'b', 'y'], |rest| {
        let has = |item| rest.contains(&item);
        has('x') && has('y') && (has('b') || !has('a'))
    });
    assert_eq!(left, ['x', 'y']);
}
