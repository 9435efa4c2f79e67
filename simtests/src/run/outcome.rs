//! The outcome of a run.
use super::{options::Options, recording::Recording};
use crate::{
    check::checkers::{Expected, Work},
    check::verdict::Verdict,
    plan::{branch::Branches, token::Token},
};
use detcd_jepsen_like::check::Stats;
use detcd_runtime_sim::Digest;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub seed: u64,
    /// Members of the cluster at the beginning.
    pub members: usize,
    pub verdict: Verdict,
    /// Identifies the transcript. The same seed gives the same digest in every process.
    pub digest: Digest,
    /// Identifies the transcripts of the scenarios that followed the run.
    pub scenario_digest: Digest,
    pub events: u64,
    /// The length of the transcript when the first violation was reported; `events` if there was none.
    pub event: u64,
    pub simulated_ns: u64,
    /// How often each fault, moment or probe was seen.
    pub counts: BTreeMap<&'static str, u64>,
    pub stats: Stats,
    /// How much each checker had to check.
    pub work: Work,
    /// Which checkers the plan gives work to.
    pub expected: Expected,
    /// Requests that succeeded.
    pub acked: u64,
    /// CPU time of running and checking. The only field that differs between runs of one seed.
    pub cpu_ns: u64,
    /// Simulated time of the first violation that was reported during the run.
    pub failed_ns: Option<u64>,
    /// The transcript's text, with `Options::trace`.
    pub text: Option<String>,
    /// Everything that happened, with `Options::record`; it lacks the command that replays it.
    pub recording: Option<Box<Recording>>,
    /// The points at which the run branched off its seed's plain run.
    pub branches: Branches,
}

impl Outcome {
    /// The token that repeats this run.
    pub fn token(&self, options: Options) -> Token {
        Token { branches: self.branches, ..options.token(self.seed) }
    }

    /// Whether the run is clean, but some checker had almost none of the work that the plan intended.
    pub fn is_vacuous(&self) -> bool {
        !self.idle().is_empty()
    }

    /// The checkers that a clean run left without work.
    pub fn idle(&self) -> Vec<&'static str> {
        if self.verdict == Verdict::Clean { self.work.idle(&self.expected) } else { Vec::new() }
    }
}
