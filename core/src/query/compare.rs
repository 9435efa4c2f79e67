//! Evaluates the compares of a transaction.
use super::Pace;
use crate::{
    KeyRange, SeededBug, SeededBugs,
    store::{Keyspace, Record},
};
use bytes::Bytes;
use core::cmp::Ordering;
use detcd_proto::etcdserverpb::{
    Compare,
    compare::{CompareResult, CompareTarget, TargetUnion},
};

/// Comparing this many bytes of a value takes about as long as visiting a record.
const VALUE_BYTES_PER_VISIT: usize = 1024;

/// Evaluates one compare incrementally. No key in its range may change between steps.
#[derive(Clone, Debug)]
pub(crate) struct Comparing {
    /// The keys that have not been compared yet. After the first step, the range starts at an existing key.
    rest: KeyRange,
}

impl Comparing {
    pub fn new(guard: &Compare) -> Comparing {
        Comparing { rest: KeyRange::new(guard.key.clone(), guard.range_end.clone()) }
    }

    /// Whether the compare holds for every key in its range; `None` if `budget` runs out first. Compares at least one
    /// key, and subtracts the cost from `budget`.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        guard: &Compare,
        bugs: SeededBugs,
        budget: &mut usize,
    ) -> Option<bool> {
        let mut pairs = keyspace.range(&self.rest, 0);
        let Some(mut pair) = pairs.next() else {
            *budget = budget.saturating_sub(1);
            return Some(holds_for_none(guard));
        };
        loop {
            let bytes = if reads_value(guard) { pair.value_len() } else { 0 };
            *budget = budget.saturating_sub(1 + bytes / VALUE_BYTES_PER_VISIT);
            let holds = holds_for(guard, Some(pair));
            if !holds || bugs.has(SeededBug::RangeCompareOneKey) {
                return Some(holds);
            }
            let Some(next) = pairs.next() else { return Some(true) };
            if *budget == 0 {
                self.rest.start = Bytes::copy_from_slice(next.key());
                return None;
            }
            pair = next;
        }
    }
}

/// Evaluates a compare of a read-only transaction.
pub(super) async fn evaluate(keyspace: &Keyspace, guard: &Compare, pace: &mut Pace) -> bool {
    pace.spend(1, 0).await;
    let mut is_empty = true;
    for pair in keyspace.range(&KeyRange::new(guard.key.clone(), guard.range_end.clone()), 0) {
        pace.spend(1, if reads_value(guard) { pair.value_len() } else { 0 }).await;
        if reads_value(guard) {
            pace.before_value(pair).await;
        }
        if !holds_for(guard, Some(pair)) {
            return false;
        }
        is_empty = false;
    }
    !is_empty || holds_for_none(guard)
}

fn reads_value(guard: &Compare) -> bool {
    guard.target == CompareTarget::Value as i32
}

/// A missing key compares as 0 in every numeric field. A value compare on it is always false, even against the empty
/// value.
fn holds_for_none(guard: &Compare) -> bool {
    !reads_value(guard) && holds_for(guard, None)
}

fn holds_for(guard: &Compare, pair: Option<&Record>) -> bool {
    // An operand that is missing, or does not match the compare's target, counts as 0 or empty. An unknown target
    // compares as equal.
    let against = |stored: fn(&Record) -> i64, given: i64| pair.map_or(0, stored).cmp(&given);
    let given = &guard.target_union;
    let ordering = match CompareTarget::try_from(guard.target) {
        Ok(CompareTarget::Version) => {
            against(Record::version, if let Some(TargetUnion::Version(given)) = given { *given } else { 0 })
        }
        Ok(CompareTarget::Create) => against(
            Record::create_revision,
            if let Some(TargetUnion::CreateRevision(given)) = given { *given } else { 0 },
        ),
        Ok(CompareTarget::Mod) => against(
            Record::mod_revision,
            if let Some(TargetUnion::ModRevision(given)) = given { *given } else { 0 },
        ),
        Ok(CompareTarget::Lease) => {
            against(Record::lease, if let Some(TargetUnion::Lease(given)) = given { *given } else { 0 })
        }
        Ok(CompareTarget::Value) => {
            let given = if let Some(TargetUnion::Value(given)) = given { &given[..] } else { &[] };
            pair.map_or(&[][..], Record::value).cmp(given)
        }
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(guard.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Err(_) => true,
    }
}
