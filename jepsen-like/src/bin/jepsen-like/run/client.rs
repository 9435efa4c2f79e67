//! A client of one member at a time. It records every request, and moves to another member after a timeout or a lost
//! connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use detcd_jepsen_like::history::{Outcome, Request, Response, messages};
use detcd_proto::{Message, etcdserverpb as pb};
use tonic::Status;

use super::recorder::Recorder;
use crate::etcd::{Address, Connection, Metadata, encoded, path};
use crate::rng::Rng;

/// A member has to answer a status request within this time before a client uses it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A request times out after a random time in this range, in milliseconds.
const TIMEOUT_MS: (i64, i64) = (2_000, 6_000);
/// The pause before the next member is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// State that all clients of a run share.
pub struct ClientContext {
    pub addresses: Vec<Address>,
    pub recorder: Recorder,
    /// The mean pause between two requests of one client.
    pub pause: Duration,
    stopped: AtomicBool,
}

impl ClientContext {
    pub fn new(addresses: Vec<Address>, recorder: Recorder, pause: Duration) -> Arc<ClientContext> {
        Arc::new(ClientContext { addresses, recorder, pause, stopped: AtomicBool::new(false) })
    }

    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }
}

pub struct Client {
    pub number: u32,
    pub rng: Rng,
    pub context: Arc<ClientContext>,
    member: usize,
    /// Whether the client never moves to another member.
    is_pinned: bool,
    connection: Option<Connection>,
}

impl Client {
    /// `seed` and `number` determine the client's random choices. Its requests also depend on the responses.
    pub fn new(context: &Arc<ClientContext>, seed: u64, number: u32) -> Client {
        let mut rng = Rng::new(seed ^ (u64::from(number) << 32));
        let member = rng.below(context.addresses.len() as u64) as usize;
        Client { number, rng, context: context.clone(), member, is_pinned: false, connection: None }
    }

    /// A client that always uses the same member.
    pub fn pinned(context: &Arc<ClientContext>, number: u32, member: usize) -> Client {
        Client { member, is_pinned: true, ..Client::new(context, 0, number) }
    }

    /// A connection to a member that answers, or `None` after a failed attempt.
    pub async fn connection(&mut self) -> Option<Connection> {
        if self.connection.is_none() {
            self.connection = connect_checked(&self.context.addresses[self.member]).await;
        }
        if self.connection.is_none() {
            self.disconnect();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.connection.clone()
    }

    /// Gives up the connection. The next request goes to a random member.
    pub fn disconnect(&mut self) {
        self.connection = None;
        if !self.is_pinned {
            self.member = self.rng.below(self.context.addresses.len() as u64) as usize;
        }
    }

    /// A random pause, which bounds the load.
    pub async fn pause(&mut self) {
        let pause = self.context.pause.as_micros() as u64;
        let pause = Duration::from_micros(self.rng.below(2 * pause));
        tokio::time::sleep(pause).await;
    }

    /// Pauses, then sends the request. Returns a successful response.
    pub async fn ask(&mut self, request: Request) -> Option<Response> {
        self.pause().await;
        match self.send(request).await? {
            Outcome::Ok(response) => Some(response),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }

    /// Sends a request and returns its outcome, or `None` if the member cannot be reached.
    pub async fn send(&mut self, request: Request) -> Option<Outcome> {
        let connection = self.connection().await?;
        let timeout = self.rng.millis(TIMEOUT_MS);
        let id = self.context.recorder.call(self.number, request.clone());
        let outcome = match tokio::time::timeout(timeout, execute(&connection, &request)).await {
            Ok(Ok(response)) => Outcome::Ok(response),
            Ok(Err(status)) => Outcome::from_error(status.message()),
            Err(_) => Outcome::Unknown(format!("no answer within {} ms", timeout.as_millis())),
        };
        if matches!(outcome, Outcome::Unknown(_)) {
            self.disconnect();
        }
        self.context.recorder.ret(id, outcome.clone());
        Some(outcome)
    }

    /// Records, with an unknown outcome, a request that the server may issue itself, such as revoking an expired lease.
    pub fn record_possible(&self, request: Request) {
        self.context.recorder.call(self.number, request);
    }
}

async fn connect_checked(address: &Address) -> Option<Connection> {
    let greeting = async {
        let connection = Connection::connect(address).await.ok()?;
        call::<_, pb::StatusResponse>(&connection, path::STATUS, &pb::StatusRequest {}).await.ok()?;
        Some(connection)
    };
    tokio::time::timeout(CONNECT_TIMEOUT, greeting).await.ok().flatten()
}

/// One unary call.
pub async fn call<Q: Message, A: Message + Default>(
    connection: &Connection,
    path: &'static str,
    request: &Q,
) -> Result<A, Status> {
    let answer = connection.unary(path, &Metadata::new(), encoded(request)).await?;
    A::decode(answer).map_err(|error| Status::internal(format!("{path}: {error}")))
}

async fn execute(connection: &Connection, request: &Request) -> Result<Response, Status> {
    Ok(match request {
        Request::Range(range) => {
            messages::range_response(call(connection, path::RANGE, &messages::range(range)).await?)
        }
        Request::Put(put) => messages::put_response(call(connection, path::PUT, &messages::put(put)).await?),
        Request::Delete(delete) => {
            messages::delete_response(call(connection, path::DELETE_RANGE, &messages::delete(delete)).await?)
        }
        Request::Txn(txn) => messages::txn_response(call(connection, path::TXN, &messages::txn(txn)).await?),
        Request::Compact { revision } => {
            let request = pb::CompactionRequest { revision: *revision, physical: false };
            messages::compact_response(&call(connection, path::COMPACT, &request).await?)
        }
        Request::LeaseGrant { id, ttl } => {
            let request = pb::LeaseGrantRequest { id: *id, ttl: *ttl };
            messages::lease_grant_response(&call(connection, path::LEASE_GRANT, &request).await?)
        }
        Request::LeaseRevoke { id } => {
            let request = pb::LeaseRevokeRequest { id: *id };
            messages::lease_revoke_response(&call(connection, path::LEASE_REVOKE, &request).await?)
        }
    })
}
