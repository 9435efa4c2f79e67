//! Four rules for leases. [`lease::Leases`] implements the first and the third.
//!
//! **`lease-promise`**: a lease does not expire early. Expiry follows the leader's clock, and any member may be the
//! leader by then. So an expiry is early if the TTL, counted from the client's request, has elapsed on no member's
//! clock.
//!
//! **`lease-late`**: a lease that no client renews expires. It is due one TTL plus one election timeout, on the slowest
//! clock (5 % slow), after the latest of these events:
//! - the last renewal that may have been granted;
//! - the leader's election, since a new leader restarts each lease from its full TTL or its last checkpoint;
//! - the lease's appearance in the leader's state, since a leader with a slow disk applies a grant late.
//!
//! A leadership transfer adds a request timeout, because the leader may have to propose the revocation again. A leader
//! that limits its uncommitted entries may refuse the revocation, and retries every 500 ms until it can commit. That
//! adds 500 ms, and the two writes below must then be 500 ms apart.
//!
//! Once a lease is due, two checks apply. If a clock may freeze, only the second does.
//! - Under one leader, a write is logged after the revocation or in the same turn. A second write, sent after the first
//!   was acknowledged, is certainly logged after it. A leader that has acknowledged both must not have the lease.
//! - After all faults have healed, no member may have the lease one second later.
//!
//! **`lease-truth`**: a renewal fails if any member had shown the lease to be gone before the client sent it.
//!
//! **`lease-keys`**: in every published state, the keys attached to a lease are exactly the keys that carry its ID, and
//! no key carries the ID of a nonexistent lease.
use crate::world::{
    client::{
        events::{Answer, Call, ClientEvent, ClientObserver, Finding},
        operations::LONG_TTL,
    },
    cluster::Cluster,
};
use detcd_core::{KeyRange, Moment, Span, StateUpdate};
use detcd_jepsen_like::{
    check::lease::{self, Early},
    history::{Outcome, Request, Response},
};
use detcd_proto::etcdserverpb::LeaseTimeToLiveResponse;
use detcd_runtime_sim::Slot;
use detcd_testkit::shared::Shared;
use std::collections::{BTreeMap, BTreeSet};

/// An upper bound on the world time that passes per 1,000 units of the slowest clock.
const SLOWEST_PERMILLE: u64 = 1_060;
/// The time that a revocation may take after everything has healed.
const REVOCATION_NS: u64 = 1_000_000_000;

/// The pause before a leader proposes a refused revocation again.
const REVOCATION_RETRY: Span = Span::millis(500);

#[derive(Clone, Default)]
pub struct Leases(Shared<Inner>);

#[derive(Default)]
struct Inner {
    /// Promised TTLs, on the members' clocks, and the world times at which leases vanished. Both are in nanoseconds.
    promises: lease::Leases,
    /// The leases that each member shows in its current life.
    shown: BTreeMap<Slot, (u64, BTreeSet<i64>)>,
    shown_since: BTreeMap<(Slot, i64), u64>,
    /// The life and applied index of each member's last state that was checked for `lease-promise` and `lease-keys`.
    last_checked: BTreeMap<Slot, (u64, u64)>,
    /// For each requested lease ID, whether it was used before. `reused_leases` checks the TTLs of reused IDs.
    is_reused: BTreeMap<i64, bool>,
    /// For each lease, the latest time at which a grant or a renewal may have been applied.
    renewed: BTreeMap<i64, u64>,
    /// Grants and renewals in flight, per lease.
    open: BTreeMap<i64, u32>,
    leaders: BTreeMap<Slot, Leader>,
    /// For each lease, the first checkpoint seen on a leader, in the newest term that has a checkpoint.
    checkpoints: BTreeMap<i64, Checkpoint>,
    /// A client asked for a leadership transfer: the leader may have dropped its own proposals.
    transferred: bool,
    /// A clock may freeze, so late expiry is checked only after all faults have healed.
    clocks_stop: bool,
    /// A leader may refuse its own proposals.
    refuses: bool,
}

/// A lease's remaining TTL, as seen on a leader. It is valid until the lease may have been renewed, and only in this
/// term: the next leader adds an election timeout, and may checkpoint the longer TTL.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    term: u64,
    remaining: i64,
    /// The arrival and response times of the write after which the checkpoint was seen.
    asked_ns: u64,
    seen_ns: u64,
}

/// The time by which a lease has certainly expired.
#[derive(Clone, Copy, Debug)]
struct Due {
    at_ns: u64,
    /// The checkpoint, if any, that makes the lease due before its full TTL.
    checkpoint: Option<Checkpoint>,
}

