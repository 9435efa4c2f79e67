//! The layout of Kubernetes' keys, and the few fields of its objects that an undo depends on. Values are never changed.
//!
//! Field numbers are those of `generated.proto` in k8s.io/apimachinery and k8s.io/api.
use crate::{CallError, Cluster, Plan, Selection, cluster, selection::prefix_range};
use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
pub struct Path<'a> {
    /// The API group, for a custom resource.
    pub resource: &'a [u8],
    /// A Namespace object belongs to itself.
    pub namespace: Option<&'a [u8]>,
    /// `[GROUP/]RESOURCE`: the keys of one watch.
    pub(crate) collection: &'a [u8],
    pub(crate) name: &'a [u8],
}

impl<'a> Path<'a> {
    /// Parses `[GROUP/]RESOURCE/[NAMESPACE/]NAME`. A group has a dot, and a name has no slash.
    pub(crate) fn parse(key: &'a [u8]) -> Option<Path<'a>> {
        let mut segments = key.split(|byte| *byte == b'/');
        let resource = segments.next()?;
        let is_grouped = resource == b"services" || resource.contains(&b'.');
        let collection = if is_grouped { &key[..=resource.len() + segments.next()?.len()] } else { resource };
        let name = segments.clone().next_back()?;
        let first = segments.next()?;
        let is_namespaced = segments.count() == usize::from(resource != b"namespaces");
        Some(Path { resource, namespace: is_namespaced.then_some(first), collection, name })
    }

    /// Guesses from the spelling: a resource is the plural of its kind.
    pub(crate) fn is_of_kind(self, kind: &str) -> bool {
        let stem = kind.trim_end_matches('y').to_ascii_lowercase();
        self.collection
            .split(|byte| *byte == b'/')
            .any(|name| name.starts_with(stem.as_bytes()) && name.len() <= stem.len() + 3)
    }

    pub fn is_namespace(self) -> bool {
        self.resource == b"namespaces" && self.namespace.is_some()
    }
}

/// `runtime.Unknown`.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

#[derive(Deserialize, Message)]
struct Object {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
}

#[derive(Deserialize, Message)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    #[prost(string, tag = "5")]
    pub uid: String,
    #[prost(message, optional, tag = "9")]
    #[serde(deserialize_with = "presence")]
    deletion_timestamp: Option<()>,
    #[prost(btree_map = "string, string", tag = "12")]
    #[serde(skip)]
    annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "13")]
    pub owner_references: Vec<OwnerReference>,
}

impl Metadata {
    pub fn is_alive_with(&self, uid: &str) -> bool {
        self.uid == uid && self.deletion_timestamp.is_none()
    }

    /// The name and UID of a token's ServiceAccount.
    pub fn service_account(&self) -> Option<(&str, &str)> {
        let field = |name| self.annotations.get(name).map(String::as_str);
        field("kubernetes.io/service-account.name").zip(field("kubernetes.io/service-account.uid"))
    }
}

#[derive(Deserialize, Message)]
#[serde(default)]
pub(crate) struct OwnerReference {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub uid: String,
}

#[derive(Message)]
struct Volume {
    #[prost(message, optional, tag = "2")]
    spec: Option<VolumeSpec>,
}

#[derive(Message)]
struct VolumeSpec {
    #[prost(message, optional, tag = "4")]
    claim_ref: Option<ObjectReference>,
    #[prost(string, tag = "5")]
    reclaim_policy: String,
}

#[derive(Message)]
struct ObjectReference {
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    uid: String,
}

#[derive(Message)]
struct Service {
    #[prost(message, optional, tag = "2")]
    spec: Option<ServiceSpec>,
}

#[derive(Message)]
struct ServiceSpec {
    #[prost(message, repeated, tag = "1")]
    ports: Vec<ServicePort>,
    #[prost(int32, tag = "12")]
    health_check_node_port: i32,
    #[prost(string, repeated, tag = "18")]
    cluster_ips: Vec<String>,
}

