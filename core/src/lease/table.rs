//! The replicated part of leases: their ids, granted TTLs and attached keys. It has no clock.
use crate::{
    SeededBugs,
    saved::{Reader, Saved, SavedStateError, Writer},
    seeded,
    store::tree::{Counted, Iter, Key, Tree},
};
use alloc::vec::Vec;
use core::borrow::Borrow;
use triomphe::ThinArc;

/// One word, whose clone allocates nothing: a delete of scattered keys copies every lease's tree while views hold the old.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AttachedKey(ThinArc<(), u8>);

impl AttachedKey {
    fn new(key: &[u8]) -> AttachedKey {
        AttachedKey(ThinArc::from_header_and_slice((), key))
    }
}

impl Key for AttachedKey {
    type AbbreviatedKey = u64;
    fn bytes(&self) -> &[u8] {
        &self.0.slice
    }
}

impl Borrow<[u8]> for AttachedKey {
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl Saved for AttachedKey {
    fn save(&self, to: &mut Writer<'_>) {
        to.bytes(self.bytes());
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        from.read_bytes().map(AttachedKey::new)
    }
}

#[derive(Clone, Debug)]
pub struct Lease {
    /// The granted TTL, in seconds.
    pub ttl: i64,
    /// The remaining TTL at the last lease checkpoint, in seconds; 0 if there was no checkpoint.
    pub remaining_ttl: i64,
    keys: Tree<AttachedKey, ()>,
}

impl Counted for Lease {}

impl Lease {
    /// The TTL from which a new leader counts down, in seconds.
    pub fn ttl_left(&self) -> i64 {
        if self.remaining_ttl > 0 { self.remaining_ttl } else { self.ttl }
    }

    /// The attached keys, ascending.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.keys.iter().map(|(key, ())| key.bytes())
    }

    /// The attached keys after the first `skip_count`, which are skipped without iterating over them.
    pub fn keys_from(&self, skip_count: usize) -> impl Iterator<Item = &[u8]> {
        let mut keys = self.keys.iter();
        if let Some(last) = skip_count.checked_sub(1) {
            keys.nth(last);
        }
        keys.map(|(key, ())| key.bytes())
    }

    /// The first attached key at or after `start`. O(log n).
    pub fn first_key_from(&self, start: &[u8]) -> Option<&[u8]> {
        self.keys.nth(self.keys.rank(|key: &AttachedKey| key.bytes() < start)).map(|(key, ())| key.bytes())
    }
}

/// All leases, sorted by id; ids may be negative. Clones share their structure, so cloning is cheap.
#[derive(Clone, Debug, Default)]
pub struct Table {
    leases: Tree<i64, Lease>,
    bugs: SeededBugs,
}

impl Table {
    pub fn new() -> Table {
        Table::default()
    }

    pub fn with_bugs(bugs: SeededBugs) -> Table {
        Table { bugs, ..Table::default() }
    }

    /// Adds a stored lease, without its keys.
    pub fn restore(&mut self, id: i64, ttl: i64, remaining_ttl: i64) {
        self.leases.insert(id, Lease { ttl, remaining_ttl, keys: Tree::new() });
    }

    /// Raises every TTL to at least `ttl_min`, as etcd does when it loads leases.
    pub fn raise_ttls(&mut self, ttl_min: i64) {
        let short_lease_ids: Vec<i64> =
            self.iter().filter(|(_, lease)| lease.ttl < ttl_min).map(|(id, _)| *id).collect();
        for id in short_lease_ids {
            self.leases.edit(&id, |lease| lease.ttl = ttl_min);
        }
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    pub fn is_empty(&self) -> bool {
        // Not simulated: no member calls this function; Clippy requires it beside `len`.
        self.leases.is_empty()
    }

    pub fn exists(&self, id: i64) -> bool {
        self.leases.contains(&id)
    }

    pub fn get(&self, id: i64) -> Option<&Lease> {
        self.leases.get(&id)
    }

    pub fn iter(&self) -> Iter<'_, i64, Lease> {
        self.leases.iter()
    }

