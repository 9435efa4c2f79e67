//! The flows of the last five minutes: one table per tick for the last seconds, and coarser tables before that.
use super::flow::FlowTable;
use detcd_core::{Moment, Span};
use std::{collections::VecDeque, sync::Arc};

// Not in `Limits`: a scenario exceeds the real value.
const RECENT_TICKS: usize = 20;
// Not in `Limits`: no decision depends on this size.
const OLD_PERIODS: usize = 30;
// Not in `Limits`: a scenario exceeds the real value.
const OLD_PERIOD: Span = Span::secs(10);

pub struct Ledger {
    pub current: FlowTable,
    current_since: Moment,
    /// Tables with their start times, newest first.
    past: VecDeque<(Moment, Arc<FlowTable>)>,
    flows_kept: usize,
}

impl Ledger {
    pub fn new(now: Moment, flows_kept: usize) -> Ledger {
        Ledger { current: FlowTable::new(flows_kept), current_since: now, past: VecDeque::new(), flows_kept }
    }

    pub fn rotate(&mut self, now: Moment) {
        let mut closed = std::mem::replace(&mut self.current, FlowTable::new(self.flows_kept));
        closed.prune();
        self.past.push_front((std::mem::replace(&mut self.current_since, now), Arc::new(closed)));
        let mut aging = self.past.iter_mut().skip(RECENT_TICKS);
        if let (Some((tick_start, tick)), Some((period_start, period))) = (aging.next(), aging.next())
            && *tick_start - *period_start < OLD_PERIOD
        {
            let period = Arc::make_mut(period);
            period.merge(tick);
            period.prune();
            self.past.remove(RECENT_TICKS);
        }
        self.past.truncate(RECENT_TICKS + OLD_PERIODS);
    }

    /// The fewest tables that cover `window`, and the time that they cover.
    pub fn covering(&self, now: Moment, window: Span) -> (Vec<Arc<FlowTable>>, Span) {
        let (mut tables, mut covered) = (vec![Arc::new(self.current.clone())], now - self.current_since);
        for (since, table) in &self.past {
            if covered >= window {
                break;
            }
            tables.push(table.clone());
            covered = now - *since;
        }
        (tables, covered)
    }
}
