//! The effects of transactions on registers: the last value that each wrote, and its reads of others' values.

use std::collections::BTreeMap;

use super::{Access, Fate, Txn, Writers, graph::Graph};
use crate::formats::Value;

/// A version of a key: the key, and the transaction that wrote it; `None`: the initial version.
pub(super) type Version = (u32, Option<u32>);

#[derive(Clone, Debug, Default)]
pub(super) struct Effects {
    /// The versions that the transaction read and did not write itself.
    pub reads: Vec<Version>,
    /// The keys that the transaction wrote.
    pub writes: Vec<u32>,
    /// The transaction took effect between these times.
    pub call: u64,
    pub ret: u64,
}

pub(super) struct Facts<'t> {
    pub keys: Vec<&'t Value>,
    /// The effects of each transaction; `None` if it need not have taken effect.
    pub effects: Vec<Option<Effects>>,
}

impl<'t> Facts<'t> {
    /// Collects the effects of all transactions. Returns `None` if no register was read.
    pub fn of(txns: &'t [Txn], writers: &Writers<'t>, graph: &Graph<'t>) -> Option<Self> {
        let mut numbers: BTreeMap<&Value, u32> = BTreeMap::new();
        let mut keys = Vec::new();
        let mut effects = Vec::with_capacity(txns.len());
        for (id, txn) in txns.iter().enumerate() {
            // An edge from a transaction of unknown outcome shows that one of its writes was read.
            let took_effect = txn.fate == Fate::Committed || !graph.edges[id].is_empty();
            effects.push(took_effect.then(|| {
                let mut done =
                    Effects { call: txn.call, ret: txn.ret.unwrap_or(u64::MAX), ..Effects::default() };
                if txn.fate != Fate::Committed {
                    done.ret = u64::MAX;
                }
                let mut known = Vec::new();
                for access in &txn.accesses {
                    let (Access::Write(key, value) | Access::Read(key, value)) = access else { continue };
                    let number = *numbers.entry(key).or_insert_with(|| {
                        keys.push(key);
                        keys.len() as u32 - 1
                    });
                    let writer = writers.by_value.get(&(key, value)).map(|(writer, _)| *writer as u32);
                    if matches!(access, Access::Write(..)) {
                        if !done.writes.contains(&number) {
                            done.writes.push(number);
                        }
                    } else if !known.contains(&number) && (*value != Value::Nil || writer.is_none()) {
                        done.reads.push((number, writer));
                    }
                    known.push(number);
                }
                done
            }));
        }
        let read: Vec<(u32, u64)> = effects
            .iter()
            .flatten()
            .flat_map(|done| done.reads.iter().filter_map(|(_, writer)| Some(((*writer)?, done.ret))))
            .collect();
        // A write took effect no later than the response of any transaction that read it.
        for &(writer, ret) in &read {
            if let Some(done) = &mut effects[writer as usize] {
                done.ret = done.ret.min(ret);
            }
        }
        let is_read = effects.iter().flatten().any(|done| !done.reads.is_empty());
        is_read.then_some(Self { keys, effects })
    }
}
