//! Evaluates the compares of a transaction.
use super::ReadBudget;
use crate::{
    KeyRange, SeededBugs, seeded,
    store::{Keyspace, Record},
};
use bytes::Bytes;
use core::cmp::Ordering;
use detcd_proto::etcdserverpb::{
    Compare,
    compare::{CompareResult, CompareTarget, TargetUnion},
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// Comparing this many bytes of a value takes about as long as visiting a record.
const VALUE_BYTES_PER_VISIT: usize = 1024;

/// Evaluates one compare incrementally. No key in its range may change between steps.
#[derive(Clone, Debug)]
pub(crate) struct CompareCursor {
    /// The keys that have not been compared yet. After the first step, the range starts at an existing key.
    remaining_range: KeyRange,
}

impl CompareCursor {
    pub fn new(compare: &Compare) -> CompareCursor {
        CompareCursor { remaining_range: KeyRange::new(compare.key.clone(), compare.range_end.clone()) }
    }

    /// Whether the compare holds for every key in its range; `None` if `budget` runs out first. Compares at least one
    /// key, and subtracts the cost from `budget`.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        compare: &Compare,
        bugs: SeededBugs,
        budget: &mut usize,
    ) -> Option<bool> {
        let mut pairs = keyspace.range(&self.remaining_range, 0);
        let Some(mut pair) = pairs.next() else {
            *budget = budget.saturating_sub(1);
            return Some(holds_for_missing_key(compare));
        };
        loop {
            let bytes = if reads_value(compare) { pair.value_len() } else { 0 };
            *budget = budget.saturating_sub(1 + bytes / VALUE_BYTES_PER_VISIT);
            let holds = compare_holds(compare, Some(&pair));
            if seeded!(!holds, bugs, RangeCompareOneKey = true) {
                return Some(holds);
            }
            let Some(next) = pairs.next() else { return Some(true) };
            if *budget == 0 {
                self.remaining_range.start = Bytes::copy_from_slice(next.key());
                return None;
            }
            pair = next;
        }
    }
}

/// Evaluates a compare of a read-only transaction.
pub(super) async fn evaluate(keyspace: &Keyspace, compare: &Compare, budget: &mut ReadBudget) -> bool {
    budget.spend(1, 0).await;
    let mut is_empty = true;
    for pair in keyspace.range(&KeyRange::new(compare.key.clone(), compare.range_end.clone()), 0) {
        budget.spend(1, if reads_value(compare) { pair.value_len() } else { 0 }).await;
        if reads_value(compare) {
            budget.yield_if_not_resident(&pair).await;
        }
        if !compare_holds(compare, Some(&pair)) {
            return false;
        }
        is_empty = false;
    }
    !is_empty || holds_for_missing_key(compare)
}

fn reads_value(compare: &Compare) -> bool {
    compare.target == CompareTarget::Value as i32
}

/// A missing key compares as 0 in every numeric field. A value compare on it is always false, even against the empty
/// value.
fn holds_for_missing_key(compare: &Compare) -> bool {
    !reads_value(compare) && compare_holds(compare, None)
}

fn compare_holds(compare: &Compare, pair: Option<&Record>) -> bool {
    // An operand that is missing, or does not match the compare's target, counts as 0 or empty. An unknown target
    // compares as equal.
    let compare_field = |stored: fn(&Record) -> i64, operand: i64| pair.map_or(0, stored).cmp(&operand);
    let operand = &compare.target_union;
    let ordering = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => compare_field(
            Record::version,
            if let Some(TargetUnion::Version(operand)) = operand { *operand } else { 0 },
        ),
        Ok(CompareTarget::Create) => compare_field(
            Record::create_revision,
            if let Some(TargetUnion::CreateRevision(operand)) = operand { *operand } else { 0 },
        ),
        Ok(CompareTarget::Mod) => compare_field(
            Record::mod_revision,
            if let Some(TargetUnion::ModRevision(operand)) = operand { *operand } else { 0 },
        ),
        Ok(CompareTarget::Lease) => compare_field(
            Record::lease,
            if let Some(TargetUnion::Lease(operand)) = operand { *operand } else { 0 },
        ),
        Ok(CompareTarget::Value) => {
            let operand = if let Some(TargetUnion::Value(operand)) = operand { &operand[..] } else { &[] };
            pair.map_or(&[][..], Record::value).cmp(operand)
        }
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Err(_) => true,
    }
}
