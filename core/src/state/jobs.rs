//! Applies deletes, transactions and lease revocations, whose work is not bounded by the size of the request.
//!
//! Such an entry modifies the store in place, one batch per turn. Until it finishes, views show the keyspace and leases
//! from before the entry, so its revision appears atomically.
use super::{Applied, Event, State, tally::Begun};
use crate::{
    ClientError, Reply, SeededBug,
    auth::Principal,
    command::{Command, Job},
    deferred::Reads,
    lease, quota,
    store::{Change, Keyspace},
};
use alloc::{boxed::Box, vec::Vec};
use core::task::Poll;
use detcd_proto::etcdserverpb::InternalRaftRequest;

/// The number of records that one turn may visit while applying entries.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    whole: usize,
    left: usize,
}

impl Budget {
    pub fn new(visits: usize) -> Budget {
        Budget { whole: visits, left: visits }
    }

    pub fn spend(&mut self, visits: usize) {
        self.left = self.left.saturating_sub(visits);
    }

    pub fn left(&self) -> usize {
        self.left
    }
}

/// A command that has passed the alarm and permission checks.
pub(super) struct Admitted {
    command: Command,
    fits_quota: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Paused {
    running: Running,
    /// The keyspace and leases from before the partly applied entry, which readers still see.
    before: (Keyspace, lease::Table),
}

#[derive(Clone, Debug)]
struct Running {
    job: Job,
    /// The proposal's ID, and the metrics baseline from before it was applied.
    request: (u64, Begun),
    fits_quota: bool,
}

impl State {
    /// The revision after the last fully applied entry.
    pub fn revision(&self) -> i64 {
        self.complete().0.revision()
    }

    /// The keyspace and leases after the last fully applied entry.
    pub(crate) fn complete(&self) -> (&Keyspace, &lease::Table) {
        match &self.paused {
            Some(paused) => (&paused.before.0, &paused.before.1),
            None => (self.store.keyspace(), &self.leases),
        }
    }

    /// Takes a transaction, delete or lease revocation out of `request`, and checks alarms and permissions. Returns
    /// `None` for any other kind of request.
    pub(super) fn admit(
        &self,
        who: &Principal,
        request: &mut InternalRaftRequest,
    ) -> Result<Option<Admitted>, ClientError> {
        let mut fits_quota = true;
        let command = if let Some(txn) = request.txn.take() {
            self.reject_if_corrupt()?;
            let cost = quota::txn_cost(&txn);
            if cost > 0 {
                self.reject_if_no_space()?;
            }
            self.auth.permit_txn(who, &self.leases, &txn)?;
            fits_quota = self.fits(cost);
            Command::Txn(txn)
        } else if let Some(delete) = request.delete_range.take() {
            self.reject_if_corrupt()?;
            self.auth.permit_delete_range(who, &delete)?;
            Command::Delete(delete)
        } else if let Some(revoke) = request.lease_revoke.take() {
            self.reject_if_corrupt()?;
            if !self.store.bugs.has(SeededBug::LeaseRevokeUnchecked) {
                self.auth.permit_lease_change(who, &self.leases, revoke.id)?;
            }
            if !self.leases.exists(revoke.id) {
                return Err(ClientError::LeaseNotFound);
            }
            Command::Revoke(revoke.id)
        } else {
            return Ok(None);
        };
        Ok(Some(Admitted { command, fits_quota }))
    }

    pub(super) fn begin(
        &mut self,
        Admitted { command, fits_quota }: Admitted,
        request: (u64, Begun),
        changes: &mut Vec<Change>,
        budget: &mut Budget,
        is_awaited: bool,
    ) -> Option<Applied> {
        // Keep the previous state only if the entry may pause, which is rare: the clone forces copy-on-write in the
        // trees.
        let may_pause = budget.whole < usize::MAX && !command.is_within(budget.whole);
        let mut running = Running { job: Job::new(command, Reads::new(is_awaited)), request, fits_quota };
        if may_pause {
            let before = (self.store.keyspace().clone(), self.leases.clone());
            return self.resume(Box::new(Paused { running, before }), changes, budget);
        }
        let (outcome, visits) = running.job.complete(&mut self.store, &mut self.leases);
        budget.spend(visits);
        Some(self.end_job(running, outcome, changes))
    }

    pub(super) fn resume(
        &mut self,
        mut paused: Box<Paused>,
        changes: &mut Vec<Change>,
        budget: &mut Budget,
    ) -> Option<Applied> {
        match paused.running.job.step(&mut self.store, &mut self.leases, &mut budget.left) {
            Poll::Ready(outcome) => Some(self.end_job(paused.running, outcome, changes)),
            Poll::Pending => {
                self.paused = Some(paused);
                None
            }
        }
    }

    fn end_job(
        &mut self,
        Running { job, request, fits_quota }: Running,
        outcome: Result<Reply, ClientError>,
        changes: &mut Vec<Change>,
    ) -> Applied {
        let reply = match outcome {
            Ok(reply) => reply,
            Err(error) => return self.end(request, Err(error.into())),
        };
        let (command, made, reads) = job.finish();
        let mut event = Event::None;
        match (&command, &reply) {
            (Command::Delete(delete), _) => self.tally_mut().delete(delete),
            (Command::Txn(txn), Reply::Txn(response)) => self.tally_mut().txn(txn, response),
            (Command::Txn(_), other) => unreachable!("a transaction ended with {other:?}"),
            (Command::Revoke(id), _) => {
                self.tally_mut().revoked(made.len());
                event = Event::LeaseRevoked(*id);
            }
        }
        if changes.is_empty() {
            // Move the vector to avoid copying the changes of a large entry.
            *changes = made;
        } else {
            changes.extend(made);
        }
        let executed = self.check_quota(fits_quota, reads.attach_to(reply), event);
        self.end(request, executed)
    }
}
