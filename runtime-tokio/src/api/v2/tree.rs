//! Finds nodes in one state of the keyspace. A node exists only if all directories above it do: what an expired
//! directory leaves behind is invisible until it is removed.
use super::{
    error::{Error, Kind},
    node::Node,
    path::Path,
};
use detcd_core::store::{Keyspace, Record};

pub fn node_at(keyspace: &Keyspace, path: &Path) -> Option<Node> {
    keyspace.get(&path.key(), 0).map(|record| Node::of_record(path.clone(), record))
}

/// The node, or etcd's error, which names the first element that is missing or no directory.
pub fn find(keyspace: &Keyspace, path: &Path) -> Result<Node, Error> {
    if path.is_root() {
        return Ok(Node::root());
    }
    let missing = |path: &Path| Error::new(Kind::KeyNotFound, path.text(), keyspace.revision());
    for above in path.above() {
        let node = node_at(keyspace, &above).ok_or_else(|| missing(&above))?;
        if !node.is_dir() {
            return Err(Error::new(Kind::NotDir, above.text(), keyspace.revision()));
        }
    }
    node_at(keyspace, path).ok_or_else(|| missing(path))
}

/// The topmost missing directory above a record. If there is one, the record is a remnant.
pub fn missing_above(keyspace: &Keyspace, record: &Record) -> Option<Path> {
    let path = Path::of_key(record.key())?;
    path.above().find(|above| keyspace.get(&above.key(), 0).is_none())
}
