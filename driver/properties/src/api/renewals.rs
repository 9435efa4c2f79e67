//! Keep-alive streams at a follower, whose calls a script serves in place of the leader: late, in part, or not at all.
//!
//! All actions and timers fall on ticks, which are longer than a round trip. So the state after each tick is exact.
use super::rig::{Check, Node, Rig, Shared, ensure, ensure_eq};
use detcd_core::{Config, Span};
use detcd_driver::{CallFailed, PeerCall, PeerResponse};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::{Rng, Sender, oneshot, overrides::PeerResult};
use detcd_testkit::property::Property;
use futures_util::future::select;
use std::{collections::BTreeMap, mem::take, ops::Range, pin::pin, sync::Arc};

pub const PROPERTY: Property = Property {
    name: "renewals",
    rule: "renewals are forwarded once, fairly, within their windows, and as soon as a window has room",
    share: 20,
    expected: &["renewals: a window is full"],
    play: |context| Rig::play(context, 2, play),
};

const TICK: Span = Span::millis(100);
/// The script ends before a peer call times out.
const TICKS: u64 = 36;

/// A stream that renews each of its leases once. The script responds with the lease's ID as its TTL.
#[derive(Clone, Debug, Default)]
struct Client {
    leases: Range<i64>,
    sends_at: u64,
    closes_at: u64,
    /// The tick at which the receiving half is dropped.
    leaves_at: u64,
    sent: usize,
    is_sender_done: bool,
    ttls: Vec<i64>,
    has_ended: bool,
}

/// The state of a renewal that is not in its stream's queue.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Renewal {
    InFlight,
    /// A batch returned no result for it.
    Slow,
    Done,
}

struct Call {
    leases: Vec<i64>,
    respond: Sender<PeerResult>,
    /// The tick of its arrival, if it counts as a batch.
    batched_at: Option<u64>,
}

#[derive(Default)]
struct Leader {
    is_etcd: bool,
    calls: Vec<Call>,
    renewals: BTreeMap<i64, Renewal>,
    /// From the tick of a failure to the tick of the retry.
    backoff: Range<u64>,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = rig.config(2);
    let limits = &mut config.limits;
    (limits.leases.renewals_in_flight, limits.leases.renewals_forwarded) =
        (8 + rng.index(20), 8 + rng.index(3));
    (limits.leases.renewal_batches, limits.leases.renewal_calls) = (1 + rng.index(3), 4 + rng.index(8));
    limits.leases.forward_retry = TICK.times(rng.between(1, 4));
    let mut leader = Leader { is_etcd: rng.permille(300), ..Leader::default() };
    let arrivals = hold_calls(rig, leader.is_etcd);
    let [leading, follower] = rig.boot_all(&config).await?;
    let (origin, response_permille) = (rig.handle.now(), *rng.pick(&[60, 200, 500]));
    let clients = Vec::from_iter((0..rng.between(2, 6) as i64).map(|number| {
        // The first batch tells the follower whether the leader supports batches.
        let (sends_at, count) = if number == 0 { (0, 2) } else { (rng.between(1, 15), rng.between(1, 50)) };
        let (closes_at, leaves_at) = (rng.below(TICKS), sends_at + rng.between(1, 2 * TICKS));
        let leases = 100 * number + 1..100 * number + 1 + count as i64;
        Client { leases, sends_at, closes_at, leaves_at, ..Client::default() }.spawn(rig, &follower)
    }));
    let mut queued = Vec::<usize>::new();
    for tick in 0..TICKS {
        leader.respond(&config, tick, response_permille, rng);
        rig.handle.sleep_until(origin + TICK.times(tick + 1).0 - 1_000).await;
        let clients = Vec::from_iter(clients.iter().map(|client| client.lock().clone()));
        let shares = leader.accept(&config, tick, take(&mut *arrivals.lock()), &clients)?;
        let most = shares.iter().copied().max().unwrap_or(0);
        let is_fair = shares.iter().zip(queued).all(|(&share, queued)| share >= queued || share + 1 >= most);
        ensure(format_args!("streams take turns: {shares:?}"), is_fair)?;
        leader.check_windows(rig, &config, tick, &clients)?;
        clients.iter().try_for_each(|client| leader.check_client(&config, tick, client))?;
        queued = clients.iter().map(|client| leader.count(client, tick + 1, None)).collect();
        rig.handle.sleep(1_000).await;
    }
    leading.transfer_leadership(None).await?;
    rig.sleep_ms(1_500).await;
    clients.iter().map(|client| client.lock()).filter(|it| it.leaves_at > TICKS + 25).try_for_each(|client| {
        ensure_eq("the responses after a leader change", client.ttls.len(), client.leases.clone().count())
    })
}

