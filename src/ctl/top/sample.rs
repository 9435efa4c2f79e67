//! One member's load, without top's own calls. All text is escaped here, so later stages can print it.

use std::collections::BTreeSet;

use detcd_proto::detcdpb::{self as pb, source::Kind};
use serde::Serialize;

use super::INTERVAL_MIN;
use super::id::Id;
use super::metric::Figures;
use crate::go;

#[derive(Clone, Debug, Default, Serialize)]
pub struct MemberLoad {
    /// The endpoint if the name is unknown.
    pub name: String,
    pub endpoint: String,
    pub error: Option<String>,
    pub window_ms: u64,
    pub sharing_writes: bool,
    pub sharing_reads: bool,
    #[serde(skip)]
    pub flows: Vec<Flow>,
    #[serde(skip)]
    pub calls: Vec<Call>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Source {
    pub kind: &'static str,
    pub client: String,
    pub connection: Option<Id>,
    pub address: String,
    pub member: String,
    pub method: String,
    pub prefix: String,
}

#[derive(Clone, Debug)]
pub struct Flow {
    pub source: Source,
    pub figures: Figures,
}

#[derive(Clone, Debug, Serialize)]
pub struct Call {
    pub id: Id,
    #[serde(flatten)]
    pub source: Source,
    pub elapsed_ms: u64,
    pub cost_us: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub watchers: u64,
    pub unread_bytes: u64,
}

/// Go's escapes for control characters, bidirectional marks and invalid UTF-8.
pub fn escape(text: impl AsRef<[u8]>) -> String {
    let quoted = go::quote(text.as_ref());
    quoted[1..quoted.len() - 1].to_owned()
}

impl MemberLoad {
    pub fn failed(name: &str, endpoint: &str, error: &str) -> MemberLoad {
        MemberLoad { error: Some(escape(error)), ..MemberLoad::new(name, endpoint, &Default::default()) }
    }

    pub fn new(name: &str, endpoint: &str, response: &pb::TopResponse) -> MemberLoad {
        let name = escape(if name.is_empty() { endpoint } else { name });
        let pb::TopResponse { window_ms, sharing_writes, sharing_reads, .. } = *response;
        let flows = || response.flows.iter().filter_map(|flow| Some((flow.source.as_ref()?, flow.usage?)));
        // Matched by address, because a connection has another ID before it has authenticated.
        let observers = flows().filter(|(source, _)| source.method == "Top");
        let observers = BTreeSet::from_iter(observers.map(|(source, _)| &source.address));
        let is_own = |source: &pb::Source, usage: &pb::Usage| {
            observers.contains(&source.address)
                && own_calls_max(&source.method, window_ms).is_some_and(|max| usage.calls <= max)
        };
        let flows = flows().filter(|(source, usage)| !is_own(source, usage)).map(|(source, usage)| Flow {
            source: Source::new(source, &name),
            figures: Figures::new(&usage, window_ms),
        });
        let calls = response.calls.iter().filter_map(|call| {
            let (source, usage) = (call.source.as_ref()?, call.usage?);
            (!is_own(source, &usage)).then(|| Call {
                id: Id { connection: source.connection_id, call: call.id },
                source: Source::new(source, &name),
                elapsed_ms: call.elapsed_ms,
                cost_us: usage.cost,
                bytes_in: usage.bytes_in,
                bytes_out: usage.bytes_out,
                watchers: usage.watchers,
                unread_bytes: usage.unread_bytes,
            })
        });
        let (flows, calls, endpoint) = (flows.collect(), calls.collect(), escape(endpoint));
        MemberLoad { name, endpoint, error: None, window_ms, sharing_writes, sharing_reads, flows, calls }
    }
}

/// The most calls that `top` or `diagnose` make. A flood of these methods must not hide behind a call of Top.
fn own_calls_max(method: &str, window_ms: u64) -> Option<u64> {
    match method {
        "Top" | "MemberList" => Some(2 + window_ms / INTERVAL_MIN.as_millis() as u64),
        "Authenticate" | "Status" | "Terminate" => Some(2),
        _ => None,
    }
}

impl Source {
    fn new(source: &pb::Source, member: &str) -> Source {
        Source {
            kind: match source.kind() {
                Kind::Other => "other",
                Kind::User => "user",
                Kind::Certificate => "certificate",
                Kind::Address => "address",
            },
            client: escape(&source.client),
            connection: (source.connection_id != 0)
                .then_some(Id { connection: source.connection_id, call: 0 }),
            address: escape(&source.address),
            member: member.to_owned(),
            method: escape(&source.method),
            prefix: escape(&source.prefix),
        }
    }

    pub fn is_anonymous(&self) -> bool {
        self.kind == "address"
    }

    pub fn client_label(&self) -> &str {
        if self.client.is_empty() { "(others)" } else { &self.client }
    }

    /// The client's name, or else the address with its port.
    pub fn caller_label(&self) -> &str {
        if self.is_anonymous() && !self.address.is_empty() { &self.address } else { self.client_label() }
    }
}
