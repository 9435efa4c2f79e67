//! The clients' connections, by which members account, limit and queue requests.
use super::cluster::Cluster;
use crate::plan::clients;
use detcd_core::{ClientError, Moment, Span};
use detcd_driver::{
    Caller, Node,
    load::{CallGuard, ClientLimit, ClientLimits, Connection, Method},
};
use detcd_runtime_sim::{Sim, Slot};
use detcd_testkit::shared::Shared;
use std::{
    collections::BTreeMap,
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Weak},
    task::Poll,
};

/// The listeners, by member and life.
pub type Connections = Shared<BTreeMap<(Slot, u64), Listener>>;

#[derive(Default)]
pub struct Listener {
    by_client: BTreeMap<u32, Connection>,
    limit: Option<clients::ClientLimit>,
    /// All open or recent calls, with their start times on the member's clock. Older calls are pruned lazily.
    calls: Vec<(Moment, Weak<CallName>)>,
}

const RATE_WINDOW: Span = Span::secs(1);

impl Listener {
    fn add_call(&mut self, now: Moment, name: &Arc<CallName>) {
        if self.calls.len() == self.calls.capacity() {
            self.calls.retain(|(at, call)| call.strong_count() > 0 || now - *at <= RATE_WINDOW);
            self.calls.reserve(self.calls.len());
        }
        self.calls.push((now, Arc::downgrade(name)));
    }

    /// Whether all clients' calls together reach a limit. Streams, Lock and Campaign do not count as in flight.
    fn may_be_at_limit(&self, now: Moment) -> bool {
        let recent = self.calls.iter().rev().take_while(|(at, _)| now - *at <= RATE_WINDOW);
        let open = self.calls.iter().filter_map(|(_, call)| call.upgrade());
        let in_flight =
            open.filter(|call| !["Lock", "Campaign", "Watch", "LeaseKeepAlive"].contains(&call.1));
        self.limit.is_some_and(|limit| {
            recent.count() as u64 >= limit.calls_per_second
                || in_flight.count() as u64 >= limit.calls_in_flight
        })
    }
}

/// A client and a method.
type CallName = (u32, &'static str);

/// A call runs until this is dropped.
pub struct OpenCall(Option<(CallGuard, Arc<CallName>)>);

impl OpenCall {
    /// Waits until an admin ends the call.
    pub async fn terminated(&self) {
        poll_fn(|cx| self.0.as_ref().map_or(Poll::Pending, |(guard, _)| guard.poll_terminated(cx))).await;
    }
}

const CLIENTS_PER_HOST: u32 = 2;

impl Cluster {
    /// Like [`Cluster::node`], for one call of a client. The default caller is root. The error is a limit's refusal, or
    /// `None` if the member does not serve.
    pub(super) fn begin_call(
        &self,
        client: u32,
        member: Slot,
        caller: Option<Caller>,
        method: &'static str,
    ) -> Result<(Node<Sim>, u64, OpenCall), Option<ClientError>> {
        let ((node, life), caller) =
            (self.node(member).ok_or(None)?, caller.unwrap_or_else(|| self.root.clone()));
        let limit = self
            .settings()
            .client_limit
            .filter(|_| !self.overtime.is_set() && !self.handle().enter(|world| world.is_calm));
        let Some(mut connections) = self.connections.as_ref().map(Shared::lock) else {
            return Ok((node.with_caller(caller), life, OpenCall(None)));
        };
        let listener = connections.entry((member, life)).or_default();
        if std::mem::replace(&mut listener.limit, limit) != limit {
            let default = ClientLimit {
                calls_per_second: limit.map(|limit| limit.calls_per_second),
                calls_in_flight: limit.map(|limit| limit.calls_in_flight),
                watchers: limit.map(|limit| limit.watchers),
                ..ClientLimit::default()
            };
            node.set_client_limits(ClientLimits { default, ..ClientLimits::default() });
        }
        let address = SocketAddr::from((Ipv4Addr::from(client / CLIENTS_PER_HOST), client as u16));
        let connection = listener.by_client.entry(client).or_insert_with(|| node.accept(Some(address), None));
        let (begun, name) =
            (node.begin_call(connection, &caller, Method::new(method)), Arc::new((client, method)));
        if begun.is_err() && !listener.may_be_at_limit(self.clock(member)) {
            let text = format!(
                "m{} refuses a call of c{client} ({method}), although no client is at its limit",
                member + 1
            );
            self.handle().enter(|world| world.report_violation("refusal", text));
        }
        let guard = begun?;
        listener.add_call(self.clock(member), &name);
        Ok((node.with_caller(caller.with_call(guard.call().clone())), life, OpenCall(Some((guard, name)))))
    }

    /// The calls that this life of a member has neither answered nor dropped.
    pub fn open_calls(&self, member: Slot, life: u64) -> Vec<CallName> {
        let connections = self.connections.as_ref().map(Shared::lock);
        let listener = connections.as_ref().and_then(|connections| connections.get(&(member, life)));
        listener
            .iter()
            .flat_map(|listener| &listener.calls)
            .filter_map(|(_, call)| Some(*call.upgrade()?))
            .collect()
    }
}
