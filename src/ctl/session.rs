//! The session of `lock` and `elect`: a lease that is renewed while the command runs. As in etcdctl, the lease is not revoked
//! at the end but expires.

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;

use super::lease;
use crate::cli::Exit;
use crate::client::{CallError, Client, Settings, Timeout};

pub struct Session {
    pub client: Client,
    pub lease: i64,
    renewing: JoinHandle<()>,
    interrupt: Signal,
    terminate: Signal,
}

impl Session {
    /// Grants a lease of `ttl` seconds and starts to renew it. `refused` turns a failed grant into the command's error.
    pub async fn open(
        settings: &Settings,
        ttl: i64,
        refused: fn(CallError) -> Exit,
    ) -> Result<Session, Exit> {
        let interrupt = signal(SignalKind::interrupt())?;
        let terminate = signal(SignalKind::terminate())?;
        let mut client = Client::open(settings, Timeout::None).await?;
        let lease = client.lease_grant(ttl).await.map_err(refused)?.id;
        let (renewer, dial_timeout) = (Client::open(settings, Timeout::None).await?, settings.dial_timeout);
        let renewing = tokio::spawn(async move {
            // However the renewal ends, `hold` treats the lease as lost.
            lease::keep(renewer, lease, dial_timeout, |_| Ok(())).await.ok();
        });
        Ok(Session { client, lease, renewing, interrupt, terminate })
    }

    /// Makes a call that SIGINT and SIGTERM cancel.
    pub async fn unless_interrupted<T>(
        &mut self,
        call: impl AsyncFnOnce(&mut Client, i64) -> Result<T, CallError>,
    ) -> Result<T, String> {
        let Session { client, lease, interrupt, terminate, .. } = self;
        tokio::select! {
            biased;
            _ = interrupt.recv() => Err("context canceled".to_owned()),
            _ = terminate.recv() => Err("context canceled".to_owned()),
            answer = call(client, *lease) => answer.map_err(|error| error.to_string()),
        }
    }

    /// Waits for a signal. Returns false if the lease ended first.
    pub async fn hold(&mut self) -> bool {
        tokio::select! {
            _ = self.interrupt.recv() => true,
            _ = self.terminate.recv() => true,
            _ = &mut self.renewing => false,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}
