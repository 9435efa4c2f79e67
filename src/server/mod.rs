//! The `etcd` process: flags, log, signals and exit codes.
mod client_limits;
mod host;
pub mod listen;
mod notices;
pub mod pods;
pub mod run;

use crate::{
    config::{self, Environment, EnvironmentError, FLAGS, Settings, UsageError, Values, file::File},
    logging,
    process::{Signals, end_by, memory, notify::Notifier, raise_open_files_limit},
    proxy,
};
use detcd_runtime_tokio::{
    process::{
        arguments, profile,
        threads::{self, Reactors},
    },
    transport::socket,
};
use listen::Listeners;
use std::{
    os::unix::process::CommandExt as _,
    pin::pin,
    process::{Command, ExitCode, exit},
    sync::Arc,
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

/// After this time, a signal ends a start that blocks its thread.
const START_ENDS_AFTER: Duration = Duration::from_secs(1);

/// Runs until a signal.
pub fn main(args: &[String]) -> ExitCode {
    if let Some("gateway" | "grpc-proxy") = args.first().map(String::as_str) {
        return proxy::main();
    }
    let mut command = match Values::parse(FLAGS, args) {
        Ok(values) => values,
        Err(UsageError::Help) => {
            eprint!("{}", config::USAGE);
            print!("{}", config::flag_lines());
            return ExitCode::SUCCESS;
        }
        Err(UsageError::Line(line)) => {
            eprint!("{line}\n{}", config::USAGE);
            return ExitCode::from(2);
        }
    };
    if command.rest.is_empty() && command.switch("version") {
        print!("{}", config::version_lines());
        return ExitCode::SUCCESS;
    }
    if command.rest.is_empty() && command.switch("check-config") {
        return config::check::run(command);
    }
    let path = File::path(&command).filter(|_| command.rest.is_empty());
    let file = path.map(|path| File::read(&path));
    let environment = file.is_none().then(|| command.add_environment(std::env::vars_os()));
    let values = match &file {
        Some(Ok(file)) => &file.values,
        _ => &command,
    };
    if let Err(error) = logging::start(&values.logging()) {
        tracing::warn!(error, "failed to verify flags");
        return ExitCode::FAILURE;
    }
    if environment.is_some_and(|environment| !note_environment(environment)) {
        return ExitCode::FAILURE;
    }
    match &file {
        None => {}
        Some(Ok(file)) => file.log(),
        Some(Err(error)) => {
            tracing::warn!(error, "failed to verify flags");
            return ExitCode::FAILURE;
        }
    }
    for flag in command.ignored() {
        tracing::warn!("flag-name" = flag, "flag is no longer supported - ignoring");
    }
    tracing::info!(args = ?arguments::arguments(), "Running: ");
    let mut settings = match Settings::from_values(values) {
        Ok(settings) => settings,
        Err(why) => {
            let error = if let Some(Ok(file)) = &file { file.locate(&why) } else { why };
            tracing::warn!(error, "failed to verify flags");
            return ExitCode::FAILURE;
        }
    };
    if settings.gates.is_on("LeaseCheckpointPersist") && !settings.gates.is_on("LeaseCheckpoint") {
        tracing::warn!("LeaseCheckpointPersist has no effect while the feature gate LeaseCheckpoint is off");
    }
    for flag in config::without_effect(values) {
        match config::deprecation(flag.name) {
            Some(warning) => tracing::warn!("flag-name" = flag.name, effect = flag.help, "{warning}"),
            None => tracing::warn!("flag-name" = flag.name, "{}", flag.help),
        }
    }
    raise_open_files_limit();
    if socket::descriptor_limit() <= socket::RESERVED_FDS_MIN {
        // etcd exits here. Released versions of detcd start, so the budget shrinks instead.
        tracing::warn!(
            limit = socket::descriptor_limit(),
            "recommended-limit" = socket::RESERVED_FDS_MIN,
            "file descriptor limit of etcd process is too low; please set higher"
        );
    }
    settings.advertise_default_host();
    match serve(&settings) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(fatal = true, error = why, "discovery failed");
            ExitCode::FAILURE
        }
    }
}

/// Logs the variables. Returns false if the member must not start.
fn note_environment(environment: Result<Environment, EnvironmentError>) -> bool {
    if let Some(value) = std::env::var_os("ETCD_VERSION").filter(|value| !value.is_empty()) {
        tracing::warn!(key = "ETCD_VERSION", ?value, "cannot set special environment variable");
    }
    match environment {
        Ok(seen) => {
            for (name, value) in seen.used {
                tracing::info!(
                    "variable-name" = name,
                    "variable-value" = arguments::redacted(&name, &value),
                    "recognized and used environment variable"
                );
            }
            for name in seen.unknown.iter().filter(|name| *name != "ETCD_VERSION") {
                tracing::warn!("environment-variable" = name, "unrecognized environment variable");
            }
            return true;
        }
        Err(EnvironmentError::Shadowed(shadowed)) => {
            tracing::error!(fatal = true, "environment-variable" = shadowed.variable, "{shadowed}");
        }
        Err(EnvironmentError::Value(error)) => {
            tracing::error!(fatal = true, error, "failed to verify flags");
        }
    }
    false
}

