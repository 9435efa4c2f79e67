//! The verdict on a run.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Clean,
    /// A rule was broken.
    Fail { checker: String, text: String },
    /// The search for a linearization ran out of budget.
    Unknown(String),
    /// The simulator itself is wrong.
    Broken(String),
}

/// Rules that others build on, the most basic first. A broken log explains a wrong state, which explains a wrong
/// response, which explains a wrong archive or a slow cluster.
const BASIC_RULES: &[&str] = &[
    "panic",
    "wire",
    "vote-durable",
    "acknowledgement-durable",
    "hard-state",
    "raft-spec",
    "one-leader-per-term",
    "committed-durable",
    "committed-stays",
    "same-entry",
    "read-index",
    "recovery",
    "state-of-log",
    "same-state",
    "equal-state",
    "reference-model",
    "acknowledged",
    "linearizability",
    "watch",
];

/// The rank of a checker; lower is more basic.
pub fn depth(checker: &str) -> usize {
    BASIC_RULES.iter().position(|rule| *rule == checker).unwrap_or(BASIC_RULES.len())
}
