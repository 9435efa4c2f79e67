//! The global flags, and their `ETCDCTL_*` variables.
//!
//! A flag has priority over its default and conflicts with its variable, so that a command never uses another cluster than
//! intended. Like etcdctl, this ignores a variable with an invalid value.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Arg, ArgAction, Args};
use detcd_runtime_tokio::transport::tls::ClientFiles;

use super::password;
use super::print::{Format, Printer};
use crate::cli::{Exit, error_line};
use crate::client::{Identity, Settings, open_tls};
use crate::dns::{self, srv};
use crate::go;

/// The flags as given.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// Client addresses or URLs of the members to contact [default: 127.0.0.1:2379]
    #[arg(long, global = true, action = ArgAction::Append, value_name = "HOST:PORT,…")]
    endpoints: Vec<String>,
    /// Print as simple, json, fields, table or protobuf [default: simple]
    #[arg(short = 'w', long, global = true, value_name = "FORMAT")]
    write_out: Option<String>,
    /// Show keys and values in hexadecimal
    #[arg(long, global = true)]
    hex: Option<bool>,
    /// How long to wait for a connection [default: 2s]
    #[arg(long, global = true, value_parser = go::parse_duration, value_name = "TIME")]
    dial_timeout: Option<Duration>,
    /// How long to wait for a response, once connected [default: 5s]
    #[arg(long, global = true, value_parser = go::parse_duration, value_name = "TIME")]
    command_timeout: Option<Duration>,
    /// Ping a silent server after this time; values below 10s count as 10s [default: 2s]
    #[arg(long, global = true, value_parser = go::parse_duration, value_name = "TIME")]
    keepalive_time: Option<Duration>,
    /// Disconnect if a ping gets no response in this time [default: 6s]
    #[arg(long, global = true, value_parser = go::parse_duration, value_name = "TIME")]
    keepalive_timeout: Option<Duration>,
    /// Refuse to send a larger request [default: 2 MiB]
    #[arg(long, global = true, value_name = "BYTES")]
    max_request_bytes: Option<i64>,
    /// Refuse to receive a larger response [default: 2 GiB]
    #[arg(long, global = true, value_name = "BYTES")]
    max_recv_bytes: Option<i64>,
    /// Print the value of every flag to standard error
    #[arg(long, global = true)]
    debug: Option<bool>,
    /// Log in as this user; asks for the password if none is given
    #[arg(long, global = true, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// The password of --user, whose whole value is then the name
    #[arg(long, global = true)]
    password: Option<String>,
    /// Send this JWT instead of logging in
    #[arg(long, global = true, value_name = "TOKEN")]
    auth_jwt_token: Option<String>,
    /// Set to false to use TLS even without https:// or a certificate flag [default: true]
    #[arg(long, global = true)]
    insecure_transport: Option<bool>,
    /// Trust any server certificate, which lets an attacker pose as the server
    #[arg(long, global = true)]
    insecure_skip_tls_verify: Option<bool>,
    /// The CAs that may sign a server's certificate
    #[arg(long, global = true, value_name = "FILE")]
    cacert: Option<String>,
    /// The client certificate to present
    #[arg(long, global = true, value_name = "FILE")]
    cert: Option<String>,
    /// The private key of --cert
    #[arg(long, global = true, value_name = "FILE")]
    key: Option<String>,
    /// Take the endpoints from this domain's DNS SRV records
    #[arg(short = 'd', long, global = true, value_name = "DOMAIN")]
    discovery_srv: Option<String>,
    /// Suffix of the SRV service, as in _etcd-client-NAME._tcp
    #[arg(long, global = true, value_name = "NAME")]
    discovery_srv_name: Option<String>,
    /// Set to false to drop discovered endpoints that lack TLS [default: true]
    #[arg(long, global = true)]
    insecure_discovery: Option<bool>,
}

/// The global flags, combined with their variables and defaults.
#[derive(Debug)]
pub struct Options {
    pub settings: Settings,
    pub printer: Printer,
    /// Whether `--command-timeout` or its variable is set.
    pub is_timeout_given: bool,
    /// `ETCDCTL_CLUSTER`, the variable of `endpoint --cluster`.
    pub cluster: Option<bool>,
}

const SHADOWED: &str = "conflicting environment variable is shadowed by corresponding command-line flag (either unset \
                        environment variable or disable flag))";

