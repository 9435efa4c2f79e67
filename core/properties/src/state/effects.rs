//! The effects of a request beside the state: its event for the member, its metrics, and its cost against the quota.
use detcd_core::{
    ClientError, Outcome, Reply,
    auth::TokenChange,
    state::{
        AlarmChange, ApplyCounters, ApplyEvent,
        counters::{LEASE_TTL_BUCKETS, operation},
    },
};
use detcd_proto::etcdserverpb::{InternalRaftRequest, RequestOp, request_op::Request};
use detcd_testkit::reference::{Model, outcomes};

/// `model` is the state before the request.
pub fn event(model: &Model, request: &InternalRaftRequest, outcome: &Outcome) -> ApplyEvent {
    if let (Some(compaction), Ok(_) | Err(ClientError::Compacted)) = (request.compaction, outcome) {
        return ApplyEvent::Compacted {
            bound: compaction.revision.max(model.compacted),
            physical: compaction.physical,
        };
    }
    let dropped = |user: &String| ApplyEvent::TokensChanged(TokenChange::Dropped { user: user.clone() });
    let event = match outcome {
        Ok(Reply::LeaseGrant(grant)) => Some(ApplyEvent::LeaseGranted(grant.id)),
        Ok(Reply::LeaseRevoke(_)) => request.lease_revoke.map(|revoke| ApplyEvent::LeaseRevoked(revoke.id)),
        Ok(Reply::Done) => request.lease_checkpoint.as_ref().map(|noted| {
            ApplyEvent::LeasesCheckpointed(noted.checkpoints.iter().map(|lease| lease.id).collect())
        }),
        Ok(Reply::Alarm(response)) => match (request.alarm.map(|alarm| alarm.action), &response.alarms[..]) {
            (Some(1), [alarm]) if !outcomes::alarms(model).contains(alarm) => {
                Some(ApplyEvent::Alarm(AlarmChange::Raised(*alarm)))
            }
            (Some(2), [alarm]) => Some(ApplyEvent::Alarm(AlarmChange::Cleared(*alarm))),
            _ => None,
        },
        Ok(Reply::AuthDisable(_)) if model.auth.is_enabled => {
            Some(ApplyEvent::TokensChanged(TokenChange::AllDropped))
        }
        Ok(Reply::UserDelete(_)) => request.auth_user_delete.as_ref().map(|delete| dropped(&delete.name)),
        Ok(Reply::UserChangePassword(_)) => {
            request.auth_user_change_password.as_ref().map(|change| dropped(&change.name))
        }
        Ok(Reply::Authenticate(response)) if !response.token.is_empty() => {
            request.authenticate.as_ref().map(|login| {
                ApplyEvent::TokensChanged(TokenChange::Assigned {
                    token: response.token.clone(),
                    user: login.name.clone(),
                })
            })
        }
        _ => None,
    };
    event.unwrap_or(ApplyEvent::None)
}

/// Counts the work of a request that was carried out.
pub fn count_work(counters: &mut ApplyCounters, model: &Model, request: &InternalRaftRequest, reply: &Reply) {
    let operations = |counters: &ApplyCounters| counters.ranges + counters.puts + counters.deletes;
    let before = operations(counters);
    if let Some(write) = outcomes::write_in(request) {
        count_operation(counters, model, &write);
    } else if let Reply::LeaseGrant(grant) = reply {
        let ttl = grant.ttl.unsigned_abs();
        counters.leases_granted += 1;
        counters.lease_ttl_secs += ttl;
        counters.lease_ttls[LEASE_TTL_BUCKETS.min(ttl.next_power_of_two().ilog2() as usize)] += 1;
    } else if let Some(revoke) = request.lease_revoke {
        counters.leases_revoked += 1;
        counters.deletes += model.keys_of(revoke.id).len() as u64;
    }
    counters.ranges += u64::from(request.compaction.is_some());
    counters.txns += u64::from(operations(counters) > before + 1);
}

fn count_operation(counters: &mut ApplyCounters, model: &Model, request: &Request) {
    match request {
        Request::RequestRange(_) => counters.ranges += 1,
        Request::RequestPut(put) => {
            counters.puts += 1;
            counters.put_bytes += (put.key.len() + put.value.len()) as u64;
            counters.ranges += u64::from(put.prev_kv || put.ignore_value || put.ignore_lease);
        }
        Request::RequestDeleteRange(delete) => {
            counters.deletes += 1;
            counters.ranges += u64::from(delete.prev_kv);
        }
        Request::RequestTxn(txn) => {
            counters.ranges += txn.compare.len() as u64;
            let branch = if model.succeeds(txn) { &txn.success } else { &txn.failure };
            branch
                .iter()
                .flat_map(|op| &op.request)
                .for_each(|request| count_operation(counters, model, request));
        }
    }
}

pub fn count_outcome(counters: &mut ApplyCounters, request: &InternalRaftRequest, outcome: &Outcome) {
    if let Some(operation) = operation(request) {
        counters.applied[operation][usize::from(matches!(outcome, Ok(_) | Err(ClientError::Compacted)))] += 1;
    }
}

/// etcd's `BackendQuota`, for a file of four pages plus `used` bytes. The default quota is out of reach.
pub fn exceeds_quota(request: &InternalRaftRequest, used: u64, quota: i64) -> bool {
    fn cost(request: &Request) -> usize {
        let of_branch = |branch: &[RequestOp]| branch.iter().flat_map(|op| &op.request).map(cost).sum();
        match request {
            Request::RequestPut(put) => 256 + put.key.len() + put.value.len(),
            Request::RequestTxn(txn) => usize::max(of_branch(&txn.success), of_branch(&txn.failure)),
            Request::RequestRange(_) | Request::RequestDeleteRange(_) => 0,
        }
    }
    let cost =
        outcomes::write_in(request).as_ref().map_or(request.lease_grant.map_or(0, |_| 64), cost) as u64;
    cost > 0 && quota > 0 && used.next_multiple_of(4096) + 4 * 4096 + cost >= quota.unsigned_abs()
}
