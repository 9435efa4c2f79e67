//! The members, terms, revisions and so on that a violation names.
use super::calls::{impossible, keys, missed_by, revision};
use crate::run::recording::{Call, CallResult, Evidence, Recording, blame::blame};
use detcd_jepsen_like::history::Request;
use detcd_runtime_sim::Slot;
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Named {
    pub members: BTreeSet<Slot>,
    /// The member that the failure blames. It is one of `members`.
    pub blamed: Option<Slot>,
    pub terms: BTreeSet<u64>,
    pub indexes: BTreeSet<u64>,
    pub revisions: BTreeSet<i64>,
    pub leases: BTreeSet<i64>,
    pub watchers: BTreeSet<usize>,
    /// Indexes in the history.
    pub operations: BTreeSet<usize>,
    pub keys: BTreeSet<Vec<u8>>,
    pub files: BTreeSet<String>,
    /// Whether a rule of leases is broken. Their grants and renewals are clues then.
    pub breaks_lease: bool,
    /// Whether the rule is about the keys of a lease. The writes with that lease are clues then.
    pub breaks_lease_keys: bool,
}

/// Words between a noun and its number, as in `terms 4 and 5` or `entries up to 17`.
const BETWEEN: [&str; 5] = ["and", "up", "to", "from", "of"];

const FILE_ENDINGS: [&str; 4] = [".wal", ".snap", ".db", ".tmp"];

impl Named {
    /// Collects what the verdict's text names, and the keys and revisions of the operations that it lists.
    pub fn by(recording: &Recording) -> Named {
        let mut named = Named::in_text(&recording.verdict.text);
        named.breaks_lease = recording.verdict.checker.starts_with("lease-");
        named.breaks_lease_keys = recording.verdict.checker == "lease-keys";
        named.blamed = blame(recording).map(|blame| blame.member);
        named.members.extend(named.blamed);
        if impossible(recording).is_some() {
            let accused = recording.calls.iter().filter(|call| call.evidence != Evidence::No);
            named.operations.extend(accused.map(|call| call.id));
        }
        let calls: Vec<&Call> =
            named.operations.iter().filter_map(|&operation| recording.calls.get(operation)).collect();
        for call in calls {
            named.keys.extend(keys(&call.operation.request));
            named.members.extend(call.member);
        }
        let stale = impossible(recording);
        let missed = stale.and_then(|read| missed_by(read, revision(read)?, &recording.calls));
        if let Some(write) = missed {
            // The write that a stale read missed says more than those that it saw.
            named.operations.insert(write.id);
            named.revisions = write.point.map(|point| point.revision).into_iter().collect();
        }
        named
    }

    /// Whether the call granted one of the named leases.
    pub fn is_granted_by(&self, call: &Call) -> bool {
        call.result == CallResult::Ok
            && matches!(&call.operation.request, Request::LeaseGrant { id, .. } if self.leases.contains(id))
    }

    pub fn in_text(text: &str) -> Named {
        let mut named = Named::default();
        for word in text.split(|c: char| !c.is_alphanumeric() && !"/.-".contains(c)) {
            let word = word.trim_end_matches('.');
            if FILE_ENDINGS.iter().any(|ending| word.contains(ending)) {
                named.files.insert(word.to_owned());
            }
        }
        // Text in quotes may hold any word.
        for (i, part) in text.split('"').enumerate() {
            if i % 2 == 1 {
                named.keys.insert(part.as_bytes().to_vec());
            } else {
                named.read_words(part);
            }
        }
        named
    }

    fn read_words(&mut self, text: &str) {
        let mut noun = "";
        for word in text.split(|c: char| !c.is_alphanumeric() && c != '#' && c != '-') {
            let numbered = |prefix: char| word.strip_prefix(prefix).and_then(|rest| rest.parse::<u32>().ok());
            if let Some(member) = numbered('m').and_then(|number| number.checked_sub(1)) {
                self.members.insert(member as Slot);
            } else if let Some(operation) = numbered('#') {
                self.operations.insert(operation as usize);
            } else if let Ok(number) = word.parse::<i64>() {
                self.add(noun, number);
            } else if !word.is_empty() && !BETWEEN.contains(&word) {
                noun = word;
            }
        }
    }

    fn add(&mut self, noun: &str, number: i64) {
        let position = u64::try_from(number).unwrap_or_default();
        match noun {
            "term" | "terms" => self.terms.extend([position]),
            "index" | "entry" | "entries" => self.indexes.extend([position]),
            "revision" | "revisions" => self.revisions.extend([number]),
            "lease" => self.leases.extend([number]),
            "watcher" => self.watchers.extend(usize::try_from(number)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_tell_what_their_numbers_mean() {
        let named = Named::in_text(
            "m1 and m3 lead in terms 4 and 5; c2 saw revision 41 of lease -7, entries up to 17",
        );
        assert_eq!(named.members, [0, 2].into());
        assert_eq!(named.terms, [4, 5].into());
        assert_eq!(named.revisions, [41].into());
        assert_eq!((named.leases, named.indexes), ([-7].into(), [17].into()));
    }

    #[test]
    fn watchers_have_numbers_of_their_own() {
        let named = Named::in_text("watcher 102: revision 19 made 2 wanted changes, and 1 events were heard");
        assert_eq!((named.watchers, named.revisions), ([102].into(), [19].into()));
    }

    #[test]
    fn keys_are_in_quotes_and_operations_have_a_hash_sign() {
        let named = Named::in_text("#12 (get k3) shows \"term 9\", and 8 keys are there");
        assert_eq!(named.operations, [12].into());
        assert_eq!(named.keys, [b"term 9".to_vec()].into());
        assert_eq!(named.terms, BTreeSet::new());
        assert_eq!(named.indexes, BTreeSet::new());
    }
}
