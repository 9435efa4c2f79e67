//! The events of one watch response before they are encoded. The hub encodes cheap responses inline, and defers
//! expensive responses to a worker.
use super::{
    budget::TurnBudget,
    events::{self, Events},
    interface::{HubConfig, ResponseSink},
};
use crate::{
    Limits, StateUpdate, meter, seeded,
    store::{Change, Record},
};
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;

/// The subset of a list of changes that goes into one response.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeSelection {
    pub prev_kv: bool,
    /// Half-open index ranges into the list of changes, in ascending order.
    pub index_ranges: Vec<(usize, usize)>,
}

#[derive(Clone, Debug)]
enum ChangeSource {
    Update(Arc<StateUpdate>),
    History(Arc<Vec<Change>>),
}

/// Events whose encoding was deferred. Their records pin mmapped files, so the events must be encoded soon, or belong
/// to a stream that can be cancelled.
#[derive(Clone, Debug)]
pub struct UnencodedEvents {
    source: ChangeSource,
    selection: ChangeSelection,
    /// The number of ranges in `selection` that are fully encoded. The start of the next range advances as its events
    /// are encoded.
    ranges_encoded: usize,
    /// The estimated size of the encoded events in bytes.
    estimated_bytes: usize,
    encoded: Vec<u8>,
}

impl ChangeSource {
    fn changes(&self) -> &[Change] {
        match self {
            ChangeSource::Update(update) => &update.changes,
            ChangeSource::History(changes) => changes,
        }
    }
}

impl ChangeSelection {
    fn events<'a>(&self, changes: &'a [Change]) -> impl Iterator<Item = (&'a Record, Option<&'a Record>)> {
        let selected = self.index_ranges.iter().flat_map(|(start, end)| &changes[*start..*end]);
        selected.map(|change| (&change.record, change.prev.as_ref().filter(|_| self.prev_kv)))
    }

    /// Encodes the selected events if that fits into one turn. Otherwise returns their number and estimated size as the
    /// error.
    fn encode_if_cheap(
        &self,
        changes: &[Change],
        config: &HubConfig,
        budget: &mut TurnBudget,
    ) -> Result<Events, (usize, usize)> {
        let inline_cost_max = config.limits.watch.fan_out_changes;
        let len: usize = self.index_ranges.iter().map(|(start, end)| end - start).sum();
        let (mut sampled, mut size, mut cold_values) = (0, 0, 0);
        for (record, prev) in self.events(changes).take(inline_cost_max) {
            sampled += 1;
            size += events::encoded_len(record, prev);
            cold_values += usize::from(record.is_cold() && !record.is_tombstone())
                + usize::from(prev.is_some_and(Record::is_cold));
        }
        budget.spend(sampled);
        let cost = size / config.limits.watch.unit_bytes
            + cold_values * (inline_cost_max / config.limits.watch.cold_values);
        if seeded!(len + cost > inline_cost_max, config.bugs, FanOutInOneTurn = false) {
            return Err((len, size + size / sampled * (len - sampled)));
        }
        budget.spend_already_metered(cost);
        let mut bytes = Vec::with_capacity(size);
        self.events(changes).for_each(|(record, prev)| events::encode(record, prev, &mut bytes));
        Ok(Events::encoded(bytes.into(), len))
    }
}

/// Encodes the selected changes of `update` as events, or defers the encoding if it is expensive.
pub fn events_from_update(
    update: &Arc<StateUpdate>,
    selection: &ChangeSelection,
    config: &HubConfig,
    budget: &mut TurnBudget,
    sink: &mut impl ResponseSink,
) -> Events {
    selection.encode_if_cheap(&update.changes, config, budget).unwrap_or_else(|(len, size)| {
        let unencoded = UnencodedEvents::new(ChangeSource::Update(update.clone()), selection.clone(), size);
        Events::deferred(sink.defer_encoding(unencoded), len, size)
    })
}

/// Encodes past changes read from a view as events, or defers the encoding if it is expensive.
pub fn events_from_history(
    changes: Vec<Change>,
    config: &HubConfig,
    budget: &mut TurnBudget,
    sink: &mut impl ResponseSink,
) -> Events {
    let selection = ChangeSelection { prev_kv: true, index_ranges: vec![(0, changes.len())] };
    selection.encode_if_cheap(&changes, config, budget).unwrap_or_else(|(len, size)| {
        Events::deferred(
            sink.defer_encoding(UnencodedEvents::new(
                ChangeSource::History(Arc::new(changes)),
                selection,
                size,
            )),
            len,
            size,
        )
    })
}

impl UnencodedEvents {
    fn new(source: ChangeSource, selection: ChangeSelection, estimated_bytes: usize) -> UnencodedEvents {
        UnencodedEvents { source, selection, ranges_encoded: 0, estimated_bytes, encoded: Vec::new() }
    }

    /// Returns the number of events still to encode, and the estimated size of all events in bytes.
    pub fn count_and_estimated_bytes(&self) -> (usize, usize) {
        (self.selection.index_ranges.iter().map(|(start, end)| end - start).sum(), self.estimated_bytes)
    }

    fn peek(&self) -> Option<(&Record, Option<&Record>)> {
        let Change { record, prev } =
            &self.source.changes()[self.selection.index_ranges.get(self.ranges_encoded)?.0];
        Some((record, prev.as_ref().filter(|_| self.selection.prev_kv)))
    }

    /// The encoded length of the next event. Does not read the value's bytes.
    pub fn next_event_len(&self) -> Option<usize> {
        self.peek().map(|(record, prev)| events::encoded_len(record, prev))
    }

    /// Consumes the next event, and encodes it if a buffer is given. Returns false if no event is left.
    pub fn advance(&mut self, into: Option<&mut Vec<u8>>) -> bool {
        let Some((record, prev)) = self.peek() else { return false };
        if let Some(into) = into {
            events::encode(record, prev, into);
        }
        meter::records(1);
        let (at, end) = &mut self.selection.index_ranges[self.ranges_encoded];
        *at += 1;
        self.ranges_encoded += usize::from(at == end);
        true
    }

    /// Encodes a bounded number of events. Returns the whole encoding once the last event is done. May block on page
    /// faults for cold values.
    pub fn encode_slice(&mut self, limits: &Limits) -> Option<Bytes> {
        // The estimate is extrapolated from the first events, and may be too large to allocate.
        self.encoded.try_reserve_exact(core::mem::take(&mut self.estimated_bytes)).ok();
        let mut encoded = core::mem::take(&mut self.encoded);
        self.encode_into(&mut encoded, limits.watch.slice_bytes, limits);
        self.encoded = encoded;
        self.peek().is_none().then(|| core::mem::take(&mut self.encoded).into())
    }

    /// Appends events to `into` until it has grown by `bytes`, or `watch_fan_out_changes` events are encoded.
    pub fn encode_into(&mut self, into: &mut Vec<u8>, bytes: usize, limits: &Limits) {
        let (start_len, mut visited) = (into.len(), 0);
        while visited < limits.watch.fan_out_changes
            && into.len() - start_len < bytes
            && self.advance(Some(into))
        {
            visited += 1;
        }
    }
}
