//! A semaphore whose waiters are served fairly by client and cost. With a single key it is FIFO.
use crate::sync::lock;
use detcd_core::fair_order::{FairOrder, ShareKey};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

// Not in `Limits` (2 constants): relative to a setting or a measurement.
/// The claims that go first share a lane at this low price. They are not free, or they could starve all other claims.
const URGENT_COST_MAX: u64 = 4;
/// A huge claim does not wait for thousands of cheaper claims.
const ORDER_COST_MAX: u64 = 5_000;

#[derive(Clone)]
pub struct FairQueue(Arc<Mutex<QueueState>>);

#[derive(Default)]
struct QueueState {
    /// Any cost is granted while `used` is below this, so no claim is too large.
    capacity: u64,
    used: u64,
    /// Claims of earlier epochs do not count in `used`.
    epoch: u64,
    order: FairOrder,
    /// By ID, and so by age.
    waiters: BTreeMap<u64, Waiter>,
    /// Claims that left the queue and were not polled since.
    decided: BTreeMap<u64, ClaimState>,
    last_id: u64,
    /// The number of urgent waiters of each client that has some.
    urgent_waiters: BTreeMap<u64, usize>,
    ticks: u64,
    has_granted_in_tick: bool,
}

struct Waiter {
    bid: Bid,
    /// The key in `order`.
    lane: ShareKey,
    since_tick: u64,
    waker: Waker,
}

#[derive(Clone, Copy, Debug)]
pub struct Bid {
    pub key: ShareKey,
    pub cost: u64,
    /// Goes before all other claims, unless an urgent claim of its client is waiting: a flood of deletes gets only its share.
    pub is_urgent: bool,
    /// From a light client: may use as much capacity again, and as many places in the queue again.
    pub is_light: bool,
}

impl Bid {
    pub fn one_slot(key: ShareKey) -> Bid {
        Bid { key, cost: 1, is_urgent: false, is_light: false }
    }
}

#[derive(Clone, Copy)]
enum ClaimState {
    Waiting { id: u64 },
    Granted { epoch: u64 },
    Shed,
}

/// Capacity, or a place in the queue for it. Released on drop.
pub struct Claim {
    queue: FairQueue,
    cost: u64,
    state: ClaimState,
}

impl FairQueue {
    pub fn new(capacity: u64) -> FairQueue {
        FairQueue(Arc::new(Mutex::new(QueueState { capacity, ..QueueState::default() })))
    }

    /// Takes capacity or joins the queue. Returns `None` if `waiting_max` claims are already queued.
    pub fn claim(&self, bid: Bid, waiting_max: usize) -> Option<Claim> {
        let mut queue = lock(&self.0);
        let allowance = 1 + u8::from(bid.is_light);
        let state = if queue.used < queue.capacity.saturating_mul(allowance.into()) {
            queue.grant(bid.cost)
        } else if queue.waiters.len() < waiting_max.saturating_mul(allowance.into()) {
            queue.last_id += 1;
            let (id, since_tick) = (queue.last_id, queue.ticks);
            let goes_first = bid.is_urgent && !queue.urgent_waiters.contains_key(&bid.key.client);
            if bid.is_urgent {
                *queue.urgent_waiters.entry(bid.key.client).or_default() += 1;
            }
            let (lane, cost) = if goes_first {
                (ShareKey::default(), bid.cost.min(URGENT_COST_MAX))
            } else {
                (bid.key, bid.cost.min(ORDER_COST_MAX))
            };
            queue.order.push(lane, id, cost);
            queue.waiters.insert(id, Waiter { bid, lane, since_tick, waker: Waker::noop().clone() });
            ClaimState::Waiting { id }
        } else {
            return None;
        };
        Some(Claim { queue: self.clone(), cost: bid.cost, state })
    }

    pub fn waiting(&self) -> usize {
        lock(&self.0).waiters.len()
    }

    /// The cost of the holders, plus the number of other claims.
    pub fn in_use(&self) -> u64 {
        let queue = lock(&self.0);
        queue.used + (queue.waiters.len() + queue.decided.len() + queue.urgent_waiters.len()) as u64
    }

