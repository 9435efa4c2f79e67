//! Transactions over several keys, with all kinds of comparisons and operations.

use std::collections::BTreeSet;

use detcd_jepsen_like::history::{Compare, CompareResult, CompareTarget, DeleteRequest, Request, TxnRequest};

use super::{Client, Workload, prefix_end};

const KEYS: u64 = 5;

pub async fn work(mut client: Client) {
    let (mut newest, mut writes) = (1, 0);
    while !client.context.is_stopped() {
        let mut compares = Vec::new();
        for _ in 0..client.rng.below(3) {
            compares.push(compare(&mut client, newest));
        }
        let success = branch(&mut client, &mut writes);
        let failure = branch(&mut client, &mut writes);
        let request = Request::Txn(TxnRequest { compares, success, failure });
        if let Some(response) = client.ask(request).await {
            newest = newest.max(response.revision());
        }
    }
}

fn key(client: &mut Client) -> Vec<u8> {
    format!("{}{}", Workload::Txn.prefix(), client.rng.below(KEYS)).into_bytes()
}

fn compare(client: &mut Client, newest: i64) -> Compare {
    let near = client.rng.within((newest - 40).max(0), newest);
    let target = match client.rng.below(4) {
        0 => CompareTarget::Version(client.rng.within(0, 5)),
        1 => CompareTarget::CreateRevision(if client.rng.percent(50) { 0 } else { near }),
        2 => CompareTarget::ModRevision(near),
        _ => CompareTarget::Value(format!("{}-", client.rng.below(20)).into_bytes()),
    };
    let relations =
        [CompareResult::Equal, CompareResult::Greater, CompareResult::Less, CompareResult::NotEqual];
    let everywhere = client.rng.percent(10);
    let prefix = Workload::Txn.prefix();
    Compare {
        key: if everywhere { prefix.into() } else { key(client) },
        range_end: if everywhere { prefix_end(prefix) } else { Vec::new() },
        target,
        result: client.rng.pick(&relations),
    }
}

/// Random operations that change each key at most once, since etcd rejects other transactions.
fn branch(client: &mut Client, writes: &mut u64) -> Vec<Request> {
    let mut changed = BTreeSet::new();
    let mut requests = Vec::new();
    for _ in 0..client.rng.below(5) {
        let key = key(client);
        requests.push(match client.rng.weighted(&[4, 4, 1]) {
            1 if changed.insert(key.clone()) => {
                *writes += 1;
                let value = format!("{}-{writes}", client.number).into_bytes();
                Request::put(key, value)
            }
            2 if changed.insert(key.clone()) => {
                Request::Delete(DeleteRequest { key, prev_kv: true, ..DeleteRequest::default() })
            }
            _ => Request::get(key),
        });
    }
    requests
}
