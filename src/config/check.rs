//! `--check-config` prints all settings with their origins, or the first error. It starts and writes nothing.
use super::{
    Certificates, EnvironmentError, FLAGS, Settings, Values, client_limits,
    file::File,
    flags::Kind,
    variable::{self, PREFIX},
};
use crate::logging;
use detcd_core::{ClusterId, MemberId};
use std::{collections::BTreeSet, ffi::OsString, io::Write as _, process::ExitCode};

/// Flags that are no settings of a member.
const ACTIONS: [&str; 3] = ["check-config", "config-file", "version"];

/// Flags whose values are hidden, because the output can end up in a log.
const SECRETS: [&str; 2] = ["discovery-password", "discovery-user"];

pub fn run(command: Values) -> ExitCode {
    // Some checks log the cause of their error.
    let quiet = logging::Flags::with_level("error");
    let report = logging::start(&quiet).and_then(|()| report(command, std::env::vars_os().collect()));
    // The logged cause precedes the error.
    detcd_runtime_tokio::process::log::flush();
    match report {
        Ok(Report { settings, remarks }) => {
            for remark in remarks {
                eprintln!("{remark}");
            }
            // The reader may have closed the pipe.
            std::io::stdout().write_all(settings.as_bytes()).ok();
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

#[derive(Debug)]
struct Report {
    /// A line for each setting.
    settings: String,
    /// A line for each given setting that has no effect, and for each client limit.
    remarks: Vec<String>,
}

fn report(mut command: Values, environment: Vec<(OsString, OsString)>) -> Result<Report, String> {
    let set =
        FLAGS.iter().map(|flag| flag.name).filter(|name| !ACTIONS.contains(name) && command.is_set(name));
    let set: BTreeSet<&str> = set.collect();
    let variable = |flag: &str| format!("{PREFIX}{}", variable::of_flag(flag));
    if let Some(path) = File::path(&command) {
        let file = File::read(&path)?;
        let (settings, limits) = checked(&file.values).map_err(|why| file.locate(&why))?;
        let mut remarks: Vec<String> =
            file.ignored.iter().map(|key| format!("{}: ignored: {key}", path.display())).collect();
        let variables = FLAGS.iter().map(|flag| variable(flag.name));
        let variables = variables
            .filter(|name| environment.iter().any(|(given, value)| given == &**name && !value.is_empty()));
        let others = set
            .iter()
            .map(|flag| format!("--{flag}"))
            .chain(variables.filter(|name| *name != variable("config-file")));
        remarks
            .extend(others.map(|other| format!("{other}: ignored, because there is a configuration file")));
        remarks.extend(limits);
        let settings = lines(&file.values, &settings, |flag| file.place(flag));
        return Ok(Report { settings, remarks });
    }
    let seen = command.add_environment(environment).map_err(|error| match error {
        EnvironmentError::Shadowed(shadowed) => format!("{}: {shadowed}", shadowed.variable),
        EnvironmentError::Value(why) => why,
    })?;
    let origin = |flag: &str| match set.contains(flag) {
        true => Some(format!("--{flag}")),
        false => command.is_set(flag).then(|| variable(flag)),
    };
    let ((settings, limits), unknown) = (checked(&command)?, seen.unknown.iter());
    let remarks = unknown.map(|name| format!("{name}: ignored: unknown")).chain(limits);
    Ok(Report { remarks: remarks.collect(), settings: lines(&command, &settings, origin) })
}

/// Checks all that a start checks before it writes or connects. Also returns the client limits as they were parsed.
fn checked(values: &Values) -> Result<(Settings, Vec<String>), String> {
    let mut settings = Settings::from_values(values)?;
    settings.advertise_default_host();
    let is_first_start = settings.initial_cluster_is_new
        && !settings.discovery.is_given()
        && !settings.data_dir.join("member").exists();
    // Later starts find the identity in the data directory; it does not matter here.
    settings.core_config((!is_first_start).then_some((MemberId(1), ClusterId(1))))?;
    settings.authentication()?;
    settings.archive.as_ref().map(|archive| archive.store(false)).transpose()?;
    // A start only logs this error.
    let limits = settings.client_limits_file.as_ref().map(|path| {
        client_limits::load(path, settings.memory_limit).map_err(|why| format!("{}: {why}", path.display()))
    });
    let limits = limits.transpose()?.as_ref().map(client_limits::describe).unwrap_or_default();
    // With these flags, opening the certificates would write new ones.
    if !values.switch("auto-tls") && !values.switch("peer-auto-tls") {
        Certificates::open(&settings)?;
    }
    Ok((settings, limits))
}

/// Name, origin and value of each setting, in columns.
fn lines(values: &Values, settings: &Settings, origin: impl Fn(&str) -> Option<String>) -> String {
    let mut rows = vec![("SETTING", "ORIGIN".to_string(), "VALUE".to_string())];
    for flag in
        FLAGS.iter().filter(|flag| !matches!(flag.kind, Kind::Ignored) && !ACTIONS.contains(&flag.name))
    {
        let value = match flag.name {
            "data-dir" => settings.data_dir.display().to_string(),
            "initial-cluster" => settings.initial_cluster.clone(),
            "initial-advertise-peer-urls" => settings.advertise_peer_urls.join(","),
            "advertise-client-urls" => settings.advertise_client_urls.join(","),
            name if SECRETS.contains(&name) && !values.text(name).is_empty() => "(hidden)".to_string(),
            name if matches!(flag.kind, Kind::Urls) => values.urls(name).join(","),
            name => values.text(name).to_string(),
        };
        rows.push((flag.name, origin(flag.name).unwrap_or_else(|| "default".to_string()), value));
    }
    let names = rows.iter().map(|(name, ..)| name.len()).max().unwrap_or_default();
    let origins = rows.iter().map(|(_, origin, _)| origin.len()).max().unwrap_or_default();
    let line = |(name, origin, value): &(&str, String, String)| {
        let line = format!("{name:names$}  {origin:origins$}  {value}");
        line.trim_end().to_string() + "\n"
    };
    rows.iter().map(line).collect()
}
