//! Counters that many seeds must reach. A fault that never happens tests nothing.
mod all;
mod swarm;

pub use all::OF_ALL;
pub use swarm::{FAULTS, SEEN};

use super::Summary;
use crate::plan::profile::Profile;

impl Summary {
    /// Whether some of the seeds are of this profile.
    pub fn has_profile(&self, profile: Profile) -> bool {
        self.runs.iter().any(|run| run.split('-').next() == Some(profile.name()))
    }

    /// The counters that a thousand seeds should have reached and did not.
    pub fn never(&self) -> Vec<&'static str> {
        let has_features = self.has_profile(Profile::Features);
        let more = if has_features || self.has_profile(Profile::All) { OF_ALL } else { &[] };
        let newer = if has_features { all::OF_FEATURES } else { &[] };
        let expected = FAULTS.into_iter().chain(SEEN).chain(more.iter().chain(newer).copied());

        expected.filter(|what| !self.counts.contains_key(*what)).collect()
    }
}