    pub fn set_capacity(&self, capacity: u64) {
        let mut queue = lock(&self.0);
        queue.capacity = capacity;
        grant_and_wake(queue, Vec::new());
    }

    /// Stops counting the present holders.
    pub fn write_off_holders(&self) {
        let mut queue = lock(&self.0);
        queue.write_off_holders();
        grant_and_wake(queue, Vec::new());
    }

    /// Sheds the claims that have waited for more than `ticks_max` ticks. If the queue stood still for the whole tick,
    /// its holders stop counting, given `may_write_off`: a lost proposal holds its claim until it times out.
    pub fn tick(&self, ticks_max: u64, may_write_off: bool) {
        let mut guard = lock(&self.0);
        let queue = &mut *guard;
        queue.ticks += 1;
        let is_late = |(_, waiter): &(&u64, &Waiter)| queue.ticks - waiter.since_tick > ticks_max;
        let late = queue.waiters.iter().take_while(is_late);
        let mut wakers = Vec::new();
        // Not simulated: a claim that waits for more than `ticks_max` ticks and is shed.
        for id in late.map(|(id, _)| *id).collect::<Vec<_>>() {
            wakers.extend(queue.dequeue(id));
            queue.decided.insert(id, ClaimState::Shed);
        }
        if !std::mem::take(&mut queue.has_granted_in_tick) && !queue.waiters.is_empty() && may_write_off {
            queue.write_off_holders();
        }
        grant_and_wake(guard, wakers);
    }
}

impl QueueState {
    fn write_off_holders(&mut self) {
        (self.used, self.epoch) = (0, self.epoch + 1);
    }

    fn grant(&mut self, cost: u64) -> ClaimState {
        (self.used, self.has_granted_in_tick) = (self.used + cost, true);
        ClaimState::Granted { epoch: self.epoch }
    }

    fn remove_waiter(&mut self, id: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        let client = waiter.bid.key.client;
        if waiter.bid.is_urgent
            && let Some(count @ 2..) = self.urgent_waiters.remove(&client)
        {
            self.urgent_waiters.insert(client, count - 1);
        }
        Some(waiter)
    }

    fn dequeue(&mut self, id: u64) -> Option<Waker> {
        let Waiter { lane, waker, .. } = self.remove_waiter(id)?;
        self.order.remove(lane, id);
        Some(waker)
    }
}

/// Wakers are used and dropped only outside the lock: a waker may own the last reference to a task with a claim, whose
/// drop takes the lock.
fn grant_and_wake(mut queue: MutexGuard<'_, QueueState>, mut wakers: Vec<Waker>) {
    while queue.used < queue.capacity
        && let Some(id) = queue.order.pop()
    {
        let Waiter { bid, waker, .. } = queue.remove_waiter(id).expect("the order holds only waiters");
        let granted = queue.grant(bid.cost);
        queue.decided.insert(id, granted);
        wakers.push(waker);
    }
    drop(queue);
    wakers.into_iter().for_each(Waker::wake);
}

impl Claim {
    pub fn is_waiting(&self) -> bool {
        matches!(self.state, ClaimState::Waiting { .. })
    }

    /// Ready with false if [`FairQueue::tick`] has shed the claim.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if let ClaimState::Waiting { id } = self.state {
            let mut queue = lock(&self.queue.0);
            if let Some(waiter) = queue.waiters.get_mut(&id) {
                let _previous = std::mem::replace(&mut waiter.waker, cx.waker().clone());
                drop(queue);
                return Poll::Pending;
            }
            self.state = queue.decided.remove(&id).expect("a claim waits until it is decided");
        }
        // Not simulated: a claim that was shed.
        Poll::Ready(matches!(self.state, ClaimState::Granted { .. }))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut queue = lock(&self.queue.0);
        let (state, _waker) = match self.state {
            ClaimState::Waiting { id } => (queue.decided.remove(&id), queue.dequeue(id)),
            decided => (Some(decided), None),
        };
        if matches!(state, Some(ClaimState::Granted { epoch }) if epoch == queue.epoch) {
            queue.used -= self.cost;
        }
        grant_and_wake(queue, Vec::new());
    }
}
