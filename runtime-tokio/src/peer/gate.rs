//! Holds requests on the peer port until the member has started.
//!
//! Bootstrapping members ask each other whether the cluster already exists. Holding these requests would deadlock the
//! members until their timeouts, so they fail immediately instead.
use super::{links::Net, pods};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;

/// Marks requests from a member that is bootstrapping a new cluster and has no data yet.
const BOOTSTRAP_HEADER: HeaderName = HeaderName::from_static("x-detcd-founder");

pub fn bootstrap_header() -> (HeaderName, HeaderValue) {
    (BOOTSTRAP_HEADER, HeaderValue::from_static("true"))
}

/// Opens the [`StartupGate`] once the member has started.
pub struct GateOpener<F>(watch::Sender<Option<(Net, F)>>);

/// Holds peer requests until the member has started, then provides its `Net` and request handler.
#[derive(Clone)]
pub struct StartupGate<F> {
    member: watch::Receiver<Option<(Net, F)>>,
    /// Its requests are never held.
    pub(super) pods: Option<pods::Handler>,
}

pub fn startup_gate<F>() -> (GateOpener<F>, StartupGate<F>) {
    let (sender, receiver) = watch::channel(None);
    (GateOpener(sender), StartupGate { member: receiver, pods: None })
}

impl<F> GateOpener<F> {
    pub fn open(self, net: Net, front: F) {
        self.0.send_replace(Some((net, front)));
    }
}

impl<F: Clone> StartupGate<F> {
    pub fn with_pods(self, pods: Option<pods::Handler>) -> StartupGate<F> {
        StartupGate { pods, ..self }
    }

    /// Waits until the member has started; `None` if start-up failed. A bootstrapping peer's request gets `None`
    /// instead of waiting.
    pub(super) async fn wait(mut self, headers: &HeaderMap) -> Option<(Net, F)> {
        if headers.contains_key(BOOTSTRAP_HEADER) {
            return self.member.borrow().clone();
        }
        self.member.wait_for(Option::is_some).await.ok()?.clone()
    }
}
