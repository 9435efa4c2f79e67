//! `etcdsim replay`: repeats one run.
use super::{
    exit::{self, BROKEN, Error},
    recording::{self, ReplayOptions},
    subject::{Case, Subject, case},
};
use crate::{
    recordings::{self, Stop},
    report::{Failure, Outputs, RunFlags},
    run::{self, Choices, Options, Outcome, Verdict},
};
use clap::Args;
use detcd_core::SeededBugs;
use std::path::{Path, PathBuf};

/// Run one seed again and show what happened
#[derive(Args)]
#[command(after_long_help = EXAMPLES)]
pub struct Replay {
    #[command(flatten)]
    subject: Subject,
    /// Recordings of other members of the same cluster, compared with the first
    #[arg(value_name = "DIR")]
    others: Vec<PathBuf>,
    /// Print every event
    #[arg(long)]
    trace: bool,
    /// With --trace, stop at this event
    #[arg(long, value_name = "EVENT", requires = "trace")]
    until: Option<usize>,
    /// Stop a member's recording after this turn, or at this log timestamp, and show state, log and messages
    #[arg(long, value_name = "TURN|TIME", value_parser = recording::stop)]
    at: Option<Stop>,
    #[command(flatten)]
    outputs: Outputs,
}

const EXAMPLES: &str = "\
Examples:
  cargo etcdsim replay 9c1f-all-m16                          its plan, what it did, its verdict
  cargo etcdsim replay 9c1f-all-m16 --trace                  and every event, one per line
  cargo etcdsim replay 9c1f-all-m16 --html run.html          as an HTML page
  cargo etcdsim replay found/failures/9c1f-all-m16-….json    must reproduce the saved failure, to the event
  cargo etcdsim replay 0x9c1f --profile quick               a seed of the current version
  cargo etcdsim replay /var/lib/etcd-recording              a member that ran with `etcd --record`
  cargo etcdsim replay DIR --at 2026-01-31T03:04:05Z        its state, log and messages at that time
  cargo etcdsim replay DIR1 DIR2 DIR3                       several members, checked against each other

A token is seed, profile, engine and version: 9c1f-all-m16 is seed 0x9c1f of the profile all in the member simulation
(m; r is the replica simulation, q the member simulation of an etcdsim from `cargo install`), in version 16 of the steps
that draw plans. A token keeps its plan when later versions are added. A file holds the plan and its random choices, and is replayed from them.
9c1f-all-m16@812345.5f is a branch, as `run --explore` makes them: it forks from that run after 812,345 microseconds.

A directory holds a member's recording. This version's core replays it, and must make the same decisions as the recorded \
core. --trace, --html and --export work as for a run; a page has the last 20,000 events.

Exit codes: 0 clean, 1 a violation, 2 undecided or usage error, 3 a simulator bug, a \
version mismatch, or a run that diverges from the file.";

impl Replay {
    pub(super) fn run(&self) -> Result<u8, Error> {
        if !self.others.is_empty() || recordings::is_recording(Path::new(&self.subject.what)) {
            let mut paths = vec![PathBuf::from(&self.subject.what)];
            paths.extend(self.others.iter().cloned());
            let stop = self.at.unwrap_or_default();
            let trace = if self.trace { self.until.unwrap_or(usize::MAX) } else { 0 };
            return recording::replay(&ReplayOptions { paths, stop, trace, outputs: &self.outputs });
        }
        if self.at.is_some() {
            return Err("--at stops the recording of a member; a run has --until".to_owned().into());
        }
        let Case { plan, options, flags, saved, choices } = self.subject.case()?;
        let options = Options { trace: self.trace, record: self.outputs.is_any(), ..options };
        match options.lone_property() {
            Some(property) => println!(
                "seed      {:#x}\nproperty  {}\nrule      {}\n",
                plan.seed, property.name, property.rule
            ),
            None => println!("{plan}"),
        }
        let ran = run::run_plan_with(plan, options, choices);
        let outcome = ran.outcome;
        self.show(&outcome);
        let mut failure = Failure::of(&outcome, options, &flags);
        // The token of a saved run may be outdated, so the file's command is printed.
        if let (Some(failure), Some(saved)) =
            (&mut failure, saved.as_ref().filter(|saved| saved.run.is_some()))
        {
            failure.replay.clone_from(&saved.replay);
        }
        match &failure {
            Some(failure) => println!("{failure}"),
            None => println!("CLEAN seed={:#x}", outcome.seed),
        }
        let differs = saved.as_ref().and_then(|saved| differs(saved, &outcome, failure.as_ref()));
        if let Some(differs) = &differs {
            println!("DIFFERS from the file: {differs}");
            if let Some(saved) = saved.filter(|saved| !saved.build.is_empty()) {
                println!("the file is from {}, and this is {}", saved.build, detcd_build_info::BUILD);
            }
            if let Some(diverged) = ran.diverged {
                println!("  {diverged}");
            }
        }
        println!("transcript {}", outcome.digest);
        let token = outcome.token(options);
        if let Some(mut recording) = outcome.recording {
            recording.replay = failure.map_or_else(
                || format!("{} replay {token}{}", flags.tool(), flags.arguments()),
                |f| f.replay,
            );
            print!("{}", self.outputs.make(&recording, |other| self.other(other, &flags))?);
        }
        Ok(if differs.is_some() { BROKEN } else { exit::of_verdict(&outcome.verdict) })
    }

    /// Runs another seed without seeded bugs, to compare with. None if `other` is a file.
    fn other(&self, other: &str, flags: &RunFlags) -> Option<crate::run::recording::Recording> {
        let case = case(
            other,
            self.subject.profile,
            self.subject.sim,
            RunFlags { scenario: flags.scenario.clone(), ..RunFlags::default() },
        )
        .ok()?;
        let options = Options { bugs: SeededBugs::NONE, record: true, ..case.options };
        Some(*run::run_plan_with(case.plan, options, Choices::Draw).outcome.recording?)
    }

    fn show(&self, outcome: &Outcome) {
        if let Some(text) = &outcome.text {
            for line in text.lines().take(self.until.unwrap_or(usize::MAX)) {
                println!("{line}");
            }
        }
        for (what, n) in &outcome.counts {
            println!("{what:<34} {n:>8}");
        }

        println!(
            "{} events, {} requests answered, {:.1} simulated seconds",
            outcome.events,
            outcome.acked,
            outcome.simulated_ns as f64 / 1e9
        );

        if let Verdict::Fail { text, .. } = &outcome.verdict {
            println!("{text}");
        }
    }
}

/// Describes how the run differs from the saved one.
fn differs(saved: &Failure, outcome: &Outcome, now: Option<&Failure>) -> Option<String> {
    // A file that was written by hand has only a plan.
    if saved.digest.is_empty() {
        return None;
    }
    let digest = outcome.digest.to_string();
    if saved.digest != digest {
        return Some(format!("its transcript was {}, and is {digest}", saved.digest));
    }
    let said = now.map_or("nothing", |now| now.fingerprint.as_str());
    let event = now.map_or(outcome.event, |now| now.event);
    (said != saved.fingerprint || event != saved.event).then(|| {
        format!(
            "{} was reported at event {}, and now {said} at event {event}",
            saved.fingerprint, saved.event
        )
    })
}