impl Due {
    /// Formats the checkpoint's remaining TTL for a violation's message, in parentheses, which fingerprints ignore.
    fn left(self, now_ns: u64) -> String {
        self.checkpoint.map_or(String::new(), |Checkpoint { remaining, seen_ns, .. }| {
            format!(" ({remaining} s was left {} ms ago)", now_ns.saturating_sub(seen_ns) / 1_000_000)
        })
    }
}

/// A member that has answered a write as the leader of its term.
struct Leader {
    life: u64,
    term: u64,
    since_ns: u64,
    /// The arrival and response time of each write.
    writes: Vec<(u64, u64)>,
}

/// A request that a member has answered.
#[derive(Clone, Copy, Debug)]
pub struct Answered {
    pub member: Slot,
    pub life: u64,
    /// When the request reached the member, in simulated nanoseconds.
    pub asked_ns: u64,
    pub now_ns: u64,
    /// The request was a write that succeeded, and the member has led since it arrived.
    pub led_write: bool,
    pub election: Span,
}

impl Leases {
    /// A checker for a client that does not see other clients' renewals, and so cannot tell that an expiry is late.
    pub fn without_renewals() -> Leases {
        Leases(Shared::new(Inner { clocks_stop: true, ..Inner::default() }))
    }

    /// Relaxes `lease-late` for plans with leadership transfers, frozen clocks or refused revocations. A revocation is
    /// refused if the leader limits its uncommitted entries, or if authentication is enabled after it was proposed.
    pub fn expect(&self, transfers: bool, clocks_stop: bool, refuses: bool) {
        self.0.with(|inner| {
            inner.transferred |= transfers;
            inner.clocks_stop |= clocks_stop;
            inner.refuses |= refuses;
        });
    }

    /// Records that a client was promised `ttl` seconds. `asked` has the members' clocks when it sent the request.
    pub fn promise(&self, lease: i64, asked: Vec<Moment>, ttl: i64) {
        let ttl = Span::secs(u64::try_from(ttl).unwrap_or(0));
        self.0.with(|inner| inner.promises.promise(lease, nanoseconds(&asked), ttl.as_nanos()));
    }

    /// The number of promises, and of leases whose end was seen.
    pub fn checked(&self) -> (u64, u64) {
        self.0.with(|inner| (inner.promises.promises(), inner.promises.ended() as u64))
    }

    /// A client is about to revoke a lease.
    pub fn revoke(&self, lease: i64) {
        self.0.with(|inner| inner.promises.revoke(lease));
    }

    /// A client is about to ask for a leadership transfer.
    pub fn transfer(&self) {
        self.0.with(|inner| inner.transferred = true);
    }

    /// A client is about to ask for a lease, or to renew it.
    pub fn extension_sent(&self, lease: i64) {
        self.0.with(|inner| *inner.open.entry(lease).or_default() += 1);
    }

    /// The client has stopped waiting for a grant or a renewal, which can still be applied until `until_ns`.
    pub fn extension_ended(&self, lease: i64, until_ns: u64) {
        self.0.with(|inner| {
            if let Some(open) = inner.open.get_mut(&lease) {
                *open = open.saturating_sub(1);
            }
            let renewed = inner.renewed.entry(lease).or_default();
            *renewed = (*renewed).max(until_ns);
        });
    }

    /// Checks a "not found" response for a lease that existed before the request. Returns a violation if the TTL has
    /// elapsed on none of the members' `clocks`.
    fn denied(&self, lease: i64, clocks: &[Moment]) -> Option<String> {
        let Early { passed, ttl } = self.0.with(|inner| inner.promises.early(lease, &nanoseconds(clocks)))?;
        Some(format!(
            "somebody was told that lease {lease} is gone, and by no clock have more than {} of its {} ms passed",
            Span(passed).as_millis(),
            Span(ttl).as_millis()
        ))
    }

    /// Checks a response that reports a live lease. Returns a violation if the lease was gone before `asked_ns`.
    pub fn renewed(&self, lease: i64, asked_ns: u64) -> Option<String> {
        let before = self.0.with(|inner| {
            inner.promises.gone_before(lease, asked_ns).filter(|_| inner.is_reused.get(&lease) != Some(&true))
        })? / 1_000_000;
        Some(format!(
            "lease {lease} was gone for {before} ms when somebody asked for it, and was told that it lives"
        ))
    }

