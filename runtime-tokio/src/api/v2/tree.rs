//! Looks up v2 nodes in the keyspace. A node exists only if all its ancestors do, so an expired directory's descendants
//! are invisible even before they are deleted.
use super::{
    error::{Error, ErrorKind},
    node::Node,
    path::Path,
};
use detcd_core::store::{Keyspace, Record};

pub fn node_at(keyspace: &Keyspace, path: &Path) -> Option<Node> {
    keyspace.current(&path.key()).map(|record| Node::from_record(path.clone(), record))
}

/// Looks up a node. As in etcd, the error names the first path element that is missing or not a directory.
pub fn find(keyspace: &Keyspace, path: &Path) -> Result<Node, Error> {
    if path.is_root() {
        return Ok(Node::root());
    }
    let not_found = |path: &Path| Error::new(ErrorKind::KeyNotFound, path.text(), keyspace.revision());
    for above in path.ancestors() {
        let node = node_at(keyspace, &above).ok_or_else(|| not_found(&above))?;
        if !node.is_dir() {
            return Err(Error::new(ErrorKind::NotDir, above.text(), keyspace.revision()));
        }
    }
    node_at(keyspace, path).ok_or_else(|| not_found(path))
}

/// The record's topmost missing ancestor. `Some` means that the record is left over from an expired directory.
pub fn missing_ancestor(keyspace: &Keyspace, record: &Record) -> Option<Path> {
    let path = Path::from_key(record.key())?;
    path.ancestors().find(|above| keyspace.current(&above.key()).is_none())
}
