//! The file that describes the pods, and the messages between pods. Both are JSON, and cross versions in an upgrade.
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeMap, fmt, str::FromStr};

const PLACEHOLDER: &str = "{ordinal}";

/// The content of `--pods-file`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Spec {
    #[serde(rename = "peerURL")]
    pub peer_url: UrlTemplate,
    pub replicas: u8,
    /// The number of an order to restore.
    #[serde(default)]
    pub generation: u64,
    /// The pod whose data is that restore's source.
    pub survivor: Option<u8>,
    /// The pod whose `member.replaced` is that restore's source.
    pub replaced: Option<u8>,
    /// For each cluster, the newest state that a restore, or a new empty cluster, may give up.
    #[serde(default, deserialize_with = "parse_positions")]
    pub discard: Vec<Position>,
    /// Whether a pod is ready only while authentication is enabled.
    #[serde(default)]
    pub auth: bool,
}

/// A state of a cluster, written `CLUSTER@REVISION`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub cluster: u64,
    pub revision: i64,
}

/// The kinds of sources, by the newer writes that their choice gives up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A time or revision in the archive: all of them.
    Moment,
    /// A snapshot, or replaced data: all of them in a rollback, and none in a recovery.
    #[default]
    Backup,
    /// A survivor, or the end of the archive: none.
    Latest,
}

/// Facts about a cluster that its pods pass on to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Unix milliseconds; 0 if unknown.
    pub founded_at: u64,
    /// The highest generation whose order the cluster has outlived.
    pub spent: u64,
}

/// The peer URL of all pods, with `{ordinal}` for a pod's number.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct UrlTemplate(String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Status,
    /// The StatefulSet is about to get this size. The sender repeats the request until the surplus members are gone.
    Resize {
        replicas: u8,
        /// The members of other clusters ignore the request.
        cluster: Option<u64>,
    },
    /// The bytes after the request's line belong at this offset of a snapshot.
    Upload {
        generation: u64,
        offset: u64,
    },
    /// Makes the uploaded snapshot the cluster's state, with revisions above `revision_min`.
    Restore {
        generation: u64,
        revision_min: i64,
        #[serde(default)]
        source: Source,
    },
}

/// The response to every request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub state: State,
    /// The restore that the pod's data descends from; 0 without a restore or without data.
    pub generation: u64,
    /// The generation in the pod's copy of the [`Spec`], which the kubelet updates with a delay.
    pub wanted_generation: u64,
    /// The time for which that generation may still replace a working cluster.
    #[serde(default)]
    pub rollback_ms: u64,
    #[serde(default)]
    pub origin: Origin,
    /// The reason why the pod waits, for the operator.
    pub waits_for: Option<String>,
}

