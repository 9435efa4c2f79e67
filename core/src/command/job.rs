//! A command that can pause between any two keys.
use super::{delete, txn};
use crate::{
    ClientError, Reply, SeededBug,
    deferred::Reads,
    lease,
    query::header,
    store::{Change, Store, Write},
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
    pub fn is_within(&self, visits: usize) -> bool {
        match self {
            Command::Delete(request) => request.range_end.is_empty(),
            Command::Txn(request) => txn::is_within(request, visits, &mut { visits }),
            Command::Revoke(_) => false,
        }
    }
}

/// A resumable command. While it is paused, the store holds a partial revision, so no other revision may start and no
/// view of the store may be published. Compaction and value relocation continue, as they change no revision.
#[derive(Clone, Debug)]
pub struct Job {
    command: Command,
    txn: txn::Progress,
    deleted: Option<usize>,
    changes: Vec<Change>,
    reads: Reads,
}

/// The mutable state that a job's operations use during one call of [`Job::step`].
pub(super) struct Slice<'a> {
    pub write: Write<'a>,
    pub leases: &'a mut lease::Table,
    pub reads: &'a mut Reads,
    /// The number of keys that a paused delete or lease revocation processed in earlier steps.
    pub deleted: &'a mut Option<usize>,
    /// The remaining work budget. Each operation, and each key compared or deleted, costs one unit.
    pub budget: &'a mut usize,
}

impl Job {
    pub fn new(command: Command, reads: Reads) -> Job {
        Job { command, txn: txn::Progress::default(), deleted: None, changes: Vec::new(), reads }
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
        let Job { command, txn, deleted, changes, reads } = self;
        let mut slice = Slice { write: store.resume(mem::take(changes)), leases, reads, deleted, budget };
        let reply = match command {
            Command::Delete(request) => delete::execute(&mut slice, request).map(Reply::DeleteRange),
            Command::Txn(request) => txn.execute(&mut slice, request).map(|mut response| {
                response.header = header(slice.write.revision());
                Reply::Txn(response)
            }),
            Command::Revoke(id) => revoke(&mut slice, *id),
        };
        *changes = slice.write.finish();
        if reply.is_ready()
            && store.bugs.has(SeededBug::DupOrGhostEvent)
            && is_txn_of_several(command, changes)
        {
            changes.extend(changes.last().cloned());
        }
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
            unreachable!("the budget covers every key")
        };
        (outcome, usize::MAX - left)
    }

    /// Returns the command, changes and deferred reads of a completed job.
    pub fn finish(self) -> (Command, Vec<Change>, Reads) {
        (self.command, self.changes, self.reads)
    }

    /// Runs a command without pausing, and evaluates its deferred reads.
    pub fn run(
        command: Command,
        store: &mut Store,
        leases: &mut lease::Table,
    ) -> Result<(Reply, Vec<Change>), ClientError> {
        let mut job = Job::new(command, Reads::new(true));
        let (reply, _) = job.complete(store, leases);
        let (_, changes, reads) = job.finish();
        Ok((reads.attach_to(reply?).complete(), changes))
    }
}

fn is_txn_of_several(command: &Command, changes: &[Change]) -> bool {
    matches!(command, Command::Txn(_)) && changes.len() > 1
}

/// Deletes all keys of the lease in one revision, then the lease.
fn revoke(slice: &mut Slice<'_>, id: i64) -> Poll<Reply> {
    let visited = slice.deleted.get_or_insert(0);
    let lease = slice.leases.get(id).expect("the lease stays until its keys are deleted");
    let left = lease.keys().len() - *visited;
    let keys = lease.keys_from(*visited).take(*slice.budget);
    let pairs: Vec<_> = keys.filter_map(|key| slice.write.keyspace().get(key, 0).cloned()).collect();
    slice.write.reserve(left);
    slice.write.delete_pairs(&pairs);
    let done = left.min(*slice.budget);
    (*visited, *slice.budget) = (*visited + done, *slice.budget - done);
    if done < left {
        return Poll::Pending;
    }
    slice.leases.revoke(id);
    Poll::Ready(Reply::LeaseRevoke(LeaseRevokeResponse { header: header(slice.write.revision()) }))
}
