//! A command that can pause between any two keys.
use super::{delete, txn};
use crate::{
    ClientError, Reply,
    deferred::DeferredReads,
    lease,
    query::header,
    seeded,
    store::{Change, Store, WriteTxn},
};
use alloc::vec::Vec;
use core::{mem, task::Poll};
use detcd_proto::etcdserverpb::{DeleteRangeRequest, LeaseRevokeResponse, TxnRequest};

#[derive(Clone, Debug)]
pub enum Command {
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    /// Revokes the lease with this id. The lease must exist.
    Revoke(i64),
}

impl Command {
    /// Whether the request alone, without a keyspace lookup, shows that the command fits in a work budget of `visits`.
    pub fn fits_budget(&self, visits: usize) -> bool {
        match self {
            Command::Delete(request) => request.range_end.is_empty(),
            Command::Txn(request) => txn::fits_budget(request, visits, &mut { visits }),
            Command::Revoke(_) => false,
        }
    }
}

/// A resumable command. While it is paused, the store holds a partial revision, so no other revision may start and no
/// view of the store may be published. Compaction and value relocation continue, as they change no revision.
#[derive(Clone, Debug)]
pub struct Job {
    command: Command,
    txn: txn::TxnProgress,
    deleted_count: Option<usize>,
    changes: Vec<Change>,
    reads: DeferredReads,
}

/// The mutable state that a job's operations use during one call of [`Job::step`].
pub(super) struct StepContext<'a> {
    pub write: WriteTxn<'a>,
    pub leases: &'a mut lease::Table,
    pub reads: &'a mut DeferredReads,
    /// The number of keys that a paused delete or lease revocation processed in earlier steps.
    pub deleted_count: &'a mut Option<usize>,
    /// The remaining work budget. Each operation, and each key compared or deleted, costs one unit.
    pub budget: &'a mut usize,
}

impl Job {
    pub fn new(command: Command, reads: DeferredReads) -> Job {
        Job { command, txn: txn::TxnProgress::default(), deleted_count: None, changes: Vec::new(), reads }
    }

    /// Runs until the job completes or `budget` is exhausted. A job that fails has written nothing.
    pub fn step(
        &mut self,
        store: &mut Store,
        leases: &mut lease::Table,
        budget: &mut usize,
    ) -> Poll<Result<Reply, ClientError>> {
        if let Command::Txn(request) = &self.command {
            core::task::ready!(self.txn.plan(store, leases, request, budget))?;
        }
        let Job { command, txn, deleted_count, changes, reads } = self;
        let mut context =
            StepContext { write: store.resume(mem::take(changes)), leases, reads, deleted_count, budget };
        let reply = match command {
            Command::Delete(request) => delete::execute(&mut context, request).map(Reply::DeleteRange),
            Command::Txn(request) => txn.execute(&mut context, request).map(|mut response| {
                response.header = header(context.write.revision());
                Reply::Txn(response)
            }),
            Command::Revoke(id) => revoke(&mut context, *id),
        };
        *changes = context.write.finish();
        seeded!(
            (),
            store.bugs,
            DupOrGhostEvent = if reply.is_ready() && is_multi_change_txn(command, changes) {
                changes.extend(changes.last().cloned());
            }
        );
        reply.map(Ok)
    }

    /// Runs the job to completion. Returns its outcome and the work budget that it used.
    pub fn complete(
        &mut self,
        store: &mut Store,
        leases: &mut lease::Table,
    ) -> (Result<Reply, ClientError>, usize) {
        let mut left = usize::MAX;
        let Poll::Ready(outcome) = self.step(store, leases, &mut left) else {
            // Not simulated: an unfinished job; the budget is unlimited.
            unreachable!("the budget covers every key")
        };
        (outcome, usize::MAX - left)
    }

    /// Returns the command, changes and deferred reads of a completed job.
    pub fn finish(self) -> (Command, Vec<Change>, DeferredReads) {
        (self.command, self.changes, self.reads)
    }

    /// Runs a command without pausing, and evaluates its deferred reads.
    #[cfg(test)]
    pub fn run(
        command: Command,
        store: &mut Store,
        leases: &mut lease::Table,
    ) -> Result<(Reply, Vec<Change>), ClientError> {
        let mut job = Job::new(command, DeferredReads::new(true));
        let (reply, _) = job.complete(store, leases);
        let (_, changes, reads) = job.finish();
        Ok((reads.attach_to(reply?).complete(), changes))
    }
}

fn is_multi_change_txn(command: &Command, changes: &[Change]) -> bool {
    // Not simulated: only the seeded bug `DupOrGhostEvent` calls this function.
    matches!(command, Command::Txn(_)) && changes.len() > 1
}

/// Deletes all keys of the lease in one revision, then the lease.
fn revoke(context: &mut StepContext<'_>, id: i64) -> Poll<Reply> {
    let visited = context.deleted_count.get_or_insert(0);
    let lease = context.leases.get(id).expect("the lease stays until its keys are deleted");
    let left = lease.keys().len() - *visited;
    let keys = lease.keys_from(*visited).take(*context.budget);
    let pairs: Vec<_> = keys.filter_map(|key| context.write.keyspace().current(key).cloned()).collect();
    context.write.reserve(left);
    context.write.delete_pairs(&pairs);
    let done = left.min(*context.budget);
    (*visited, *context.budget) = (*visited + done, *context.budget - done);
    if done < left {
        return Poll::Pending;
    }
    context.leases.revoke(id);
    Poll::Ready(Reply::LeaseRevoke(LeaseRevokeResponse { header: header(context.write.revision()) }))
}
