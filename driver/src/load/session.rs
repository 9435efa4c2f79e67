//! Connections, and their sessions: the calls of one client on one connection. A proxy's connection has many sessions.
use super::{
    call::Call,
    cost,
    demand::{Demand, Resource},
    flow::{ClientName, ConnectionName, Source, add_usage},
    prefix::Prefix,
    registry::{Client, Load},
};
use crate::sync::{latch::Latch, lock};
use core::net::SocketAddr;
use detcd_proto::detcdpb::{Usage, source::Kind};
use std::{
    borrow::Cow,
    collections::VecDeque,
    sync::{Arc, Mutex, OnceLock, atomic::AtomicU64},
};

// Not in `Limits`: no decision depends on this size.
/// Tokens whose users a connection remembers, because verifying a signed token is expensive.
const TOKENS_CACHED: usize = 32;
// Not in `Limits`: a scenario exceeds the real value.
/// Flows that a session keeps apart in one tick. Further cheap calls count under a wider prefix.
const SESSION_FLOWS: usize = 16;

/// A client's connection to this member.
pub struct Connection {
    load: Arc<Load>,
    address: Option<SocketAddr>,
    certificate_name: Option<Arc<str>>,
    terminated: Latch,
    without_token: OnceLock<Arc<Session>>,
    by_token: Mutex<VecDeque<(Box<str>, Arc<Session>)>>,
}

impl Connection {
    pub(crate) fn new(
        load: Arc<Load>,
        address: Option<SocketAddr>,
        certificate_name: Option<Arc<str>>,
    ) -> Connection {
        let address = address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
        Connection {
            address,
            load,
            certificate_name: certificate_name.filter(|name| !name.is_empty()),
            terminated: Latch::default(),
            without_token: OnceLock::new(),
            by_token: Mutex::default(),
        }
    }

    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Whether the transport should serve this connection in short time slices, for the sake of other connections.
    pub fn should_yield(&self) -> bool {
        // Not simulated: only the HTTP executor calls this function.
        Resource::ALL.iter().any(|resource| self.load.is_sharing(*resource))
    }

    /// Waits until an admin has ended this connection. The transport then closes it.
    pub async fn terminated(&self) {
        self.terminated.wait().await;
    }

    /// `user` names the owner of a valid token.
    pub(crate) fn session(
        &self,
        token: Option<&str>,
        user: impl FnOnce() -> Option<String>,
    ) -> Cow<'_, Arc<Session>> {
        let without_token = || match (&self.certificate_name, self.address) {
            (Some(name), _) => self.open_session(Kind::Certificate, name.clone()),
            (None, Some(address)) => self.open_session(Kind::Address, address.ip().to_string().into()),
            (None, None) => self.open_session(Kind::Address, "unix".into()),
        };
        token
            .and_then(|token| self.session_of_user(token, user))
            .map_or_else(|| Cow::Borrowed(self.without_token.get_or_init(without_token)), Cow::Owned)
    }

    fn session_of_user(&self, token: &str, user: impl FnOnce() -> Option<String>) -> Option<Arc<Session>> {
        let mut cached = lock(&self.by_token);
        if let Some((_, session)) = cached.iter().find(|(known, _)| **known == *token) {
            return Some(session.clone());
        }
        let user = user()?;
        let session = match cached.iter().find(|(_, session)| *session.client.name.name == *user) {
            Some((_, session)) => session.clone(),
            None => self.open_session(Kind::User, user.into()),
        };
        cached.truncate(TOKENS_CACHED - 1);
        cached.push_front((token.into(), session.clone()));
        Some(session)
    }

    fn open_session(&self, kind: Kind, name: Arc<str>) -> Arc<Session> {
        let session = Arc::new(Session {
            id: self.load.next_id(),
            load: self.load.clone(),
            client: self.load.attach_client(ClientName { kind, name }),
            address: self.address,
            terminated: self.terminated.clone(),
            demand: Default::default(),
            last_delayed_at: AtomicU64::new(0),
            state: Mutex::default(),
        });
        lock(&self.load.sessions).insert(session.id, Arc::downgrade(&session));
        session
    }
}

pub struct Session {
    /// An admin names the connection by this ID.
    pub id: u64,
    pub load: Arc<Load>,
    pub client: Arc<Client>,
    address: Option<SocketAddr>,
    pub terminated: Latch,
    pub demand: [Demand; 2],
    /// The start of the last call that ran beside a backlog of heavy reads; 0 for none.
    pub last_delayed_at: AtomicU64,
    pub state: Mutex<SessionState>,
}

#[derive(Default)]
pub struct SessionState {
    /// A slab of the running calls, each with the usage that `flows` or the ledger already has.
    pub running: Vec<Option<(Call, Option<Box<Usage>>)>>,
    pub free_slots: Vec<usize>,
    pub last_call_id: u64,
    flows: Vec<(&'static str, Prefix, Usage)>,
}

impl Session {
    pub fn source(&self, method: &'static str, prefix: Prefix) -> Source {
        let connection = Some(ConnectionName { id: self.id, address: self.address });
        Source { connection, client: Some(self.client.short_name.clone()), prefix, method }
    }

    pub fn count(&self, state: &mut SessionState, method: &'static str, mut prefix: Prefix, usage: &Usage) {
        let mut flows_max = SESSION_FLOWS;
        loop {
            if let Some((.., sum)) = state.flows.iter_mut().find(|flow| flow.1 == prefix && flow.0 == method)
            {
                return add_usage(sum, usage);
            }
            if state.flows.len() < flows_max || prefix == Prefix::EMPTY {
                return state.flows.push((method, prefix, *usage));
            }
            // Enough work has been done to pay for the shared lock, and for making room in the ledger.
            // Not simulated: a full table of flows whose cost pays for a flush.
            if usage.cost + state.flows.iter().map(|(.., sum)| sum.cost).sum::<u64>() > 4 * cost::HEAVY_READ {
                self.flush(state);
            } else {
                (prefix, flows_max) = (prefix.parent(), flows_max + SESSION_FLOWS / 4);
            }
        }
    }

    pub fn flush(&self, state: &mut SessionState) {
        for (method, prefix, usage) in std::mem::take(&mut state.flows) {
            lock(&self.load.ledger).current.add(self.source(method, prefix), &usage);
        }
    }

    /// This session's demand, its client's and the member's.
    pub fn demands(&self, resource: Resource) -> [&Demand; 3] {
        [&self.demand, &self.client.demand, &self.load.demand].map(|demand| resource.of(demand))
    }

    /// Under overload, the peak demand by which this session is light: that of its client among the clients, or its own
    /// among the connections of its client. `None` for a heavy session, and without overload.
    pub fn light_demand(&self, resource: Resource) -> Option<u64> {
        let [session, client, member] = self.demands(resource);
        if !self.load.is_overloaded(resource) {
            None
        } else if client.is_light_part_of(member) {
            Some(client.peak())
        } else {
            session.is_light_part_of(client).then(|| session.peak())
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.flush(&mut lock(&self.state));
        lock(&self.load.sessions).remove(&self.id);
        self.load.detach_client(&self.client);
    }
}