/// etcdctl writes these messages in the form of the server's log.
fn log_line(level: &str, message: &str, variable: &str) -> String {
    format!(r#"{{"level":"{level}","msg":"{message}","environment-variable":"{variable}"}}"#)
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// Combines flags with their variables.
struct FlagResolver<'a> {
    lookup: Lookup<'a>,
    /// `ETCDCTL_X=value` of every flag, for `--debug`.
    shown: Vec<String>,
}

impl FlagResolver<'_> {
    fn variable(name: &str) -> String {
        format!("ETCDCTL_{}", name.to_uppercase().replace('-', "_"))
    }

    /// Returns the flag's value, or the variable's if it is valid.
    fn fill<T>(
        &mut self,
        name: &str,
        flag: Option<T>,
        read: impl Fn(&str) -> Option<T>,
        show: impl Fn(Option<&T>) -> String,
    ) -> Result<Option<T>, Exit> {
        let variable = FlagResolver::variable(name);
        let from_env = (self.lookup)(&variable);
        if flag.is_some() && from_env.is_some() {
            return Err(shadowed(&variable));
        }
        let text = from_env.map(OsString::into_string).transpose();
        // Ignoring invalid endpoints would use another cluster.
        let text = text.map_err(|_| Exit::error(format!("{variable} is not valid UTF-8")))?;
        let value = flag.or_else(|| text.filter(|text| !text.is_empty()).and_then(|text| read(&text)));
        self.shown.push(format!("{variable}={}", show(value.as_ref())));
        Ok(value)
    }

    fn text(&mut self, name: &str, flag: Option<String>, default: &str) -> Result<Option<String>, Exit> {
        let read = |text: &str| Some(text.to_owned());
        self.fill(name, flag, read, |value| value.map_or(default, String::as_str).to_owned())
    }

    fn flag(&mut self, name: &str, flag: Option<bool>, default: bool) -> Result<bool, Exit> {
        let read = |text: &str| go::parse_bool(text).ok();
        let value = self.fill(name, flag, read, |value| value.unwrap_or(&default).to_string())?;
        Ok(value.unwrap_or(default))
    }

    fn span(&mut self, name: &str, flag: Option<Duration>, default_seconds: u64) -> Result<Duration, Exit> {
        let default = Duration::from_secs(default_seconds);
        let read = |text: &str| go::parse_duration(text).ok();
        let show = |value: Option<&Duration>| go::format_duration(*value.unwrap_or(&default));
        Ok(self.fill(name, flag, read, show)?.unwrap_or(default))
    }

    fn bytes(&mut self, name: &str, flag: Option<i64>, default: usize) -> Result<usize, Exit> {
        let read = |text: &str| go::parse_flag_int(text).ok();
        let value = self.fill(name, flag, read, |value| value.unwrap_or(&0).to_string())?.unwrap_or(0);
        Ok(usize::try_from(value).ok().filter(|value| *value > 0).unwrap_or(default))
    }
}

/// The error for a flag set together with its variable.
pub fn shadowed(variable: &str) -> Exit {
    Exit::logged(&log_line("fatal", SHADOWED, variable))
}

impl GlobalArgs {
    /// Removes `--write-out` if it names a format that only the calling command has.
    pub fn take_format(&mut self, name: &str) -> bool {
        self.write_out.take_if(|given| given == name).is_some()
    }

    /// Combines the flags with the environment. Prints the result with `--debug`.
    pub fn resolve(&self, lookup: Lookup<'_>) -> Result<Options, Exit> {
        let mut resolver = FlagResolver { lookup, shown: Vec::new() };
        let given = (!self.endpoints.is_empty()).then(|| split_endpoints(&self.endpoints));
        let endpoints = resolver.fill(
            "endpoints",
            given,
            |text| Some(split_endpoints(&[text.to_owned()])),
            |value| format!("[{}]", value.map_or("127.0.0.1:2379".to_owned(), |list| list.join(","))),
        )?;
        let dial_timeout = resolver.span("dial-timeout", self.dial_timeout, 2)?;
        let command_timeout = resolver.span("command-timeout", self.command_timeout, 5)?;
        let variable = lookup(&FlagResolver::variable("command-timeout"));
        let is_timeout_given = self.command_timeout.is_some() || variable.is_some();
        let keepalive_time = resolver.span("keepalive-time", self.keepalive_time, 2)?;
        let keepalive_timeout = resolver.span("keepalive-timeout", self.keepalive_timeout, 6)?;
        let request_limit = resolver.bytes("max-request-bytes", self.max_request_bytes, 2 * 1024 * 1024)?;
        let response_limit = resolver.bytes("max-recv-bytes", self.max_recv_bytes, i32::MAX as usize)?;
        let write_out = resolver.text("write-out", self.write_out.clone(), "simple")?;
        let hex = resolver.flag("hex", self.hex, false)?;
        let debug = resolver.flag("debug", self.debug, false)?;
        let user = resolver.text("user", self.user.clone(), "")?;
        let password = resolver.text("password", self.password.clone(), "")?;
        let token = resolver.text("auth-jwt-token", self.auth_jwt_token.clone(), "")?;
        let cluster = resolver.fill("cluster", None, |text| go::parse_bool(text).ok(), |_| String::new())?;
        resolver.shown.pop();
        let (files, insecure_transport) = self.tls(&mut resolver)?;
        let domain = self.domain(&mut resolver)?;
        if debug {
            resolver.shown.sort();
            for line in &resolver.shown {
                error_line!("{line}");
            }
        }
        let system = |domain: &str, service_name: &str| {
            srv::clients_at(&dns::Resolver::from_system(), domain, service_name)
        };
        let wants_tls = domain.as_ref().is_some_and(|domain| !domain.accepts_insecure);
        let endpoints = match domain {
            None => endpoints.unwrap_or_else(|| vec!["127.0.0.1:2379".to_owned()]),
            Some(domain) => {
                let found = domain.endpoints(system)?;
                if found.is_empty() { endpoints.unwrap_or_default() } else { found }
            }
        };
        if endpoints.is_empty() {
            return Err(Exit::bad_connection("etcdclient: no available endpoints"));
        }
        let identity = identity(user, password, token)?;
        let format = Format::parse(write_out.as_deref().unwrap_or("simple"))?;
        let settings = Settings {
            endpoints,
            dial_timeout,
            command_timeout,
            keepalive_time,
            keepalive_timeout,
            request_limit,
            response_limit,
            identity,
            tls: open_tls(&files, insecure_transport && !wants_tls)?,
        };
        Ok(Options {
            settings,
            printer: Printer { format, hex, value_only: false },
            is_timeout_given,
            cluster,
        })
    }

