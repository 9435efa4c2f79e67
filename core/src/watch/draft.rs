//! The events of one watch response before they are encoded. The hub encodes cheap responses inline, and defers
//! expensive responses to a worker.
use super::{
    budget::Budget,
    events::{self, Events},
    interface::{HubConfig, Sink},
};
use crate::{
    Limits, SeededBug, StateUpdate, meter,
    store::{Change, Record},
};
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;

/// Encoding this many bytes costs one unit of the turn's budget, the same as visiting one change.
const CHANGE_BYTES: usize = 128;
/// Reading a cold (mmapped) value may cause a page fault, so this many cold values use up a turn's budget.
const COLD_VALUES: usize = 8;

/// The subset of a list of changes that goes into one response.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selection {
    pub prev_kv: bool,
    /// Half-open index ranges into the list of changes, in ascending order.
    pub runs: Vec<(usize, usize)>,
}

#[derive(Clone, Debug)]
enum Source {
    Update(Arc<StateUpdate>),
    Past(Arc<Vec<Change>>),
}

/// Events whose encoding was deferred. Their records pin mmapped files, so the events must be encoded soon, or belong
/// to a stream that can be cancelled.
#[derive(Clone, Debug)]
pub struct Draft {
    source: Source,
    selection: Selection,
    /// The number of ranges in `selection` that are fully encoded. The start of the next range advances as its events
    /// are encoded.
    runs_done: usize,
    /// The estimated size of the encoded events in bytes.
    size: usize,
    encoded: Vec<u8>,
}

impl Source {
    fn changes(&self) -> &[Change] {
        match self {
            Source::Update(update) => &update.changes,
            Source::Past(changes) => changes,
        }
    }
}

impl Selection {
    fn events<'a>(&self, changes: &'a [Change]) -> impl Iterator<Item = (&'a Record, Option<&'a Record>)> {
        let selected = self.runs.iter().flat_map(|(start, end)| &changes[*start..*end]);
        selected.map(|change| (&change.record, change.prev.as_ref().filter(|_| self.prev_kv)))
    }

    /// Encodes the selected events if that fits into one turn. Otherwise returns their number and estimated size as the
    /// error.
    fn encode_if_light(
        &self,
        changes: &[Change],
        config: &HubConfig,
        budget: &mut Budget,
    ) -> Result<Events, (usize, usize)> {
        let light_max = config.limits.watch_fan_out_changes;
        let len: usize = self.runs.iter().map(|(start, end)| end - start).sum();
        let (mut sampled, mut size, mut cold) = (0, 0, 0);
        for (record, prev) in self.events(changes).take(light_max) {
            sampled += 1;
            size += events::encoded_len(record, prev);
            cold += usize::from(record.is_cold() && !record.is_tombstone())
                + usize::from(prev.is_some_and(Record::is_cold));
        }
        budget.spend(sampled);
        let cost = size / CHANGE_BYTES + cold * (light_max / COLD_VALUES);
        if len + cost > light_max && !config.bugs.has(SeededBug::FanOutInOneTurn) {
            return Err((len, size + size / sampled * (len - sampled)));
        }
        budget.spend_metered(cost);
        let mut bytes = Vec::with_capacity(size);
        self.events(changes).for_each(|(record, prev)| events::encode(record, prev, &mut bytes));
        Ok(Events::encoded(bytes.into(), len))
    }
}

/// Encodes the selected changes of `update` as events, or defers the encoding if it is expensive.
pub fn of_update(
    update: &Arc<StateUpdate>,
    selection: &Selection,
    config: &HubConfig,
    budget: &mut Budget,
    sink: &mut impl Sink,
) -> Events {
    selection.encode_if_light(&update.changes, config, budget).unwrap_or_else(|(len, size)| {
        let draft = Draft::new(Source::Update(update.clone()), selection.clone(), size);
        Events::deferred(sink.defer(draft), len, size)
    })
}

/// Encodes past changes read from a view as events, or defers the encoding if it is expensive.
pub fn of_past(
    changes: Vec<Change>,
    config: &HubConfig,
    budget: &mut Budget,
    sink: &mut impl Sink,
) -> Events {
    let selection = Selection { prev_kv: true, runs: vec![(0, changes.len())] };
    selection.encode_if_light(&changes, config, budget).unwrap_or_else(|(len, size)| {
        Events::deferred(sink.defer(Draft::new(Source::Past(Arc::new(changes)), selection, size)), len, size)
    })
}

impl Draft {
    fn new(source: Source, selection: Selection, size: usize) -> Draft {
        Draft { source, selection, runs_done: 0, size, encoded: Vec::new() }
    }

    /// Returns the number of events still to encode, and the estimated size of all events in bytes.
    pub fn extent(&self) -> (usize, usize) {
        (self.selection.runs.iter().map(|(start, end)| end - start).sum(), self.size)
    }

    fn peek(&self) -> Option<(&Record, Option<&Record>)> {
        let Change { record, prev } = &self.source.changes()[self.selection.runs.get(self.runs_done)?.0];
        Some((record, prev.as_ref().filter(|_| self.selection.prev_kv)))
    }

    /// The encoded length of the next event. Does not read the value's bytes.
    pub fn next_len(&self) -> Option<usize> {
        self.peek().map(|(record, prev)| events::encoded_len(record, prev))
    }

    /// Consumes the next event, and encodes it if a buffer is given. Returns false if no event is left.
    pub fn advance(&mut self, into: Option<&mut Vec<u8>>) -> bool {
        let Some((record, prev)) = self.peek() else { return false };
        if let Some(into) = into {
            events::encode(record, prev, into);
        }
        meter::records(1);
        let (at, end) = &mut self.selection.runs[self.runs_done];
        *at += 1;
        self.runs_done += usize::from(at == end);
        true
    }

    /// Encodes a bounded number of events. Returns the whole encoding once the last event is done. May block on page
    /// faults for cold values.
    pub fn encode_slice(&mut self, limits: &Limits) -> Option<Bytes> {
        // The estimate is extrapolated from the first events, and may be too large to allocate.
        self.encoded.try_reserve_exact(core::mem::take(&mut self.size)).ok();
        let mut encoded = core::mem::take(&mut self.encoded);
        self.encode_into(&mut encoded, limits.watch_slice_bytes, limits);
        self.encoded = encoded;
        self.peek().is_none().then(|| core::mem::take(&mut self.encoded).into())
    }

    /// Appends events to `into` until it has grown by `bytes`, or `watch_fan_out_changes` events are encoded.
    pub fn encode_into(&mut self, into: &mut Vec<u8>, bytes: usize, limits: &Limits) {
        let (begun, mut visited) = (into.len(), 0);
        while visited < limits.watch_fan_out_changes && into.len() - begun < bytes && self.advance(Some(into))
        {
            visited += 1;
        }
    }
}
