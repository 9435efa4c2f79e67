//! Reports the state of the service to systemd, by the protocol of `sd_notify(3)`.
use detcd_core::{ClientError, Span};
use detcd_driver::{Node, observe::meters::Direction};
use detcd_runtime_tokio::Tokio;
use rustix::time::{ClockId, Timespec, clock_gettime};
use std::{
    env,
    ffi::{OsStr, OsString},
    io,
    os::unix::{
        ffi::OsStrExt as _,
        net::{SocketAddr, UnixDatagram},
    },
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    task::JoinSet,
    time::{sleep, timeout},
};

/// Time for systemd to take one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the progress of a start is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Asks systemd for another minute to start.
const EXTEND: &str = "EXTEND_TIMEOUT_USEC=60000000";
/// The CPU time per interval above which the process counts as working. An idle one uses a tenth of it.
const WORK_NANOS: u128 = 1_000_000;
const SERVING: &str = "READY=1\nSTATUS=Serving clients";

/// Sends notifications to systemd. Does nothing in a process that was not started as `Type=notify`.
#[derive(Debug, Default)]
pub struct Notifier {
    socket: Socket,
    /// The time after which systemd ends a service that sends no watchdog ping.
    watchdog: Option<Duration>,
    is_ready: AtomicBool,
}

#[derive(Clone, Debug, Default)]
struct Socket(Option<SocketAddr>);

impl Notifier {
    pub fn from_environment() -> Notifier {
        Notifier::from_variables(|name| env::var_os(name))
    }

    fn from_variables(variable: impl Fn(&str) -> Option<OsString>) -> Notifier {
        let name = variable("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let address = name.and_then(|name| match address(&name) {
            Ok(address) => Some(address),
            Err(error) => {
                tracing::warn!(socket = ?name, %error, "cannot use NOTIFY_SOCKET");
                None
            }
        });
        let number = |name: &str| -> Option<u64> { variable(name)?.to_str()?.parse().ok() };
        // Another process can have inherited the variables.
        let is_meant = variable("WATCHDOG_PID").is_none()
            || number("WATCHDOG_PID") == Some(u64::from(std::process::id()));
        let micros = number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_meant);
        Notifier {
            socket: Socket(address),
            watchdog: micros.map(Duration::from_micros),
            is_ready: AtomicBool::default(),
        }
    }

    /// Shows a phase of the start.
    pub async fn status(&self, text: &str) {
        self.socket.tell(&format!("STATUS={text}")).await;
    }

    /// Shows a phase of the start, and gives the start more time while the process works, until the result is dropped.
    pub async fn working(&self, text: &str, reactor: &Handle) -> JoinSet<()> {
        self.status(text).await;
        let (socket, mut tasks) = (self.socket.clone(), JoinSet::new());
        if socket.0.is_some() {
            // The caller may block its own thread.
            tasks.spawn_on(socket.extend_while_working(), reactor);
        }
        tasks
    }

    /// Reports what the member waits for, then that it serves clients, and then sends watchdog pings.
    pub async fn follow(self: Arc<Self>, node: Node<Tokio>) {
        self.follow_start(&node).await;
        self.ready().await;
        let Some(limit) = self.watchdog else { return };
        loop {
            sleep(limit / 2).await;
            while !is_alive(&node, limit / 2).await {
                sleep(POLL_INTERVAL.min(limit / 4)).await;
            }
            self.socket.tell("WATCHDOG=1").await;
        }
    }

    /// Reports that the process serves clients.
    pub async fn ready(&self) {
        tracing::info!("notifying init daemon");
        self.is_ready.store(true, Ordering::Relaxed);
        match self.socket.send(SERVING).await {
            Ok(()) => tracing::info!("successfully notified init daemon"),
            Err(error) => tracing::error!(%error, "failed to notify systemd for readiness"),
        }
    }

    async fn follow_start(&self, node: &Node<Tokio>) {
        let (mut ready, mut shown, mut applied) = (pin!(node.ready()), "", 0);
        while timeout(POLL_INTERVAL, &mut ready).await.is_err() {
            let raft = node.latest().raft_status;
            let snapshots = node.meters().all_snapshots(Direction::Incoming);
            let is_receiving = snapshots.iter().any(|(_, meters)| meters.inflight.get() > 0);
            let text = match raft.leader {
                _ if raft.is_published => "Comparing the data with the other members",
                _ if is_receiving => "Receiving a snapshot from the leader",
                None => "Waiting for a majority of the members",
                Some(_) => "Catching up with the leader",
            };
            if text != shown {
                shown = text;
                self.status(text).await;
            }
            if is_receiving || raft.applied > applied {
                applied = raft.applied;
                self.socket.tell(EXTEND).await;
            }
        }
    }

    /// Runs a reload. systemd waits for its end.
    pub async fn reloading(&self, reload: impl Future<Output = ()>) {
        if !self.is_ready.load(Ordering::Relaxed) {
            return reload.await;
        }
        let micros = nanos(clock_gettime(ClockId::Monotonic)) / 1000;
        let text = "STATUS=Reading certificates and keys again";
        self.socket.tell(&format!("RELOADING=1\nMONOTONIC_USEC={micros}\n{text}")).await;
        reload.await;
        self.socket.tell(SERVING).await;
    }

    pub async fn stopping(&self) {
        self.socket.tell("STOPPING=1\nSTATUS=Stopping").await;
    }
}

