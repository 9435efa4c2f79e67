//! The exit codes that all commands share.
use crate::{report::Summary, run::Verdict};

pub const CLEAN: u8 = 0;
/// A rule was broken, or an expected fault never happened.
pub const VIOLATION: u8 = 1;
/// The linearizability of a history is undecided, or the usage is wrong.
pub const UNKNOWN: u8 = 2;
/// The simulator itself is wrong, or a replay differs.
pub const BROKEN: u8 = 3;
/// A shell's exit code for SIGINT.
pub const INTERRUPTED: u8 = 130;
/// A shell's exit code for SIGPIPE.
pub const CLOSED_PIPE: i32 = 141;

/// Why a command failed, and the exit code for it.
#[derive(Debug)]
pub struct Error {
    pub code: u8,
    pub text: String,
}

impl Error {
    pub fn broken(text: impl Into<String>) -> Error {
        Error { code: BROKEN, text: text.into() }
    }
}

/// A bare message is a usage error.
impl From<String> for Error {
    fn from(text: String) -> Error {
        Error { code: UNKNOWN, text }
    }
}

pub fn of_verdict(verdict: &Verdict) -> u8 {
    match verdict {
        Verdict::Clean => CLEAN,
        Verdict::Fail { .. } => VIOLATION,
        Verdict::Unknown(_) => UNKNOWN,
        Verdict::Broken(_) => BROKEN,
    }
}

pub fn of_summary(summary: &Summary) -> u8 {
    if summary.interrupted {
        INTERRUPTED
    } else if summary.broken + summary.differing > 0 {
        BROKEN
    } else if summary.failed > 0 {
        VIOLATION
    } else if summary.unknown > 0 {
        UNKNOWN
    } else {
        CLEAN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        report::{Failure, RunFlags},
        run::{Options, Outcome},
    };
    use detcd_runtime_sim::Digest;

    fn outcome(verdict: Verdict, digest: u128) -> Outcome {
        Outcome {
            seed: 7,
            members: 3,
            verdict,
            digest: Digest(digest),
            events: 10,
            event: 4,
            counts: [("crash", 2)].into(),
            ..Outcome::default()
        }
    }

    #[test]
    fn the_worst_finding_decides_the_exit_code() {
        let fail = Verdict::Fail { checker: "log".into(), text: "m1 lost 3".into() };
        let (unknown, broken) = (Verdict::Unknown("tangled".into()), Verdict::Broken("oops".into()));
        let mut summary = Summary::default();
        for (verdict, code) in [(Verdict::Clean, 0), (unknown, 2), (fail, 1), (broken, 3)] {
            let outcome = outcome(verdict, 1);
            summary.add(&outcome);
            if let Some(failure) = Failure::of(&outcome, Options::default(), &RunFlags::default()) {
                summary.add_failure(&failure);
            }
            assert_eq!(of_summary(&summary), code);
        }
        assert_eq!((summary.clean(), summary.failures.len()), (1, 3));
        summary.interrupted = true;
        assert_eq!(of_summary(&summary), INTERRUPTED);
    }

    #[test]
    fn a_seed_that_differs_between_two_runs_is_reported_as_broken() {
        let of_two = |one: &Outcome, two: &Outcome| {
            Failure::of_two(one, two, Options::default(), &RunFlags::default())
        };
        let one = outcome(Verdict::Clean, 1);
        assert_eq!(of_two(&one, &one), None);
        let mut others = vec![outcome(Verdict::Clean, 2), outcome(Verdict::Unknown(String::new()), 1)];
        for counts in [vec![("crash", 3)], vec![("crash", 2), ("pause", 1)], vec![]] {
            others.push(Outcome { counts: counts.into_iter().collect(), ..one.clone() });
        }
        others.push(Outcome { events: 11, ..one.clone() });
        for other in others {
            let failure = of_two(&one, &other).expect("it differs");
            let line = failure.to_string();
            assert!(line.starts_with("DIFFERS determinism seed=0x7 event=4 ("), "{line}");
            let mut summary = Summary::default();
            summary.add(&one);
            summary.add_failure(&failure);
            assert_eq!((summary.differing, of_summary(&summary)), (1, BROKEN));
        }
    }
}
