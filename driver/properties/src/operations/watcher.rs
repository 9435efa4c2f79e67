//! Watchers that resume where clientv3 resumes (`watch.go`). They trust every header, and filter no event.
use super::{
    clients::{BACKOFF_MS, Clients},
    cluster::ELECTION_NS,
};
use detcd_core::{ClientError, Code, KeyRange, store::Keyspace};
use detcd_proto::etcdserverpb::{
    WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
};
use detcd_runtime_sim::{Rng, Slot};
use detcd_testkit::property::{Checked, same};
use std::{future::poll_fn, pin::Pin, task::Poll};

pub const PREFIX: &str = "w";
const RANGE_END: &str = "x";

#[derive(Clone, Debug, Default)]
pub struct Watcher {
    pub requires_leader: bool,
    /// Its connection breaks all the time, so that it also resumes at members that lag.
    pub roams: bool,
    /// The member that serves its stream.
    pub at: Option<Slot>,
    /// The revision in the first `created` response.
    created: Option<i64>,
    next_revision: i64,
    events: Vec<i64>,
}

impl Watcher {
    fn hear(&mut self, response: &WatchResponse) -> Checked {
        ensure!(!response.canceled, "a watch is cancelled: {}", response.cancel_reason);
        let revision = response.header.unwrap_or_default().revision;
        if !response.created {
            self.next_revision = revision + 1;
        } else if self.created.is_none() {
            (self.created, self.next_revision) = (Some(revision), revision);
        }
        for pair in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            let revision = pair.mod_revision;
            ensure!(
                self.events.last() < Some(&revision),
                "a watcher gets revision {revision} after {:?}",
                self.events
            );
            self.events.push(revision);
            self.next_revision = revision + 1;
        }
        Ok(())
    }

    /// The watcher must have every event after its creation, up to this revision.
    pub fn check(&self, keyspace: &Keyspace, upto: i64) -> Checked {
        let created = self.created.ok_or("a watch was never created")?;
        let (all, is_due) = (KeyRange::all(), |revision: &i64| (created + 1..=upto).contains(revision));
        let watched = keyspace.range(&all, 0).filter(|pair| pair.key().starts_with(PREFIX.as_bytes()));
        let mut expected = Vec::from_iter(watched.map(|pair| pair.mod_revision()).filter(is_due));
        expected.sort_unstable();
        same("the events of a watcher", self.events.iter().copied().filter(is_due).collect(), expected)
    }
}

/// Starts a watcher at each member, and a watcher that roams.
pub fn start(clients: &Clients, rng: &mut Rng) {
    let members = clients.cluster.slots().len();
    for number in 0..=members {
        let watcher = Watcher { requires_leader: rng.coin(), roams: number == members, ..Watcher::default() };
        clients.beliefs.lock().watchers.push(watcher);
        clients.spawn(watch(clients.clone(), number));
    }
}

async fn watch(clients: Clients, number: usize) -> Checked {
    let mut slot = number;
    loop {
        slot = clients.connect(slot, clients.cluster.slots().len()).await;
        clients.beliefs.lock().watchers[number].at = Some(slot);
        let ended = read_stream(&clients, number, slot).await;
        clients.beliefs.lock().watchers[number].at = None;
        let pause_ms = match ended {
            Ok(heard) => heard.map(|()| BACKOFF_MS)?,
            // clientv3 closes the channel. The application watches again, as Kubernetes does.
            Err(ClientError::NoLeader) if clients.beliefs.lock().watchers[number].requires_leader => {
                10 * BACKOFF_MS
            }
            Err(error) => {
                let resumes = matches!(error.code(), Code::Unavailable | Code::Internal)
                    && error != ClientError::NoLeader;
                ensure!(resumes, "clientv3 does not resume a watch after: {error}");
                BACKOFF_MS
            }
        };
        clients.cluster.sleep_ms(pause_ms).await;
        slot += 1;
    }
}

/// Reads until the member ends the stream with an error, a response is wrong, or the connection breaks.
async fn read_stream(clients: &Clients, number: usize, slot: Slot) -> Result<Checked, ClientError> {
    let (cluster, watcher) = (&clients.cluster, clients.beliefs.lock().watchers[number].clone());
    let (node, life) = cluster.nodes.get(&cluster.handle, slot).ok_or(ClientError::Stopped)?;
    let (requests, mut replies) = node.watch(watcher.requires_leader)?;
    let create = RequestUnion::CreateRequest(WatchCreateRequest {
        key: PREFIX.into(),
        range_end: RANGE_END.into(),
        start_revision: watcher.next_revision,
        progress_notify: true,
        ..Default::default()
    });
    for request in [create, RequestUnion::ProgressRequest(Default::default())] {
        requests.send(WatchRequest { request_union: Some(request) }).await?;
    }
    loop {
        let mut timer = cluster.handle.sleep(ELECTION_NS / 2);
        while poll_fn(|cx| match replies.poll_ready(cx) {
            Poll::Ready(ready) => Poll::Ready(ready.map(|()| true)),
            Poll::Pending => Pin::new(&mut timer).poll(cx).map(|()| Ok(false)),
        })
        .await?
        {
            let response = replies.next().await?;
            if let Err(wrong) = clients.beliefs.lock().watchers[number].hear(&response) {
                return Ok(Err(format!("at m{}, {wrong}", slot + 1)));
            }
        }
        if watcher.roams || cluster.nodes.get(&cluster.handle, slot).is_none_or(|(_, now)| now != life) {
            return Ok(Ok(()));
        }
    }
}
