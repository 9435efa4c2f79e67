//! The changes of each revision: from a member's log, or from the order of writes that the checker found.

use std::collections::BTreeMap;

use super::{
    execute::apply,
    keys::Keys,
    store::{Store, Version},
};
use crate::history::{History, KeyValue, Operation, Outcome, RangeRequest, RangeResponse, Request, Response};

/// The changes of every revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionLog {
    pub revisions: BTreeMap<i64, Revision>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revision {
    /// One change per key, sorted by key.
    pub changes: Vec<Changed>,
    /// False if the checker filled this revision with a write of unknown outcome, since another write might fit too.
    pub is_certain: bool,
}

/// A key before and after a revision; `None`: it did not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    pub key: Vec<u8>,
    pub before: Option<KeyValue>,
    pub after: Option<KeyValue>,
    /// Whether the revision is certain, or a response shows its effect on this key.
    pub is_certain: bool,
}

impl RevisionLog {
    /// Executes `log`, requests in the order in which they took effect, on an empty store.
    pub fn replay(log: &[Request]) -> Self {
        let operation = |request: &Request| Operation {
            client: 0,
            call: 0,
            ret: None,
            request: request.clone(),
            outcome: Outcome::Unknown(String::new()),
        };
        let history: History = log.iter().map(operation).collect();
        let options = super::Options::default();
        let keys = Keys::of(&history, &options);
        let mut store = Store::new(&keys, options.initial_revision, &[]);
        let mut leases = std::collections::BTreeSet::new();
        for request in history.ops().iter().map(|op| &op.request) {
            match request {
                Request::LeaseGrant { id, .. } => {
                    leases.insert(*id);
                }
                Request::LeaseRevoke { id } => {
                    leases.remove(id);
                }
                _ => {}
            }
            let mark = store.mark();
            // Requests that fail stay in the log without an effect. A put with a missing lease is one of them.
            let is_refused = apply(&mut store, &keys, request, None).is_err()
                || store.written_since(mark).iter().any(|&key| {
                    store
                        .live(key)
                        .is_some_and(|version| version.lease != 0 && !leases.contains(&version.lease))
                });
            if is_refused {
                store.rollback(mark);
            }
        }
        Self::of(&store, &keys, |_, _| true)
    }

    /// Builds the log from a replayed store. `is_certain` is called for each revision, and for each key that it
    /// changed.
    pub(super) fn of(
        store: &Store<'_>,
        keys: &Keys<'_>,
        is_certain: impl Fn(i64, Option<usize>) -> bool,
    ) -> Self {
        let mut revisions: BTreeMap<i64, Revision> = BTreeMap::new();
        for key in 0..keys.len() {
            let name = keys.name(key);
            let whole = |version: &Version<'_>| (version.version > 0).then(|| pair_of(name, version));
            let mut before = None;
            for version in store.history_of(key) {
                let after = whole(version);
                if version.revision > store.origin() {
                    let at = revisions.entry(version.revision).or_default();
                    at.is_certain = is_certain(version.revision, None);
                    match at.changes.last_mut().filter(|last| last.key == name) {
                        // A transaction wrote the key twice.
                        Some(last) => last.after = after.clone(),
                        None => at.changes.push(Changed {
                            key: name.to_vec(),
                            before,
                            after: after.clone(),
                            is_certain: is_certain(version.revision, Some(key)),
                        }),
                    }
                }
                before = after;
            }
        }
        Self { revisions }
    }

    /// The keys that each revision changed.
    pub fn keys(&self) -> BTreeMap<i64, Vec<Vec<u8>>> {
        let keys = |revision: &Revision| revision.changes.iter().map(|change| change.key.clone()).collect();
        self.revisions.iter().map(|(&at, revision)| (at, keys(revision))).collect()
    }

    /// Every change as a read after the end of all operations, so that the checker compares clients' responses with the
    /// log. Leases are left out, because not every recorder keeps them.
    pub fn reads(&self, client: u32, now: u64) -> impl Iterator<Item = Operation> {
        let newest = self.revisions.keys().next_back().copied().unwrap_or(1);
        let changes =
            self.revisions.iter().flat_map(|(&at, revision)| revision.changes.iter().map(move |c| (at, c)));
        changes.map(move |(at, change)| {
            let found = change.after.clone().map(|kv| KeyValue { lease: KeyValue::NOT_RECORDED, ..kv });
            read(client, now, newest, at, &change.key, found)
        })
    }
}

/// A synthetic read of `key` at revision `at`, with `newest` as its header revision.
pub(crate) fn read(
    client: u32,
    now: u64,
    newest: i64,
    at: i64,
    key: &[u8],
    found: Option<KeyValue>,
) -> Operation {
    let request =
        RangeRequest { key: key.to_vec(), revision: at, serializable: true, ..RangeRequest::default() };
    let count = i64::from(found.is_some());
    let kvs = found.into_iter().collect();
    let response = RangeResponse { revision: newest, kvs, more: false, count };
    Operation {
        client,
        call: now,
        ret: Some(now),
        request: Request::Range(request),
        outcome: Outcome::Ok(Response::Range(response)),
    }
}

fn pair_of(key: &[u8], version: &Version<'_>) -> KeyValue {
    KeyValue {
        key: key.to_vec(),
        value: version.value.to_vec(),
        create_revision: version.create,
        mod_revision: version.revision,
        version: version.version,
        lease: version.lease,
    }
}
