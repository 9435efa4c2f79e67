//! Two-phase shutdown: first drain calls and streams, then close the connections.
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Serving,
    Draining,
    Cut,
}

pub struct Stop(watch::Sender<Phase>);

/// The receiver of the shutdown signal. Dropping [`Stop`] triggers both shutdown phases.
#[derive(Clone)]
pub struct Stopping(watch::Receiver<Phase>);

pub fn stop() -> (Stop, Stopping) {
    let (sender, receiver) = watch::channel(Phase::Serving);
    (Stop(sender), Stopping(receiver))
}

impl Stop {
    /// Stops accepting connections, lets unary calls finish and ends streams.
    pub fn drain(&self) {
        self.0.send_if_modified(|phase| {
            std::mem::replace(phase, (*phase).max(Phase::Draining)) < Phase::Draining
        });
    }

    /// Closes every connection.
    pub fn cut(&self) {
        self.0.send_replace(Phase::Cut);
    }
}

impl Stopping {
    pub async fn drained(&mut self) {
        self.0.wait_for(|phase| *phase >= Phase::Draining).await.ok();
    }

    pub async fn cut(&mut self) {
        self.0.wait_for(|phase| *phase >= Phase::Cut).await.ok();
    }
}