    /// Iterates from position `from` in unsigned id order, so negative ids come last.
    pub fn iter_by_unsigned_id(&self, from: usize) -> impl Iterator<Item = (&i64, &Lease)> {
        let mut non_negative = self.leases.range(|id: &i64| *id < 0, |_: &i64| true);
        let mut negative = self.leases.range(|_: &i64| false, |id: &i64| *id < 0);
        let from_negative = from.saturating_sub(non_negative.len());
        for (leases, from) in [(&mut non_negative, from), (&mut negative, from_negative)] {
            if from > 0 {
                leases.nth(from - 1);
            }
        }
        non_negative.chain(negative)
    }

    /// Grants a lease, or returns false and changes nothing if the id exists.
    pub fn grant(&mut self, id: i64, ttl: i64) -> bool {
        let is_new = !self.exists(id);
        if is_new {
            self.leases.insert(id, Lease { ttl, remaining_ttl: 0, keys: Tree::new() });
        }
        is_new
    }

    /// Removes and returns the lease; the caller deletes its keys.
    pub fn revoke(&mut self, id: i64) -> Option<Lease> {
        self.leases.remove(&id).map(|(_, lease)| lease)
    }

    /// Records a lease's remaining TTL in seconds; 0 means the granted TTL. Returns whether the lease exists.
    pub fn checkpoint(&mut self, id: i64, remaining_ttl: i64) -> bool {
        self.leases.edit(&id, |lease| lease.remaining_ttl = remaining_ttl).is_some()
    }

    /// Attaches a key to a lease. Returns whether the lease exists.
    pub fn attach(&mut self, id: i64, key: &[u8]) -> bool {
        self.leases.edit(&id, |lease| lease.keys.insert(AttachedKey::new(key), ())).is_some()
    }

    /// Moves a key between leases after a put; id 0 means no lease. Only the lease of the last put deletes the key.
    pub fn reattach(&mut self, from: i64, to: i64, key: &[u8]) {
        if seeded!(from != to && from != 0, self.bugs, ReattachWrongDelete = false) {
            self.detach(from, key);
        }
        // Attach even if the id is unchanged: the key's previous version may refer to a lease that no longer exists.
        if to != 0 {
            self.attach(to, key);
        }
    }

    /// Detaches a key. Returns whether it was attached.
    pub fn detach(&mut self, id: i64, key: &[u8]) -> bool {
        self.leases.edit(&id, |lease| lease.keys.remove(key).is_some()).unwrap_or(false)
    }
}

crate::saved::saved!(struct Lease { ttl, remaining_ttl, keys });
crate::saved::saved!(struct Table { leases, bugs });

#[cfg(test)]
mod tests {
    use super::*;

    /// Puts key `k` under lease 1, then under lease 2, and returns the leases that would delete it.
    fn leases_after_reattach(bugs: SeededBugs) -> Vec<i64> {
        let mut table = Table::with_bugs(bugs);
        table.grant(1, 10);
        table.grant(2, 10);
        table.reattach(0, 1, b"k");
        table.reattach(1, 2, b"k");
        [1, 2]
            .into_iter()
            .filter(|&id| table.revoke(id).is_some_and(|lease| lease.keys().len() > 0))
            .collect()
    }

    #[test]
    fn a_key_belongs_to_the_lease_of_its_last_put() {
        assert_eq!(leases_after_reattach(SeededBugs::NONE), [2]);
    }

    #[cfg(feature = "seeded-bugs")]
    #[test]
    fn reattach_wrong_delete_leaves_the_key_with_both_leases() {
        assert_eq!(leases_after_reattach(SeededBugs::only(crate::SeededBug::ReattachWrongDelete)), [1, 2]);
    }
}
