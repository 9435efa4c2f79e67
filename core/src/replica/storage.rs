//! Tracks the storage version: the lowest server version that can start on this member's data.
use crate::{state::State, version::Version};

#[derive(Clone, Copy, Debug, Default)]
pub struct StorageVersion {
    /// The cluster's version.
    current: Option<Version>,
    /// The highest cluster version in the newest checkpoint and in the WAL after it.
    highest_stored: Option<Version>,
    /// The highest cluster version since the last checkpoint was taken.
    highest_since_checkpoint: Option<Version>,
}

impl StorageVersion {
    /// Initializes the storage version from a state that was loaded from a checkpoint.
    pub fn from_checkpoint(state: &State) -> StorageVersion {
        let version = state.cluster_version.as_ref().and_then(|version| Version::parse(version));
        StorageVersion { current: version, highest_stored: version, highest_since_checkpoint: version }
    }

    /// For a state in a downgrade whose earlier cluster versions are unknown.
    pub fn assume_recent_downgrade(&mut self) {
        self.highest_stored = Some(Version { patch: 0, ..crate::version::SERVER_VERSION });
    }

    /// Records that an applied entry has set the cluster version.
    pub fn set_cluster_version(&mut self, cluster_version: &str) {
        self.current = Version::parse(cluster_version);
        self.highest_stored = self.highest_stored.max(self.current);
        self.highest_since_checkpoint = self.highest_since_checkpoint.max(self.current);
    }

    /// Records that a checkpoint of the current state was started.
    pub fn on_checkpoint_taken(&mut self) {
        self.highest_since_checkpoint = self.current;
    }

    /// Records that the latest checkpoint is now valid, so cluster versions before it no longer matter.
    pub fn on_checkpoint_recorded(&mut self) {
        self.highest_stored = self.highest_since_checkpoint;
    }

    /// The version that the stored data needs, if it is above the cluster's.
    pub fn version_if_above_cluster(&self) -> Option<Version> {
        self.highest_stored.filter(|highest| Some(*highest) > self.current)
    }
}

crate::saved::saved!(struct StorageVersion { current, highest_stored, highest_since_checkpoint });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checkpoint_taken_after_a_downgrade_lowers_the_storage_version() {
        let newer = Version::parse("3.7.0");
        let mut storage = StorageVersion::default();
        storage.set_cluster_version("3.0.0");
        storage.set_cluster_version("3.7.0");
        assert_eq!(storage.version_if_above_cluster(), None);
        storage.on_checkpoint_taken();
        storage.set_cluster_version("3.6.0");
        storage.on_checkpoint_recorded();
        assert_eq!(storage.version_if_above_cluster(), newer, "the checkpoint is of the time before");
        storage.on_checkpoint_taken();
        assert_eq!(storage.version_if_above_cluster(), newer, "it does not count yet");
        storage.on_checkpoint_recorded();
        assert_eq!(storage.version_if_above_cluster(), None);

        storage.set_cluster_version("3.5.0");
        assert_eq!(storage.version_if_above_cluster(), Version::parse("3.6.0"));
    }
}
