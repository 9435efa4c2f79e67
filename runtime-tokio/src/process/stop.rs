//! Two-phase shutdown: first drain calls and streams, then close the connections.
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ShutdownPhase {
    Serving,
    Draining,
    Closing,
}

pub struct Stop(watch::Sender<ShutdownPhase>);

/// The receiver of the shutdown signal. Dropping [`Stop`] triggers both shutdown phases.
#[derive(Clone)]
pub struct StopSignal(watch::Receiver<ShutdownPhase>);

pub fn stop() -> (Stop, StopSignal) {
    let (sender, receiver) = watch::channel(ShutdownPhase::Serving);
    (Stop(sender), StopSignal(receiver))
}

impl Stop {
    /// Stops accepting connections, lets unary calls finish and ends streams.
    pub fn drain(&self) {
        self.0.send_if_modified(|phase| {
            std::mem::replace(phase, (*phase).max(ShutdownPhase::Draining)) < ShutdownPhase::Draining
        });
    }

    /// Closes every connection.
    pub fn close_connections(&self) {
        self.0.send_replace(ShutdownPhase::Closing);
    }
}

impl StopSignal {
    pub async fn wait_for_drain(&mut self) {
        self.0.wait_for(|phase| *phase >= ShutdownPhase::Draining).await.ok();
    }

    pub async fn wait_for_close(&mut self) {
        self.0.wait_for(|phase| *phase >= ShutdownPhase::Closing).await.ok();
    }
}
