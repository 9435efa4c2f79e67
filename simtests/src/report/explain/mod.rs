//! Explains a failure, so that its first lines lead to the cause: the verdict, the steps to it, the faults that it needs,
//! and what else happened to the members, terms, keys, revisions and leases that the verdict names.
mod calls;
mod causes;
mod clue;
mod events;
mod last;
mod leases;
mod named;
mod needed;
mod phrases;
mod reads;
mod rules;
mod sentence;
mod text;
mod topics;
mod traffic;
mod users;
mod words;

pub(crate) use phrases::count;
pub use text::Detail;
pub(super) use words::recorded as describe_triggered;

use crate::{
    plan::Plan,
    run::{recording::Recording, trials::Trials},
};
use named::Named;
use needed::Relevance;
use text::Explanation;

/// Explains the failure of `plan`, which `recording` shows. `trials` limits the search for the parts that it needs.
pub fn explain<'a>(
    plan: &'a Plan,
    recording: &'a Recording,
    trials: &mut Trials,
    detail: Detail,
) -> Explanation<'a> {
    let needed = (!trials.is_over()).then(|| needed::search(plan, recording.verdict.at, trials));
    let relevance = Relevance::of(plan, recording, needed.as_ref());
    let events = events::events(recording, &Named::by(recording), &relevance);
    let (steps, others) = clue::split(events, detail.events);
    Explanation { plan, recording, needed, steps, others, detail }
}

/// The verdict in a sentence, and the steps that led to it, each with its time. Runs nothing.
pub fn summarize(recording: &Recording) -> (String, Vec<(u64, String)>) {
    if recording.verdict.checker.is_empty() {
        return (String::new(), Vec::new());
    }
    let events = events::events(recording, &Named::by(recording), &Relevance::default());
    let (steps, _) = clue::split(events, SUMMARY_STEPS);
    (sentence::sentence(recording), steps.into_iter().map(|clue| (clue.at, clue.text)).collect())
}

const SUMMARY_STEPS: usize = 12;

#[cfg(test)]
mod samples;
