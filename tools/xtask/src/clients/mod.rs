//! Runs the programs in `tests/clients` against this server or another etcd. Each program tests one client library.
//!
//! Every program gets its own empty server and prints one line per area.

pub mod applications;
mod calls;
pub mod certificates;
mod language;
pub mod process;
mod report;
mod server;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;

use crate::Failure;
use crate::cargo::{cargo_command, release, target_dir};
use certificates::Certificates;
use language::{Language, Program};
use report::{Outcome, Report};
use server::Server;

/// How often each method was called.
type Calls = BTreeMap<String, u64>;

/// Timeout of a build, including downloads.
const PREPARE_MAX: Duration = Duration::from_secs(420);
/// Timeout of a program.
const RUN_MAX: Duration = Duration::from_secs(120);

pub const HELP: &str = "\
Builds etcd and the client programs in tests/clients, runs each program against its own server on free loopback \
ports, and prints a table of areas and clients.

  ok             all assertions of the area passed
  unimplemented  the server returned `unimplemented: …`
  skip           the server is older than the call
  (empty)        the client does not support it

Examples:
  cargo xtask clients                      all clients against this server
  cargo xtask clients --only go,python     two languages
  cargo xtask clients --real 3.5.1         all clients against a released etcd, which is downloaded
  cargo xtask clients --etcd target/debug/etcd
  cargo xtask clients --tls                every client with a certificate

tests/clients/README.md describes how to run a single program.

Required per language: go | python3 with pip | node and npm | cargo | a JDK and mvn.
Exit code 1 if anything failed, could not be built, or is missing without --allow-missing.";

#[derive(Args, Default)]
pub struct Options {
    /// Only these languages
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Language>,
    /// Use this etcd instead of building one
    #[arg(long, value_name = "PATH", conflicts_with = "real")]
    etcd: Option<PathBuf>,
    /// Use a released etcd, downloaded by `cargo jepsen-like fetch-etcd`; unimplemented calls are failures
    #[arg(long, value_name = "VERSION")]
    real: Option<String>,
    /// Require client certificates, which `openssl` generates
    #[arg(long)]
    tls: bool,
    /// Skip languages whose tools or packages are not available, instead of failing
    #[arg(long)]
    allow_missing: bool,
}

/// Builds the programs that CI runs after its steps. A failure shows then.
pub fn build_for_ci(root: &Path) {
    let language = Language::Go;
    let output = target_dir(root).join("clients").join(language.name());
    if language.missing_tool().is_none() && std::fs::create_dir_all(&output).is_ok() {
        language.prepare(&root.join("tests/clients").join(language.name()), &output).ok();
    }
}

pub fn soak(root: &Path, etcd: Option<PathBuf>) -> Result<(), Failure> {
    run(root, &Options { etcd, ..Options::default() })
}

pub fn run(root: &Path, options: &Options) -> Result<(), Failure> {
    let target = target_dir(root);
    let etcd = match (&options.etcd, &options.real) {
        (Some(path), _) => path.clone(),
        (None, Some(version)) => fetch_etcd(root, version)?,
        (None, None) => release(root, "detcd", "etcd")?,
    };
    let scratch = target.join("clients");
    let certificates =
        if options.tls { Some(Certificates::issue(scratch.join("certificates"))?) } else { None };
    let mut report = Report::new(options.real.is_some());
    for language in Language::ALL.iter().filter(|it| options.only.is_empty() || options.only.contains(it)) {
        if let Some(tool) = language.missing_tool() {
            report.missing(*language, &format!("this machine has no {tool}"), options.allow_missing);
            continue;
        }
        let output = scratch.join(language.name());
        std::fs::create_dir_all(&output)?;
        println!("{}: building", language.name());
        match language.prepare(&root.join("tests/clients").join(language.name()), &output) {
            Ok(programs) => {
                for program in programs {
                    let client = program.client;
                    let (outcome, calls) = run_program(program, &etcd, &scratch, certificates.as_ref())?;
                    report.add(client, outcome);
                    report.called(client, calls);
                }
            }
            // Packages may be unavailable, for example without a network.
            Err(Failure(why)) if options.allow_missing => report.missing(*language, &why, true),
            Err(Failure(why)) => report.add(language.name(), Outcome::broken(why)),
        }
    }
    report.print()
}

/// Runs one program against a new server.
fn run_program(
    mut program: Program,
    etcd: &Path,
    scratch: &Path,
    certificates: Option<&Certificates>,
) -> Result<(Outcome, Calls), Failure> {
    println!("{}: running", program.client);
    let server = Server::start(etcd, scratch, certificates)?;
    let log = scratch.join(format!("{}.log", program.client));
    let command = program.command.env("ETCD_ENDPOINT", server.endpoint()).env("ETCD_SOCKET", server.socket());
    command.envs(certificates.iter().flat_map(|certificates| certificates.variables()));
    let ended = process::run(command, &log, RUN_MAX)?;
    // A server that has exited has no metrics.
    let calls = server.calls().unwrap_or_default();
    let alive = server.stop()?;
    let mut outcome = Outcome::parse(&std::fs::read_to_string(&log)?, &ended, &log);
    if !alive {
        outcome.fail("server", "it exited while the client was using it".to_owned());
    }
    Ok((outcome, calls))
}

fn fetch_etcd(root: &Path, version: &str) -> Result<PathBuf, Failure> {
    let mut fetch = cargo_command(root);
    let output = fetch.args(["jepsen-like", "fetch-etcd", version]).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(Failure::new(format!("etcd {version} cannot be downloaded, see above")));
    }
    Ok(Path::new(String::from_utf8_lossy(&output.stdout).trim()).join("etcd"))
}
