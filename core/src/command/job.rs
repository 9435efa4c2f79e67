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
    /// Revokes the lease with this id, which exists.
    Revoke(i64),
}

impl Command {
    /// Whether the request itself shows that it takes at most `visits`.
    pub fn is_within(&self, visits: usize) -> bool {
        match self {
            Command::Delete(request) => request.range_end.is_empty(),
            Command::Txn(request) => txn::is_within(request, visits, &mut { visits }),
            Command::Revoke(_) => false,
        }
    }
}

/// While a job is paused, the store has a part of its revision. Nothing else may write or show that store.
#[derive(Clone, Debug)]
pub struct Job {
    command: Command,
    txn: txn::Progress,
    deleting: Option<delete::Deleting>,
    /// The number of keys that a revocation has visited.
    revoked: usize,
    changes: Vec<Change>,
    reads: Reads,
}

/// The state that the operations of a job change during one slice.
pub(super) struct Slice<'a> {
    pub write: Write<'a>,
    pub leases: &'a mut lease::Table,
    pub reads: &'a mut Reads,
    /// The delete that is paused.
    pub deleting: &'a mut Option<delete::Deleting>,
    /// Visits that are left. A visit is an operation, or a key that is compared or deleted.
    pub budget: &'a mut usize,
}

impl Job {
    pub fn new(command: Command, reads: Reads) -> Job {
        Job { command, txn: txn::Progress::default(), deleting: None, revoked: 0, changes: Vec::new(), reads }
    }

    /// Runs until the job ends or `budget` is used. A job that fails has written nothing.
    pub fn step(
        &mut self,
        store: &mut Store,
        leases: &mut lease::Table,
        budget: &mut usize,
    ) -> Poll<Result<Reply, ClientError>> {
        if let Command::Txn(request) = &self.command {
            core::task::ready!(self.txn.plan(store, leases, request, budget))?;
        }
        let Job { command, txn, deleting, revoked, changes, reads } = self;
        let mut slice = Slice { write: store.resume(mem::take(changes)), leases, reads, deleting, budget };
        let reply = match command {
            Command::Delete(request) => delete::execute(&mut slice, request).map(Reply::DeleteRange),
            Command::Txn(request) => txn.execute(&mut slice, request).map(|mut response| {
                response.header = header(slice.write.revision());
                Reply::Txn(response)
            }),
            Command::Revoke(id) => revoke(&mut slice, *id, revoked),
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

    /// The command, the changes and the deferred reads of a job that has ended.
    pub fn finish(self) -> (Command, Vec<Change>, Reads) {
        (self.command, self.changes, self.reads)
    }

    /// Runs a job in one piece, its reads included.
    pub fn run(
        command: Command,
        store: &mut Store,
        leases: &mut lease::Table,
    ) -> Result<(Reply, Vec<Change>), ClientError> {
        let mut job = Job::new(command, Reads::new(true));
        let Poll::Ready(reply) = job.step(store, leases, &mut { usize::MAX }) else {
            unreachable!("the budget covers every key")
        };
        let (_, changes, reads) = job.finish();
        Ok((reads.attach_to(reply?).complete(), changes))
    }
}

fn is_txn_of_several(command: &Command, changes: &[Change]) -> bool {
    matches!(command, Command::Txn(_)) && changes.len() > 1
}

/// Deletes all keys of the lease in one revision, then the lease. `visited` counts the keys of earlier slices.
fn revoke(slice: &mut Slice<'_>, id: i64, visited: &mut usize) -> Poll<Reply> {
    let lease = slice.leases.get(id).expect("the lease stays until its keys are deleted");
    for key in lease.keys_from(*visited) {
        if *slice.budget == 0 {
            return Poll::Pending;
        }
        slice.write.delete(key);
        (*visited, *slice.budget) = (*visited + 1, *slice.budget - 1);
    }
    slice.leases.revoke(id);
    Poll::Ready(Reply::LeaseRevoke(LeaseRevokeResponse { header: header(slice.write.revision()) }))
}
