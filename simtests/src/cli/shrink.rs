//! `etcdsim shrink`: makes a failure small.
use super::{
    args,
    exit::{BROKEN, CLEAN, Error, UNKNOWN},
    subject::Subject,
};
use crate::{
    plan::token::Engine,
    report::{Failure, explain::count, files},
    run::{self, Verdict},
    search::shrink::{self, faults, in_one_line},
};
use clap::Args;
use std::{
    io::{IsTerminal, stderr},
    path::PathBuf,
    time::Duration,
};

/// Shrink a failure: fewer faults, members and clients, and less time, with the same checker failing
#[derive(Args)]
pub struct Shrink {
    #[command(flatten)]
    subject: Subject,
    /// How long to try
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = args::duration)]
    budget: Duration,
    /// Where to save the shrunk failure [default: NAME.small.json in this directory]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// First find the failure again with `--sim queue`, where a new task in the members does not reorder the others
    #[arg(long)]
    stable: bool,
}

impl Shrink {
    /// Returns `BROKEN` if the small run is not deterministic.
    pub(super) fn run(&self) -> Result<u8, Error> {
        let mut case = self.subject.case()?;
        if self.stable
            && case.options.engine == Engine::Member
            && let Verdict::Fail { checker, .. } = run::run_plan(case.plan.clone(), case.options).verdict
        {
            case.options.engine = Engine::Queue;
            case.plan =
                shrink::find_again(&case.plan, &checker, case.options, self.budget).ok_or_else(|| {
                    "the failure did not recur on the queue; raise --budget, or omit --stable".to_owned()
                })?;
        }
        let is_terminal = stderr().is_terminal();

        let shrunk = shrink::shrink(&case.plan, case.options, self.budget, |plan, tried| {
            if is_terminal {
                let (faults, members) =
                    (count(faults(plan) as usize, "fault"), count(plan.settings.members, "member"));
                eprint!("\r{tried} plans run; {faults}, {members}\x1b[K");
            }
        });
        if is_terminal {
            eprintln!();
        }
        let events = shrunk.as_ref().and_then(|shrunk| shrunk.property_events);
        println!(
            "from  {}",
            events.map_or_else(
                || in_one_line(&case.plan),
                |(from, _)| format!("a property test; events: {from}")
            )
        );
        let Some(shrunk) = shrunk else {
            println!("it does not fail: there is nothing to shrink");
            return Ok(UNKNOWN);
        };
        if let Some((_, to)) = events {
            println!("to    the shortest of {} seeds; events: {to}", shrunk.tried);
        } else {
            println!("to    {}", in_one_line(&shrunk.plan));
            println!(
                "      {} instead of {}, {} plans run",
                count(faults(&shrunk.plan) as usize, "fault"),
                faults(&case.plan),
                shrunk.tried
            );
        }
        let failure = Failure::of(&shrunk.ran.outcome, case.options, &case.flags)
            .ok_or_else(|| Error::broken("the small failure did not fail when its choices were recorded"))?
            .with_run(&shrunk.plan, &shrunk.ran);
        let path = self.out.clone().unwrap_or_else(|| self.subject.shrunk_path());
        let failure = failure.replayed_from(&path);
        let json = serde_json::to_string(&failure).map_err(|error| error.to_string())?;
        files::write(&path, json)?;
        println!("{failure}");
        if shrunk.is_stable {
            return Ok(CLEAN);
        }
        println!("two more runs gave other digests: this is a bug of the simulator");
        Ok(BROKEN)
    }
}
