//! The proof that two logs are one history up to an index.
//!
//! A restored cluster can have the ids, indexes and terms of the one before it. But every entry with data has a request id
//! that no other has, and two Raft logs that share an entry are equal up to it. So a link is a digest of the last entry
//! with data, and of the empty ones behind it. Entries of the founding term prove nothing: a restored cluster has the same.
use detcd_core::wal::BOOTSTRAP_TERM;
use detcd_proto::raftpb::Entry;
use sha2::{Digest as _, Sha256};

/// `Link::default()` proves nothing: no entry with data is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link(Option<[u8; 32]>);

impl Link {
    /// Whether this entry proves a history without the ones before it.
    pub fn begins_at(entry: &Entry) -> bool {
        entry.term > BOOTSTRAP_TERM && entry.data.as_ref().is_some_and(|data| !data.is_empty())
    }

    /// The link after these further entries.
    pub fn after<'a>(self, entries: impl DoubleEndedIterator<Item = &'a Entry>) -> Link {
        let (mut link, mut counted) = (self, Vec::new());
        for entry in entries.rev() {
            counted.push(entry);
            if Link::begins_at(entry) {
                link = Link(Some([0; 32]));
                break;
            }
        }
        let add = |before: [u8; 32], entry: &&Entry| {
            let numbers = [entry.index, entry.term, entry.r#type as u64].map(u64::to_be_bytes);
            let digest = Sha256::new().chain_update(before).chain_update(numbers.as_flattened());
            digest.chain_update(entry.data.as_deref().unwrap_or_default()).finalize().into()
        };
        Link(link.0.map(|digest| counted.iter().rev().fold(digest, add)))
    }

    /// Whether two links at the same index show one history.
    pub fn proves(self, other: Link) -> bool {
        self.0.is_some() && self == other
    }

    /// Whether two links at the same index show two histories.
    pub fn contradicts(self, other: Link) -> bool {
        self.0.is_some() && other.0.is_some() && self != other
    }

    pub fn is_known(self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |digest| digest)
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Link> {
        if bytes.is_empty() { Some(Link(None)) } else { Some(Link(Some(bytes.try_into().ok()?))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64, data: &'static str) -> Entry {
        Entry { index, term, data: Some(data.into()), ..Entry::default() }
    }

    fn link(entries: &[Entry]) -> Link {
        Link::default().after(entries.iter())
    }

    #[test]
    fn founding_and_empty_entries_prove_nothing() {
        let first = link(&[entry(1, 1, "member"), entry(2, 2, "")]);
        assert!(!first.proves(first) && !first.contradicts(link(&[entry(2, 2, "put")])));
    }

    #[test]
    fn a_link_depends_on_the_last_entry_with_data_and_those_behind_it() {
        let log = [entry(3, 2, "a"), entry(4, 2, "b"), entry(5, 3, ""), entry(6, 4, "")];
        assert!(link(&log).proves(link(&log[1..])));
        assert!(link(&log).proves(link(&log[..3]).after(log[3..].iter())));
        assert!(link(&log).contradicts(link(&[entry(4, 2, "c"), entry(5, 3, ""), entry(6, 4, "")])));
        assert!(link(&log).contradicts(link(&[entry(4, 2, "b"), entry(5, 3, ""), entry(6, 5, "")])));
    }
}
