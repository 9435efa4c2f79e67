//! This member's side of all links: its identity, and the queues to its driver.
use super::{client::Dialer, headers::Identity, placement::Threads};
use detcd_driver::Arrival;
use std::future::Future;
use tokio::{sync::mpsc, task::AbortHandle};

pub struct Local {
    pub identity: Identity,
    pub dialer: Dialer,
    pub threads: Threads,
    pub messages: mpsc::Sender<Arrival>,
    /// Link events are few and must not be lost, so they bypass the bounded queue.
    pub events: mpsc::UnboundedSender<Arrival>,
}

impl Local {
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.threads.consensus.spawn(task).abort_handle()
    }

    pub fn report(&self, event: Arrival) {
        // Fails only during shutdown.
        self.events.send(event).ok();
    }

    /// Waits while the driver's queue is full.
    pub async fn deliver(&self, arrival: Arrival) {
        self.messages.send(arrival).await.ok();
    }
}
