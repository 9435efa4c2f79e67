//! The record that a deleting transaction writes: which node was deleted, and how. Watchers cannot tell that from the
//! deleted keys alone.
use super::{
    Session,
    node::{Action, Node},
    path::{LAST_DELETION_KEY, Path},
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
    pub created_index: i64,
    pub modified_index: i64,
    pub expires_at_nanos: u64,
}

impl Deletion {
    pub fn from_node(node: &Node, action: Action) -> Deletion {
        let Node { path, created_index, modified_index, expires_at_nanos, .. } = node.clone();
        Deletion { action, path, created_index, modified_index, expires_at_nanos }
    }

    fn encode(&self) -> Bytes {
        let Deletion { action, path, created_index, modified_index, expires_at_nanos } = self;
        let header = format!("{} {created_index} {modified_index} {expires_at_nanos}\n", action.name());
        [header.as_bytes(), path.bytes()].concat().into()
    }

    fn parse(record: &[u8]) -> Option<Deletion> {
        let end = record.iter().position(|byte| *byte == b'\n')?;
        let path = record.get(end + 1..)?;
        let mut words = std::str::from_utf8(record.get(..end)?).ok()?.split(' ');
        let action = Action::from_name(words.next()?).unwrap_or(Action::Delete);
        let (created_index, modified_index) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let expires_at_nanos = words.next()?.parse().ok()?;
        Some(Deletion { action, path: Path::clean(path), created_index, modified_index, expires_at_nanos })
    }

    /// Returns the deletion recorded at `revision`, which must be readable. `None` if there is no record, as after a
    /// lease expiry.
    pub fn at_revision(keyspace: &Keyspace, revision: i64) -> Option<Deletion> {
        let record = keyspace.get(&LAST_DELETION_KEY, revision)?;
        Some(record)
            .filter(|record| record.mod_revision() == revision)
            .and_then(|it| Deletion::parse(it.value()))
    }

    fn put_op(&self) -> RequestOp {
        txn::put(LAST_DELETION_KEY, self.encode(), 0)
    }

    /// Reconstructs the deleted node for watchers that do not see its key. Such a node is always a directory.
    pub fn deleted_node(&self) -> Node {
        let Deletion { path, created_index, modified_index, expires_at_nanos, .. } = self.clone();
        Node { path, created_index, modified_index, expires_at_nanos, ..Node::root() }
    }
}

/// Commits a deleting transaction together with its deletion record. Deletes must work under NOSPACE too, so the record
/// is then omitted, and watchers see an expiry.
pub async fn commit(
    node: &Session,
    txn: TxnRequest,
    deletion: &Deletion,
) -> Result<TxnResponse, ClientError> {
    let mut txn_with_record = txn.clone();
    txn_with_record.success.push(deletion.put_op());
    match node.txn(txn_with_record).await {
        Err(ClientError::NoSpace) => node.txn(txn).await,
        result => result,
    }
}

/// Deletes the orphaned descendants of an expired directory, unless it has been recreated. `node` must act as root.
pub async fn remove_orphans(node: &Session, expired: Deletion) -> Result<(), ClientError> {
    let mut guards = Guards::default();
    guards.require_absent(&expired.path);
    let success = vec![txn::delete(expired.path.descendant_bounds())];
    let txn = TxnRequest { compare: guards.0, success, failure: Vec::new() };
    commit(node, txn, &expired).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_are_read_as_written() {
        let path = Path::clean(b"/a b\n/c");
        let deletion = Deletion {
            action: Action::Delete,
            path,
            created_index: 3,
            modified_index: 4,
            expires_at_nanos: 5,
        };
        assert_eq!(Deletion::parse(&deletion.encode()), Some(deletion));
        for record in ["", "delete 1 2 3", "delete 1 2\n/a", "delete 1 x 3\n/a"] {
            assert_eq!(Deletion::parse(record.as_bytes()), None, "{record}");
        }
    }
}
