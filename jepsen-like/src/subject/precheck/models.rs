//! The pre-checks of each model.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, Precheck, Refutation, Span, Sum, Writes};
use crate::{
    model::{
        mutex::{Mutex, MutexOp},
        strings::{StringOp, Strings},
    },
    subject::models::{Access, Bank, BankOp, Counter, CounterOp, Registers, Set, SetOp},
};

impl Precheck for Counter {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        let sum = Sum::new(part.iter().filter_map(|&(span, op, _)| match op {
            CounterOp::Add(amount) => Some((span, *amount)),
            CounterOp::Read => None,
        }));
        let reads: Vec<_> = part.iter().filter_map(|&(span, _, ret)| Some((span, (*ret?)?))).collect();
        reads.iter().try_for_each(|&(span, value)| sum.check(span, "the counter", value))?;
        sum.check_differences(&reads, "the counter")
    }
}

impl Precheck for Mutex {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        let holders =
            Sum::new(part.iter().map(|&(span, op, _)| (span, if *op == MutexOp::Acquire { 1 } else { -1 })));
        part.iter().filter(|(.., ret)| ret.is_some()).try_for_each(|&(span, op, _)| {
            holders.check(span, "the number of holders", i64::from(*op == MutexOp::Release))
        })
    }
}

impl Precheck for Strings {
    /// The last change before a read is a put of the whole string, or an append of its end.
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        enum Change<'s> {
            Whole(&'s str),
            End(&'s str),
        }
        let mut lengths = BTreeSet::new();
        let writes = Writes::new(part.iter().filter_map(|&(span, (_, op), _)| match op {
            StringOp::Put(value) => Some((span, Change::Whole(value))),
            StringOp::Append(value) if !value.is_empty() => {
                lengths.insert(value.len());
                Some((span, Change::End(value)))
            }
            StringOp::Append(_) | StringOp::Get => None,
        }));
        let mut reads = part.iter().filter_map(|&(span, _, ret)| Some((span, ret?.as_deref()?)));
        reads.try_for_each(|(span, value)| {
            let ends = lengths.range(..=value.len()).filter_map(|len| value.get(value.len() - len..));
            let changes: Vec<_> = ends.map(Change::End).chain([Change::Whole(value)]).collect();
            writes.check(span, &changes, value.is_empty())
        })
    }
}

impl Precheck for Set {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        // For each element, the first call that adds it, and the first response that shows it in the set.
        let mut added: Vec<Option<Span>> = vec![None; self.names.len()];
        let mut present = added.clone();
        for &(span, op, _) in part {
            if let SetOp::Add(n) = *op {
                let first = &mut added[n as usize];
                *first = first.filter(|first| first.call < span.call).or(Some(span));
            }
        }
        for &(span, op, ret) in part {
            if let SetOp::Add(n) = *op {
                present[n as usize].get_or_insert(span);
            }
            let Some(Some(set)) = ret else { continue };
            for (n, name) in self.names.iter().enumerate() {
                match (set[n / 64] >> (n % 64) & 1 == 1, added[n], present[n]) {
                    (true, None, _) => return span.refuted(format!("{name} was never added"), []),
                    (true, Some(add), _) if add.call > span.ret => {
                        return span.refuted(format!("{name} was added only later"), [add.id]);
                    }
                    (true, _, None) => present[n] = Some(span),
                    (false, _, Some(shown)) if shown.ret < span.call => {
                        return span.refuted(format!("{name} was in the set, and is missing"), [shown.id]);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

impl Precheck for Bank {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        let mut first = None;
        let (mut reads, mut changes) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (span, balances) in part.iter().filter_map(|&(span, _, ret)| Some((span, ret?.as_ref()?))) {
            if balances.values().any(|&balance| balance < 0) {
                return span.refuted("a balance is negative", []);
            }
            let total: i128 = balances.values().copied().map(i128::from).sum();
            let (read, expected) = *first.get_or_insert((span.id, total));
            if total != expected {
                return span.refuted(format!("the total changed from {expected} to {total}"), [read]);
            }
            for (account, &balance) in balances {
                reads.entry(account).or_default().push((span, balance));
            }
        }
        for &(span, op, _) in part {
            if let BankOp::Transfer { from, to, amount } = op {
                changes.entry(from).or_default().push((span, amount.wrapping_neg()));
                changes.entry(to).or_default().push((span, *amount));
            }
        }
        reads.into_iter().try_for_each(|(account, reads)| {
            let sum = Sum::new(changes.remove(account).into_iter().flatten());
            sum.check_differences(&reads, &format!("the balance of {account}"))
        })
    }
}

impl Precheck for Registers {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        let (mut writes, mut reads) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for &(span, accesses, ret) in part {
            let mut own = BTreeMap::new();
            for access in accesses {
                match access {
                    Access::Write(key, value) => drop(own.insert(key, value)),
                    Access::Read(key, Some(value)) if ret.is_some() => match own.get(key) {
                        None => reads.push((span, key, value)),
                        Some(&written) if written == value => {}
                        Some(_) => return span.refuted(format!("it misses its own write of {key}"), []),
                    },
                    Access::Read(..) => {}
                }
            }
            own.into_iter().for_each(|(key, value)| writes.entry(key).or_default().push((span, value)));
        }
        let writes: BTreeMap<_, _> =
            writes.into_iter().map(|(key, writes)| (key, Writes::new(writes))).collect();
        let (unwritten, mut initial) = (Writes::new([]), BTreeMap::new());
        for (span, key, value) in reads {
            let writes = writes.get(key).unwrap_or(&unwritten);
            // The first value that no write explains has to be the initial value.
            if writes.check(span, &[value], false).is_err() {
                writes.check(span, &[value], *initial.entry(key).or_insert(value) == value)?;
            }
        }
        Ok(())
    }
}
