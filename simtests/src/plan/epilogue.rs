//! An operator's procedure or accident after the final checks, when the cluster is healthy.
use super::Plan;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Epilogue {
    /// A member loses its disk, and restarts beside members that lack its last write.
    OneLostVolume,
    /// Two of three members lose their disks, and restart while the third is down.
    TwoLostVolumes,
    /// A member stops, and its `member/snap/db` is read as a backup.
    CopiedBackend,
    /// A follower's disk returns to an earlier state, as from a volume snapshot.
    RolledBackVolume,
}

impl Epilogue {
    /// Whether this epilogue can be played on the plan's cluster.
    pub fn fits(self, plan: &Plan) -> bool {
        let members = plan.settings.members;
        // A second history would continue the archive of the first.
        let is_plain = plan.settings.spares == 0 && plan.archive.is_none();
        match self {
            Epilogue::OneLostVolume => is_plain && members >= 3 && members % 2 == 1,
            Epilogue::TwoLostVolumes => is_plain && members == 3,
            Epilogue::CopiedBackend => is_plain,
            Epilogue::RolledBackVolume => plan.settings.spares == 0 && members >= 3,
        }
    }
}

impl fmt::Display for Epilogue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Epilogue::OneLostVolume => "one member loses its disk",
            Epilogue::TwoLostVolumes => "two members lose their disks",
            Epilogue::CopiedBackend => "member/snap/db of a stopped member is copied",
            Epilogue::RolledBackVolume => "the disk of a follower is rolled back",
        })
    }
}
