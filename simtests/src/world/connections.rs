//! The clients' connections, by which members account and queue requests.
use super::{cluster::Cluster, shared::Shared};
use detcd_driver::{
    Caller, Node,
    load::{CallGuard, Connection, Method},
};
use detcd_runtime_sim::{Sim, Slot};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

/// By client, member and life of the member.
pub type Connections = Shared<BTreeMap<(u32, Slot, u64), Connection>>;

const CLIENTS_PER_HOST: u32 = 2;

impl Cluster {
    /// Like [`Cluster::node`], for one call of a client, which runs until its guard is dropped. The default caller is root.
    pub(super) fn begin_call(
        &self,
        client: u32,
        member: Slot,
        caller: Option<Caller>,
        method: &'static str,
    ) -> Option<(Node<Sim>, u64, Option<CallGuard>)> {
        let ((node, life), caller) = (self.node(member)?, caller.unwrap_or_else(|| self.root.clone()));
        let Some(mut connections) = self.connections.as_ref().map(Shared::lock) else {
            return Some((node.with_caller(caller), life, None));
        };
        let address = SocketAddr::from((Ipv4Addr::from(client / CLIENTS_PER_HOST), client as u16));
        let connection =
            connections.entry((client, member, life)).or_insert_with(|| node.accept(Some(address), None));
        let guard = node.begin_call(connection, &caller, Method::new(method)).expect("no client has a limit");
        Some((node.with_caller(caller.with_call(guard.call().clone())), life, Some(guard)))
    }
}
