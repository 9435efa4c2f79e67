//! Plans a v2 write against one view of the tree, or rejects it. The plan's transaction commits only if everything that
//! the plan depends on is unchanged.
use super::{
    deletion::Deletion,
    error::{Error, Kind},
    form::Parameters,
    node::{Action, Node},
    path::{ORDERED, Path},
    tree,
    txn::{self, Guards},
};
use bytes::Bytes;
use detcd_core::store::Keyspace;
use detcd_proto::etcdserverpb::{RequestOp, TxnRequest};

/// A write whose parameters have been checked.
#[derive(Debug)]
pub struct WriteRequest<'a> {
    pub path: &'a Path,
    pub given: &'a Parameters,
    pub kind: Operation,
    /// The node's expiry time in Unix nanoseconds, which `lease` enforces. Both are 0 without a TTL.
    pub expires: u64,
    pub lease: i64,
}

/// etcd's operations on its v2 store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Set,
    Create,
    /// A new node below the path, named after its index.
    CreateInOrder,
    Update,
    CompareAndSwap,
    Delete,
    CompareAndDelete,
}

#[derive(Debug)]
pub struct Plan {
    guards: Guards,
    ops: Vec<RequestOp>,
    pub action: Action,
    /// The node after the write, or the deleted node. An index of 0 stands for the revision of the write.
    pub node: Node,
    /// The node before the write; `Some(None)` if there was none. `None` means that it must be read from the last put's
    /// response.
    pub prev: Option<Option<Node>>,
}

impl Plan {
    pub fn txn(&self) -> TxnRequest {
        TxnRequest { compare: self.guards.0.clone(), success: self.ops.clone(), failure: Vec::new() }
    }

    pub fn deletion(&self) -> Option<Deletion> {
        let is_deletion = matches!(self.action, Action::Delete | Action::CompareAndDelete);
        is_deletion.then(|| Deletion::of(&self.node, self.action))
    }
}

#[derive(Debug)]
pub enum PlanError {
    Refused(Error),
    /// The orphaned descendants of this expired directory must be deleted first.
    Remnants(Path),
}

impl From<Error> for PlanError {
    fn from(error: Error) -> PlanError {
        PlanError::Refused(error)
    }
}

pub fn plan(keyspace: &Keyspace, request: &WriteRequest<'_>) -> Result<Plan, PlanError> {
    let mut planner = Planner { keyspace, request, guards: Guards::default(), ops: Vec::new() };
    let is_read_only = request.path.is_root()
        && !matches!(request.kind, Operation::CreateInOrder | Operation::CompareAndDelete);
    if is_read_only {
        return Err(planner.refused(Kind::RootReadOnly, "/").into());
    }
    match request.kind {
        Operation::Set => planner.set(),
        Operation::Create => planner.create(request.path.clone()),
        Operation::CreateInOrder => {
            // This guard makes a concurrent in-order write conflict and replan, so that names ascend with revisions.
            let seen = keyspace.get(&ORDERED, 0).map_or(0, |record| record.mod_revision());
            planner.guards.unchanged(ORDERED, seen);
            planner.ops.push(txn::put(ORDERED, Bytes::new(), 0));
            planner.create(request.path.child(&format!("{:020}", keyspace.revision() + 1)))
        }
        Operation::Update => planner.update(),
        Operation::CompareAndSwap => planner.swap(),
        Operation::Delete => planner.delete(),
        Operation::CompareAndDelete => planner.compare_and_delete(),
    }
}

struct Planner<'a> {
    keyspace: &'a Keyspace,
    request: &'a WriteRequest<'a>,
    guards: Guards,
    ops: Vec<RequestOp>,
}

