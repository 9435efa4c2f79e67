//! A failed run: the line that is printed, and the file that is saved.
use super::{
    fingerprint::{fingerprint, shape},
    flags::RunFlags,
};
use crate::{
    plan::{Plan, token::Token},
    run::{self, Options, Outcome, RecordedRun, Verdict},
};
use detcd_runtime_sim::RecordedChoices;
use serde::{Deserialize, Serialize};
use std::{fmt, path::Path};

/// Kinds of failures, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Two runs of one seed differ.
    Differs,
    /// The simulator itself is wrong.
    Broken,
    /// A rule was broken.
    Fail,
    /// The linearizability of the history is undecided.
    Unknown,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Differs => "DIFFERS",
            Kind::Broken => "BROKEN",
            Kind::Fail => "FAIL",
            Kind::Unknown => "UNKNOWN",
        })
    }
}

/// A failure as it is saved. Unknown fields are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub token: String,
    /// The version and commit that found the failure. Empty in files of 0.1.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub build: String,
    pub kind: Kind,
    #[serde(rename = "judge")]
    pub checker: String,
    pub text: String,
    /// The length of the transcript when the violation was found.
    pub event: u64,
    pub digest: String,
    pub fingerprint: String,
    /// The text without the parts that differ between seeds.
    pub shape: String,
    #[serde(flatten)]
    pub flags: RunFlags,
    /// The command that replays the run.
    pub replay: String,
    /// The plan as text.
    #[serde(default)]
    pub plan: String,
    /// The run as data, which can be replayed after the meaning of the seed has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Box<SavedRun>>,
}

/// Maximum number of saved choices, about ten megabytes.
const CHOICES_MAX: usize = 1_000_000;

/// The plan and choices of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRun {
    pub plan: Plan,
    #[serde(rename = "tape")]
    pub choices: RecordedChoices,
}

impl SavedRun {
    /// The run of a token with branches. None if its seed is enough.
    pub fn branched(token: Token, options: Options) -> Option<Box<SavedRun>> {
        let plan = || run::plan(token.seed, options).branched(token.branches);
        let is_branched = !token.branches.is_empty();
        is_branched.then(|| Box::new(SavedRun { plan: plan(), choices: RecordedChoices::default() }))
    }
}

impl Failure {
    pub fn parse(json: &str) -> Result<Failure, String> {
        serde_json::from_str(json).map_err(|error| format!("no saved failure: {error}"))
    }

    pub fn of(outcome: &Outcome, options: Options, flags: &RunFlags) -> Option<Failure> {
        let (kind, checker, text) = match &outcome.verdict {
            Verdict::Clean => return None,
            Verdict::Fail { checker, text } => (Kind::Fail, checker.as_str(), text.as_str()),
            Verdict::Unknown(text) => (Kind::Unknown, "linearizability", text.as_str()),
            Verdict::Broken(text) => (Kind::Broken, "simulator", text.as_str()),
        };
        Some(Failure::new(outcome, options, flags, (kind, checker, text.to_string())))
    }

    /// Compares two runs of one seed.
    pub fn of_two(one: &Outcome, two: &Outcome, options: Options, flags: &RunFlags) -> Option<Failure> {
        let text = difference(one, two)?;
        Some(Failure::new(one, options, flags, (Kind::Differs, "determinism", text)))
    }

    fn new(
        outcome: &Outcome,
        options: Options,
        flags: &RunFlags,
        (kind, checker, text): (Kind, &str, String),
    ) -> Failure {
        let token = outcome.token(options).to_string();
        let shape = shape(&text);
        Failure {
            kind,
            checker: checker.to_string(),
            event: outcome.event,
            digest: outcome.digest.to_string(),
            fingerprint: fingerprint(checker, &shape),
            shape,
            flags: flags.clone(),
            replay: format!("{} replay {token}{}", flags.tool(), flags.arguments()),
            build: detcd_build_info::BUILD.to_owned(),
            plan: String::new(),
            run: None,
            token,
            text,
        }
    }

    pub fn with_run(self, plan: &Plan, ran: &RecordedRun) -> Failure {
        let run = ran.choices.clone().map(|choices| {
            // Without recorded choices, the replay draws them from the plan's seed.
            let choices = if choices.len() > CHOICES_MAX { RecordedChoices::default() } else { choices };
            Box::new(SavedRun { plan: plan.clone(), choices })
        });
        Failure { plan: plan.to_string(), run, ..self }
    }

    /// Sets the replay command to use `file`, in which this failure is saved.
    pub fn replayed_from(self, file: &Path) -> Failure {
        Failure { replay: format!("{} replay {}", self.flags.tool(), file.display()), ..self }
    }

    pub fn seed(&self) -> u64 {
        self.token.parse::<Token>().map_or(0, |token| token.seed)
    }
}

/// Prints one line, which ends with the command that replays the run.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { kind, checker, event, text, replay, .. } = self;
        let first = text.lines().next().unwrap_or_default();
        write!(f, "{kind} {checker} seed={:#x} event={event} ({first})  replay: {replay}", self.seed())
    }
}

/// Describes how two runs of one seed differ.
pub fn difference(one: &Outcome, two: &Outcome) -> Option<String> {
    if one.events != two.events {
        return Some(format!("{} events, then {}", one.events, two.events));
    }
    if one.digest != two.digest {
        return Some(format!("transcript {}, then {}", one.digest, two.digest));
    }
    if one.scenario_digest != two.scenario_digest {
        return Some("the transcripts of a scenario differ".to_string());
    }
    if let Some((what, n)) = one.counts.iter().find(|(what, n)| two.counts.get(*what) != Some(n)) {
        let then = two.counts.get(what).copied().unwrap_or_default();
        return Some(format!("{what}: {n} times, then {then}"));
    }
    if one.counts.len() != two.counts.len() {
        return Some("the second run counted what the first did not".to_string());
    }
    (one.verdict != two.verdict || one.acked != two.acked || one.event != two.event)
        .then(|| "the same transcript has two verdicts".to_string())
}
