//! Clues: events that help to explain a failure. Each has a weight, and the heaviest are shown.
use std::collections::{BTreeMap, BTreeSet};

/// An event as a line of text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clue {
    pub at: u64,
    pub weight: u32,
    pub text: String,
}

/// The weight of the step that went wrong, where it is known. It is shown with the verdict.
pub const ROOT: u32 = 30;
/// From this weight on, a clue belongs to the violation itself.
pub const PROOF: u32 = 20;
/// The weight of a leader change or a fault. Between the proofs, it is shown with them.
pub const LINK: u32 = 10;
/// The weight of the grant of a lease that breaks a rule.
pub const ORIGIN: u32 = PROOF - 1;
/// The weight of an event that this kind of violation depends on. The steps begin with the first of these.
pub const CAUSE: u32 = ORIGIN - 1;
/// The weight of a fault that the failure needs. It does not displace a cause.
pub const NEEDED: u32 = 15;
/// The weight of a fault that the failure may need.
pub const PERHAPS_NEEDED: u32 = 6;

/// Splits the clues into the steps to the violation (proofs, causes, needed faults and the links between them) and the
/// rest. Each list keeps its `count` heaviest clues, in time order.
pub fn split(clues: Vec<Clue>, count: usize) -> (Vec<Clue>, Vec<Clue>) {
    let first = clues.iter().find(|clue| clue.weight >= CAUSE).map_or(u64::MAX, |clue| clue.at);
    let last = clues.iter().rfind(|clue| clue.weight >= CAUSE).map_or(0, |clue| clue.at);
    let is_link = |clue: &Clue| clue.weight >= LINK && (first..=last).contains(&clue.at);
    let (steps, others) = clues.into_iter().partition(|clue| clue.weight >= NEEDED || is_link(clue));
    (heaviest(merged(steps), count), heaviest(merged(others), count))
}

/// Merges repeated clues into one clue with a count. Proofs are not merged, since their order matters.
fn merged(clues: Vec<Clue>) -> Vec<Clue> {
    let mut times: BTreeMap<String, usize> = BTreeMap::new();
    for clue in &clues {
        *times.entry(clue.text.clone()).or_default() += 1;
    }
    let merge = |mut clue: Clue| {
        if clue.weight >= PROOF {
            return Some(clue);
        }
        let times = std::mem::take(times.get_mut(&clue.text)?);
        if times > 1 {
            clue.text = format!("{} ({times} times)", clue.text);
        }
        (times > 0).then_some(clue)
    };
    clues.into_iter().filter_map(merge).collect()
}

/// Keeps the `count` heaviest clues. At equal weight the later ones win: they are nearer to the violation.
pub(super) fn heaviest(clues: Vec<Clue>, count: usize) -> Vec<Clue> {
    let mut order: Vec<usize> = (0..clues.len()).collect();
    order.sort_by_key(|&i| std::cmp::Reverse((clues[i].weight, clues[i].at)));
    let kept: BTreeSet<usize> = order.into_iter().take(count).collect();
    let kept = clues.into_iter().enumerate().filter(|(i, _)| kept.contains(i));
    kept.map(|(_, clue)| clue).collect()
}
