//! The events of one response before they are encoded. The hub encodes a light draft itself, and defers a heavy one.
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

/// The number of bytes that cost as much as visiting one change.
const CHANGE_BYTES: usize = 128;
/// A cold value may be a page fault. This many use up a turn.
const COLD_VALUES: usize = 8;

/// Changes of one state update, by their positions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selection {
    pub prev_kv: bool,
    /// Start and end of each run, ascending.
    pub runs: Vec<(usize, usize)>,
}

#[derive(Clone, Debug)]
enum Source {
    Update(Arc<StateUpdate>),
    Past(Arc<Vec<Change>>),
}

/// Holds records, and with them mapped files: it must be encoded soon, or belong to a stream that can be cancelled.
#[derive(Clone, Debug)]
pub struct Draft {
    source: Source,
    selection: Selection,
    /// The number of runs that are encoded. The encoded part of the next run is cut off.
    runs_done: usize,
    /// The estimated length of the encoding.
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

    /// Encodes a light selection. For a heavy one, returns the number of events and their estimated size.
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

/// The events of some changes of `update`.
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

/// The events of changes that were read from a view.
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

    /// The number of events that are left, and the estimated length of all.
    pub fn extent(&self) -> (usize, usize) {
        (self.selection.runs.iter().map(|(start, end)| end - start).sum(), self.size)
    }

    fn peek(&self) -> Option<(&Record, Option<&Record>)> {
        let Change { record, prev } = &self.source.changes()[self.selection.runs.get(self.runs_done)?.0];
        Some((record, prev.as_ref().filter(|_| self.selection.prev_kv)))
    }

    /// The length of the next event. Reads no value.
    pub fn next_len(&self) -> Option<usize> {
        self.peek().map(|(record, prev)| events::encoded_len(record, prev))
    }

    /// Passes the next event, and appends it `into` a buffer if there is one. False after the last event.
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

    /// Encodes the next events, and returns all of them after the last. Reading cold values may wait for the disk.
    pub fn encode_slice(&mut self, limits: &Limits) -> Option<Bytes> {
        // The estimate is extrapolated from the first events, and may be too large to allocate.
        self.encoded.try_reserve_exact(core::mem::take(&mut self.size)).ok();
        let mut encoded = core::mem::take(&mut self.encoded);
        self.encode_into(&mut encoded, limits.watch_slice_bytes, limits);
        self.encoded = encoded;
        self.peek().is_none().then(|| core::mem::take(&mut self.encoded).into())
    }

    /// Appends a slice of events, which ends when it has reached `bytes`.
    pub fn encode_into(&mut self, into: &mut Vec<u8>, bytes: usize, limits: &Limits) {
        let (begun, mut visited) = (into.len(), 0);
        while visited < limits.watch_fan_out_changes && into.len() - begun < bytes && self.advance(Some(into))
        {
            visited += 1;
        }
    }
}
