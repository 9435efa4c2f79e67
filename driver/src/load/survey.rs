//! Visits the sessions and their running calls: for a tick, and for a report.
use super::{
    Call, Load, cost,
    demand::Resource,
    flow::{FlowTable, Source, add_usage, weight},
    session::Session,
};
use crate::{Runtime, sync::lock};
use detcd_core::{Moment, Span};
use detcd_proto::detcdpb::{Flow, RunningCall, TerminateRequest, TopResponse, Usage};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
};

// Not in `Limits`: a scenario exceeds the real value.
/// Sessions and calls that are visited between two yields.
const VISITS_PER_SLICE: usize = 256;

/// The figures behind the metrics.
#[derive(Clone, Debug, Default)]
pub struct LoadSummary {
    /// The counters of each client during `window`, by descending cost. The empty name sums up light clients.
    pub clients: Vec<(Arc<str>, Usage)>,
    pub window: Span,
    pub sharing_writes: bool,
    pub sharing_reads: bool,
    pub writes_waiting: usize,
    /// Requests since the start that were shed for overload, refused by a limit, and only reported by a limit.
    pub shed: u64,
    pub refused: u64,
    pub over_limit: u64,
    /// Clients and sessions in memory.
    pub tracked: usize,
}

impl Session {
    /// Moves the usage of one slice of the running calls into the flows. Returns the number of slots in the slice.
    fn harvest(&self, first_slot: usize, visit: &mut impl FnMut(&Call, &Usage)) -> usize {
        let state = &mut *lock(&self.state);
        if state.free_slots.len() == state.running.len() {
            (state.running, state.free_slots) = Default::default();
        }
        let mut running = std::mem::take(&mut state.running);
        let slots = running.iter_mut().skip(first_slot).take(VISITS_PER_SLICE);
        let slot_count = slots.len();
        for (call, counted) in slots.flatten() {
            let usage = call.usage();
            call.count_since(state, counted.as_deref(), &usage);
            **counted.get_or_insert_default() = usage;
            visit(call, &usage);
        }
        state.running = running;
        self.flush(state);
        slot_count
    }
}

impl Load {
    async fn harvest(
        &self,
        rt: &impl Runtime,
        visit_session: impl Fn(&Session),
        mut visit_call: impl FnMut(&Call, &Usage),
    ) {
        let sessions = Vec::from_iter(lock(&self.sessions).values().cloned());
        let mut visits = 0;
        for session in sessions {
            // Not simulated: a session that is dropped during the harvest.
            let Some(session) = session.upgrade() else { continue };
            visit_session(&session);
            for first_slot in (0..).step_by(VISITS_PER_SLICE) {
                let slots = session.harvest(first_slot, &mut visit_call);
                visits += 1 + slots;
                if visits >= VISITS_PER_SLICE {
                    visits = 0;
                    rt.yield_now().await;
                }
                if slots < VISITS_PER_SLICE {
                    break;
                }
            }
        }
    }

    /// Brings the ledger up to date for [`Load::tick`].
    pub async fn tick_sessions(&self, rt: &impl Runtime) {
        let tick = |session: &Session| {
            session
                .demand
                .iter()
                .zip(&session.client.demand)
                .for_each(|(demand, client)| demand.tick(Some(client)));
        };
        self.harvest(rt, tick, Call::charge_tick).await;
    }

    /// Charges the end of each lease to its owner, because leases that expire together load the cluster without a call.
    /// `leases` is called under the lock, so its state has every lease that was granted.
    pub fn forget_ended_leases<F: Fn(i64) -> bool>(&self, leases: impl FnOnce() -> F) {
        let mut owners = lock(&self.leases);
        let is_alive = leases();
        let ended = Vec::from_iter(owners.0.extract_if(.., |sample| !is_alive(sample.id)));
        drop(owners);
        for sample in ended {
            let usage = Usage { cost: sample.count * cost::WRITE_MIN, ..Usage::default() };
            lock(&self.ledger).current.add(Source { method: "LeaseEnd", ..sample.owner }, &usage);
        }
    }