    /// Checks the response to a TimeToLive request sent at `asked_ns`. Returns the violation, if any.
    fn wrong_ttl(
        &self,
        lease: i64,
        asked_ns: u64,
        response: &LeaseTimeToLiveResponse,
        cluster: &Cluster,
    ) -> Option<String> {
        let LeaseTimeToLiveResponse { ttl, granted_ttl, .. } = *response;
        if ttl > 0 {
            self.renewed(lease, asked_ns).or_else(|| {
                // A new leader extends leases by an election timeout.
                let most = granted_ttl + cluster.settings().election.as_millis().div_ceil(1_000) as i64;
                (ttl > most).then(|| format!("lease {lease} of {granted_ttl} s has {ttl} s left"))
            })
        } else if granted_ttl == 0 {
            // Check only "not found": a stale leader may report an existing lease as expired after another leader
            // renewed it.
            self.denied(lease, &cluster.clocks())
        } else {
            None
        }
    }

    /// Checks a member's state at the time of a response. Returns the violated rule and a description.
    pub fn check_state(
        &self,
        update: &StateUpdate,
        answered: Answered,
        clocks: impl Fn() -> Vec<Moment>,
    ) -> Option<Finding> {
        // One state of a member is checked once, however many responses it gives.
        let state = (answered.life, update.raft_status.applied);
        let is_known = self.0.with(|inner| inner.last_checked.get(&answered.member) == Some(&state));
        let early = || self.0.with(|inner| inner.early(update, answered, clocks));
        let early = if is_known { None } else { early().map(|text| ("lease-promise", text)) };
        let late = || self.0.with(|inner| inner.late(update, answered)).map(|text| ("lease-late", text));
        let keys = || {
            if is_known {
                return None;
            }
            self.0.with(|inner| inner.last_checked.insert(answered.member, state));
            key_mismatch(update).map(|text| ("lease-keys", format!("at m{}: {text}", answered.member + 1)))
        };
        early.or_else(late).or_else(keys)
    }

    /// Finds a lease that a member shows although the leader, which has led since `led_ns`, had time to revoke it.
    pub fn overdue(&self, update: &StateUpdate, led_ns: u64, now_ns: u64, election: Span) -> Option<String> {
        let term = update.raft_status.term;
        update.view.leases.iter().find_map(|(&lease, granted)| {
            let due = self.0.with(|inner| inner.due(lease, granted.ttl, (led_ns, term), now_ns, election));
            let late_ns = now_ns.checked_sub(due.at_ns + REVOCATION_NS)?;
            let (ttl, late) = (granted.ttl, late_ns / 1_000_000);
            let left = due.left(now_ns);
            Some(format!("still shows lease {lease} of {ttl} s{left}, {late} ms after it had to be gone"))
        })
    }
}

impl ClientObserver for Leases {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        let election = cluster.settings().election;
        match event {
            ClientEvent::Sending(call) => {
                if let Call::Request(request) = call
                    && let Request::LeaseRevoke { id } = **request
                {
                    self.revoke(id);
                }
                if let Call::Request(request) = call
                    && let Request::LeaseGrant { id, .. } = **request
                {
                    self.0.lock().grant_sent(id);
                }
                self.extension_sent(extended_by(call)?);
            }
            ClientEvent::Answering(&Answer { member, life, arrived_ns, state, led_write, .. }) => {
                let now_ns = cluster.handle().now();
                let answered = Answered { member, life, asked_ns: arrived_ns, now_ns, led_write, election };
                return self.check_state(state, answered, || cluster.clocks());
            }
            ClientEvent::Ended { call, sent_ns, clocks, outcome } => {
                let (lease, now_ns) = (extended_by(call)?, cluster.handle().now());
                let is_unknown = matches!(outcome, Outcome::Unknown(_));
                self.extension_ended(
                    lease,
                    if is_unknown { latest_apply_ns(now_ns, election) } else { now_ns },
                );
                let &Outcome::Ok(Response::LeaseGrant { id, ttl, .. }) = outcome else { return None };
                self.promise(id, clocks.to_vec(), ttl);
                if matches!(call, Call::KeepAlive(_)) {
                    return Some(("lease-truth", self.renewed(lease, sent_ns)?));
                }
            }
            ClientEvent::TimeToLive { lease, sent_ns, response } => {
                return Some(("lease-truth", self.wrong_ttl(lease, sent_ns, response, cluster)?));
            }
            ClientEvent::TransferringLeadership => self.transfer(),
            _ => {}
        }
        None
    }
}

