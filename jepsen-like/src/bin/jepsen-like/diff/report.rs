//! The output of `diff`: counts by method, and each new mismatch with the steps that lead to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::known_differences::KNOWN;
use super::mismatch::Mismatch;
use super::step::Step;
use crate::etcd::Release;

/// The maximum number of steps that a report shows; earlier ones are left out.
const STEPS_MAX: usize = 40;
/// The maximum number of messages shown per response, not counting the last message.
const MESSAGES_MAX: usize = 6;

/// The result of one step, after known differences have been looked up.
pub enum StepResult {
    Same,
    /// All differences are known; these are their names.
    Known(Vec<&'static str>),
    Unimplemented,
    Different,
}

/// The results of all rounds.
#[derive(Default)]
pub struct Findings {
    pub summary: Summary,
    /// In how many rounds each kind of mismatch occurred, by fingerprint.
    pub kinds: BTreeMap<String, u64>,
}

/// Calls to one method, by result.
#[derive(Clone, Copy, Default)]
struct Row {
    same: u64,
    known: u64,
    unimplemented: u64,
    different: u64,
}

#[derive(Default)]
pub struct Summary {
    rows: BTreeMap<&'static str, Row>,
    known: BTreeMap<&'static str, u64>,
    calls: u64,
}

impl Summary {
    pub fn calls(&self) -> u64 {
        self.calls
    }

    pub fn add(&mut self, step: &Step, result: &StepResult) {
        if !step.is_call() {
            return;
        }
        self.calls += 1;
        let row = self.rows.entry(step.path()).or_default();
        match result {
            StepResult::Same => row.same += 1,
            StepResult::Unimplemented => row.unimplemented += 1,
            StepResult::Different => row.different += 1,
            StepResult::Known(names) => {
                row.known += 1;
                for name in names.iter().copied().collect::<BTreeSet<_>>() {
                    *self.known.entry(name).or_default() += 1;
                }
            }
        }
    }

    /// The table of all calls. `release` is the older release of the two servers.
    pub fn text(&self, kinds: &BTreeMap<String, u64>, release: Release, took: Duration) -> String {
        let mut lines = vec![format!(
            "{:44} {:>9} {:>9} {:>13} {:>9}",
            "METHOD", "SAME", "KNOWN", "UNIMPLEMENTED", "DIFFERENT"
        )];
        for (path, Row { same, known, unimplemented, different }) in &self.rows {
            let path = path.trim_start_matches('/');
            lines.push(format!("{path:44} {same:>9} {known:>9} {unimplemented:>13} {different:>9}"));
        }
        lines.push(String::new());
        for entry in KNOWN {
            if let Some(count) = self.known.get(entry.name) {
                lines.push(format!("known difference, {count} times: {}: {}", entry.name, entry.reason));
            }
        }
        let unused: Vec<&str> = KNOWN
            .iter()
            .filter(|entry| entry.concerns(release) && !self.known.contains_key(entry.name))
            .map(|entry| entry.name)
            .collect();
        if !unused.is_empty() {
            lines.push(format!("known differences that did not occur: {}", unused.join(", ")));
        }
        for (kind, times) in kinds {
            lines.push(format!("different in {times} rounds: {kind}"));
        }
        let all = |count: fn(&Row) -> u64| self.rows.values().map(count).sum::<u64>();
        let rate = self.calls as f64 / took.as_secs_f64().max(0.001);
        lines.push(format!(
            "{} calls in {:.0} s ({rate:.0} a second): {} the same, {} known differences, {} unimplemented, {} different",
            self.calls,
            took.as_secs_f64(),
            all(|row| row.same),
            all(|row| row.known),
            all(|row| row.unimplemented),
            all(|row| row.different)
        ));
        lines.join("\n") + "\n"
    }
}

/// A mismatch with the steps that lead to it.
pub fn mismatch(seed: u64, at: usize, steps: &[String], mismatch: &Mismatch) -> String {
    let mut text = format!("DIFFERENT: seed {seed}, step {at}: {}\n", mismatch.fingerprint());
    let hidden = steps.len().saturating_sub(STEPS_MAX);
    if hidden > 0 {
        text += &format!("  … {hidden} earlier steps; a longer --shrink removes more of them\n");
    }
    for (number, line) in steps.iter().enumerate().skip(hidden) {
        text += &format!("  {:2}. {line}\n", number + 1);
    }
    text + &answers(mismatch)
}

/// Both responses, and the fields that differ.
fn answers(mismatch: &Mismatch) -> String {
    let mut text = String::new();
    for (name, answer) in ["a", "b"].iter().zip(&mismatch.answers) {
        let answer = answer.text();
        let last = answer.lines().count().saturating_sub(1);
        for (at, line) in answer.lines().enumerate().filter(|(at, _)| *at < MESSAGES_MAX || *at == last) {
            let hidden = if at > MESSAGES_MAX {
                format!("… {} more … ", at - MESSAGES_MAX)
            } else {
                String::new()
            };
            text += &format!("  {name}: {hidden}{line}\n");
        }
    }
    let side = |value: &Option<String>| value.clone().unwrap_or_else(|| "(nothing)".to_owned());
    for difference in mismatch.differences.iter().take(20) {
        text += &format!("  ≠ {}: a {}, b {}\n", difference.path, side(&difference.a), side(&difference.b));
    }
    for exit in &mismatch.exits {
        text += &format!("  {exit}\n");
    }
    text
}
