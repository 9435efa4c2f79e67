//! Transactions that append to lists and read them. etcd has no append, so a client reads the lists and writes them
//! back if they have not changed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use detcd_jepsen_like::history::{Outcome, Request, Response, TxnRequest};

use super::super::checkers::{Completion, Observations};
use super::{Client, Workload, modified_at};

/// Lists in use at a time, and the approximate length at which new ones replace them.
const LISTS: u64 = 4;
const ELEMENTS: u64 = 40;

/// The number of elements that all clients have appended.
#[derive(Default)]
pub struct Lists(AtomicU64);

/// Appends an element, or reads the list.
struct Step {
    list: u64,
    append: Option<u64>,
}

/// A list as it was read, with its modification revision.
#[derive(Clone, Default)]
struct List {
    elements: Vec<u64>,
    changed: i64,
}

pub async fn work(mut client: Client, lists: Arc<Lists>, observations: Observations) {
    while !client.context.is_stopped() {
        client.pause().await;
        let steps: Vec<Step> = (0..=client.rng.below(3)).map(|_| step(&mut client, &lists)).collect();
        let open = observations.lists.call(client.number, "txn", &show(&steps, None));
        let completion = transact(&mut client, &steps).await;
        observations.lists.ret(open, completion);
    }
}

fn step(client: &mut Client, lists: &Lists) -> Step {
    let append = client.rng.percent(50).then(|| lists.0.fetch_add(1, Ordering::Relaxed));
    let count = append.unwrap_or_else(|| lists.0.load(Ordering::Relaxed));
    Step { list: count / (LISTS * ELEMENTS) * LISTS + client.rng.below(LISTS), append }
}

async fn transact(client: &mut Client, steps: &[Step]) -> Completion {
    let key = |list: u64| format!("{}{list}", Workload::Append.prefix()).into_bytes();
    let mut lists: BTreeMap<u64, List> = steps.iter().map(|step| (step.list, List::default())).collect();
    let reads = lists.keys().map(|list| Request::get(key(*list))).collect();
    let read = Request::Txn(TxnRequest { success: reads, ..TxnRequest::default() });
    let Some(Outcome::Ok(Response::Txn(read))) = client.send(read).await else { return Completion::Failed };
    for (found, response) in lists.values_mut().zip(&read.responses) {
        if let Response::Range(range) = response
            && let Some(kv) = range.kvs.first()
        {
            let text = String::from_utf8_lossy(&kv.value);
            let elements = text.split(' ').filter_map(|element| element.parse().ok()).collect();
            *found = List { elements, changed: kv.mod_revision };
        }
    }
    let compares = lists.iter().map(|(list, found)| modified_at(key(*list), found.changed)).collect();
    let answer = show(steps, Some(&mut lists));
    let changed = lists
        .iter()
        .filter(|(list, _)| steps.iter().any(|step| step.list == **list && step.append.is_some()));
    let success: Vec<Request> = changed
        .map(|(list, found)| {
            let value: Vec<String> = found.elements.iter().map(u64::to_string).collect();
            Request::put(key(*list), value.join(" "))
        })
        .collect();
    if success.is_empty() {
        return Completion::Ok(answer);
    }
    let write = Request::Txn(TxnRequest { compares, success, failure: Vec::new() });
    match client.send(write).await {
        Some(Outcome::Ok(Response::Txn(txn))) if txn.succeeded => Completion::Ok(answer),
        Some(Outcome::Unknown(_)) => Completion::Unknown,
        // Another client was faster, or no member could be reached.
        _ => Completion::Failed,
    }
}

/// The steps in Jepsen's notation. With `lists`, reads show what they found and appends take effect.
fn show(steps: &[Step], mut lists: Option<&mut BTreeMap<u64, List>>) -> String {
    let mut text = String::from("[");
    for Step { list, append } in steps {
        let found = lists.as_mut().and_then(|lists| lists.get_mut(list));
        match (append, found) {
            (Some(element), found) => {
                write!(text, "[:append {list} {element}]").expect("writing to a String cannot fail");
                if let Some(found) = found {
                    found.elements.push(*element);
                }
            }
            (None, Some(found)) => {
                write!(text, "[:r {list} {:?}]", found.elements).expect("writing to a String cannot fail");
            }
            (None, None) => write!(text, "[:r {list} nil]").expect("writing to a String cannot fail"),
        }
    }
    text.push(']');
    text
}