fn serve(settings: &Settings) -> Result<(), String> {
    if settings.observation.enable_pprof {
        profile::start();
        tracing::info!(path = "/debug/pprof", "pprof is enabled");
    }
    if settings.memory_mlock {
        memory::lock();
    }
    if settings.name == "default" {
        tracing::warn!("'name' is not set; using \"default\"");
    }
    let member_folder = settings.data_dir.join("member");
    if member_folder.is_dir() {
        tracing::info!(
            "data-dir" = %settings.data_dir.display(),
            "dir-type" = "member",
            "server has already been initialized"
        );
    } else {
        tracing::info!(
            "data-dir" = %settings.data_dir.display(),
            "dir-type" = "empty",
            "Initialize and start etcd server"
        );
    }
    let reactors =
        Arc::new(Reactors::start(Reactors::count_for_this_machine()).map_err(|error| error.to_string())?);
    let listeners = Listeners::bind(settings)?;
    let first = reactors.first().clone();
    first.block_on(async {
        let notifier = Arc::new(Notifier::from_environment());
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        let starting = first.spawn(end_blocked_start(Signals::listen().map_err(|error| error.to_string())?));
        let mut hangup = signal(SignalKind::hangup()).map_err(|error| error.to_string())?;
        let pod = pods::new(settings, &listeners)?;
        let start = async {
            let (settings, start) = match &pod {
                Some(pod) => pods::wait_for_start(pod, settings, &listeners, &reactors).await?,
                None => (settings.clone(), pods::Start::default()),
            };
            run::start(&settings, &listeners, reactors, &notifier, start).await
        };
        let member = tokio::select! {
            started = start => started?,
            // The member may have been waiting for the data directory or for the cluster.
            (number, name) = signals.next() => {
                tracing::info!(signal = name, "received signal before the start was complete");
                return end_by(number);
            }
        };
        starting.abort();
        drop(listeners);
        let node = member.node.clone();
        let reports = first.spawn(notifier.clone().follow(node.clone()));
        let mut managed = pin!(async { Some(pod.as_ref()?.manage(&node).await) });
        let (number, name) = loop {
            tokio::select! {
                Some(result) = &mut managed, if pod.is_some() => {
                    tracing::warn!("this pod's member was removed or replaced; starting again");
                    reports.abort();
                    return tokio::select! {
                        biased;
                        (number, _) = signals.next() => end_by(number),
                        () = member.stop() => result.and_then(|()| Err(execute_again())),
                    };
                }
                () = node.wait_for_removal(), if pod.is_none() => {
                    let error = "the member has been permanently removed from the cluster";
                    tracing::warn!(error, "server error");
                    // Scripts match etcd's text, so the safer advice is a field.
                    let advice = "move it aside, and keep it until the remaining members are healthy";
                    tracing::warn!(advice, "data-dir used by this member must be removed");
                    reports.abort();
                    notifier.stopping().await;
                    member.stop().await;
                    return Ok(());
                }
                _ = hangup.recv() => {
                    tracing::info!("received signal hangup; reading certificates and keys again");
                    notifier.reloading(member.reload()).await;
                }
                signal = signals.next() => break signal,
                // Lets this thread, which has read the data directory, return unused memory to the system.
                () = threads::trim_memory_periodically() => {}
            }
        };
        tracing::info!(signal = name, "received signal; shutting down");
        reports.abort();
        notifier.stopping().await;
        tokio::select! {
            () = member.stop() => {}
            // A second Ctrl-C skips the rest of the shutdown. Scripts repeat SIGTERM until the process has gone.
            _ = signals.interrupt.recv() => tracing::warn!("received signal interrupt; not waiting for the shutdown"),
        }
        detcd_runtime_tokio::disk::prepare_exit();
        end_by(number)
    })
}

/// Replaces the process, which frees all locks and sockets. Returns only an error.
fn execute_again() -> String {
    let mut args = std::env::args_os();
    format!("cannot start again: {}", Command::new(args.next().unwrap_or_default()).args(args).exec())
}

/// Ends the process by a signal that arrives while the start blocks its thread, for example to read a large data directory.
async fn end_blocked_start(mut signals: Signals) {
    let (number, name) = signals.next().await;
    sleep(START_ENDS_AFTER).await;
    tracing::info!(signal = name, "received signal before the start was complete");
    exit(i32::from(end_by(number).is_err()));
}
