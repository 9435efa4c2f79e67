//! The file that describes the pods, and the messages between pods. Both are JSON, and cross versions in an upgrade.
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, str::FromStr};

const PLACEHOLDER: &str = "{ordinal}";

/// The content of `--pods-file`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Spec {
    #[serde(rename = "peerURL")]
    pub peer_url: UrlTemplate,
    pub replicas: u8,
    /// A restore is due while no pod's data has this generation.
    #[serde(default)]
    pub generation: u64,
    /// The pod whose data is that restore's source.
    pub survivor: Option<u8>,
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
    },
}

/// The response to every request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub state: State,
    /// The restore that the pod's data descends from; 0 without a restore or without data.
    pub generation: u64,
    /// The generation in the pod's copy of the [`Spec`], which the kubelet updates with a delay.
    pub wanted_generation: u64,
    /// The reason why the pod waits, for the operator.
    pub waits_for: Option<String>,
}

/// The pods that have responded, by ordinal.
pub type Pods = BTreeMap<u8, Status>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The pod has no data, and offers to join with the member ID `candidate`.
    Empty {
        candidate: u64,
        has_retired_data: bool,
    },
    /// The pod has a restored state, and waits for the previous generation to stop.
    Seed,
    /// The pod is reading its data.
    Starting,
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
    pub members: Vec<Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: u64,
    /// `None` for a member outside the StatefulSet, which is left alone.
    pub ordinal: Option<u8>,
    pub is_learner: bool,
}

impl Status {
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
