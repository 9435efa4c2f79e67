//! Leases as the log grants and checkpoints them. Expiry is the leader's: see [`lease`](crate::lease).
use super::State;
use crate::ClientError;
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{LeaseCheckpointRequest, LeaseGrantRequest, LeaseGrantResponse};

/// The longest lease that etcd grants, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

impl State {
    /// The proposing member has chosen the id.
    pub(super) fn grant(&mut self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse, ClientError> {
        if request.ttl > TTL_MAX {
            return Err(ClientError::LeaseTTLTooLarge);
        }
        if request.id == 0 {
            return Err(ClientError::LeaseNotFound);
        }
        let ttl = request.ttl.max(self.lease_ttl_min);
        if !self.leases.grant(request.id, ttl) {
            return Err(ClientError::LeaseExist);
        }
        Ok(LeaseGrantResponse { header: self.header(), id: request.id, ttl, error: Default::default() })
    }

    /// Stores the remaining TTLs; returns the ids. Leases revoked since are ignored.
    pub(super) fn checkpoint(&mut self, request: &LeaseCheckpointRequest) -> Vec<i64> {
        for checkpoint in &request.checkpoints {
            self.leases.checkpoint(checkpoint.id, checkpoint.remaining_ttl);
        }
        request.checkpoints.iter().map(|checkpoint| checkpoint.id).collect()
    }
}
