//! Necessary conditions of linearizability that take one pass over sorted operations. They refute histories whose
//! search would not end, and never accept a history.

mod models;
pub(super) mod register;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::{check::wgl::Call, model::Model};

/// The time in which an operation can take effect.
#[derive(Clone, Copy)]
pub(super) struct Span {
    /// The index of the call.
    pub id: usize,
    call: u64,
    /// [`u64::MAX`] without a response.
    ret: u64,
}

pub(super) type Entry<'c, M> = (Span, &'c <M as Model>::Op, Option<&'c <M as Model>::Ret>);

/// An impossible response.
pub(super) struct Refutation {
    pub impossible: usize,
    pub evidence: Vec<usize>,
    pub why: String,
}

impl Span {
    pub fn refuted(
        self,
        why: impl Into<String>,
        evidence: impl IntoIterator<Item = usize>,
    ) -> Result<(), Refutation> {
        Err(Refutation { impossible: self.id, evidence: evidence.into_iter().collect(), why: why.into() })
    }
}

pub(super) trait Precheck: Model {
    /// Checks one part of a history, in the order of its responses.
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation>;
}

pub(super) fn refute<M: Precheck>(model: &M, calls: &[Call<M::Op, M::Ret>]) -> Option<Refutation> {
    let mut parts: BTreeMap<M::Part, Vec<Entry<'_, M>>> = BTreeMap::new();
    for (id, Call { call, op, answer }) in calls.iter().enumerate() {
        let span = Span { id, call: *call, ret: answer.as_ref().map_or(u64::MAX, |(ret, _)| *ret) };
        parts.entry(model.part(op)).or_default().push((span, op, answer.as_ref().map(|(_, ret)| ret)));
    }
    parts.into_values().find_map(|mut part| {
        part.sort_by_key(|(span, ..)| span.ret);
        model.precheck(&part).err()
    })
}

/// A running sum or maximum over time.
struct Running<T>(Vec<(u64, T)>);

impl<T: Copy> Running<T> {
    fn new(mut events: Vec<(u64, T)>, combine: fn(T, T) -> T) -> Self {
        events.sort_by_key(|event| event.0);
        for n in 1..events.len() {
            events[n].1 = combine(events[n - 1].1, events[n].1);
        }
        Self(events)
    }

    fn before(&self, time: u64) -> Option<T> {
        self.until(time.checked_sub(1)?)
    }

    fn until(&self, time: u64) -> Option<T> {
        Some(self.0[self.0.partition_point(|event| event.0 <= time).checked_sub(1)?].1)
    }
}

/// The writes of one register.
pub(super) struct Writes<V> {
    /// For each value, the last response among the writes that had begun.
    begun: BTreeMap<V, Running<(u64, usize)>>,
    /// The last call among the writes that had ended.
    ended: Running<(u64, usize)>,
}

impl<V: Ord> Writes<V> {
    pub fn new(writes: impl IntoIterator<Item = (Span, V)>) -> Self {
        let (mut begun, mut ended) = (BTreeMap::<V, Vec<_>>::new(), Vec::new());
        for (Span { id, call, ret }, value) in writes {
            begun.entry(value).or_default().push((call, (ret, id)));
            ended.push((ret, (call, id)));
        }
        let begun = begun.into_iter().map(|(value, events)| (value, Running::new(events, Ord::max)));
        Self { begun: begun.collect(), ended: Running::new(ended, Ord::max) }
    }

    /// Checks that the last write before `read` can have had one of `values`, or that the initial value can remain.
    pub fn check(&self, read: Span, values: &[V], may_be_initial: bool) -> Result<(), Refutation> {
        let sources = || values.iter().filter_map(|value| self.begun.get(value));
        match (sources().filter_map(|source| source.until(read.ret)).max(), self.ended.before(read.call)) {
            (Some((ret, source)), Some((call, next))) if ret < call => {
                read.refuted("the value had been overwritten", [source, next])
            }
            (Some(_), _) => Ok(()),
            (None, None) if may_be_initial => Ok(()),
            (None, Some((_, write))) if may_be_initial => read.refuted(
                "the value had not been written, and the initial value had been overwritten",
                [write],
            ),
            (None, _) => match sources().find_map(|source| source.0.first()) {
                Some(&(_, (_, write))) => read.refuted("the value was written only later", [write]),
                None => read.refuted("the value was never written", []),
            },
        }
    }
}

/// Bounds of a sum that starts at 0.
pub(super) struct Sum {
    /// The totals of decrements and of increments.
    begun: Running<(i128, i128)>,
    ended: Running<(i128, i128)>,
}

impl Sum {
    pub fn new(changes: impl Iterator<Item = (Span, i64)>) -> Self {
        let events = changes.map(|(span, change)| {
            let change = (i128::from(change.min(0)), i128::from(change.max(0)));
            ((span.call, change), (span.ret, change))
        });
        let (begun, ended) = events.unzip();
        let add = |a: (i128, i128), b: (i128, i128)| (a.0 + b.0, a.1 + b.1);
        Self { begun: Running::new(begun, add), ended: Running::new(ended, add) }
    }

    /// Checks that the changes in between can explain the difference of any two reads. The initial value may be
    /// unknown.
    fn check_differences(&self, reads: &[(Span, i64)], name: &str) -> Result<(), Refutation> {
        let (decrements, increments) = self.begun.until(u64::MAX).unwrap_or_default();
        // A sum that may have wrapped around has no bounds.
        if i64::try_from(increments - decrements).is_err() {
            return Ok(());
        }
        // Changes that ended before a read began are part of its value; all other changes may follow it.
        let bounds = reads.iter().map(|&(read, value)| {
            let (ended, value) = (self.ended.before(read.call).unwrap_or_default(), i128::from(value));
            (read.ret, ((value - ended.0, read.id), (value - ended.1, read.id)))
        });
        let bounds = Running::new(bounds.collect(), |a, b| (a.0.max(b.0), a.1.min(b.1)));
        for &(read, value) in reads {
            let Some(((low, low_read), (high, high_read))) = bounds.before(read.call) else { continue };
            let begun = self.begun.until(read.ret).unwrap_or_default();
            let (low, high) = (low + begun.0, high + begun.1);
            if i128::from(value) < low {
                return read.refuted(format!("{name} cannot have fallen below {low}"), [low_read]);
            }
            if i128::from(value) > high {
                return read.refuted(format!("{name} cannot have risen above {high}"), [high_read]);
            }
        }
        Ok(())
    }

    /// Checks that the sum can have been `value` during `read`.
    pub fn check(&self, read: Span, name: &str, value: i64) -> Result<(), Refutation> {
        let begun = self.begun.until(read.ret).unwrap_or_default();
        let ended = self.ended.before(read.call).unwrap_or_default();
        // A sum that may have wrapped around has no bounds.
        match (i64::try_from(begun.0 + ended.1), i64::try_from(begun.1 + ended.0)) {
            (Ok(low), Ok(_)) if value < low => read.refuted(format!("{name} was at least {low}"), []),
            (Ok(_), Ok(high)) if value > high => read.refuted(format!("{name} was at most {high}"), []),
            _ => Ok(()),
        }
    }
}