/// The lease that a call grants or renews.
fn extended_by(call: &Call) -> Option<i64> {
    match call {
        Call::Request(request) => match **request {
            Request::LeaseGrant { id, .. } => Some(id),
            _ => None,
        },
        Call::KeepAlive(lease) => Some(*lease),
    }
}

fn nanoseconds(clocks: &[Moment]) -> Vec<u64> {
    clocks.iter().map(|clock| clock.0).collect()
}

impl Inner {
    fn grant_sent(&mut self, lease: i64) {
        let was_shown = self.shown.keys().any(|member| self.shown_since.contains_key(&(*member, lease)));
        if *self.is_reused.entry(lease).and_modify(|is_reused| *is_reused = true).or_insert(was_shown) {
            self.promises.revoke(lease);
        }
    }

    /// Finds a lease that has vanished since the member's previous state, although its TTL has not elapsed.
    fn early(
        &mut self,
        update: &StateUpdate,
        answered: Answered,
        clocks: impl Fn() -> Vec<Moment>,
    ) -> Option<String> {
        let Answered { member, life, now_ns, .. } = answered;
        let shows = || update.view.leases.iter().map(|(&lease, _)| lease);
        if self
            .shown
            .get(&member)
            .is_some_and(|(known, before)| *known == life && shows().eq(before.iter().copied()))
        {
            return None;
        }
        let shows: BTreeSet<i64> = shows().collect();
        let before = self.shown.insert(member, (life, shows.clone()));
        let before = before.filter(|(known, _)| *known == life).map(|(_, before)| before);
        for &lease in
            shows.iter().filter(|lease| before.as_ref().is_none_or(|before| !before.contains(lease)))
        {
            self.shown_since.insert((member, lease), now_ns);
        }
        let before = before?;
        let mut early = None;
        for &lease in before.difference(&shows) {
            self.promises.end(lease, now_ns);
            if let Some(Early { passed, ttl }) = self.promises.early(lease, &nanoseconds(&clocks())) {
                early = Some(format!(
                    "lease {lease} is gone from m{}, and by no clock have more than {} of its {} ms passed",
                    member + 1,
                    Span(passed).as_millis(),
                    Span(ttl).as_millis()
                ));
            }
        }
        early
    }

    /// Finds a lease that the leader should have revoked by now.
    fn late(&mut self, update: &StateUpdate, answered: Answered) -> Option<String> {
        let Answered { member, life, asked_ns, now_ns, led_write, election } = answered;
        if !led_write || self.clocks_stop {
            return None;
        }
        let term = update.raft_status.term;
        let new = || Leader { life, term, since_ns: now_ns, writes: Vec::new() };
        let leader = self.leaders.entry(member).or_insert_with(new);
        if (leader.life, leader.term) != (life, term) {
            *leader = new();
        }
        // The leader may have refused the revocation until it could commit the first write.
        let pause_ns = if self.refuses { world_ns_max(REVOCATION_RETRY) } else { 0 };
        let led_ns = leader.since_ns;
        let before = leader.writes.iter().filter(|write| write.1 + pause_ns <= asked_ns);
        let settled = before.map(|write| write.0).max();
        leader.writes.push((asked_ns, now_ns));
        for (&lease, granted) in update.view.leases.iter().filter(|(_, granted)| granted.remaining_ttl > 0) {
            if self.checkpoint(lease, term, self.renewed_ns(lease, now_ns)).is_none() {
                let remaining = granted.remaining_ttl;
                self.checkpoints.insert(lease, Checkpoint { term, remaining, asked_ns, seen_ns: now_ns });
            }
        }
        let settled = settled?;
        for (&lease, granted) in update.view.leases.iter() {
            let counted_ns =
                self.shown_since.get(&(member, lease)).map_or(led_ns, |&since| led_ns.max(since));
            let due = self.due(lease, granted.ttl, (counted_ns, term), now_ns, election);
            if due.at_ns < settled {
                return Some(format!(
                    "m{} leads since {} ms ago, and still shows lease {lease} of {} s{}, {} ms after it ran out",
                    member + 1,
                    (now_ns - led_ns) / 1_000_000,
                    granted.ttl,
                    due.left(now_ns),
                    (now_ns - due.at_ns) / 1_000_000
                ));
            }
        }
        None
    }

