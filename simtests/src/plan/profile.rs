//! Profiles: which kind of runs seeds are drawn into. A seed means something only together with its profile.
use std::{fmt, ops::RangeInclusive, str::FromStr};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Every feature is drawn independently, and every check is on.
    #[default]
    All,
    /// Every seed draws its own size, settings, workload and subset of faults.
    Swarm,
    /// At most three members and short storms: many seeds in little time.
    Quick,
    /// Disks and power; the links are fine.
    Disk,
    /// Many watchers, deletes and compactions.
    Watch,
    /// Many leases.
    Lease,
    /// Users with permissions that change.
    Auth,
    /// Members are added, removed and replaced.
    Members,
    /// A small quota, and automatic compaction.
    Space,
    /// Clusters that start from restored or imported data, with membership changes.
    Restore,
    /// Large values, checkpoints and compactions.
    Values,
    /// Mixed plans, each with an archive.
    Archive,
    /// Three voters, and two learners that serve reads, in mixed plans.
    Learners,
    /// Mixed plans that have heavy clients.
    Heavy,
}

impl Profile {
    pub const ALL: [Profile; 14] = [
        Profile::All,
        Profile::Swarm,
        Profile::Quick,
        Profile::Disk,
        Profile::Watch,
        Profile::Lease,
        Profile::Auth,
        Profile::Members,
        Profile::Space,
        Profile::Restore,
        Profile::Values,
        Profile::Archive,
        Profile::Learners,
        Profile::Heavy,
    ];

    /// The versions whose plans can be drawn. Tokens name one of them.
    pub const fn versions(self) -> RangeInclusive<u32> {
        match self {
            Profile::All => 9..=17,
            Profile::Archive | Profile::Learners => 9..=10,
            Profile::Heavy => 10..=10,
            _ => 7..=7,
        }
    }

    /// The newest version, which new runs use.
    pub const fn version(self) -> u32 {
        *self.versions().end()
    }

    pub const fn name(self) -> &'static str {
        match self {
            Profile::All => "all",
            Profile::Swarm => "swarm",
            Profile::Quick => "quick",
            Profile::Disk => "disk",
            Profile::Watch => "watch",
            Profile::Lease => "lease",
            Profile::Auth => "auth",
            Profile::Members => "members",
            Profile::Space => "space",
            Profile::Restore => "restore",
            Profile::Values => "values",
            Profile::Archive => "archive",
            Profile::Learners => "learners",
            Profile::Heavy => "heavy",
        }
    }

    pub const fn about(self) -> &'static str {
        match self {
            Profile::All => "every feature, drawn independently, with every check",
            Profile::Swarm => "a fixed set of members without users or quota, each seed with its own faults",
            Profile::Quick => "at most three members and short storms",
            Profile::Disk => "disks and power; the links are fine",
            Profile::Watch => "many watchers, deletes and compactions",
            Profile::Lease => "many leases",
            Profile::Auth => "users with permissions that change",
            Profile::Members => "members that are added, removed and replaced",
            Profile::Space => "little space, and leaders that compact by themselves",
            Profile::Restore => {
                "a restored snapshot, imported directories or one surviving member, and members that change"
            }
            Profile::Values => "large values, which move to checkpoints during compactions, and short logs",
            Profile::Archive => "mixed plans, each with an archive on a store that fails",
            Profile::Learners => "three voters, and two learners that serve reads and watches",
            Profile::Heavy => "heavy clients, on members whose work costs time",
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Profile, String> {
        if let Some(profile) = Profile::ALL.into_iter().find(|profile| profile.name() == text) {
            return Ok(profile);
        }
        let known: Vec<&str> = Profile::ALL.into_iter().map(Profile::name).collect();
        Err(format!("there is no profile {text}; there are {}", known.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_can_be_parsed() {
        for profile in Profile::ALL {
            assert_eq!(profile.name().parse(), Ok(profile));
        }
        assert!("noise".parse::<Profile>().unwrap_err().contains("swarm"));
    }
}
