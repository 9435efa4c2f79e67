//! Plans a v2 write against one view of the tree, or rejects it. The plan's transaction commits only if everything that
//! the plan depends on is unchanged.
use super::{
    deletion::Deletion,
    error::{Error, ErrorKind},
    form::Parameters,
    node::{Action, Node},
    path::{IN_ORDER_GUARD_KEY, Path},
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
    pub params: &'a Parameters,
    pub kind: Operation,
    /// The node's expiry time in Unix nanoseconds, which `lease` enforces. Both are 0 without a TTL.
    pub expires_at_nanos: u64,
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
pub struct WritePlan {
    guards: Guards,
    ops: Vec<RequestOp>,
    pub action: Action,
    /// The node after the write, or the deleted node. An index of 0 stands for the revision of the write.
    pub node: Node,
    /// The node before the write; `Some(None)` if there was none. `None` means that it must be read from the last put's
    /// response.
    pub prev: Option<Option<Node>>,
}

impl WritePlan {
    pub fn txn(&self) -> TxnRequest {
        TxnRequest { compare: self.guards.0.clone(), success: self.ops.clone(), failure: Vec::new() }
    }

    pub fn deletion(&self) -> Option<Deletion> {
        let is_deletion = matches!(self.action, Action::Delete | Action::CompareAndDelete);
        is_deletion.then(|| Deletion::from_node(&self.node, self.action))
    }
}

#[derive(Debug)]
pub enum PlanError {
    Refused(Error),
    /// The orphaned descendants of this expired directory must be deleted first.
    OrphanedDescendants(Path),
}

impl From<Error> for PlanError {
    fn from(error: Error) -> PlanError {
        PlanError::Refused(error)
    }
}

pub fn plan(keyspace: &Keyspace, request: &WriteRequest<'_>) -> Result<WritePlan, PlanError> {
    let mut planner = Planner { keyspace, request, guards: Guards::default(), ops: Vec::new() };
    let is_read_only = request.path.is_root()
        && !matches!(request.kind, Operation::CreateInOrder | Operation::CompareAndDelete);
    if is_read_only {
        return Err(planner.error(ErrorKind::RootReadOnly, "/").into());
    }
    match request.kind {
        Operation::Set => planner.set(),
        Operation::Create => planner.create(request.path.clone()),
        Operation::CreateInOrder => {
            // This guard makes a concurrent in-order write conflict and replan, so that names ascend with revisions.
            let guard_revision =
                keyspace.current(&IN_ORDER_GUARD_KEY).map_or(0, |record| record.mod_revision());
            planner.guards.require_mod_revision(IN_ORDER_GUARD_KEY, guard_revision);
            planner.ops.push(txn::put(IN_ORDER_GUARD_KEY, Bytes::new(), 0));
            planner.create(request.path.child(&format!("{:020}", keyspace.revision() + 1)))
        }
        Operation::Update => planner.update(),
        Operation::CompareAndSwap => planner.compare_and_swap(),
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
    fn error(&self, kind: ErrorKind, cause: impl Into<String>) -> Error {
        Error::new(kind, cause, self.keyspace.revision())
    }

    /// Creates the path's missing ancestor directories.
    fn make_parents(&mut self, path: &Path) -> Result<(), PlanError> {
        let mut is_new = false;
        for ancestor in path.ancestors() {
            match tree::node_at(self.keyspace, &ancestor).filter(|_| !is_new) {
                Some(node) if node.is_dir() => self.guards.require_dir(&ancestor),
                Some(_) => return Err(self.error(ErrorKind::NotDir, ancestor.text()).into()),
                None => {
                    if !is_new {
                        self.guards.require_absent(&ancestor);
                        self.require_no_descendants(&ancestor)?;
                    }
                    is_new = true;
                    self.ops.push(txn::put(
                        ancestor.key(),
                        Node::encode_record(None, Action::CreateParent, 0, 0),
                        0,
                    ));
                }
            }
        }
        Ok(())
    }

    /// Requires that a new node has no descendants left over from an expired directory.
    fn require_no_descendants(&mut self, path: &Path) -> Result<(), PlanError> {
        if self.keyspace.range(&path.descendant_range(), 0).next().is_some() {
            return Err(PlanError::OrphanedDescendants(path.clone()));
        }
        self.guards.require_no_descendants(path);
        Ok(())
    }

    /// Finishes the plan with a put of the node, with the requested TTL. A `created_index` of 0 stands for the revision
    /// of the write.
    fn put(
        self,
        path: Path,
        value: Option<Bytes>,
        action: Action,
        created_index: i64,
        prev: Option<Option<Node>>,
    ) -> WritePlan {
        let WriteRequest { params, expires_at_nanos, lease, .. } = *self.request;
        let Planner { guards, mut ops, .. } = self;
        let stored_action = if params.refresh && action != Action::Create { Action::Refresh } else { action };
        let record = Node::encode_record(value.as_deref(), stored_action, created_index, expires_at_nanos);
        ops.push(txn::put(path.key(), record, lease));
        let node = Node {
            path,
            value,
            action,
            created_index,
            modified_index: 0,
            expires_at_nanos,
            lease,
            is_v3_value: false,
        };
        WritePlan { guards, ops, action, node, prev }
    }

    fn new_value(&self) -> Option<Bytes> {
        (!self.request.params.dir).then(|| Bytes::copy_from_slice(&self.request.params.value))
    }

    fn set(mut self) -> Result<WritePlan, PlanError> {
        let path = self.request.path.clone();
        let found = match tree::find(self.keyspace, &path) {
            Err(error) if error.kind == ErrorKind::KeyNotFound && !self.request.params.refresh => None,
            found => Some(found?),
        };
        if found.as_ref().is_some_and(Node::is_dir) {
            return Err(self.error(ErrorKind::NotFile, path.text()).into());
        }
        self.make_parents(&path)?;
        match &found {
            None => self.guards.require_absent(&path),
            Some(node) if node.is_v3_value || self.request.params.refresh => {
                self.guards.require_unchanged(node)
            }
            // Require only that the node is still a file: a concurrent change of its value is no conflict.
            Some(_) => self.guards.require_file(&path),
        }
        // An expired directory may have left orphaned keys under this path.
        if self.request.params.dir || found.is_none() {
            self.require_no_descendants(&path)?;
        }
        let value = self.new_value();
        let value = match found {
            Some(node) if self.request.params.refresh => value.and(node.value),
            _ => value,
        };
        Ok(self.put(path, value, Action::Set, 0, None))
    }

    fn create(mut self, path: Path) -> Result<WritePlan, PlanError> {
        self.make_parents(&path)?;
        if tree::find(self.keyspace, &path).is_ok() {
            return Err(self.error(ErrorKind::NodeExist, path.text()).into());
        }
        self.guards.require_absent(&path);
        self.require_no_descendants(&path)?;
        let value = self.new_value();
        Ok(self.put(path, value, Action::Create, 0, Some(None)))
    }

    /// The node that the write changes. A guard ensures that it is unchanged when the write is applied.
    fn require_existing_node(&mut self) -> Result<Node, Error> {
        let node = tree::find(self.keyspace, self.request.path)?;
        self.guards.require_ancestor_dirs(&node.path);
        self.guards.require_unchanged(&node);
        Ok(node)
    }

    fn update(mut self) -> Result<WritePlan, PlanError> {
        let node = self.require_existing_node()?;
        let params = self.request.params;
        if node.is_dir() && !params.value.is_empty() {
            return Err(self.error(ErrorKind::NotFile, node.path.text()).into());
        }
        Ok(self.replace(node, Action::Update))
    }

    fn compare_and_swap(mut self) -> Result<WritePlan, PlanError> {
        let node = self.require_existing_node()?;
        self.compare(&node)?;
        Ok(self.replace(node, Action::CompareAndSwap))
    }

    /// Replaces a node, keeping its `createdIndex`. A TTL refresh keeps the value too.
    fn replace(self, node: Node, action: Action) -> WritePlan {
        let params = self.request.params;
        let value = match &node.value {
            Some(_) if !params.refresh => Some(Bytes::copy_from_slice(&params.value)),
            old => old.clone(),
        };
        self.put(node.path.clone(), value, action, node.created_index, Some(Some(node)))
    }

    /// Checks `prevValue` and `prevIndex`, which apply to files only.
    fn compare(&self, node: &Node) -> Result<(), Error> {
        let Some(value) = &node.value else { return Err(self.error(ErrorKind::NotFile, node.path.text())) };
        let params = self.request.params;
        let text = |value| String::from_utf8_lossy(value).into_owned();
        let values = || format!("[{} != {}]", text(&params.prev_value), text(value));
        let indexes = || format!("[{} != {}]", params.prev_index, node.modified_index);
        let value_matches = params.prev_value.is_empty() || params.prev_value == value[..];
        let index_matches =
            params.prev_index == 0 || i64::try_from(params.prev_index) == Ok(node.modified_index);
        let cause = match (value_matches, index_matches) {
            (true, true) => return Ok(()),
            (false, true) => values(),
            (true, false) => indexes(),
            (false, false) => format!("{} {}", values(), indexes()),
        };
        Err(self.error(ErrorKind::TestFailed, cause))
    }

    fn delete(mut self) -> Result<WritePlan, PlanError> {
        let node = self.require_existing_node()?;
        let Parameters { dir, recursive, .. } = *self.request.params;
        if node.is_dir() {
            if !dir && !recursive {
                return Err(self.error(ErrorKind::NotFile, node.path.text()).into());
            }
            if recursive {
                self.ops.push(txn::delete(node.path.descendant_bounds()));
            } else {
                self.require_empty(&node.path)?;
            }
        }
        Ok(self.remove(node, Action::Delete))
    }

    /// Requires a directory without children. Orphaned descendants of expired directories do not count.
    fn require_empty(&mut self, path: &Path) -> Result<(), PlanError> {
        if let Some(record) = self.keyspace.range(&path.descendant_range(), 0).next() {
            return Err(match tree::missing_ancestor(self.keyspace, &record) {
                Some(expired) => PlanError::OrphanedDescendants(expired),
                None => self.error(ErrorKind::DirNotEmpty, path.text()).into(),
            });
        }
        self.guards.require_no_descendants(path);
        Ok(())
    }

    fn compare_and_delete(mut self) -> Result<WritePlan, PlanError> {
        let node = self.require_existing_node()?;
        self.compare(&node)?;
        Ok(self.remove(node, Action::CompareAndDelete))
    }

    fn remove(self, node: Node, action: Action) -> WritePlan {
        let Planner { guards, mut ops, .. } = self;
        ops.push(txn::delete((node.path.key(), Bytes::new())));
        WritePlan { guards, ops, action, prev: Some(Some(node.clone())), node }
    }
}