    pub async fn report(&self, rt: &impl Runtime, window: Span) -> TopResponse {
        let flows_kept = self.config.limits.load.flows;
        let (mut table, mut calls, mut call_count) = (FlowTable::new(flows_kept), Vec::new(), 0);
        let visit = |call: &Call, usage: &Usage| {
            let Usage { running, watchers, unread_bytes, .. } = *usage;
            table.add(call.source(), &Usage { running, watchers, unread_bytes, ..Usage::default() });
            call_count += 1;
            calls.push(Listed {
                id: call.id(),
                started_at: call.started_at(),
                source: call.source(),
                usage: *usage,
            });
            if calls.len() > 2 * flows_kept {
                keep_notable(&mut calls, flows_kept);
            }
        };
        self.harvest(rt, |_| (), visit).await;
        keep_notable(&mut calls, flows_kept);
        for sample in &lock(&self.leases).0 {
            table.add(sample.owner.clone(), &Usage { leases: sample.count, ..Usage::default() });
        }
        let now = rt.now();
        let (past, window) = lock(&self.ledger).covering(now, window);
        for past in past {
            table.merge(&past);
            rt.yield_now().await;
        }
        let mut flows = Vec::from_iter(table.iter());
        flows.sort_by_key(|(_, usage)| Reverse(usage.cost));
        let flows = flows
            .iter()
            .map(|(source, usage)| Flow { source: Some(source.to_message()), usage: Some(**usage) });
        let calls = calls.iter().map(|call| RunningCall {
            id: call.id,
            source: Some(call.source.to_message()),
            usage: Some(call.usage),
            elapsed_ms: (now - call.started_at).as_millis(),
        });
        TopResponse {
            header: None,
            window_ms: window.as_millis().max(1),
            flows: flows.collect(),
            calls: calls.collect(),
            call_count,
            sharing_writes: self.is_sharing(Resource::Writes),
            sharing_reads: self.is_sharing(Resource::HeavyReads),
        }
    }

    /// Unlike a report, this lacks the usage since the last tick.
    pub fn summary(&self, now: Moment, window: Span) -> LoadSummary {
        let (tables, window) = lock(&self.ledger).covering(now, window);
        let mut sums = BTreeMap::<&str, Usage>::new();
        for (source, usage) in tables.iter().flat_map(|table| table.iter()) {
            add_usage(
                sums.entry(source.client.as_ref().map_or("", |client| &client.name)).or_default(),
                usage,
            );
        }
        let mut clients = Vec::from_iter(sums.into_iter().map(|(name, usage)| (name.into(), usage)));
        clients.sort_by_key(|(_, usage)| Reverse(usage.cost));
        let tracked = self.client_count() + lock(&self.sessions).len();
        let writes_waiting = self.writes.waiting();
        let excesses = lock(&self.excesses);
        LoadSummary {
            clients,
            window,
            sharing_writes: self.is_sharing(Resource::Writes),
            sharing_reads: self.is_sharing(Resource::HeavyReads),
            writes_waiting,
            shed: self.shed.load(Relaxed),
            refused: excesses.refused,
            over_limit: excesses.reported,
            tracked,
        }
    }

    /// Ends a call or a connection, and returns its client's name. `None` if it is not running.
    pub fn terminate(&self, request: &TerminateRequest) -> Option<Arc<str>> {
        let session = lock(&self.sessions).get(&request.connection_id).and_then(Weak::upgrade)?;
        if request.call_id == 0 {
            session.terminated.open();
        } else {
            let state = lock(&session.state);
            let call =
                state.running.iter().flatten().find(|(call, _)| call.id() == request.call_id)?.0.clone();
            drop(state);
            call.terminate();
        }
        Some(session.client.short_name.name.clone())
    }
}

struct Listed {
    id: u64,
    started_at: Moment,
    source: Source,
    usage: Usage,
}

/// Keeps the most expensive calls, and the oldest of the rest. Streams come last there: they are old by nature,
/// and would hide a slow request.
fn keep_notable(calls: &mut Vec<Listed>, count: usize) {
    calls.sort_by_key(|call| Reverse(weight(&call.usage)));
    if let Some(rest) = calls.get_mut(count / 2..) {
        rest.sort_by_key(|call| (matches!(call.source.method, "Watch" | "LeaseKeepAlive"), call.started_at));
    }
    calls.truncate(count);
}
