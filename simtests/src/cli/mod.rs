//! The simulator's command line: one file per command.
mod args;
mod corpus;
mod coverage;
mod exit;
mod explain;
mod merge;
mod mutant_worker;
mod old_names;
mod pool;
mod recording;
mod replay;
mod run;
mod seeded_bugs;
mod shrink;
mod subject;
mod workload;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use detcd_runtime_sim::HAS_MADSIM;
use exit::{CLOSED_PIPE, Error};
use std::process::ExitCode;

/// Deterministic simulation of whole etcd clusters, with faults, from seeds.
///
/// One seed is one run: a cluster of 1, 3 or 5 real members (the code that ships), clients that read and write, and
/// faults: members crash, machines lose power, disks lose writes not yet fsynced, links drop, duplicate, delay and cut
/// messages. Then everything heals: every member must respond soon, all must hold the same data, nothing acknowledged
/// may be lost, and the history must be linearizable. The same seed gives the same run on every machine.
#[derive(Parser)]
#[command(name = "etcdsim", version, long_version = VERSION.as_str(), after_long_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

static VERSION: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
    let engine = match HAS_MADSIM {
        true => "madsim (tokens with m)",
        false => "a queue of tasks (tokens with q); madsim needs a checkout",
    };
    format!("{}\nmembers run on {engine}\nGit SHA: {}", env!("CARGO_PKG_VERSION"), detcd_build_info::COMMIT)
});

const EXAMPLES: &str = "\
Examples:
  cargo etcdsim run --seeds 1000                 the first thousand seeds on every core
  cargo etcdsim run --time 10m --out found       as many as ten minutes allow, with a file for each failure
  cargo etcdsim replay 9c1f-all-m16              one seed: its plan and its verdict
  cargo etcdsim replay 0x9c1f --trace            and every event, one per line
  cargo etcdsim coverage found                   how often each fault happened, and which never did
  cargo etcdsim corpus run                       every seed that once found a bug
  cargo etcdsim run --seeds 1000 --seeded-bug vote_no_sync
                                                 runs until a seed finds this bug

A failure is one line. It ends with the command that reproduces it:
  FAIL linearizability seed=0x9c1f event=48211 (…)  replay: cargo etcdsim replay 9c1f-all-m16

Exit codes: 0 clean, 1 a violation, 2 undecided or usage error, 3 a simulator bug or a replay that \
diverges, 130 interrupted (the summary is still printed).";

#[derive(Subcommand)]
enum Command {
    /// Run seeds until one fails or all have run
    Run(run::Run),
    /// Run one seed again and show what happened
    Replay(replay::Replay),
    /// Show which faults and moments happened, and which never did
    Coverage(coverage::Coverage),
    Shrink(shrink::Shrink),
    Explain(explain::Explain),
    Bugs(seeded_bugs::Bugs),
    /// Merge the summaries of several machines
    Merge(merge::Merge),
    /// Keep seeds that once failed, and run them again
    Corpus(corpus::Corpus),
    /// Run a fixed number of requests of each kind, for tools that count instructions
    #[command(hide = true)]
    Workload,
    /// Run seeds for `cargo xtask mutants`
    #[command(hide = true)]
    MutantWorker,
}

pub fn main() -> ExitCode {
    // A member's panic is reported as a violation; std's message would clutter the output.
    detcd_runtime_sim::note_panics();
    exit_on_closed_pipe();
    let cli = Cli::from_arg_matches(&arguments().get_matches()).unwrap_or_else(|error| error.exit());
    let code = detcd_runtime_sim::catch_panic(|| match &cli.command {
        Command::Run(run) => run.run(),
        Command::Replay(replay) => replay.run(),
        Command::Coverage(coverage) => coverage.run(),
        Command::Shrink(shrink) => shrink.run(),
        Command::Explain(explain) => explain.run(),
        Command::Bugs(bugs) => bugs.run(),
        Command::Merge(merge) => merge.run(),
        Command::Corpus(corpus) => corpus.run(),
        Command::Workload => workload::run(),
        Command::MutantWorker => mutant_worker::run(),
    })
    .unwrap_or_else(|why| Err(Error::broken(why)));
    ExitCode::from(code.unwrap_or_else(|Error { code, text }| {
        eprintln!("error: {text}");
        code
    }))
}

/// The definition of the command line. An installed etcdsim has neither cargo's aliases nor madsim, so its examples
/// are rewritten.
fn arguments() -> clap::Command {
    let installed = |command: clap::Command| {
        let Some(help) = command.get_after_long_help() else { return command };
        let help = help.to_string();
        command.after_long_help(help.replace("cargo etcdsim", "etcdsim").replace("all-m16", "all-q16"))
    };
    let command = old_names::accept(Cli::command());
    if HAS_MADSIM { command } else { installed(command).mut_subcommands(installed) }
}

/// Exits silently when a reader such as `head` has closed the pipe, which makes `println!` panic.
fn exit_on_closed_pipe() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map_or("", String::as_str);
        if text.starts_with("failed printing to std") && text.contains("Broken pipe") {
            std::process::exit(CLOSED_PIPE);
        }
        usual(panic);
    }));
}
