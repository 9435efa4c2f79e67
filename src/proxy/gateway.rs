//! `etcd gateway start`: forwards TCP connections to the endpoints, in turn, and leaves out those that do not accept any.
use super::{endpoints::DiscoveryArgs, listen, start_log};
use crate::{
    cli::{Exit, write_out},
    go::{format_duration, parse_duration, quote},
    process::{notify::Notifier, raise_open_files_limit},
    urls,
};
use detcd_runtime_tokio::{
    process::threads::Reactors,
    transport::{
        dns::Resolver,
        socket::{self, ConnectionBudget, Listener, PortKind, SocketOptions, Stream},
    },
    warn_throttled,
};
use std::{
    ffi::OsString,
    future::pending,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncWriteExt as _, copy, split},
    net::TcpStream,
    time::sleep,
};

/// The delay that `--retry-delay 0` stands for.
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);
/// Maximum time to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct StartArgs {
    /// Where clients connect
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:23790")]
    listen_addr: String,
    #[command(flatten)]
    discovery: DiscoveryArgs,
    /// CA file that must be valid for --discovery-srv; endpoints are not verified against it
    #[arg(long, value_name = "FILE", default_value = "")]
    trusted_ca_file: String,
    /// Interval at which unreachable members are tried again
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration)]
    retry_delay: Duration,
    /// Ignored, as in etcd.
    #[arg(hide = true)]
    words: Vec<OsString>,
}

impl StartArgs {
    pub fn run(self) -> Result<(), Exit> {
        let logged = |error: String| Exit::logged(&error);
        start_log("info").map_err(logged)?;
        raise_open_files_limit();
        ConnectionBudget::for_gateway(socket::descriptor_limit()).install();
        let reactors =
            Reactors::start(Reactors::count_for_this_machine()).map_err(|error| logged(error.to_string()))?;
        let found =
            reactors.first().block_on(self.discovery.endpoints(&self.trusted_ca_file)).map_err(logged)?;
        let endpoints: Vec<String> = found.iter().map(|endpoint| without_scheme(endpoint)).collect();
        if let Err(why) = check(&self.listen_addr, &endpoints) {
            // etcd prints these errors to standard output.
            write_out(format!("{why}\n").as_bytes())?;
            return Err(Exit::silent(1));
        }
        self.serve(endpoints, &reactors).map_err(logged)
    }

    fn serve(self, endpoints: Vec<String>, reactors: &Reactors) -> Result<(), String> {
        let listener = listen(&self.listen_addr, SocketOptions::GATEWAY)?;
        let retry_delay = if self.retry_delay.is_zero() { RETRY_DELAY } else { self.retry_delay };
        reactors.first().block_on(async {
            let listener = Listener::tcp(listener, PortKind::Client)?;
            Notifier::from_environment().ready().await;
            tracing::info!(?endpoints, "ready to proxy client requests");
            let gateway = Gateway::new(endpoints, retry_delay);
            gateway.accept(&listener, reactors).await;
            Ok(())
        })
    }
}

fn without_scheme(endpoint: &str) -> String {
    match endpoint.split_once("://") {
        Some((_, rest)) if !rest.is_empty() => {
            socket::unescape_zone(rest.split('/').next().unwrap_or(rest)).into_owned()
        }
        _ => endpoint.to_owned(),
    }
}

/// Rejects addresses that do not resolve, and a gateway that would forward to itself.
fn check(listen_addr: &str, endpoints: &[String]) -> Result<(), String> {
    let (host, port) = match urls::split(listen_addr) {
        Some(found) => found,
        // `listen` reports a wrong port.
        None if listen_addr.contains(':') => return Ok(()),
        None => return Err(format!("failed to validate listen address: {listen_addr}")),
    };
    let resolve = |host: &str| -> Option<Vec<IpAddr>> {
        Some(
            Resolver::from_system()
                .addresses_blocking(host)
                .ok()?
                .iter()
                .map(|address| address.ip())
                .collect(),
        )
    };
    let listened = match host {
        "" => Vec::new(),
        _ => resolve(host).ok_or_else(|| format!("failed to resolve listen host: {host}"))?,
    };
    for endpoint in endpoints {
        let (target, target_port) = urls::split(endpoint)
            .ok_or_else(|| format!("error parsing endpoint {}", quote(endpoint.as_bytes())))?;
        let found = resolve(target).ok_or_else(|| format!("failed to resolve endpoint host: {target}"))?;
        if let Some(same) = found.iter().find(|found| port == target_port && listened.contains(found)) {
            return Err(format!(
                "SRV or endpoint ({target}:{port}->{same}:{port}) should not resolve to the gateway listen addr ({listen_addr})"
            ));
        }
    }
    if endpoints.is_empty() { Err("no endpoints found".to_owned()) } else { Ok(()) }
}

