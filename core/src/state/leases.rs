//! Applies lease grants and lease checkpoints. Only the leader tracks expiry: see [`lease`](crate::lease).
use super::State;
use crate::ClientError;
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{LeaseCheckpointRequest, LeaseGrantRequest, LeaseGrantResponse};

// Not in `Limits`: etcd's value, which clients or peers observe.
/// The longest lease that etcd grants, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

impl State {
    /// Grants a lease. The proposing member has already chosen the lease ID.
    pub(super) fn grant_lease(
        &mut self,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, ClientError> {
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

    /// Stores the remaining TTLs and returns the lease IDs. Leases that were revoked since the proposal are ignored.
    pub(super) fn checkpoint_leases(&mut self, request: &LeaseCheckpointRequest) -> Vec<i64> {
        for checkpoint in &request.checkpoints {
            self.leases.checkpoint(checkpoint.id, checkpoint.remaining_ttl);
        }
        request.checkpoints.iter().map(|checkpoint| checkpoint.id).collect()
    }
}
