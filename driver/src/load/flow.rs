//! Flows: usage by client, connection, method and prefix, in a table that keeps only the heavy hitters apart.
use super::prefix::Prefix;
use core::net::SocketAddr;
use detcd_proto::detcdpb::{self as pb, Usage, source::Kind};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientName {
    pub kind: Kind,
    pub name: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionName {
    pub id: u64,
    pub address: Option<SocketAddr>,
}

/// The key of a flow. `None` stands for several light clients or connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub connection: Option<ConnectionName>,
    pub client: Option<ClientName>,
    pub prefix: Prefix,
    pub method: &'static str,
}

impl Source {
    pub fn to_message(&self) -> pb::Source {
        let address = self.connection.and_then(|connection| connection.address);
        pb::Source {
            kind: self.client.as_ref().map_or(Kind::Other, |client| client.kind).into(),
            client: self.client.as_ref().map(|client| client.name.to_string()).unwrap_or_default(),
            connection_id: self.connection.map_or(0, |connection| connection.id),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            method: self.method.into(),
            prefix: self.prefix.as_bytes().to_vec().into(),
        }
    }
}

pub fn add_usage(sum: &mut Usage, more: &Usage) {
    sum.calls += more.calls;
    sum.cost += more.cost;
    sum.bytes_in += more.bytes_in;
    sum.bytes_out += more.bytes_out;
    sum.refused += more.refused;
    sum.over_limit += more.over_limit;
    sum.running += more.running;
    sum.watchers += more.watchers;
    sum.unread_bytes += more.unread_bytes;
    sum.leases += more.leases;
}

/// Decides which flows keep their names.
pub fn weight(usage: &Usage) -> u64 {
    usage.cost + usage.running + usage.leases + super::cost::holding(usage.watchers, usage.unread_bytes)
}

/// A bounded table of flows. Its sums are exact, and a flow never counts usage that is not its own.
#[derive(Clone)]
pub struct FlowTable {
    flows: BTreeMap<Source, Usage>,
    flows_kept: usize,
}

impl FlowTable {
    pub fn new(flows_kept: usize) -> FlowTable {
        FlowTable { flows: BTreeMap::new(), flows_kept }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Source, &Usage)> {
        self.flows.iter()
    }

    pub fn add(&mut self, source: Source, usage: &Usage) {
        add_usage(self.flows.entry(source).or_default(), usage);
        if self.flows.len() > 4 * self.flows_kept {
            self.prune();
        }
    }

    pub fn merge(&mut self, other: &FlowTable) {
        other.iter().for_each(|(source, usage)| self.add(source.clone(), usage));
    }

    /// Merges light flows until `flows_kept` remain. Each dimension keeps its own heaviest names, so a client stays
    /// visible behind a million prefixes, and a prefix behind a million clients.
    pub fn prune(&mut self) {
        let mut names = self.flows_kept / 2;
        while self.flows.len() > self.flows_kept {
            let connections = self.heaviest(names / 2, |source| [source.connection]);
            let clients = self.heaviest(names, |source| [source.client.clone()]);
            let prefixes = self.heaviest(names, |source| [source.prefix, source.prefix.parent()]);
            let methods = self.heaviest(names, |source| [source.method]);
            for (source, usage) in std::mem::take(&mut self.flows) {
                let client = if clients.contains(&source.client) { source.client } else { None };
                let merged = Source {
                    connection: source
                        .connection
                        .filter(|_| client.is_some() && connections.contains(&source.connection)),
                    client,
                    prefix: source.prefix.widened_until(|prefix| prefixes.contains(prefix)),
                    method: if methods.contains(source.method) { source.method } else { "" },
                };
                add_usage(self.flows.entry(merged).or_default(), &usage);
            }
            names /= 2;
        }
    }

    fn heaviest<K: Ord, const N: usize>(
        &self,
        count: usize,
        names: impl Fn(&Source) -> [K; N],
    ) -> BTreeSet<K> {
        let mut weights = BTreeMap::<K, u64>::new();
        for (source, usage) in &self.flows {
            names(source).into_iter().for_each(|name| *weights.entry(name).or_default() += weight(usage));
        }
        let mut ranked = Vec::from_iter(weights);
        ranked.sort_by_key(|(_, weight)| Reverse(*weight));
        ranked.into_iter().take(count).map(|(name, _)| name).collect()
    }
}
