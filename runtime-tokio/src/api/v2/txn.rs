//! The comparisons and operations from which v2 writes build their transactions.
use super::{
    node::{DIR_FILE_SORT_BOUNDARY, Node},
    path::Path,
};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
};

/// Transaction comparisons that check, at apply time, the state on which a write was planned.
#[derive(Debug, Default)]
pub struct Guards(pub Vec<Compare>);

impl Guards {
    fn add(&mut self, key: Bytes, range_end: Bytes, target_union: TargetUnion, result: CompareResult) {
        let target = match target_union {
            TargetUnion::Value(_) => CompareTarget::Value,
            TargetUnion::ModRevision(_) => CompareTarget::Mod,
            _ => CompareTarget::Create,
        };
        let (result, target) = (result.into(), target.into());
        self.0.push(Compare { result, target, key, range_end, target_union: Some(target_union) });
    }

    pub fn require_absent(&mut self, path: &Path) {
        self.add(path.key(), Bytes::new(), TargetUnion::CreateRevision(0), CompareResult::Equal);
    }

    pub fn require_no_descendants(&mut self, path: &Path) {
        let (start, end) = path.descendant_bounds();
        self.add(start, end, TargetUnion::CreateRevision(0), CompareResult::Equal);
    }

    pub fn require_mod_revision(&mut self, key: Bytes, modified: i64) {
        self.add(key, Bytes::new(), TargetUnion::ModRevision(modified), CompareResult::Equal);
    }

    pub fn require_dir(&mut self, path: &Path) {
        self.compare_node_kind(path, CompareResult::Less);
    }

    pub fn require_file(&mut self, path: &Path) {
        self.compare_node_kind(path, CompareResult::Greater);
    }

    fn compare_node_kind(&mut self, path: &Path, result: CompareResult) {
        let boundary = TargetUnion::Value(Bytes::from_static(DIR_FILE_SORT_BOUNDARY));
        self.add(path.key(), Bytes::new(), boundary, result);
    }

    /// Requires that every ancestor of the path is still a directory.
    pub fn require_ancestor_dirs(&mut self, path: &Path) {
        path.ancestors().for_each(|above| self.require_dir(&above));
    }

    pub fn require_unchanged(&mut self, node: &Node) {
        self.require_mod_revision(node.path.key(), node.modified_index);
    }
}

/// A put that returns the previous key-value pair.
pub fn put(key: Bytes, value: Bytes, lease: i64) -> RequestOp {
    let put = PutRequest { key, value, lease, prev_kv: true, ..Default::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

/// Builds a delete operation for a range, or for a single key if `range_end` is empty.
pub fn delete((key, range_end): (Bytes, Bytes)) -> RequestOp {
    let delete = DeleteRangeRequest { key, range_end, prev_kv: false };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}
