//! `etcdsim explain`: leads from a failure to its cause.
use super::{
    args,
    exit::{self, Error},
    subject::Subject,
};
use crate::{
    check::scenarios,
    report::explain::{Detail, explain},
    run::{
        self, Options, Verdict,
        recording::Recording,
        trials::{Target, Trials},
    },
};
use clap::Args;
use detcd_runtime_sim::{Event, transcript::line};
use std::{
    io::{IsTerminal, stderr},
    time::Duration,
};

/// Explain a failure: the verdict, the faults that it needs, and the events that led to it
///
/// Runs the failure again without some of its faults, clients and settings, to find which it needs. A run
/// counts as the same failure if the same checker blames the same member.
#[derive(Args)]
pub struct Explain {
    #[command(flatten)]
    subject: Subject,
    /// Maximum number of events in each list
    #[arg(long, value_name = "N", default_value = "10")]
    last: usize,
    /// How long to search for what the failure needs
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = args::duration)]
    budget: Duration,
    /// Maximum number of runs in the search; 0 for no search. If reached within --budget, the output is reproducible
    #[arg(long, value_name = "N", default_value = "1000")]
    runs: u64,
    /// Also show the plan, the parts that the failure does not need, and the checker's full report
    #[arg(long)]
    all: bool,
}

impl Explain {
    pub(super) fn run(&self) -> Result<u8, Error> {
        let case = self.subject.case()?;
        let options = Options { record: true, ..case.options };
        let ran = run::run_plan_with(case.plan.clone(), options, case.choices.clone());
        let outcome = ran.outcome;
        if !matches!(outcome.verdict, Verdict::Fail { .. }) && options.lone_property().is_none() {
            println!("{}", case.plan);
        }
        match (&outcome.verdict, &outcome.recording) {
            (Verdict::Fail { checker, .. }, Some(recording)) if scenarios::named(checker).is_none() => {
                let target = Target::of(&case.plan, recording);
                let mut trials = Trials::new(target, case.options, case.choices, self.budget, self.runs);
                let detail = Detail { events: self.last, everything: self.all };
                let is_terminal = stderr().is_terminal();
                if is_terminal {
                    eprint!("searching for the faults that the failure needs, up to {:?} …", self.budget);
                }
                let explanation = explain(&case.plan, recording, &mut trials, detail);
                if is_terminal {
                    eprint!("\r\x1b[K");
                }
                print!("{explanation}");
            }
            (Verdict::Clean, _) => println!("No checker found a violation."),
            (Verdict::Unknown(why), _) => println!("Undecided: {why}"),
            (Verdict::Broken(why), _) => println!("The simulator broke: {why}"),
            (Verdict::Fail { checker, text }, recording) => {
                println!("FAIL {checker}: {text}");
                scenarios::named(checker).inspect(|property| println!("  Rule:   {}", property.rule));
                recording.iter().for_each(|recording| self.show_last_steps(recording));
            }
        }
        if let Some(diverged) = ran.diverged {
            println!("\nThe replay differs from the recording: {diverged}");
        }
        Ok(exit::of_verdict(&outcome.verdict))
    }

    /// A property test has no plan to reduce.
    fn show_last_steps(&self, recording: &Recording) {
        let steps = recording
            .events
            .iter()
            .filter(|kept| matches!(kept.event, Event::Harness { .. } | Event::Note { .. }));
        let last = Vec::from_iter(steps.rev().take(self.last));
        if !last.is_empty() {
            println!("\nThe last faults and log lines");
        }
        last.iter().rev().for_each(|kept| println!("{}", line(kept.at, &kept.event)));
    }
}
