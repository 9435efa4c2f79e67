//! Ids of members, clusters and waiting clients.
use alloc::{
    string::{String, ToString as _},
    vec::Vec,
};
use core::fmt;
use sha1::{Digest, Sha1};

/// A member's id, computed as in etcd and printed as unpadded lowercase hex. 0 means "none" on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// A cluster's id. Membership changes do not affect it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

/// Identifies a pending request. The driver allocates it, and the core only echoes it in the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

impl MemberId {
    /// The id of a member of a new cluster: the first eight bytes of SHA-1(sorted peer URLs, joined without
    /// separator, then the cluster token).
    pub fn for_initial_member(peer_urls: &[String], token: &str) -> MemberId {
        MemberId::from_urls_and_suffix(peer_urls, token.as_bytes())
    }

    /// The id of a member added at runtime: like [`MemberId::for_initial_member`], with the decimal Unix time in
    /// seconds instead of the token.
    pub fn for_added_member(peer_urls: &[String], unix_secs: u64) -> MemberId {
        MemberId::from_urls_and_suffix(peer_urls, unix_secs.to_string().as_bytes())
    }

    fn from_urls_and_suffix(peer_urls: &[String], suffix: &[u8]) -> MemberId {
        let mut urls: Vec<&String> = peer_urls.iter().collect();
        urls.sort();
        let mut sha1 = Sha1::new();
        for url in urls {
            sha1.update(url.as_bytes());
        }
        sha1.update(suffix);
        MemberId(id_from_digest(&sha1.finalize()))
    }
}

impl ClusterId {
    /// The first eight bytes of SHA-1(member ids ascending, eight bytes big-endian each).
    pub fn from_members(members: impl IntoIterator<Item = MemberId>) -> ClusterId {
        let mut ids: Vec<MemberId> = members.into_iter().collect();
        ids.sort();
        let mut sha1 = Sha1::new();
        for id in ids {
            sha1.update(id.0.to_be_bytes());
        }
        ClusterId(id_from_digest(&sha1.finalize()))
    }
}

fn id_from_digest(digest: &[u8]) -> u64 {
    let mut prefix = [0; 8];
    prefix.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(prefix)
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd prints these ids for `--name default --initial-advertise-peer-urls http://localhost:2380`.
    #[test]
    fn a_default_member_has_the_same_id_as_in_etcd() {
        let member = MemberId::for_initial_member(&["http://localhost:2380".to_string()], "etcd-cluster");
        assert_eq!(member.to_string(), "8e9e05c52164694d");
        assert_eq!(ClusterId::from_members([member]).to_string(), "cdf818194e3a8c32");
    }
}