struct Remote {
    address: String,
    is_active: AtomicBool,
}

struct Gateway {
    remotes: Vec<Remote>,
    turn: AtomicUsize,
    /// The pause between attempts to reach an endpoint that does not accept connections.
    retry_delay: Duration,
}

impl Gateway {
    fn new(endpoints: Vec<String>, retry_delay: Duration) -> Arc<Gateway> {
        let remote = |address| Remote { address, is_active: AtomicBool::new(true) };
        let remotes = endpoints.into_iter().map(remote).collect();
        Arc::new(Gateway { remotes, turn: AtomicUsize::new(0), retry_delay })
    }

    async fn accept(self: Arc<Self>, listener: &Listener, reactors: &Reactors) {
        tokio::spawn(self.clone().watch_lost());
        loop {
            let client = listener.accept().await;
            let (gateway, seat, client) = (self.clone(), client.slot(), client.detach());
            reactors.next_reactor().spawn(seat.until_evicted(async move {
                if let Ok(client) = client.and_then(socket::DetachedStream::attach) {
                    gateway.forward(client).await;
                }
            }));
        }
    }

    /// The next active endpoint.
    fn pick(&self) -> Option<&Remote> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let places = (0..self.remotes.len()).map(|step| turn.wrapping_add(step) % self.remotes.len());
        let mut remotes = places.filter_map(|place| self.remotes.get(place));
        remotes.find(|remote| remote.is_active.load(Ordering::Relaxed))
    }

    async fn forward(&self, client: Stream) {
        while let Some(remote) = self.pick() {
            match connect(&remote.address).await {
                Ok(server) => return relay(client, server).await,
                Err(error) => {
                    remote.is_active.store(false, Ordering::Relaxed);
                    warn_throttled!(
                        address = remote.address,
                        interval = format_duration(self.retry_delay),
                        error,
                        "deactivated endpoint"
                    );
                }
            }
        }
    }

    /// Probes the deactivated endpoints periodically, and activates those that accept connections.
    async fn watch_lost(self: Arc<Self>) {
        loop {
            sleep(self.retry_delay).await;
            for remote in self.remotes.iter().filter(|remote| !remote.is_active.load(Ordering::Relaxed)) {
                match connect(&remote.address).await {
                    Ok(_) => {
                        remote.is_active.store(true, Ordering::Relaxed);
                        tracing::info!(address = remote.address, "activated");
                    }
                    Err(error) => tracing::warn!(
                        address = remote.address,
                        interval = format_duration(self.retry_delay),
                        error,
                        "failed to activate endpoint (stay inactive for another interval)"
                    ),
                }
            }
        }
    }
}

async fn connect(address: &str) -> Result<TcpStream, String> {
    socket::dial(address, CONNECT_TIMEOUT, SocketOptions::GATEWAY).await.map_err(|error| error.to_string())
}

/// Copies in both directions until the server closes or either side fails. A client that has only finished sending still
/// gets its response.
async fn relay(client: Stream, mut server: TcpStream) {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (split(client), server.split());
    let requests = async {
        if copy(&mut from_client, &mut to_server).await.is_ok() && to_server.shutdown().await.is_ok() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        () = requests => {}
        _ = copy(&mut from_server, &mut to_client) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_needs_endpoints_other_than_itself() {
        let checked = |endpoints: &[&str]| {
            let endpoints: Vec<String> = endpoints.iter().map(|text| without_scheme(text)).collect();
            check("127.0.0.1:23790", &endpoints)
        };
        assert_eq!(checked(&["http://127.0.0.1:2379", "[::1]:23790"]), Ok(()));
        let own = "SRV or endpoint (localhost:23790->127.0.0.1:23790) should not resolve to the gateway listen addr \
                   (127.0.0.1:23790)";
        assert_eq!(checked(&["localhost:23790"]), Err(own.to_owned()));
        assert_eq!(checked(&["localhost"]), Err("error parsing endpoint \"localhost\"".to_owned()));
        assert_eq!(checked(&[]), Err("no endpoints found".to_owned()));
    }
}
