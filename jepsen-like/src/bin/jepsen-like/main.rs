//! `jepsen-like`: checks histories, and tests an etcd from the outside. It talks to servers through their public API
//! only.

mod check;
mod convert;
mod diff;
mod etcd;
mod exit_code;
mod histories;
mod interrupt;
mod leases;
mod processes;
mod rng;
mod run;
mod serve;
mod util;
mod wal;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Checks histories, and tests an etcd from the outside
#[derive(Parser)]
#[command(name = "jepsen-like", version = detcd_build_info::VERSION_LINES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Check(check::CheckArgs),
    Convert(convert::ConvertArgs),
    Run(run::RunArgs),
    Serve(serve::ServeArgs),
    Diff(diff::DiffArgs),
    Hashes(diff::hashes::HashesArgs),
    Leases(leases::LeasesArgs),
    FetchEtcd(etcd::fetch::FetchArgs),
}

/// The stack size of the runtime's threads. It matches a usual main thread's, because checkers recurse on both.
const STACK: usize = 8 << 20;

/// The exit code that shells report for SIGPIPE.
const BROKEN_PIPE: i32 = 141;

fn main() -> ExitCode {
    exit_on_broken_pipe();
    let command = Cli::parse().command;
    let failure = match command {
        Command::Convert(_) => ExitCode::FAILURE,
        _ => ExitCode::from(exit_code::NO_RESULT),
    };
    execute(&command).unwrap_or_else(|error| {
        eprintln!("jepsen-like: {error}");
        failure
    })
}

fn execute(command: &Command) -> Result<ExitCode, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().thread_stack_size(STACK).build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let result = match command {
        Command::Check(args) => check::run(args),
        Command::Convert(args) => convert::run(args),
        Command::Run(args) => runtime.block_on(run::run(args)),
        Command::Serve(args) => runtime.block_on(serve::run(args)),
        Command::Diff(args) => runtime.block_on(diff::run(args)),
        Command::Hashes(args) => runtime.block_on(diff::hashes::run(args)),
        Command::Leases(args) => runtime.block_on(leases::run(args)),
        Command::FetchEtcd(args) => etcd::fetch::run(args),
    };
    // Do not wait for a checker after an interrupt.
    runtime.shutdown_background();
    result
}

/// `println!` panics when a reader such as `head` has closed the pipe. Exits silently instead.
fn exit_on_broken_pipe() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map_or("", String::as_str);
        if text.starts_with("failed printing to std") && text.contains("Broken pipe") {
            std::process::exit(BROKEN_PIPE);
        }
        usual(panic);
    }));
}
