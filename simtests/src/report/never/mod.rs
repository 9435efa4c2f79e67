//! Counters that many seeds must reach. A fault that never happens tests nothing.
mod all;
mod swarm;

pub use all::OF_ALL;
pub use swarm::{FAULTS, SEEN};

use super::Summary;
use crate::plan::{feature::SINCE_VERSION, profile::Profile, token::Token};

impl Summary {
    /// Whether some of the seeds are of this profile.
    pub fn has_profile(&self, profile: Profile) -> bool {
        self.runs.iter().any(|run| run.split('-').next() == Some(profile.name()))
    }

    /// Whether some of the seeds have drawn features. Summaries of earlier versions have not.
    pub fn has_features(&self) -> bool {
        let token = |run: &String| format!("0-{}", run.split(' ').next()?).parse::<Token>().ok();
        self.runs.iter().filter_map(token).any(|token| token.version >= SINCE_VERSION)
    }

    /// The counters that a thousand seeds should have reached and did not.
    pub fn never(&self) -> Vec<&'static str> {
        let more = if self.has_profile(Profile::All) { OF_ALL } else { &[] };
        let newer = if self.has_features() { all::OF_FEATURES } else { &[] };
        let expected = FAULTS.into_iter().chain(SEEN).chain(more.iter().chain(newer).copied());

        expected.filter(|what| !self.counts.contains_key(*what)).collect()
    }
}