#[derive(Message)]
struct ServicePort {
    #[prost(int32, tag = "5")]
    node_port: i32,
}

fn presence<'de, D: Deserializer<'de>>(field: D) -> Result<Option<()>, D::Error> {
    Ok(Option::<IgnoredAny>::deserialize(field)?.map(drop))
}

fn decode<T: Message + Default>(value: &[u8]) -> Option<T> {
    T::decode(&Envelope::decode(value.strip_prefix(b"k8s\0")?).ok()?.raw[..]).ok()
}

/// Built-in resources are stored as protobuf, custom resources as JSON.
pub(crate) fn metadata(value: &[u8]) -> Option<Metadata> {
    let object: Object =
        if value.starts_with(b"{") { serde_json::from_slice(value).ok() } else { decode(value) }?;
    object.metadata
}

/// Whether the object has a `deletionTimestamp`. False if it cannot be read.
pub fn is_terminating(value: &[u8]) -> bool {
    metadata(value).is_some_and(|metadata| metadata.deletion_timestamp.is_some())
}

/// `NAMESPACE/NAME` and the UID of the claim without which a PersistentVolume loses its disk.
pub(crate) fn vital_claim(volume: &[u8]) -> Option<(String, String)> {
    let spec = decode::<Volume>(volume)?.spec.filter(|spec| spec.reclaim_policy != "Retain")?;
    spec.claim_ref
        .filter(|claim| !claim.uid.is_empty())
        .map(|claim| (format!("{}/{}", claim.namespace, claim.name), claim.uid))
}

pub fn has_node_port(service: &[u8]) -> bool {
    addresses(service).any(|address| address.starts_with("node port"))
}

pub fn is_encrypted(value: &[u8]) -> bool {
    value.starts_with(b"k8s:enc:")
}

/// Whether the value is an encrypted object, or an object in self-described CBOR.
pub(crate) fn is_opaque(value: &[u8]) -> bool {
    is_encrypted(value) || value.starts_with(b"\xd9\xd9\xf7")
}

/// A cluster IP or node port of a Service in a plan, which another Service has now.
#[derive(Debug)]
pub struct Collision {
    pub address: String,
    pub restored: Bytes,
    pub holder: Bytes,
}

fn addresses(service: &[u8]) -> impl Iterator<Item = String> + use<> {
    let spec = decode::<Service>(service).and_then(|service| service.spec).unwrap_or_default();
    let ips = spec.cluster_ips.into_iter().filter(|ip| ip != "None");
    let ports = spec.ports.into_iter().map(|port| port.node_port);
    let ports = ports.chain([spec.health_check_node_port]).filter(|port| *port != 0);
    ips.map(|ip| format!("cluster IP {}", ip.escape_debug()))
        .chain(ports.map(|port| format!("node port {port}")))
}

/// The API server's repair loops allocate a restored Service's addresses again, but cannot resolve a collision.
pub async fn collisions(
    cluster: &mut impl Cluster,
    selection: &Selection,
    plan: &Plan,
) -> Result<Vec<Collision>, CallError> {
    let services = prefix_range(&[&selection.kubernetes_prefix[..], b"services/specs/"].concat());
    let (mut wanted, mut found) = (BTreeMap::new(), Vec::new());
    for record in
        plan.writes.iter().map(|write| &write.record).filter(|record| services.contains(record.key()))
    {
        wanted
            .extend(addresses(record.value()).map(|address| (address, Bytes::copy_from_slice(record.key()))));
    }
    if !wanted.is_empty() {
        cluster::scan(cluster, &services, false, |live| {
            for address in addresses(&live.value) {
                if let Some(restored) = wanted.get(&address).filter(|key| **key != live.key).cloned() {
                    found.push(Collision { address, restored, holder: live.key.clone() });
                }
            }
        })
        .await?;
    }
    Ok(found)
}
