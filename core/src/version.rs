//! Server and cluster versions. The leader chooses the cluster version with [`next_cluster_version`].
use alloc::{format, string::String, vec::Vec};
use core::fmt;

/// `major.minor.patch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

/// The version of etcd that this server is compatible with and reports.
pub const SERVER_VERSION: Version = Version { major: 3, minor: 7, patch: 1 };

/// The lowest version a cluster can have.
pub const CLUSTER_VERSION_MIN: Version = Version { major: 3, minor: 0, patch: 0 };

/// The oldest etcd version that can be a peer of this server. Older members crash permanently on the first entry type
/// that 3.5 introduced.
pub const PEER_VERSION_MIN: Version = Version { major: 3, minor: 5, patch: 0 };

pub fn peer_too_old_message(member: impl fmt::Display, version: impl fmt::Display) -> String {
    format!(
        "member {member} runs etcd {version}, which would end for good at what this version writes into the log: upgrade \
         all members to 3.5 or later first"
    )
}

impl Version {
    /// Reads `X.Y.Z`; a suffix after `-` or `+` is ignored.
    pub fn parse(text: &str) -> Option<Version> {
        // Not simulated: a `split` without a first part, here and below; even an empty string has a part.
        let text = text.split(['-', '+']).next()?;
        let mut parts = text.split('.').map(|part| part.parse().ok());
        let version = Version { major: parts.next()??, minor: parts.next()??, patch: parts.next()?? };
        parts.next().is_none().then_some(version)
    }

    /// Reads the target of a downgrade: `X.Y.Z` or `X.Y`; the patch version is ignored.
    pub fn parse_downgrade_target(text: &str) -> Option<Version> {
        Version::parse(text).or_else(|| Version::parse(&format!("{text}.0"))).map(Version::without_patch)
    }

    /// The previous minor version, which is the only valid downgrade target.
    pub fn previous_minor(self) -> Option<Version> {
        self.minor.checked_sub(1).map(|minor| Version { minor, patch: 0, ..self })
    }

    /// `X.Y.0`, the form of a cluster's version.
    pub fn without_patch(self) -> Version {
        Version { patch: 0, ..self }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// Returns the cluster version that the leader should set, or `None` for no change. It is the lowest version of all
/// members. While a member's version is unknown, an unset cluster version becomes [`CLUSTER_VERSION_MIN`] and a set
/// version stays. It decreases only in a downgrade by one minor version that every member allows.
pub fn next_cluster_version(
    current: Option<Version>,
    servers: &[Option<Version>],
    target: Option<Version>,
) -> Option<Version> {
    let common_version = lowest_version(servers).map(Version::without_patch);
    let Some(current) = current else { return Some(common_version.unwrap_or(CLUSTER_VERSION_MIN)) };
    let lowest_version = common_version?;
    match target {
        Some(target) => {
            let is_valid_downgrade = target != current && current.previous_minor() == Some(target);
            (is_valid_downgrade && lowest_version.previous_minor() == Some(target)).then_some(target)
        }
        None => (lowest_version > current && lowest_version.major == current.major).then_some(lowest_version),
    }
}

/// Whether every member runs the target version of the downgrade.
pub fn is_downgrade_complete(target: Version, servers: &[Option<Version>]) -> bool {
    servers.iter().all(|server| server.map(Version::without_patch) == Some(target))
}

/// The lowest server version, or `None` if any member has not reported its version.
fn lowest_version(servers: &[Option<Version>]) -> Option<Version> {
    let all: Option<Vec<Version>> = servers.iter().copied().collect();
    all?.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn version(text: &str) -> Version {
        Version::parse(text).expect("a version")
    }

    #[test]
    fn versions_are_parsed_and_printed() {
        assert_eq!(version("3.7.1").to_string(), "3.7.1");
        assert_eq!(version("3.7.0-rc.0"), version("3.7.0"));
        for bad in ["", "3", "3.7", "3.7.1.2", "a.b.c", "not_decided"] {
            assert_eq!(Version::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn the_cluster_version_is_the_lowest_server_version_and_never_decreases() {
        let (old, new) = (Some(version("3.6.14")), Some(version("3.7.1")));
        let next = |current, servers: &[Option<Version>]| next_cluster_version(current, servers, None);
        assert_eq!(next(None, &[new, old]), Some(version("3.6.0")));
        assert_eq!(next(None, &[new, None]), Some(version("3.0.0")));
        assert_eq!(next(Some(version("3.0.0")), &[new, new]), Some(version("3.7.0")));
        assert_eq!(next(Some(version("3.7.0")), &[new, new]), None);
        assert_eq!(next(Some(version("3.7.0")), &[new, old]), None);
        assert_eq!(next(Some(version("3.0.0")), &[new, None]), None);
    }

    #[test]
    fn a_downgrade_goes_back_by_one_minor_version() {
        let (old, new, target) = (Some(version("3.6.14")), Some(version("3.7.1")), Some(version("3.6.0")));
        let next = |current, servers: &[Option<Version>]| {
            next_cluster_version(Some(version(current)), servers, target)
        };
        assert_eq!(next("3.7.0", &[new, new]), target);
        assert_eq!(next("3.7.0", &[new, None]), None);
        assert_eq!(
            next("3.7.0", &[new, old]),
            None,
            "what is lower than the target's neighbour does not allow it"
        );
        assert_eq!(next("3.8.0", &[new, new]), None, "two steps");
        assert_eq!(next("3.6.0", &[new, old]), None, "there already, and not up again");
        assert!(
            is_downgrade_complete(version("3.6.0"), &[old, old])
                && !is_downgrade_complete(version("3.6.0"), &[old, new])
        );
        for (text, expected) in
            [("3.6", target), ("3.6.9", target), ("3", None), ("3.6-rc", None), ("", None)]
        {
            assert_eq!(Version::parse_downgrade_target(text), expected, "{text}");
        }
        assert_eq!(version("4.0.0").previous_minor(), None);
    }
}
