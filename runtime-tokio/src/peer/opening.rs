//! The peer port of a member that starts. Requests wait until the member takes part.
//!
//! The founders of a cluster ask each other whether it exists already. If each kept the others waiting until it has its own
//! answers, all of them would wait for their timeouts. So a founder gets an error at once.
use super::links::Net;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;

/// Marks the requests of a member that founds a cluster and so has no data yet.
const FOUNDER: HeaderName = HeaderName::from_static("x-detcd-founder");

pub fn founder_header() -> (HeaderName, HeaderValue) {
    (FOUNDER, HeaderValue::from_static("true"))
}

/// Opens the peer port once the member takes part.
pub struct Opener<F>(watch::Sender<Option<(Net, F)>>);

/// The links and the member that answer peers, once the member takes part.
#[derive(Clone)]
pub struct Opening<F>(watch::Receiver<Option<(Net, F)>>);

pub fn opening<F>() -> (Opener<F>, Opening<F>) {
    let (sender, receiver) = watch::channel(None);
    (Opener(sender), Opening(receiver))
}

impl<F> Opener<F> {
    pub fn open(self, net: Net, front: F) {
        self.0.send_replace(Some((net, front)));
    }
}

impl<F: Clone> Opening<F> {
    /// `None` if the start has failed, or if the member starts and the request must not wait.
    pub(super) async fn wait(mut self, headers: &HeaderMap) -> Option<(Net, F)> {
        if headers.contains_key(FOUNDER) {
            return self.0.borrow().clone();
        }
        self.0.wait_for(Option::is_some).await.ok()?.clone()
    }
}
