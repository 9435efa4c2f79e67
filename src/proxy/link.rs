//! One endpoint of the cluster and its connection, which is dialled again whenever it breaks.
use super::AbortOnDrop;
use crate::client::{Address, Connector, with_http2_settings};
use detcd_runtime_tokio::transport::client_tls::ClientTls;
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pauses between attempts.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The settings of all connections.
#[derive(Clone, Default)]
pub struct Dialling {
    /// The certificates for endpoints with TLS.
    pub tls: Option<ClientTls>,
    /// Whether endpoints without a scheme use TLS too.
    pub is_tls_usual: bool,
    /// Zero disables pings.
    pub ping_interval: Duration,
    pub ping_timeout: Duration,
    pub pings_when_idle: bool,
    /// The result of [`Address::may_use_proxy`] for the first endpoints.
    pub may_use_proxy: bool,
}

#[derive(Clone)]
pub enum State {
    Dialling,
    Up {
        channel: Channel,
        number: u64,
    },
    /// The last attempt failed for this reason.
    Down(String),
}

pub struct Link {
    pub address: Address,
    pub is_secure: bool,
    state: Mutex<State>,
    broken: Notify,
    /// Tells callers that wait for a connection.
    changed: Arc<watch::Sender<()>>,
}

/// A link that is kept up until the last of its clones is dropped.
#[derive(Clone)]
pub struct KeptLink(Arc<Kept>);

struct Kept {
    link: Arc<Link>,
    _task: AbortOnDrop,
}

impl std::ops::Deref for KeptLink {
    type Target = Link;

    fn deref(&self) -> &Link {
        &self.0.link
    }
}

impl KeptLink {
    /// Starts a task that keeps the endpoint connected. Needs a tokio runtime.
    pub fn dial(
        address: Address,
        is_secure: bool,
        settings: &Dialling,
        changed: Arc<watch::Sender<()>>,
    ) -> Result<KeptLink, tonic::transport::Error> {
        let endpoint = address.endpoint(is_secure)?.connect_timeout(CONNECT_TIMEOUT);
        let endpoint = with_http2_settings(endpoint, settings.ping_interval, settings.ping_timeout)
            .keep_alive_while_idle(settings.pings_when_idle);
        let tls = settings.tls.clone().filter(|_| is_secure);
        let connector = Connector::new(tls, &address, settings.may_use_proxy)
            .with_ping_timeout((!settings.ping_interval.is_zero()).then_some(settings.ping_timeout));
        let (state, broken) = (Mutex::new(State::Dialling), Notify::new());
        let link = Arc::new(Link { address, is_secure, state, broken, changed });
        let task = tokio::spawn(link.clone().keep_up(endpoint, connector)).abort_handle();
        Ok(KeptLink(Arc::new(Kept { link, _task: AbortOnDrop(task) })))
    }

    pub fn is(&self, other: &KeptLink) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Link {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while it holds this lock")
    }

    pub fn state(&self) -> State {
        self.lock().clone()
    }

    fn set(&self, state: State) {
        *self.lock() = state;
        self.changed.send_replace(());
    }

    async fn keep_up(self: Arc<Link>, endpoint: Endpoint, connector: Connector) {
        let (mut pause, mut number) = (PAUSE_MIN, 0);
        loop {
            match connector.connect(&endpoint).await {
                Ok(channel) => {
                    number += 1;
                    pause = PAUSE_MIN;
                    self.set(State::Up { channel, number });
                    self.broken.notified().await;
                }
                Err(why) => {
                    tracing::debug!(endpoint = %self.address, error = why, "cannot connect");
                    self.set(State::Down(why));
                    sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Dials again, unless that has happened since connection `number`.
    pub fn lost(&self, number: u64) {
        let mut state = self.lock();
        if matches!(&*state, State::Up { number: current, .. } if *current == number) {
            *state = State::Dialling;
            self.broken.notify_one();
        }
    }
}
