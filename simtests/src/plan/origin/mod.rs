//! The initial data of a cluster: none, or the directories that `etcdutl snapshot restore` or `etcdutl import` make.
//!
//! Backend files, logs and snapshots come from the functions that these commands call, so a run starts with the same
//! bytes that users start with.
mod disks;
mod past;

pub use disks::Beginning;
pub use past::Past;

use detcd_core::{Config, Member};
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
        /// As with --bump-revision and --mark-compacted.
        skip: Option<i64>,
    },
    /// The directories that `etcdutl import` makes of a real etcd's.
    Imported { past: Past },
}

impl Origin {
    /// The disks of `founders` and the state on them; None for a new cluster.
    pub fn begin(self, founders: &[Member], config: &Config) -> Option<Beginning> {
        match self {
            Origin::New => None,
            Origin::Restored { past, skip } => Some(disks::restored(past, skip, founders, config)),
            Origin::Imported { past } => Some(disks::imported(past, founders, config)),
        }
    }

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