impl Socket {
    async fn send(&self, state: &str) -> io::Result<()> {
        let Some(address) = &self.0 else { return Ok(()) };
        let socket = UnixDatagram::unbound()?;
        socket.connect_addr(address)?;
        socket.set_nonblocking(true)?;
        let socket = tokio::net::UnixDatagram::from_std(socket)?;
        timeout(SEND_TIMEOUT, socket.send(state.as_bytes())).await??;
        Ok(())
    }

    /// Like `send`; an unusable socket is logged once, when the member is ready.
    async fn tell(&self, state: &str) {
        if let Err(error) = self.send(state).await {
            tracing::debug!(%error, state, "cannot notify systemd");
        }
    }

    async fn extend_while_working(self) {
        let mut before = 0;
        loop {
            let used = nanos(clock_gettime(ClockId::ProcessCPUTime));
            if used > before + WORK_NANOS {
                self.tell(EXTEND).await;
            }
            before = used;
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// An address that starts with `@` is abstract: it has no file.
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes() {
        [b'@', name @ ..] => detcd_platform::abstract_address(name),
        [b'/', ..] => SocketAddr::from_pathname(name),
        _ => Err(io::Error::new(io::ErrorKind::Unsupported, "it is neither a path nor an abstract address")),
    }
}

/// Whether the core answers, and the log has not waited for the disk for `limit`.
async fn is_alive(node: &Node<Tokio>, limit: Duration) -> bool {
    // The core answers this at once, leader or not, and changes nothing.
    let answer = node.transfer_leadership(Some(node.config().me.id)).await;
    matches!(answer, Ok(()) | Err(ClientError::NotLeader))
        && node.wal_write_elapsed() < Span(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX))
}

fn nanos(time: Timespec) -> u128 {
    Duration::try_from(time).unwrap_or_default().as_nanos()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_is_a_path_or_an_abstract_name() {
        let named = |name: &str| address(OsStr::new(name));
        assert_eq!(
            named("/run/systemd/notify").unwrap().as_pathname().unwrap().to_str(),
            Some("/run/systemd/notify")
        );
        assert_eq!(format!("{:?}", named("@a/b")), format!("{:?}", detcd_platform::abstract_address(b"a/b")));
        for name in ["notify", "vsock:2:1234"] {
            assert!(named(name).is_err(), "{name}");
        }
    }

    #[test]
    fn the_watchdog_is_for_the_process_that_systemd_names() {
        let watchdog = |variables: &[(&str, &str)]| {
            let find = |name: &str| variables.iter().find(|(given, _)| *given == name);
            Notifier::from_variables(|name| find(name).map(|(_, value)| value.into())).watchdog
        };
        let (me, second) = (std::process::id().to_string(), Some(Duration::from_secs(1)));
        assert_eq!(watchdog(&[("WATCHDOG_USEC", "1000000")]), second);
        assert_eq!(watchdog(&[("WATCHDOG_USEC", "1000000"), ("WATCHDOG_PID", &me)]), second);
        assert_eq!(watchdog(&[("WATCHDOG_USEC", "1000000"), ("WATCHDOG_PID", "1")]), None);
        for micros in ["0", "", "soon"] {
            assert_eq!(watchdog(&[("WATCHDOG_USEC", micros)]), None, "{micros}");
        }
    }
}