    /// The time by which a lease of `ttl` seconds has certainly expired, under a leader elected no later than `led_ns`.
    fn due(&self, lease: i64, ttl: i64, (led_ns, term): (u64, u64), now_ns: u64, election: Span) -> Due {
        let renewed = self.renewed_ns(lease, now_ns);
        let after = |since: u64, secs: i64| {
            let mut span = Span::secs(u64::try_from(secs).unwrap_or(0)) + election;
            if self.transferred {
                span = span + request_timeout(election);
            }
            if self.refuses {
                span = span + REVOCATION_RETRY;
            }
            led_ns.max(since).saturating_add(world_ns_max(span))
        };
        let whole = Due { at_ns: after(renewed, ttl), checkpoint: None };
        let checkpoint = self.checkpoint(lease, term, renewed);
        let rest = checkpoint.map(|noted| Due { at_ns: after(noted.seen_ns, noted.remaining), checkpoint });
        rest.filter(|rest| rest.at_ns < whole.at_ns).unwrap_or(whole)
    }

    /// The latest time at which a grant or a renewal of `lease` may have been applied.
    fn renewed_ns(&self, lease: i64, now_ns: u64) -> u64 {
        match self.open.get(&lease) {
            Some(&open) if open > 0 => now_ns,
            _ => self.renewed.get(&lease).copied().unwrap_or(0),
        }
    }

    /// This term's checkpoint, unless the lease can have been renewed since.
    fn checkpoint(&self, lease: i64, term: u64, renewed_ns: u64) -> Option<Checkpoint> {
        let checkpoint = self.checkpoints.get(&lease).copied();
        checkpoint.filter(|checkpoint| checkpoint.term == term && renewed_ns <= checkpoint.asked_ns)
    }
}

/// The time after which a member times out a request, on its own clock.
fn request_timeout(election: Span) -> Span {
    Span::secs(5) + election.times(2)
}

fn world_ns_max(span: Span) -> u64 {
    (span.as_nanos() / 1_000).saturating_mul(SLOWEST_PERMILLE)
}

/// The latest time at which an unanswered renewal can be applied: a follower forwards it for up to a request timeout,
/// and the leader may hold it for as long again.
fn latest_apply_ns(now_ns: u64, election: Span) -> u64 {
    now_ns.saturating_add(world_ns_max(request_timeout(election).times(2)))
}

/// Finds a mismatch between a key's lease ID and the keys attached to that lease.
fn key_mismatch(update: &StateUpdate) -> Option<String> {
    let (table, keyspace) = (&update.view.leases, &update.view.keyspace);
    for record in keyspace.range(&KeyRange::all(), 0).filter(|record| record.lease() != 0) {
        let (id, key) = (record.lease(), record.key());
        let Some(lease) = table.get(id) else {
            return Some(format!("{} carries lease {id}, which is gone", key.escape_ascii()));
        };
        if !lease.keys().any(|attached| attached == key) {
            return Some(format!("{} carries lease {id} and does not hang on it", key.escape_ascii()));
        }
    }
    let mut attached = table.iter().flat_map(|(&id, lease)| lease.keys().map(move |key| (id, key)));
    let carries = |id: i64, key: &[u8]| keyspace.current(key).is_some_and(|record| record.lease() == id);
    let (id, key) = attached.find(|&(id, key)| !carries(id, key))?;
    Some(format!("{} hangs on lease {id} and does not carry it", key.escape_ascii()))
}

/// After all faults have healed, waits for the leases to expire on every member, and reports an overdue lease. A member
/// may lag for `snapshot_ns` while it receives a snapshot.
pub async fn await_expiry(cluster: &Cluster, leases: &Leases, snapshot_ns: u64) -> Option<String> {
    let (handle, election) = (cluster.handle(), cluster.settings().election);
    let (mut terms, mut led_ns, mut late_ns) = (Vec::new(), handle.now(), None);
    while !cluster.has_violation() {
        let updates: Vec<_> = cluster.updates().collect();
        let now_ns = handle.now();
        let raft_status: Vec<_> = updates
            .iter()
            .map(|(slot, update)| (*slot, update.raft_status.leader, update.raft_status.term))
            .collect();
        if raft_status != terms {
            (terms, led_ns) = (raft_status, now_ns);
        }
        let late = updates.iter().find_map(|(slot, update)| {
            let text = leases.overdue(update, led_ns, now_ns, election)?;
            Some(format!("m{} {text}", slot + 1))
        });
        match late {
            Some(text) if now_ns >= *late_ns.get_or_insert(now_ns) + snapshot_ns => return Some(text),
            Some(_) => {}
            None => late_ns = None,
        }
        if updates.iter().all(|(_, update)| update.view.leases.iter().all(|(_, lease)| lease.ttl == LONG_TTL))
        {
            return None;
        }
        handle.sleep(50_000_000).await;
    }
    None
}
