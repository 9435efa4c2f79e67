//! Writes a plan, in as few transactions as the cluster accepts.
//!
//! A transaction whose response is lost is never sent again: its guards cannot tell a key that was not written from a key
//! that was written and then deleted by another client. No lease is ever revoked, because that could delete keys.
use crate::{
    CallError, Cluster, Plan, Write,
    cluster::{self, ATTEMPTS},
    plan::is_same,
    txn, verify,
};
use detcd_core::{ClientError, SeededBugs, seeded};
use detcd_proto::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};

/// The time for controllers to see the objects that are restored so far.
const HOLD_PAUSES: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The assumed request limit. A lower limit shows in the cluster's refusals.
    pub request_bytes: usize,
    pub bugs: SeededBugs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Written,
    /// Another client has changed the key since the plan, and that change stays.
    Conflict,
    /// The key alone exceeds the request limit.
    TooLarge,
    /// A PersistentVolume is not written, because its claim is not in place.
    Unclaimed,
}

/// Is accurate at every await, so the caller may drop [`apply`].
#[derive(Debug, Default)]
pub struct Progress {
    /// The outcomes of the plan's leading writes.
    pub outcomes: Vec<Outcome>,
    /// The number of following writes that were sent, and whose outcome is unknown.
    pub in_doubt: usize,
    pub transactions: usize,
    /// The revision of the last write.
    pub revision: Option<i64>,
    /// The leases that were gone, and have been granted again.
    pub granted: BTreeSet<i64>,
    /// The positions of the writes that have not stayed.
    pub gone: Vec<usize>,
    /// The revision of each transaction, by the position of its first write.
    revisions: BTreeMap<usize, Option<i64>>,
}

impl Progress {
    pub(crate) fn revision_of(&self, write: usize) -> Option<i64> {
        *self.revisions.range(..=write).next_back()?.1
    }
}

#[derive(Debug)]
pub enum Stop {
    /// The cluster refuses the plan as one transaction.
    NotAtomic(CallError),
    Failed(CallError),
}

/// Calls `report` after each transaction.
pub async fn apply(
    cluster: &mut impl Cluster,
    plan: &Plan,
    options: Options,
    progress: &mut Progress,
    mut report: impl FnMut(&Progress),
) -> Result<(), Stop> {
    let mut bytes_max = if plan.policy.is_atomic { usize::MAX } else { options.request_bytes };
    let (mut keys_max, mut failures, mut alive) = (usize::MAX, 0, BTreeSet::new());
    let mut unclaimed = None;
    while progress.outcomes.len() < plan.writes.len() {
        if plan.pauses.contains(&progress.outcomes.len()) {
            for _ in 0..HOLD_PAUSES {
                cluster.pause().await;
            }
        }
        let done = progress.outcomes.len();
        let batch = txn::batch(plan.due(done), bytes_max, keys_max);
        if unclaimed.is_none() && !plan.policy.is_atomic && batch.iter().any(|write| plan.is_volume(write)) {
            unclaimed = Some(verify::unclaimed_volumes(cluster, plan, progress).await.map_err(Stop::Failed)?);
        }
        let batch =
            match unclaimed.as_ref().and_then(|unclaimed| unclaimed.range(done..done + batch.len()).next()) {
                Some(at) if *at == done => {
                    progress.outcomes.push(Outcome::Unclaimed);
                    continue;
                }
                next => &batch[..next.map_or(batch.len(), |at| at - done)],
            };
        grant_leases(cluster, plan, batch, &mut alive, progress).await.map_err(Stop::Failed)?;
        let Err(error) = send(cluster, batch, options.bugs, progress).await else {
            failures = 0;
            report(progress);
            continue;
        };
        let has_expired = error.is(&ClientError::LeaseNotFound);
        if has_expired {
            alive.clear();
        }
        // Repeated expiry means that granting the batch's leases takes longer than the shortest TTL.
        let must_split = error.exceeds_limit() || has_expired && failures > 0 && batch.len() > 1;
        if must_split && plan.policy.is_atomic {
            return Err(Stop::NotAtomic(error));
        } else if must_split && batch.len() == 1 {
            progress.outcomes.push(Outcome::TooLarge);
        } else if must_split && (has_expired || error.is(&ClientError::TooManyOps)) {
            keys_max = batch.len() / 2;
        } else if must_split {
            bytes_max = batch.iter().map(txn::size).sum::<usize>() / 2;
        } else if (has_expired || error.is_busy()) && failures + 1 < ATTEMPTS {
            failures += 1;
            cluster.pause().await;
        } else {
            return Err(Stop::Failed(error));
        }
    }
    Ok(())
}

