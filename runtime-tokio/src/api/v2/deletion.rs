//! The record that a deleting transaction writes: which node was deleted, and how. Watchers cannot tell that from the
//! deleted keys alone.
use super::{
    Session,
    node::{Action, Node},
    path::{DELETED, Path},
    txn::{self, Guards},
};
use bytes::Bytes;
use detcd_core::{ClientError, store::Keyspace};
use detcd_proto::etcdserverpb::{RequestOp, TxnRequest, TxnResponse};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The kind of deletion. [`Action::Expire`] means that the node expired earlier, and its descendants are now being
    /// removed.
    pub action: Action,
    pub path: Path,
    /// The deleted node's `createdIndex`. This field and the next two are 0 if unknown.
    pub created: i64,
    pub modified: i64,
    pub expires: u64,
}

impl Deletion {
    pub fn of(node: &Node, action: Action) -> Deletion {
        let Node { path, created, modified, expires, .. } = node.clone();
        Deletion { action, path, created, modified, expires }
    }

    fn record(&self) -> Bytes {
        let Deletion { action, path, created, modified, expires } = self;
        let head = format!("{} {created} {modified} {expires}\n", action.name());
        [head.as_bytes(), path.bytes()].concat().into()
    }

    fn parse(record: &[u8]) -> Option<Deletion> {
        let end = record.iter().position(|byte| *byte == b'\n')?;
        let path = record.get(end + 1..)?;
        let mut words = std::str::from_utf8(record.get(..end)?).ok()?.split(' ');
        let action = Action::named(words.next()?).unwrap_or(Action::Delete);
        let (created, modified) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let expires = words.next()?.parse().ok()?;
        Some(Deletion { action, path: Path::clean(path), created, modified, expires })
    }

    /// Returns the deletion recorded at `revision`, which must be readable. `None` if there is no record, as after a
    /// lease expiry.
    pub fn at(keyspace: &Keyspace, revision: i64) -> Option<Deletion> {
        let record = keyspace.get(&DELETED, revision)?;
        Some(record)
            .filter(|record| record.mod_revision() == revision)
            .and_then(|it| Deletion::parse(it.value()))
    }

    fn op(&self) -> RequestOp {
        txn::put(DELETED, self.record(), 0)
    }

    /// Reconstructs the deleted node for watchers that do not see its key. Such a node is always a directory.
    pub fn node(&self) -> Node {
        let Deletion { path, created, modified, expires, .. } = self.clone();
        Node { path, created, modified, expires, ..Node::root() }
    }
}

/// Commits a deleting transaction together with its deletion record. Deletes must work under NOSPACE too, so the record
/// is then omitted, and watchers see an expiry.
pub async fn commit(
    node: &Session,
    txn: TxnRequest,
    deletion: &Deletion,
) -> Result<TxnResponse, ClientError> {
    let mut told = txn.clone();
    told.success.push(deletion.op());
    match node.txn(told).await {
        Err(ClientError::NoSpace) => node.txn(txn).await,
        done => done,
    }
}

/// Deletes the orphaned descendants of an expired directory, unless it has been recreated. `node` must act as root.
pub async fn remove_remnants(node: &Session, expired: Deletion) -> Result<(), ClientError> {
    let mut guards = Guards::default();
    guards.absent(&expired.path);
    let success = vec![txn::delete(expired.path.below())];
    let txn = TxnRequest { compare: guards.0, success, failure: Vec::new() };
    commit(node, txn, &expired).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_are_read_as_written() {
        let path = Path::clean(b"/a b\n/c");
        let deletion = Deletion { action: Action::Delete, path, created: 3, modified: 4, expires: 5 };
        assert_eq!(Deletion::parse(&deletion.record()), Some(deletion));
        for record in ["", "delete 1 2 3", "delete 1 2\n/a", "delete 1 x 3\n/a"] {
            assert_eq!(Deletion::parse(record.as_bytes()), None, "{record}");
        }
    }
}