/// The pods that have responded, by ordinal.
pub type Pods = BTreeMap<u8, Status>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The pod has no data, and offers to join with the member ID `candidate`.
    Empty {
        candidate: u64,
        has_retired_data: bool,
        /// The generation for which the pod has last moved its data aside.
        #[serde(default)]
        replaced_by: u64,
    },
    /// The pod has a restored state, and waits for the previous generation to stop.
    Seed,
    /// The pod is reading its data.
    #[default]
    Starting,
    /// The pod has stopped its member to restore from its data.
    Stopped(Position),
    /// The pod has a copy of another pod's volume, on which no member may start.
    Foreign(Position),
    Running(Running),
    /// The pod runs a member without `--pods-file`.
    Unmanaged {
        members: Vec<Member>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Running {
    pub id: u64,
    pub cluster: u64,
    pub leader: Option<u64>,
    pub revision: i64,
    #[serde(default)]
    pub applied: u64,
    pub members: Vec<Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: u64,
    /// `None` for a member outside the StatefulSet, which is left alone.
    pub ordinal: Option<u8>,
    pub is_learner: bool,
}

impl Spec {
    pub(crate) fn source_pod(&self) -> Option<u8> {
        self.survivor.or(self.replaced)
    }

    pub(crate) fn discards(&self, state: Position) -> bool {
        self.discard.iter().any(|named| named.cluster == state.cluster && named.revision >= state.revision)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}@{}", self.cluster, self.revision)
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Position, Self::Err> {
        let parse = |(cluster, revision): (&str, &str)| {
            Some(Position {
                cluster: u64::from_str_radix(cluster, 16).ok()?,
                revision: revision.parse().ok()?,
            })
        };
        text.trim().split_once('@').and_then(parse).ok_or("discard must look like cdf818194e3a8c32@1042")
    }
}

/// A comma would end a value of `helm --set`, so `+` separates the states.
fn parse_positions<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Vec<Position>, D::Error> {
    let text = Option::<String>::deserialize(field)?.unwrap_or_default();
    text.split_terminator('+').map(|text| text.parse().map_err(serde::de::Error::custom)).collect()
}

impl Status {
    /// `None` without data. A learner knows no members until it has received data.
    pub fn position(&self) -> Option<Position> {
        match self.state {
            State::Running(Running { cluster, revision, .. }) if !self.members().is_empty() => {
                Some(Position { cluster, revision })
            }
            State::Stopped(position) | State::Foreign(position) => Some(position),
            _ => None,
        }
    }

    /// No order up to this generation concerns the pod's data any more.
    pub(crate) fn last_order(&self) -> u64 {
        self.generation.max(self.origin.spent)
    }

    /// Whether both run members of one cluster. A survivor of an earlier release has kept its cluster ID.
    pub(crate) fn is_peer_of(&self, other: &Status) -> bool {
        self.generation == other.generation
            && self.running().zip(other.running()).is_some_and(|(one, other)| one.cluster == other.cluster)
    }

    pub fn running(&self) -> Option<&Running> {
        match &self.state {
            State::Running(running) => Some(running),
            _ => None,
        }
    }

    pub fn leading(&self) -> Option<&Running> {
        self.running().filter(|running| running.leader == Some(running.id))
    }

    pub fn members(&self) -> &[Member] {
        match &self.state {
            State::Running(Running { members, .. }) | State::Unmanaged { members } => members,
            _ => &[],
        }
    }

    /// The number of pods up to the last pod that has a member.
    pub fn extent(&self) -> u8 {
        self.members()
            .iter()
            .filter_map(|member| member.ordinal)
            .max()
            .map_or(0, |last| last.saturating_add(1))
    }

    pub(crate) fn candidate(&self) -> Option<u64> {
        match self.state {
            State::Empty { candidate, .. } => Some(candidate),
            _ => None,
        }
    }
}

impl UrlTemplate {
    pub fn url(&self, ordinal: u8) -> String {
        self.0.replace(PLACEHOLDER, &ordinal.to_string())
    }

    /// A checksum of the URL without its scheme. The URL names a release and its namespace.
    pub(crate) fn release(&self) -> u32 {
        let digest = Sha256::digest(self.0.split_once("://").map_or("", |(_, rest)| rest));
        u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
    }

    /// Whether an HTTP `Host` names this pod. It may have more or fewer DNS suffixes, or be a forwarded local port.
    pub(crate) fn is_address_of(&self, authority: &str, ordinal: u8) -> bool {
        let (url, authority) = (self.url(ordinal).to_ascii_lowercase(), authority.to_ascii_lowercase());
        let own = url.split('/').nth(2).unwrap_or_default();
        let [own, named] = [own, &authority].map(|it| it.rsplit_once(':').map_or(it, |(host, _)| host));
        ["localhost", "127.0.0.1", "[::1]"].contains(&named)
            || own.split('.').zip(named.split_terminator('.')).map(|(one, other)| one == other).min()
                == Some(true)
    }

    /// Ignores the scheme, which changes when TLS is turned on.
    pub fn ordinal(&self, urls: &[String]) -> Option<u8> {
        let (before, after) = self.0.split_once("://")?.1.split_once(PLACEHOLDER)?;
        urls.iter()
            .find_map(|url| url.split_once("://")?.1.strip_prefix(before)?.strip_suffix(after)?.parse().ok())
    }
}

impl FromStr for UrlTemplate {
    type Err = String;

    fn from_str(text: &str) -> Result<UrlTemplate, String> {
        let template = UrlTemplate(text.trim().to_owned());
        let ordinal = template.ordinal(&[template.url(0)]);
        ordinal
            .map(|_| template)
            .ok_or_else(|| format!("the peer URL must look like http://etcd-{PLACEHOLDER}.etcd:2380"))
    }
}

impl TryFrom<String> for UrlTemplate {
    type Error = String;

    fn try_from(text: String) -> Result<UrlTemplate, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_responds_to_its_own_names_only() {
        let urls: UrlTemplate = "https://etcd-{ordinal}.etcd-members.prod.svc:2380".parse().unwrap();
        for own in [
            "etcd-1.etcd-members.prod.svc:2380",
            "ETCD-1.etcd-members:2380",
            "etcd-1.etcd-members.prod.svc.cluster.local.:2380",
            "localhost:7001",
        ] {
            assert!(urls.is_address_of(own, 1), "{own}");
        }
        for other in [
            "",
            "etcd-10.etcd-members.prod.svc:2380",
            "etcd-1.etcd-members.drill.svc:2380",
            "other-1.other-members.prod.svc:2380",
        ] {
            assert!(!urls.is_address_of(other, 1), "{other}");
        }
    }

    #[test]
    fn the_messages_of_the_first_format_parse() {
        for request in [
            r#""Status""#,
            r#"{"Resize":{"replicas":3}}"#,
            r#"{"Restore":{"generation":1,"revision_min":2}}"#,
        ] {
            serde_json::from_str::<Request>(request).unwrap();
        }
        let running = r#"{"Running":{"id":1,"cluster":2,"leader":1,"revision":3,"members":[]}}"#;
        let status =
            format!(r#"{{"state":{running},"generation":0,"wanted_generation":0,"waits_for":null}}"#);
        assert!(serde_json::from_str::<Status>(&status).unwrap().leading().is_some());
    }
}