/// Leases keep their IDs, so a grant can be repeated, and a holder that still runs can renew its lease.
async fn grant_leases(
    cluster: &mut impl Cluster,
    plan: &Plan,
    batch: &[Write],
    alive: &mut BTreeSet<i64>,
    progress: &mut Progress,
) -> Result<(), CallError> {
    let leases = batch.iter().filter_map(|write| plan.leases.get_key_value(&write.record.lease()));
    let by_ttl: BTreeSet<(i64, i64)> = leases.map(|(id, ttl)| (*ttl, *id)).collect();
    // The shortest TTL comes last, just before the transaction.
    for (ttl, id) in by_ttl.into_iter().rev().filter(|(_, id)| alive.insert(*id)) {
        for attempt in 1.. {
            match cluster.grant(pb::LeaseGrantRequest { id, ttl }).await {
                Ok(()) => {
                    progress.granted.insert(id);
                    break;
                }
                Err(error) if error.is(&ClientError::LeaseExist) => break,
                Err(error) if error.is_final() || error.is(&ClientError::NoSpace) || attempt == ATTEMPTS => {
                    return Err(error);
                }
                Err(_) => cluster.pause().await,
            }
        }
    }
    Ok(())
}

async fn send(
    cluster: &mut impl Cluster,
    batch: &[Write],
    bugs: SeededBugs,
    progress: &mut Progress,
) -> Result<(), CallError> {
    progress.in_doubt = batch.len();
    let mut result = cluster.txn(txn::request(batch)).await;
    seeded!(
        (),
        bugs,
        UndoRetriesUnguarded = if result.is_err() {
            result = cluster.txn(txn::request(batch)).await;
        }
    );
    let (written, revision) = match result {
        Ok(response) => {
            let mut held = Vec::new();
            txn::collect_guards(&response, &mut held);
            (held, response.header.map(|header| header.revision))
        }
        Err(error) if error.is_final() || error.is_busy() || error.exceeds_limit() => {
            progress.in_doubt = 0;
            return Err(error);
        }
        Err(error) => {
            // A write that raises NOSPACE may have been applied, but is not applied later.
            let attempts = if error.is(&ClientError::NoSpace) { 1 } else { ATTEMPTS };
            read_back(cluster, batch, attempts).await.ok_or(error)?
        }
    };
    if written.len() != batch.len() {
        return Err(cluster::malformed());
    }
    progress.in_doubt = 0;
    progress.transactions += 1;
    progress.revisions.insert(progress.outcomes.len(), revision);
    progress.revision = revision.filter(|_| written.contains(&true)).or(progress.revision);
    progress.outcomes.extend(
        written.iter().map(|is_written| if *is_written { Outcome::Written } else { Outcome::Conflict }),
    );
    Ok(())
}

/// After a lost response: which keys have the planned value, and their revision. `None` while any guard still holds.
async fn read_back(
    cluster: &mut impl Cluster,
    batch: &[Write],
    attempts: u32,
) -> Option<(Vec<bool>, Option<i64>)> {
    let keys: Vec<&[u8]> = batch.iter().map(|write| write.record.key()).collect();
    for attempt in 0..attempts {
        if attempt > 0 {
            cluster.pause().await;
        }
        let (mut written, mut revision, mut is_settled) = (Vec::new(), None, true);
        cluster::get_each(cluster, &keys, |at, live| {
            is_settled &= live.as_ref().map_or(0, |live| live.mod_revision) != batch[at].guard;
            let written_at =
                live.filter(|live| is_same(&batch[at].record, live)).map(|live| live.mod_revision);
            revision = revision.max(written_at);
            written.push(written_at.is_some());
        })
        .await
        .ok()?;
        if is_settled {
            return Some((written, revision));
        }
    }
    None
}