fn hold_calls(rig: &Rig, is_etcd: bool) -> Arc<Shared<Vec<Call>>> {
    let arrivals = Arc::<Shared<Vec<Call>>>::default();
    rig.intercept(
        (arrivals.clone(), rig.handle.clone()),
        move |(arrivals, handle), _, call, served| async move {
            let leases = match call {
                PeerCall::Renew(_) if is_etcd => return Err(CallFailed::NotFound),
                PeerCall::Renew(leases) => leases,
                PeerCall::KeepAlive(request) => vec![request.id],
                _ => return served.await,
            };
            let (respond, mut response) = oneshot();
            arrivals.lock().push(Call { leases, respond, batched_at: None });
            let deadline = handle.now() + TICK.times(2 * TICKS).0;
            response.until(&handle, deadline).await.unwrap_or(Err(CallFailed::TimedOut))
        },
    );
    arrivals
}

impl Client {
    /// Each half has a separate task, so that a lost wake-up shows.
    fn spawn(self, rig: &Rig, node: &Node) -> Arc<Shared<Client>> {
        let [start, close, leave] = [self.sends_at, self.closes_at, self.leaves_at]
            .map(|tick| rig.handle.sleep_until(rig.handle.now() + TICK.times(tick).0));
        let ((mut requests, mut replies), leases) = (node.keep_alive_stream(), self.leases.clone());
        let client = Arc::<Shared<Client>>::default();
        *client.lock() = self;
        let (sender, receiver) = (client.clone(), client.clone());
        rig.handle.spawn_on(rig.slot(node), "sender", async move {
            start.await;
            for id in leases {
                let is_sent = requests.send(pb::LeaseKeepAliveRequest { id }).await;
                sender.lock().sent += usize::from(is_sent);
            }
            sender.lock().is_sender_done = true;
            close.await;
        });
        rig.handle.spawn_on(rig.slot(node), "receiver", async move {
            let receive = async {
                while let Some(Ok(response)) = replies.next().await {
                    receiver.lock().ttls.push(response.ttl);
                }
                receiver.lock().has_ended = true;
            };
            select(pin!(leave), pin!(receive)).await;
        });
        client
    }
}

impl Leader {
    /// The number of a client's renewals in this state, unless the client has left.
    fn count(&self, client: &Client, tick: u64, state: Option<Renewal>) -> usize {
        let sent = client.leases.clone().take(client.sent);
        sent.filter(|id| tick < client.leaves_at && self.renewals.get(id).copied() == state).count()
    }

