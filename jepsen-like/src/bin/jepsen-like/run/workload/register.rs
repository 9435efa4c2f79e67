//! Single keys with much contention.

use std::collections::BTreeMap;

use detcd_jepsen_like::history::{DeleteRequest, PutRequest, RangeRequest, Request, Response, TxnRequest};

use super::{Client, Workload, modified_at, prefix_range};

const KEYS: u64 = 6;

pub async fn work(mut client: Client) {
    // The last known modification revision of each key, and the store's revision.
    let (mut known, mut newest) = (BTreeMap::new(), 1);
    let mut writes = 0;
    while !client.context.is_stopped() {
        writes += 1;
        let key = format!("{}{}", Workload::Register.prefix(), client.rng.below(KEYS)).into_bytes();
        let value = format!("{}-{writes}", client.number).into_bytes();
        let put = PutRequest { key: key.clone(), value, ..PutRequest::default() };
        let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let request = match client.rng.weighted(&[30, 25, 10, 15, 6, 4, 5, 5]) {
            0 => Request::Put(PutRequest { prev_kv: client.rng.percent(20), ..put }),
            1 => Request::Range(range),
            2 => Request::Range(RangeRequest { serializable: true, ..range }),
            3 => Request::Txn(TxnRequest {
                compares: vec![modified_at(key.clone(), known.get(&key).copied().unwrap_or(0))],
                success: vec![Request::Put(put)],
                failure: vec![Request::Range(range)],
            }),
            4 => {
                Request::Delete(DeleteRequest { key: key.clone(), prev_kv: true, ..DeleteRequest::default() })
            }
            5 => Request::Put(PutRequest { ignore_value: true, value: Vec::new(), ..put }),
            6 => Request::Range(RangeRequest {
                revision: client.rng.within((newest - 200).max(1), newest),
                ..range
            }),
            _ => prefix_range(Workload::Register.prefix()),
        };
        let Some(response) = client.ask(request).await else { continue };
        newest = newest.max(response.revision());
        match &response {
            Response::Put(put) => {
                known.insert(key, put.revision);
            }
            Response::Txn(txn) if txn.succeeded => {
                known.insert(key, txn.revision);
            }
            Response::Txn(txn) => {
                if let Some(Response::Range(range)) = txn.responses.first() {
                    known.insert(key, range.kvs.first().map_or(0, |kv| kv.mod_revision));
                }
            }
            _ => {}
        }
    }
}
