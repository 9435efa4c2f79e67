//! Connections to the endpoints. Dials all of them at once and uses the first that connects; the others are spares. Dialling
//! never gives up: the command's deadline ends the wait.

use std::io;
use std::time::Duration;

use detcd_runtime_tokio::transport::client_tls::ClientTls;
use detcd_runtime_tokio::transport::tls;
use serde_json::Value;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};

use super::address::Address;
use super::connector::Connector;
use super::error::root_cause;
use super::http2::with_http2_settings;
use super::settings::Settings;
use crate::cli::{Exit, error_line};

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Minimum timeout for an attempt with TLS, which takes several round trips.
const SECURE_DIAL_MIN: Duration = Duration::from_secs(10);

/// Connections by the endpoint's index.
pub struct Dialer {
    targets: Vec<Target>,
    dialling: JoinSet<(usize, Result<Channel, String>)>,
    /// The index to try first, for round robin.
    turn: usize,
}

struct Target {
    address: Address,
    endpoint: Endpoint,
    connector: Connector,
    connected: Option<Channel>,
    /// The pause before the next attempt.
    pause: Duration,
    /// The error of the last failed attempt.
    error: Option<String>,
}

impl Target {
    fn failure(&self) -> String {
        let mut error = self.error.clone().unwrap_or_else(|| "no answer yet".to_owned());
        // A server with TLS closes a plain connection without an explanation.
        if error.contains("preface") && !self.connector.is_secure() {
            error += &format!(" (does {} need https://?)", self.address);
        }
        error
    }
}

impl Dialer {
    /// Starts to dial all endpoints. Needs a tokio runtime.
    pub fn start(addresses: &[Address], settings: &Settings) -> Result<Dialer, Exit> {
        let choice = Address::choose_tls(addresses, settings.tls.is_some());
        let tls = match &settings.tls {
            None if choice.contains(&true) => {
                Some(ClientTls::open(&Default::default()).map_err(Exit::error)?)
            }
            given => given.clone(),
        };
        let may_use_proxy = Address::may_use_proxy(addresses);
        let tune = |(address, is_secure): (&Address, bool)| {
            let least = if is_secure { SECURE_DIAL_MIN } else { Duration::ZERO };
            let endpoint = address
                .endpoint(is_secure)
                .map_err(Exit::error)?
                .connect_timeout(settings.dial_timeout.max(least));
            let endpoint = with_http2_settings(endpoint, settings.keepalive_time, settings.keepalive_timeout);
            let tls = tls.clone().filter(|_| is_secure);
            Ok(Target {
                address: address.clone(),
                endpoint,
                connector: Connector::new(tls, address, may_use_proxy).with_ping_timeout(
                    (!settings.keepalive_time.is_zero()).then_some(settings.keepalive_timeout),
                ),
                connected: None,
                pause: Duration::ZERO,
                error: None,
            })
        };
        let targets = addresses.iter().zip(choice).map(tune).collect::<Result<Vec<_>, Exit>>()?;
        let mut dialer = Dialer { targets, dialling: JoinSet::new(), turn: 0 };
        for index in 0..dialer.count() {
            dialer.dial(index);
        }
        Ok(dialer)
    }

    pub fn count(&self) -> usize {
        self.targets.len()
    }

    /// A connection other than `avoid` if there is one. Waits if none is connected. Cancel safe.
    pub async fn next(&mut self, avoid: Option<usize>) -> (usize, Channel) {
        while let Some(done) = self.dialling.try_join_next() {
            self.keep(done);
        }
        loop {
            let indices = (0..self.count()).map(|step| (self.turn + step) % self.count());
            let mut connected =
                indices.filter_map(|index| Some((index, self.targets[index].connected.clone()?)));
            let first = connected.next();
            let chosen = match &first {
                Some((index, _)) if Some(*index) == avoid => connected.next().or(first),
                _ => first,
            };
            if let Some((index, channel)) = chosen {
                self.turn = (index + 1) % self.count();
                return (index, channel);
            }
            match self.dialling.join_next().await {
                Some(done) => self.keep(done),
                None => (0..self.count()).for_each(|index| self.dial(index)),
            }
        }
    }

    /// The connection to the only endpoint, or the error of one attempt. Cancel safe.
    pub async fn try_only(&mut self) -> Result<Channel, String> {
        if let Some(done) = self.dialling.join_next().await {
            self.keep(done);
        }
        self.targets[0].connected.clone().ok_or_else(|| self.targets[0].failure())
    }

    /// Drops a broken connection and dials again.
    pub fn lost(&mut self, index: usize) {
        if self.targets[index].connected.take().is_some() {
            self.dial(index);
        }
    }

    /// Prints why there is no connection, as a log line for each endpoint.
    pub fn report(&self) {
        for target in &self.targets {
            let (address, error) = (&target.address, target.failure());
            // A member has a logger; etcdctl has none and prints the line itself.
            if tracing::dispatcher::has_been_set() {
                tracing::warn!(endpoint = %address, error, "no connection");
                continue;
            }
            let (endpoint, error) = (Value::from(address.to_string()), Value::from(error));
            error_line!(r#"{{"level":"warn","msg":"no connection","endpoint":{endpoint},"error":{error}}}"#);
        }
    }

    fn keep(&mut self, done: Result<(usize, Result<Channel, String>), tokio::task::JoinError>) {
        // A dialling task neither panics nor is cancelled while the set lives.
        let Ok((index, result)) = done else { return };
        let target = &mut self.targets[index];
        match result {
            Ok(channel) => {
                target.connected = Some(channel);
                target.pause = Duration::ZERO;
            }
            Err(error) => {
                target.error = Some(error);
                target.pause = (target.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
                self.dial(index);
            }
        }
    }

    fn dial(&mut self, index: usize) {
        let Target { endpoint, connector, pause, .. } = &self.targets[index];
        let (endpoint, connector, pause) = (endpoint.clone(), connector.clone(), *pause);
        self.dialling.spawn(async move {
            tokio::time::sleep(pause).await;
            (index, connector.connect(&endpoint).await)
        });
    }
}

/// The text of a failed attempt, in the words of Go's client.
pub fn reason(error: &tonic::transport::Error) -> String {
    let cause = root_cause(error);
    match cause.downcast_ref::<io::Error>() {
        Some(error) => format!("transport: Error while dialing: {}", tls::go_error_message(error)),
        None => format!("transport: {cause}"),
    }
}