    fn respond(&mut self, config: &Config, tick: u64, permille: u64, rng: &mut Rng) {
        let calls = Vec::from_iter(self.calls.extract_if(.., |_| rng.permille(permille)));
        for Call { leases, respond, .. } in calls {
            // In the tick of a retry, a failure could arrive before or after the retry.
            if tick != self.backoff.end && rng.permille(120) {
                if tick > self.backoff.end {
                    self.backoff =
                        tick..tick + config.limits.leases.forward_retry.as_millis() / TICK.as_millis();
                }
                self.renewals.retain(|id, _| !leases.contains(id));
                let malformed = PeerResponse::Renewed(vec![Some(0)]);
                respond.send(if rng.coin() { Err(CallFailed::Refused) } else { Ok(malformed) });
                continue;
            }
            let slow_permille = if leases.len() > 1 { *rng.pick(&[0, 200, 900]) } else { 0 };
            let ttls = Vec::from_iter(leases.iter().map(|&id| (!rng.permille(slow_permille)).then_some(id)));
            let states = ttls.iter().map(|ttl| ttl.map_or(Renewal::Slow, |_| Renewal::Done));
            self.renewals.extend(leases.iter().copied().zip(states));
            respond.send(Ok(match leases[..] {
                [id] => PeerResponse::KeepAlive(pb::LeaseKeepAliveResponse { header: None, id, ttl: id }),
                _ => PeerResponse::Renewed(ttls),
            }));
        }
    }

    /// Returns how many renewals the calls took from the queue of each client.
    fn accept(
        &mut self,
        config: &Config,
        tick: u64,
        calls: Vec<Call>,
        clients: &[Client],
    ) -> Check<Vec<usize>> {
        let mut shares = vec![0; clients.len()];
        for mut call in calls {
            ensure("a backoff has no calls", tick == self.backoff.start || tick >= self.backoff.end)?;
            let len = call.leases.len();
            ensure(
                "a batch is within its limit",
                (1..=config.limits.leases.renewals_forwarded).contains(&len),
            )?;
            for &id in &call.leases {
                let owner = clients.iter().position(|it| it.leases.contains(&id) && tick <= it.leaves_at);
                let owner = owner.ok_or("an abandoned renewal is forwarded")?;
                if let Some(state) = self.renewals.insert(id, Renewal::InFlight) {
                    ensure_eq("a repeated renewal and its batch size", (state, len), (Renewal::Slow, 1))?;
                } else {
                    shares[owner] += 1;
                    call.batched_at = (!self.is_etcd).then_some(tick);
                }
            }
            self.calls.push(call);
        }
        Ok(shares)
    }

    /// A batch leaves its window after a heartbeat interval.
    fn check_windows(&self, rig: &Rig, config: &Config, tick: u64, clients: &[Client]) -> Check {
        let waits = |state| clients.iter().any(|client| self.count(client, tick, state) > 0);
        let batched_at = || self.calls.iter().map(|call| call.batched_at);
        let batches = batched_at().flatten().filter(|at| TICK.times(tick - at) < config.heartbeat_interval);
        let (singles, limits) = (batched_at().filter(Option::is_none).count(), &config.limits);
        for (kind, used, size, has_backlog) in [
            ("batches", batches.count(), limits.leases.renewal_batches, !self.is_etcd && waits(None)),
            ("calls", singles, limits.leases.renewal_calls, waits((!self.is_etcd).then_some(Renewal::Slow))),
        ] {
            ensure(format_args!("at most {size} {kind} are in flight, not {used}"), used <= size)?;
            if has_backlog && tick >= self.backoff.end {
                ensure_eq(format_args!("{kind} in flight while renewals wait"), used, size)?;
                rig.count("renewals: a window is full");
            }
        }
        Ok(())
    }

    fn check_client(&self, config: &Config, tick: u64, client: &Client) -> Check {
        if tick >= client.leaves_at {
            return ensure("a sender does not wait for a dropped receiver", client.is_sender_done);
        }
        let done = client.leases.clone().take_while(|id| self.renewals.get(id) == Some(&Renewal::Done));
        ensure_eq("the TTLs of a stream", &client.ttls, &done.collect())?;
        let (count, received) = (client.leases.clone().count(), client.ttls.len());
        let room = if tick < client.sends_at { 0 } else { config.limits.leases.renewals_in_flight };
        ensure_eq("the accepted renewals", client.sent, count.min(received + room))?;
        ensure_eq("the end of a stream", client.has_ended, received == count && tick >= client.closes_at)
    }
}
