//! SIGINT and SIGTERM, and the end of the process by them.
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that stop a member or a proxy.
pub struct Signals {
    pub interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub fn listen() -> std::io::Result<Signals> {
        let (interrupt, terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        Ok(Signals { interrupt, terminate })
    }

    /// The number and Go's name of a signal that stops the server.
    pub async fn next(&mut self) -> (i32, &'static str) {
        tokio::select! {
            _ = self.interrupt.recv() => (SignalKind::interrupt().as_raw_value(), "interrupt"),
            _ = self.terminate.recv() => (SignalKind::terminate().as_raw_value(), "terminated"),
        }
    }
}

/// Ends the process by the signal that stopped it, as etcd does. The first process of a container cannot, and exits with 0.
/// So does the server that `cargo xtask pgo` builds to record a profile, which only an exit writes.
pub fn end_by(signal: i32) -> Result<(), String> {
    if std::process::id() == 1 || cfg!(profile_generate) {
        return Ok(());
    }
    detcd_runtime_tokio::process::log::flush();
    signal_hook::low_level::emulate_default_handler(signal).map_err(|error| error.to_string())
}
