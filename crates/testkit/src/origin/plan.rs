//! The initial data of a cluster: none, or the directories that `etcdutl snapshot restore` or `etcdutl import` make.
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A new cluster.
    #[default]
    New,
    /// The directories that `etcdutl snapshot restore` makes of one snapshot.
    Restored {
        past: Past,
        /// The revisions to skip, as with --bump-revision and --mark-compacted.
        skip: Option<i64>,
    },
    /// The directories that `etcdutl import` makes of a real etcd's.
    Imported { past: Past },
}

impl Origin {
    /// The name under which such runs are counted.
    pub fn counted(self) -> Option<&'static str> {
        match self {
            Origin::New => None,
            Origin::Restored { skip: None, .. } => Some("origin: restored snapshot"),
            Origin::Restored { skip: Some(_), .. } => Some("origin: restored snapshot, revisions skipped"),
            Origin::Imported { .. } => Some("origin: imported directories"),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::New => f.write_str("a new cluster"),
            Origin::Restored { past, skip } => {
                write!(f, "a restored snapshot of {past}")?;
                skip.map_or(Ok(()), |skip| write!(f, ", {skip} revisions skipped"))
            }
            Origin::Imported { past } => write!(f, "imported directories of {past}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The seed of the earlier log.
    #[serde(rename = "lot")]
    pub seed: u64,
    /// Members of the cluster that a snapshot is taken from.
    pub members: u64,
    pub requests: u64,
    pub keys: u64,
    /// Authentication is enabled.
    pub has_users: bool,
}

impl fmt::Display for Past {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let users = if self.has_users { " and users" } else { "" };
        write!(f, "a cluster with {} requests on {} keys{users}", self.requests, self.keys)
    }
}