impl Planner<'_> {
    fn refused(&self, kind: Kind, cause: impl Into<String>) -> Error {
        Error::new(kind, cause, self.keyspace.revision())
    }

    /// Creates the path's missing ancestor directories.
    fn make_parents(&mut self, path: &Path) -> Result<(), PlanError> {
        let mut is_new = false;
        for above in path.above() {
            match tree::node_at(self.keyspace, &above).filter(|_| !is_new) {
                Some(node) if node.is_dir() => self.guards.is_dir(&above),
                Some(_) => return Err(self.refused(Kind::NotDir, above.text()).into()),
                None => {
                    if !is_new {
                        self.guards.absent(&above);
                        self.require_nothing_below(&above)?;
                    }
                    is_new = true;
                    self.ops.push(txn::put(above.key(), Node::record(None, Action::Parent, 0, 0), 0));
                }
            }
        }
        Ok(())
    }

    /// Requires that a new node has no descendants left over from an expired directory.
    fn require_nothing_below(&mut self, path: &Path) -> Result<(), PlanError> {
        if self.keyspace.range(&path.range_below(), 0).next().is_some() {
            return Err(PlanError::Remnants(path.clone()));
        }
        self.guards.nothing_below(path);
        Ok(())
    }

    /// Finishes the plan with a put of the node, with the requested TTL. A `created_index` of 0 stands for the revision
    /// of the write.
    fn put(
        self,
        path: Path,
        value: Option<Bytes>,
        action: Action,
        created: i64,
        prev: Option<Option<Node>>,
    ) -> Plan {
        let WriteRequest { given, expires, lease, .. } = *self.request;
        let Planner { guards, mut ops, .. } = self;
        let stored = if given.refresh && action != Action::Create { Action::Refresh } else { action };
        let record = Node::record(value.as_deref(), stored, created, expires);
        ops.push(txn::put(path.key(), record, lease));
        let node = Node { path, value, action, created, modified: 0, expires, lease, is_foreign: false };
        Plan { guards, ops, action, node, prev }
    }

    fn new_value(&self) -> Option<Bytes> {
        (!self.request.given.dir).then(|| Bytes::copy_from_slice(&self.request.given.value))
    }

    fn set(mut self) -> Result<Plan, PlanError> {
        let path = self.request.path.clone();
        let found = match tree::find(self.keyspace, &path) {
            Err(error) if error.kind == Kind::KeyNotFound && !self.request.given.refresh => None,
            found => Some(found?),
        };
        if found.as_ref().is_some_and(Node::is_dir) {
            return Err(self.refused(Kind::NotFile, path.text()).into());
        }
        self.make_parents(&path)?;
        match &found {
            None => self.guards.absent(&path),
            Some(node) if node.is_foreign || self.request.given.refresh => self.guards.node(node),
            // Require only that the node is still a file: a concurrent change of its value is no conflict.
            Some(_) => self.guards.is_file(&path),
        }
        // An expired directory may have left orphaned keys under this path.
        if self.request.given.dir || found.is_none() {
            self.require_nothing_below(&path)?;
        }
        let value = self.new_value();
        let value = match found {
            Some(node) if self.request.given.refresh => value.and(node.value),
            _ => value,
        };
        Ok(self.put(path, value, Action::Set, 0, None))
    }

    fn create(mut self, path: Path) -> Result<Plan, PlanError> {
        self.make_parents(&path)?;
        if tree::find(self.keyspace, &path).is_ok() {
            return Err(self.refused(Kind::NodeExist, path.text()).into());
        }
        self.guards.absent(&path);
        self.require_nothing_below(&path)?;
        let value = self.new_value();
        Ok(self.put(path, value, Action::Create, 0, Some(None)))
    }

    /// The node that the write changes. A guard ensures that it is unchanged when the write is applied.
    fn existing(&mut self) -> Result<Node, Error> {
        let node = tree::find(self.keyspace, self.request.path)?;
        self.guards.all_above(&node.path);
        self.guards.node(&node);
        Ok(node)
    }

    fn update(mut self) -> Result<Plan, PlanError> {
        let node = self.existing()?;
        let given = self.request.given;
        if node.is_dir() && !given.value.is_empty() {
            return Err(self.refused(Kind::NotFile, node.path.text()).into());
        }
        Ok(self.replace(node, Action::Update))
    }

    fn swap(mut self) -> Result<Plan, PlanError> {
        let node = self.existing()?;
        self.compare(&node)?;
        Ok(self.replace(node, Action::CompareAndSwap))
    }

    /// Replaces a node, keeping its `createdIndex`. A TTL refresh keeps the value too.
    fn replace(self, node: Node, action: Action) -> Plan {
        let given = self.request.given;
        let value = match &node.value {
            Some(_) if !given.refresh => Some(Bytes::copy_from_slice(&given.value)),
            old => old.clone(),
        };
        self.put(node.path.clone(), value, action, node.created, Some(Some(node)))
    }

    /// Checks `prevValue` and `prevIndex`, which apply to files only.
    fn compare(&self, node: &Node) -> Result<(), Error> {
        let Some(value) = &node.value else { return Err(self.refused(Kind::NotFile, node.path.text())) };
        let given = self.request.given;
        let text = |value| String::from_utf8_lossy(value).into_owned();
        let values = || format!("[{} != {}]", text(&given.prev_value), text(value));
        let indexes = || format!("[{} != {}]", given.prev_index, node.modified);
        let is_value = given.prev_value.is_empty() || given.prev_value == value[..];
        let is_index = given.prev_index == 0 || i64::try_from(given.prev_index) == Ok(node.modified);
        let cause = match (is_value, is_index) {
            (true, true) => return Ok(()),
            (false, true) => values(),
            (true, false) => indexes(),
            (false, false) => format!("{} {}", values(), indexes()),
        };
        Err(self.refused(Kind::TestFailed, cause))
    }

    fn delete(mut self) -> Result<Plan, PlanError> {
        let node = self.existing()?;
        let Parameters { dir, recursive, .. } = *self.request.given;
        if node.is_dir() {
            if !dir && !recursive {
                return Err(self.refused(Kind::NotFile, node.path.text()).into());
            }
            if recursive {
                self.ops.push(txn::delete(node.path.below()));
            } else {
                self.require_empty(&node.path)?;
            }
        }
        Ok(self.remove(node, Action::Delete))
    }

    /// Requires a directory without children. Orphaned descendants of expired directories do not count.
    fn require_empty(&mut self, path: &Path) -> Result<(), PlanError> {
        if let Some(record) = self.keyspace.range(&path.range_below(), 0).next() {
            return Err(match tree::missing_above(self.keyspace, record) {
                Some(expired) => PlanError::Remnants(expired),
                None => self.refused(Kind::DirNotEmpty, path.text()).into(),
            });
        }
        self.guards.nothing_below(path);
        Ok(())
    }

    fn compare_and_delete(mut self) -> Result<Plan, PlanError> {
        let node = self.existing()?;
        self.compare(&node)?;
        Ok(self.remove(node, Action::CompareAndDelete))
    }

    fn remove(self, node: Node, action: Action) -> Plan {
        let Planner { guards, mut ops, .. } = self;
        ops.push(txn::delete((node.path.key(), Bytes::new())));
        Plan { guards, ops, action, prev: Some(Some(node.clone())), node }
    }
}
