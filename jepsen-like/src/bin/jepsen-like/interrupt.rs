//! The signals that stop `run` and `serve`. Members run in separate process groups and do not receive them.

use std::task::Poll;

use tokio::signal::unix::{SignalKind, signal};

/// Installs the signal handlers. The future completes at the first signal.
pub fn listen() -> std::io::Result<impl Future<Output = ()> + Unpin> {
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit()];
    if !detcd_platform::ignores_sighup() {
        kinds.push(SignalKind::hangup());
    }
    let mut signals = kinds.into_iter().map(signal).collect::<std::io::Result<Vec<_>>>()?;
    Ok(std::future::poll_fn(move |context| {
        let is_received = signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
        if is_received { Poll::Ready(()) } else { Poll::Pending }
    }))
}
