//! Tracks the storage version: the lowest server version that can start on this member's data.
use crate::{state::State, version::Version};

#[derive(Clone, Copy, Debug, Default)]
pub struct StorageVersion {
    /// The cluster's version.
    current: Option<Version>,
    /// The highest cluster version in the newest checkpoint and in the WAL after it.
    highest: Option<Version>,
    /// The highest cluster version since the last checkpoint was taken.
    highest_since: Option<Version>,
}

impl StorageVersion {
    /// Initializes the storage version from a state that was loaded from a checkpoint.
    pub fn restored(state: &State) -> StorageVersion {
        let version = state.cluster_version.as_ref().and_then(|version| Version::parse(version));
        StorageVersion { current: version, highest: version, highest_since: version }
    }

    /// Records that an applied entry has set the cluster version.
    pub fn changed(&mut self, cluster_version: &str) {
        self.current = Version::parse(cluster_version);
        self.highest = self.highest.max(self.current);
        self.highest_since = self.highest_since.max(self.current);
    }

    /// Records that a checkpoint of the current state was started.
    pub fn taken(&mut self) {
        self.highest_since = self.current;
    }

    /// Records that the latest checkpoint is now valid, so cluster versions before it no longer matter.
    pub fn marked(&mut self) {
        self.highest = self.highest_since;
    }

    /// The version that the stored data needs, if it is above the cluster's.
    pub fn above_cluster(&self) -> Option<Version> {
        self.highest.filter(|highest| Some(*highest) > self.current)
    }
}

crate::saved::saved!(struct StorageVersion { current, highest, highest_since });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checkpoint_taken_after_the_version_went_down_lowers_it() {
        let newer = Version::parse("3.7.0");
        let mut storage = StorageVersion::default();
        storage.changed("3.0.0");
        storage.changed("3.7.0");
        assert_eq!(storage.above_cluster(), None);
        storage.taken();
        storage.changed("3.6.0");
        storage.marked();
        assert_eq!(storage.above_cluster(), newer, "the checkpoint is of the time before");
        storage.taken();
        assert_eq!(storage.above_cluster(), newer, "it does not count yet");
        storage.marked();
        assert_eq!(storage.above_cluster(), None);

        storage.changed("3.5.0");
        assert_eq!(storage.above_cluster(), Version::parse("3.6.0"));
    }
}
