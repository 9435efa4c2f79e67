//! Applies deletes, transactions and lease revocations, whose work is not bounded by the size of the request.
//!
//! Such an entry modifies the store in place, one batch per turn. Until it finishes, views show the keyspace and leases
//! from before the entry, so its revision appears atomically.
use super::{ApplyEvent, ApplyResult, State, counters::CounterBaseline};
use crate::{
    ClientError, Reply,
    auth::Principal,
    command::{Command, Job},
    deferred::DeferredReads,
    lease, quota, seeded,
    store::{Change, Keyspace},
};
use alloc::{boxed::Box, vec::Vec};
use core::task::Poll;
use detcd_proto::etcdserverpb::InternalRaftRequest;

/// The number of records that one turn may visit while applying entries.
#[derive(Clone, Copy, Debug)]
pub struct ApplyBudget {
    visits_max: usize,
    visits_left: usize,
}

impl ApplyBudget {
    pub fn new(visits: usize) -> ApplyBudget {
        ApplyBudget { visits_max: visits, visits_left: visits }
    }

    pub fn spend(&mut self, visits: usize) {
        self.visits_left = self.visits_left.saturating_sub(visits);
    }

    pub fn visits_left(&self) -> usize {
        self.visits_left
    }
}

/// A command that has passed the alarm and permission checks.
pub(super) struct AdmittedCommand {
    command: Command,
    fits_quota: bool,
}

#[derive(Clone, Debug)]
pub(super) struct PausedJob {
    running: RunningJob,
    /// The keyspace and leases from before the partly applied entry, which readers still see.
    state_before: (Keyspace, lease::Table),
}

#[derive(Clone, Debug)]
struct RunningJob {
    job: Job,
    /// The proposal's ID, and the metrics baseline from before it was applied.
    request: (u64, CounterBaseline),
    fits_quota: bool,
}

impl State {
    /// The revision after the last fully applied entry.
    pub fn revision(&self) -> i64 {
        self.fully_applied().0.revision()
    }

    /// The keyspace and leases after the last fully applied entry.
    pub(crate) fn fully_applied(&self) -> (&Keyspace, &lease::Table) {
        match &self.paused {
            Some(paused) => (&paused.state_before.0, &paused.state_before.1),
            None => (self.store.keyspace(), &self.leases),
        }
    }

    /// Takes a transaction, delete or lease revocation out of `request`, and checks alarms and permissions. Returns
    /// `None` for any other kind of request.
    pub(super) fn admit_command(
        &self,
        principal: &Principal,
        request: &mut InternalRaftRequest,
    ) -> Result<Option<AdmittedCommand>, ClientError> {
        let mut fits_quota = true;
        let command = if let Some(txn) = request.txn.take() {
            self.reject_if_corrupt()?;
            let cost = quota::txn_cost(&txn);
            if cost > 0 {
                self.reject_if_no_space()?;
            }
            self.auth.permit_txn(principal, &self.leases, &txn)?;
            fits_quota = self.fits_quota(cost);
            Command::Txn(txn)
        } else if let Some(delete) = request.delete_range.take() {
            self.reject_if_corrupt()?;
            self.auth.permit_delete_range(principal, &delete)?;
            Command::Delete(delete)
        } else if let Some(revoke) = request.lease_revoke.take() {
            self.reject_if_corrupt()?;
            seeded!(
                self.auth.permit_lease_change(principal, &self.leases, revoke.id)?,
                self.store.bugs,
                LeaseRevokeUnchecked = ()
            );
            if !self.leases.exists(revoke.id) {
                return Err(ClientError::LeaseNotFound);
            }
            Command::Revoke(revoke.id)
        } else {
            return Ok(None);
        };
        Ok(Some(AdmittedCommand { command, fits_quota }))
    }

    pub(super) fn begin_job(
        &mut self,
        AdmittedCommand { command, fits_quota }: AdmittedCommand,
        request: (u64, CounterBaseline),
        changes: &mut Vec<Change>,
        budget: &mut ApplyBudget,
        is_awaited: bool,
    ) -> Option<ApplyResult> {
        // Keep the previous state only if the entry may pause, which is rare: the clone forces copy-on-write in the
        // trees.
        let may_pause = budget.visits_max < usize::MAX && !command.fits_budget(budget.visits_max);
        let mut running =
            RunningJob { job: Job::new(command, DeferredReads::new(is_awaited)), request, fits_quota };
        if may_pause {
            let state_before = (self.store.keyspace().clone(), self.leases.clone());
            return self.resume_job(Box::new(PausedJob { running, state_before }), changes, budget);
        }
        let (outcome, visits) = running.job.complete(&mut self.store, &mut self.leases);
        budget.spend(visits);
        Some(self.finish_job(running, outcome, changes))
    }

    pub(super) fn resume_job(
        &mut self,
        mut paused: Box<PausedJob>,
        changes: &mut Vec<Change>,
        budget: &mut ApplyBudget,
    ) -> Option<ApplyResult> {
        match paused.running.job.step(&mut self.store, &mut self.leases, &mut budget.visits_left) {
            Poll::Ready(outcome) => Some(self.finish_job(paused.running, outcome, changes)),
            Poll::Pending => {
                self.paused = Some(paused);
                None
            }
        }
    }

    fn finish_job(
        &mut self,
        RunningJob { job, request, fits_quota }: RunningJob,
        outcome: Result<Reply, ClientError>,
        changes: &mut Vec<Change>,
    ) -> ApplyResult {
        let reply = match outcome {
            Ok(reply) => reply,
            Err(error) => return self.finish_request(request, Err(error.into())),
        };
        let (command, job_changes, reads) = job.finish();
        let mut event = ApplyEvent::None;
        match (&command, &reply) {
            (Command::Delete(delete), _) => self.tally_mut().count_delete(delete),
            (Command::Txn(txn), Reply::Txn(response)) => self.tally_mut().count_txn(txn, response),
            // Not simulated: another kind of reply; a successful transaction returns `Reply::Txn`.
            (Command::Txn(_), other) => unreachable!("a transaction ended with {other:?}"),
            (Command::Revoke(id), _) => {
                self.tally_mut().count_lease_revoke(job_changes.len());
                event = ApplyEvent::LeaseRevoked(*id);
            }
        }
        if changes.is_empty() {
            // Move the vector to avoid copying the changes of a large entry.
            *changes = job_changes;
        } else {
            changes.extend(job_changes);
        }
        let result = self.check_quota(fits_quota, reads.attach_to(reply), event);
        self.finish_request(request, result)
    }
}
