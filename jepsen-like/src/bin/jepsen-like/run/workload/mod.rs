//! The workloads of a run.

mod append;
mod lease;
mod lock;
mod register;
mod set;
mod txn;
mod watch;

use std::sync::Arc;

use clap::ValueEnum;
use detcd_jepsen_like::history::{Compare, CompareResult, CompareTarget, RangeRequest, Request};
use tokio::task::JoinHandle;

pub use self::watch::{EVERYTHING, follow};
use super::checkers::Observations;
use super::client::{Client, ClientContext};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// Reads, writes, deletes and compare-and-swap on single keys
    Register,
    /// Transactions that append to lists and read them
    Append,
    /// Sets with additions and reads of the whole set
    Set,
    /// Watches on a subset of the keys, moving between members
    Watch,
    /// Leases that are renewed, revoked and left to expire
    Lease,
    /// Locks, by the lock service or by keys and leases, with guarded writes
    Lock,
    /// Transactions of all kinds over several keys
    Txn,
}

impl Workload {
    pub fn clients(self) -> u32 {
        match self {
            Workload::Register | Workload::Lock => 4,
            Workload::Append | Workload::Lease | Workload::Txn => 3,
            Workload::Set | Workload::Watch => 2,
        }
    }

    /// The workload's key prefix. No other workload writes under it.
    pub fn prefix(self) -> &'static str {
        match self {
            Workload::Register => "register/",
            Workload::Append => "list/",
            Workload::Set => "set/",
            Workload::Watch => "watched/",
            Workload::Lease => "lease/",
            Workload::Lock => "lock/",
            Workload::Txn => "txn/",
        }
    }
}

/// Starts all clients. They end soon after [`ClientContext::stop`].
pub fn begin(
    context: &Arc<ClientContext>,
    workloads: &[Workload],
    seed: u64,
    observations: &Observations,
) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    let mut number = 0;
    let lists = Arc::new(append::Lists::default());
    for workload in workloads {
        for _ in 0..workload.clients() {
            number += 1;
            let client = Client::new(context, seed, number);
            let observations = observations.clone();
            tasks.push(match workload {
                Workload::Register => tokio::spawn(register::work(client)),
                Workload::Append => tokio::spawn(append::work(client, lists.clone(), observations)),
                Workload::Set => tokio::spawn(set::work(client, observations)),
                Workload::Watch => tokio::spawn(watch::work(client, observations)),
                Workload::Lease => tokio::spawn(lease::work(client, observations)),
                Workload::Lock => tokio::spawn(lock::work(client, observations)),
                Workload::Txn => tokio::spawn(txn::work(client)),
            });
        }
    }
    tasks
}

/// The end of the range of all keys with a prefix.
pub fn prefix_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    match end.last_mut() {
        Some(last) => *last += 1,
        // An empty prefix stands for all keys.
        None => end.push(0),
    }
    end
}

/// A read of all keys with a prefix.
pub fn prefix_range(prefix: &str) -> Request {
    let key = if prefix.is_empty() { vec![0] } else { prefix.into() };
    Request::Range(RangeRequest { key, range_end: prefix_end(prefix), ..RangeRequest::default() })
}

/// The comparison that a key was last modified at `revision`.
fn modified_at(key: Vec<u8>, revision: i64) -> Compare {
    Compare {
        key,
        range_end: Vec::new(),
        target: CompareTarget::ModRevision(revision),
        result: CompareResult::Equal,
    }
}