    /// The TLS files, and whether endpoints without a scheme are insecure.
    fn tls(&self, resolver: &mut FlagResolver<'_>) -> Result<(ClientFiles, bool), Exit> {
        let mut file = |name: &str, value: &Option<String>| match resolver.text(name, value.clone(), "")? {
            Some(file) if file.is_empty() => {
                Err(Exit::bad_args(format!("empty string is passed to --{name} option")))
            }
            file => Ok(file.unwrap_or_default()),
        };
        let cert = file("cert", &self.cert)?;
        let key = file("key", &self.key)?;
        let cacert = file("cacert", &self.cacert)?;
        let skip_verify = resolver.flag("insecure-skip-tls-verify", self.insecure_skip_tls_verify, false)?;
        let insecure_transport = resolver.flag("insecure-transport", self.insecure_transport, true)?;
        Ok((ClientFiles { cert, key, cacert, skip_verify }, insecure_transport))
    }

    /// The domain to ask for endpoints, if one is given.
    fn domain(&self, resolver: &mut FlagResolver<'_>) -> Result<Option<Domain>, Exit> {
        let accepts_insecure = resolver.flag("insecure-discovery", self.insecure_discovery, true)?;
        let name = resolver.text("discovery-srv", self.discovery_srv.clone(), "")?;
        let service_name = resolver.text("discovery-srv-name", self.discovery_srv_name.clone(), "")?;
        let domain = |name| Domain { name, service_name: service_name.unwrap_or_default(), accepts_insecure };
        Ok(name.filter(|name| !name.is_empty()).map(domain))
    }
}

/// A domain with SRV records of a cluster.
struct Domain {
    name: String,
    service_name: String,
    /// Whether endpoints without TLS are used.
    accepts_insecure: bool,
}

impl Domain {
    fn endpoints(
        &self,
        look_up: impl FnOnce(&str, &str) -> Result<Vec<String>, String>,
    ) -> Result<Vec<String>, Exit> {
        let mut endpoints = look_up(&self.name, &self.service_name).map_err(Exit::error)?;
        endpoints.retain(|endpoint| {
            let is_accepted = self.accepts_insecure || !endpoint.starts_with("http://");
            if !is_accepted {
                error_line!("ignoring discovered insecure endpoint {endpoint:?}");
            }
            is_accepted
        });
        Ok(endpoints)
    }
}

/// Ignores empty entries, and quotes that a container's env file leaves around the list.
fn split_endpoints(given: &[String]) -> Vec<String> {
    let parts = given.iter().flat_map(|text| text.split(','));
    let parts = parts.map(|part| part.trim_matches(|letter: char| letter == '"' || letter.is_whitespace()));
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// The identity that the flags give. Reads a missing password from the terminal.
pub fn identity(
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
) -> Result<Identity, Exit> {
    let given = |value: Option<String>| value.filter(|text| !text.is_empty());
    if let Some(token) = given(token) {
        return Ok(Identity::Token(token));
    }
    let Some(user) = given(user) else { return Ok(Identity::Anonymous) };
    let (name, password) = match given(password) {
        Some(password) => (user, password),
        None => match user.split_once(':') {
            Some((name, password)) => (name.to_owned(), password.to_owned()),
            None => {
                let password = password::ask("Password: ").map_err(Exit::error)?;
                (user, password)
            }
        },
    };
    Ok(Identity::user(name, password))
}

/// Warns about `ETCDCTL_*` variables that this command does not use, which are often typos.
pub fn warn_unknown_variables(variables: impl Iterator<Item = OsString>, command: &str) {
    let flags = GlobalArgs::augment_args(clap::Command::new("etcdctl"));
    let known: Vec<String> =
        flags.get_arguments().filter_map(Arg::get_long).map(FlagResolver::variable).collect();
    for name in variables.filter_map(|name| name.into_string().ok()) {
        let Some(rest) = name.strip_prefix("ETCDCTL_") else { continue };
        let is_its_own =
            matches!((command, rest), ("watch", "WATCH_KEY" | "WATCH_RANGE_END") | ("endpoint", "CLUSTER"));
        if !known.contains(&name) && !is_its_own {
            error_line!("{}", log_line("warn", "unrecognized environment variable", &name));
        }
    }
}

#[cfg(test)]
mod tests;
