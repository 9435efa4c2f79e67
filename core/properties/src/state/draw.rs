//! Random requests about keys, leases and alarms.
use super::Pair;
use bytes::Bytes;
use detcd_proto::etcdserverpb::{
    self as pb, InternalRaftRequest, RequestOp, compare::TargetUnion, request_op::Request,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::reference::{
    Model, outcomes,
    responses::{all_of, written},
};

pub struct Draw<'a> {
    pub rng: &'a mut Rng,
    pub model: &'a Model,
    keys: &'a [Bytes],
    /// The rate of fields that the validation of a request rejects.
    pub invalid_permille: u64,
}

impl<'a> Draw<'a> {
    pub fn new(rng: &'a mut Rng, keys: &'a [Bytes], pair: &'a Pair) -> Draw<'a> {
        Draw { rng, model: &pair.model, keys, invalid_permille: 0 }
    }

    pub fn request(&mut self) -> InternalRaftRequest {
        let mut request = InternalRaftRequest { header: Some(self.header(300)), ..Default::default() };
        request.id = self.rng.below(3);
        // An alarm refuses most requests, so it must not last.
        if let Some(active) = outcomes::alarms(self.model).first().filter(|_| self.rng.permille(200)) {
            request.alarm =
                Some(pb::AlarmRequest { action: 2, member_id: active.member_id, alarm: active.alarm });
            return request;
        }
        match self.rng.below(32) {
            0..=9 => request.put = Some(self.put()),
            10 | 11 => request.delete_range = Some(self.delete()),
            12..=19 => {
                request.txn = Some(self.txn(2))
                    .filter(|txn| written(&txn.success).and(written(&txn.failure)).is_some())
                    .or(Some(Default::default()))
            }
            20 | 21 => {
                request.compaction =
                    Some(pb::CompactionRequest { revision: self.revision(), physical: self.rng.coin() })
            }
            22..=24 => {
                let ttl = *self.rng.pick(&[-1, 2, 8, 9, 9_000_000_000, 9_000_000_001]);
                request.lease_grant = Some(pb::LeaseGrantRequest { id: self.lease(), ttl });
            }
            25 => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: self.lease() }),
            26 => {
                let checkpoints = self.several(2, |draw| pb::LeaseCheckpoint {
                    id: draw.lease(),
                    remaining_ttl: draw.rng.below(3) as i64,
                });
                request.lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints });
            }
            27 => request.range = Some(self.range()),
            _ => {
                request.alarm = Some(pb::AlarmRequest {
                    action: self.number(4),
                    member_id: self.rng.below(2),
                    alarm: self.number(3),
                })
            }
        }
        request
    }

    pub fn several<T>(&mut self, max: u64, draw: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.rng.between(0, max)).map(|_| draw(self)).collect()
    }

    pub fn number(&mut self, bound: u64) -> i32 {
        self.rng.below(bound) as i32
    }

    fn is_invalid(&mut self) -> bool {
        self.rng.permille(self.invalid_permille)
    }

    fn key(&mut self) -> Bytes {
        if self.is_invalid() { Bytes::new() } else { self.rng.pick(self.keys).clone() }
    }

    pub fn interval(&mut self) -> (Bytes, Bytes) {
        let (one, other) = (self.key(), self.key());
        match self.rng.below(8) {
            0 | 1 => (one, Bytes::new()),
            2 | 3 => (one.min(other), "\0".into()),
            4..=6 if one > other => (other, one),
            _ => (one, other),
        }
    }

    fn value(&mut self) -> Bytes {
        (*self.rng.pick(&["", "x", "y", "the same prefix", "the same prefix, and more"])).into()
    }

    pub fn lease(&mut self) -> i64 {
        *self.rng.pick(&[0, 1, 1, -7, i64::MAX])
    }

    /// A readable revision, or one just outside.
    pub fn revision(&mut self) -> i64 {
        let Model { compacted, revision, .. } = *self.model;
        compacted - 1 + self.rng.below((revision - compacted + 3) as u64) as i64
    }

    fn revision_or_zero(&mut self, permille: u64) -> i64 {
        if self.rng.permille(permille) { self.revision() } else { 0 }
    }

    pub fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.interval();
        pb::RangeRequest {
            key,
            range_end,
            limit: *self.rng.pick(&[0, 0, -1, 1, 2, 3, 70]),
            revision: self.revision_or_zero(400),
            sort_order: if self.is_invalid() { 3 } else { *self.rng.pick(&[0, 0, 1, 2]) },
            sort_target: if self.is_invalid() { 5 } else { (self.number(8) - 3).max(0) },
            serializable: self.rng.coin(),
            keys_only: self.rng.permille(200),
            count_only: self.rng.permille(100),
            min_mod_revision: self.revision_or_zero(80),
            max_mod_revision: self.revision_or_zero(80),
            min_create_revision: self.revision_or_zero(80),
            max_create_revision: self.revision_or_zero(80),
        }
    }

    pub fn put(&mut self) -> pb::PutRequest {
        let (ignore_value, ignore_lease) = (self.rng.permille(100), self.rng.permille(100));
        let is_invalid = self.invalid_permille > 0 && self.rng.coin();
        let value = if ignore_value && !is_invalid { Bytes::new() } else { self.value() };
        let lease = if ignore_lease && !is_invalid || self.rng.coin() { 0 } else { self.lease() };
        pb::PutRequest { key: self.key(), value, lease, prev_kv: self.rng.coin(), ignore_value, ignore_lease }
    }

    pub fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.interval();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.rng.coin() }
    }

    pub fn compare(&mut self) -> pb::Compare {
        let ((key, range_end), operand) = (self.interval(), self.number(6));
        let target_union = match operand {
            0 => Some(TargetUnion::Version(self.number(3).into())),
            1 => Some(TargetUnion::CreateRevision(self.revision_or_zero(800))),
            2 => Some(TargetUnion::ModRevision(self.revision_or_zero(800))),
            3 => Some(TargetUnion::Value(self.value())),
            4 => Some(TargetUnion::Lease(self.lease())),
            _ => None,
        };
        let target = if self.rng.permille(200) { self.number(6) } else { operand };
        pb::Compare { key, range_end, target, result: self.number(5), target_union }
    }

    /// Overlapping intervals alone decide whether this transaction has a duplicate key.
    pub fn put_among_deletes(&mut self) -> pb::TxnRequest {
        let mut requests = self.several(6, |draw| Request::RequestDeleteRange(draw.delete()));
        requests.push(Request::RequestPut(self.put()));
        all_of(&requests)
    }

    pub fn txn(&mut self, depth: u32) -> pb::TxnRequest {
        let op = |draw: &mut Self| RequestOp {
            request: match draw.rng.below(40) {
                // Only an old log has empty operations.
                0 => None,
                1..=6 if depth > 0 => Some(Request::RequestTxn(draw.txn(depth - 1))),
                7..=14 => Some(Request::RequestDeleteRange(draw.delete())),
                15..=22 => Some(Request::RequestRange(draw.range())),
                _ => Some(Request::RequestPut(draw.put())),
            },
        };
        pb::TxnRequest {
            compare: self.several(2, Draw::compare),
            success: self.several(4, op),
            failure: self.several(2, op),
        }
    }
}
