//! A pod's responses to other pods and to `etcdutl pods`.
use super::{Pod, Shared, volume::Volume};
use crate::server::listen::{Listeners, asynchronous};
use bytes::Bytes;
use detcd_pods::{Request, Spec};
use detcd_runtime_tokio::{
    peer,
    process::{stop, threads::Reactors},
    serve_peers,
    transport::socket::PortKind,
};
use std::sync::Arc;

impl Pod {
    pub(super) fn serve_without_member(
        self: &Arc<Pod>,
        listeners: &Listeners,
        reactors: &Reactors,
    ) -> Result<stop::Stop, String> {
        let ((stop, stopping), reactor) = (stop::stop(), reactors.first());
        // Without its opener, the gate refuses the requests that need a member.
        let gate = peer::startup_gate().1.with_pods(Some(self.handler()));
        let threads = peer::Threads { consensus: reactors.consensus().clone(), serving: reactor.clone() };
        for (listener, security) in asynchronous(&listeners.peer, PortKind::Peer, reactor)? {
            reactor.spawn(serve_peers(listener, security, gate.clone(), threads.clone(), stopping.clone()));
        }
        for (sockets, kind) in
            [(&listeners.metrics, PortKind::Metrics), (&listeners.client, PortKind::Client)]
        {
            for (listener, security) in asynchronous(sockets, kind, reactor)? {
                reactor.spawn(peer::pods::serve_waiting(listener, security, stopping.clone()));
            }
        }
        Ok(stop)
    }

    pub(super) fn handler(self: &Arc<Pod>) -> peer::pods::Handler {
        let pod = self.clone();
        Arc::new(move |body| Box::pin(pod.clone().respond(body)))
    }

    async fn respond(self: Arc<Pod>, mut body: Bytes) -> Result<String, String> {
        let line = body.split_to(body.iter().position(|byte| *byte == b'\n').map_or(body.len(), |at| at + 1));
        match serde_json::from_slice(&line).map_err(|error| error.to_string())? {
            Request::Status | Request::Resize { replicas: 0 } => {}
            Request::Resize { replicas } => self.shared().controller.announce(replicas, self.now()),
            Request::Upload { generation, offset } => {
                self.restore_step(generation, move |_, volume| volume.upload(offset, &body)).await?;
            }
            Request::Restore { generation, revision_min } => {
                let restore = move |pod: &Pod, volume: &Volume| {
                    volume.restore(pod.founder().listed()?.remove(0), generation, revision_min)?;
                    pod.shared().is_restored = true;
                    Ok(())
                };
                self.restore_step(generation, restore).await?;
            }
        }
        Ok(serde_json::to_string(&self.status()).expect("a status has plain fields"))
    }

    /// Only the operator's spec permits a restore; a request alone does not.
    async fn restore_step(
        self: &Arc<Pod>,
        generation: u64,
        step: impl FnOnce(&Pod, &Volume) -> Result<(), String> + Send + 'static,
    ) -> Result<(), String> {
        self.with_volume(move |pod, volume| {
            let Shared { spec: Spec { generation: wanted, survivor, .. }, record, is_restored, .. } =
                *pod.shared();
            if pod.ordinal > 0
                || generation != wanted
                || generation <= record.generation
                || survivor.is_some()
                || is_restored
            {
                return Err(format!("this pod expects no restore of generation {generation}"));
            }
            // A failed upload may have filled the disk of a running member.
            step(pod, volume).or_else(|reason| volume.discard_upload().and(Err(reason)))
        })
        .await
    }
}
