//! Client requests that wait for the core: assigns a ticket to each and delivers the reply.
//!
//! A ticket contains a slot and its generation, so a reply to a dropped request finds no waiter and is discarded.
//!
//! A stopping member first rejects new requests, which guarantees that they had no effect. Requests in flight may have
//! been proposed, so they get their response, or an error that leaves their outcome indeterminate.
use crate::sync::{
    latch::Latch,
    lock,
    mailbox::{Mailbox, PushError},
};
use detcd_core::{ClientError, Input, Moment, Outcome, Reply, Ticket, deferred::DeferredReply};
use std::{
    collections::BTreeSet,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

#[derive(Clone)]
pub struct PendingRequests {
    inbox: Mailbox<Input>,
    slots: Arc<Mutex<Slots>>,
    /// Schedules the core's wake-up; see [`Runtime::wake_after_batch`](crate::Runtime::wake_after_batch).
    schedule_wake: fn(Waker),
}

#[derive(Default)]
struct Slots {
    slots: Vec<Slot>,
    free: Vec<u32>,
    is_closed: bool,
    /// A latch that opens after `close`, once no request is in flight.
    drained: Latch,
}

struct Slot {
    generation: u32,
    state: SlotState,
    timing: Timing,
}

/// Timestamps of a request's passage through the core. Zero for a stage that it did not reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// Start of the turn that dequeued the request.
    pub dequeued_at: Moment,
    /// The turn that produced the request's response.
    pub response_turn: TurnTimes,
}

/// The start and end time of one turn of the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TurnTimes {
    pub started_at: Moment,
    pub ended_at: Moment,
}

pub enum ReplyDelivery {
    /// The reply was stored. Carries the caller's waker, if the caller is already waiting.
    Delivered(Option<Waker>),
    /// The caller dropped the request. Carries the reply's deferred reads, if it has any.
    Abandoned(Option<Box<DeferredReply>>),
}

enum SlotState {
    Free,
    Waiting(Option<Waker>),
    Done(Outcome),
}

impl PendingRequests {
    pub fn new(inbox: Mailbox<Input>, schedule_wake: fn(Waker)) -> PendingRequests {
        PendingRequests { inbox, slots: Arc::default(), schedule_wake }
    }

    /// Sends an input to the core and waits for the reply. Fails immediately if the inbox is full.
    pub async fn request(&self, input: impl FnOnce(Ticket) -> Input) -> Outcome {
        self.request_timed(input).await.0
    }

    /// Like [`PendingRequests::request`], but also returns when the core dequeued the request and responded.
    pub async fn request_timed(&self, input: impl FnOnce(Ticket) -> Input) -> (Outcome, Timing) {
        match self.allocate_slot(false) {
            Some(response) => self.send(response, input).await,
            None => (Err(ClientError::Stopped), Timing::default()),
        }
    }

    /// Like [`PendingRequests::request`], but allowed after `close`, for requests that are part of the shutdown.
    pub async fn request_during_shutdown(&self, input: impl FnOnce(Ticket) -> Input) -> Outcome {
        let response = self.allocate_slot(true).expect("it is given to all");
        self.send(response, input).await.0
    }

    async fn send(&self, response: ResponseFuture, input: impl FnOnce(Ticket) -> Input) -> (Outcome, Timing) {
        let pushed = {
            let input = input(response.ticket);
            let is_proposal = matches!(input, Input::Propose { .. });
            self.inbox.push_deferred(input, is_proposal).map(|waker| waker.map_or((), self.schedule_wake))
        };
        let error = match pushed {
            Ok(()) => return response.await,
            Err(PushError::Full) => ClientError::TooManyRequests,
            // Not simulated: a request that gets a ticket but finds the inbox closed.
            Err(PushError::Closed) => ClientError::Stopped,
        };
        (Err(error), Timing::default())
    }

    /// Records that the turn starting at `now` dequeued these requests.
    pub fn mark_dequeued(&self, tickets: impl Iterator<Item = Ticket>, now: Moment) {
        let mut tickets = tickets.peekable();
        if tickets.peek().is_none() {
            return;
        }
        let mut slots = lock(&self.slots);
        for ticket in tickets {
            if let Some(slot) = slots.find(ticket) {
                slot.timing.dequeued_at = now;
            }
        }
    }

    /// The tickets whose callers have left.
    pub fn abandoned(&self, tickets: impl Iterator<Item = Ticket>) -> BTreeSet<Ticket> {
        let mut slots = None;
        tickets.filter(|it| slots.get_or_insert_with(|| lock(&self.slots)).find(*it).is_none()).collect()
    }

    /// Delivers a reply that the core made in this turn.
    pub fn resolve(&self, ticket: Ticket, outcome: Outcome, turn: TurnTimes) -> ReplyDelivery {
        let mut slots = lock(&self.slots);
        let Some(slot) = slots.find(ticket) else {
            return ReplyDelivery::Abandoned(if let Ok(Reply::Deferred(deferred)) = outcome {
                Some(deferred)
            } else {
                None
            });
        };
        slot.timing.response_turn = turn;
        match std::mem::replace(&mut slot.state, SlotState::Done(outcome)) {
            SlotState::Waiting(waker) => ReplyDelivery::Delivered(waker),
            // Not simulated: these states; `find` returns only waiting slots.
            SlotState::Free | SlotState::Done(_) => unreachable!("one reply for one ticket"),
        }
    }

    /// Refuses all later requests.
    pub fn close(&self) {
        let drained = {
            let mut slots = lock(&self.slots);
            slots.is_closed = true;
            slots.latch_if_drained()
        };
        drained.inspect(Latch::open);
    }

    /// A latch that opens after `close`, once every request has its response or was dropped by its caller.
    pub fn drained(&self) -> Latch {
        lock(&self.slots).drained.clone()
    }

    /// Rejects all later requests, and fails the requests in flight with `error`.
    pub fn stop(&self, error: &ClientError) {
        self.close();
        let wakers: Vec<Waker> =
            lock(&self.slots).slots.iter_mut().filter_map(|slot| slot.stop(error)).collect();
        for waker in wakers {
            waker.wake();
        }
    }

    /// The number of slots, which never shrinks: the peak number of concurrent requests.
    pub fn slots(&self) -> usize {
        lock(&self.slots).slots.len()
    }

    /// The number of requests in flight.
    pub fn in_flight(&self) -> usize {
        let slots = lock(&self.slots);
        slots.slots.len() - slots.free.len()
    }

    /// Allocates a slot and its ticket. Returns `None` after `close`, unless `even_if_closed` is set.
    fn allocate_slot(&self, even_if_closed: bool) -> Option<ResponseFuture> {
        let mut slots = lock(&self.slots);
        if slots.is_closed && !even_if_closed {
            return None;
        }
        let index = slots.free.pop().unwrap_or_else(|| {
            slots.slots.push(Slot { generation: 0, state: SlotState::Free, timing: Timing::default() });
            u32::try_from(slots.slots.len() - 1).expect("the inbox is bounded far below four billion")
        });
        let slot = &mut slots.slots[index as usize];
        slot.state = SlotState::Waiting(None);
        slot.timing = Timing::default();
        let ticket = Ticket(u64::from(slot.generation) << 32 | u64::from(index));
        Some(ResponseFuture { pending: self.clone(), ticket })
    }
}

impl Slots {
    /// The `drained` latch, if it is due to open. The caller opens it after releasing the lock.
    fn latch_if_drained(&self) -> Option<Latch> {
        (self.is_closed && self.free.len() == self.slots.len()).then(|| self.drained.clone())
    }

    fn find(&mut self, ticket: Ticket) -> Option<&mut Slot> {
        // Not simulated: a ticket that was never issued, or whose slot already has its outcome.
        let slot = self.slots.get_mut(ticket.0 as u32 as usize)?;
        (slot.generation == (ticket.0 >> 32) as u32 && matches!(slot.state, SlotState::Waiting(_)))
            .then_some(slot)
    }
}

impl Slot {
    fn stop(&mut self, error: &ClientError) -> Option<Waker> {
        match &mut self.state {
            SlotState::Waiting(waker) => {
                let waker = waker.take();
                self.state = SlotState::Done(Err(error.clone()));
                waker
            }
            SlotState::Free | SlotState::Done(_) => None,
        }
    }
}

/// Waits for the reply to one ticket. Dropping it frees the slot.
struct ResponseFuture {
    pending: PendingRequests,
    ticket: Ticket,
}

impl Future for ResponseFuture {
    type Output = (Outcome, Timing);

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slots = lock(&self.pending.slots);
        let slot = &mut slots.slots[self.ticket.0 as u32 as usize];
        match &mut slot.state {
            SlotState::Waiting(Some(waker)) => waker.clone_from(cx.waker()),
            SlotState::Waiting(none) => *none = Some(cx.waker().clone()),
            SlotState::Done(_) | SlotState::Free => {
                // Not simulated: a free slot; the future is not polled after it has completed.
                let SlotState::Done(outcome) = std::mem::replace(&mut slot.state, SlotState::Free) else {
                    unreachable!("not polled again after its answer");
                };
                return Poll::Ready((outcome, slot.timing));
            }
        }
        Poll::Pending
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        let mut slots = lock(&self.pending.slots);
        let index = self.ticket.0 as u32;
        let slot = &mut slots.slots[index as usize];
        slot.generation = slot.generation.wrapping_add(1);
        slot.state = SlotState::Free;
        slots.free.push(index);
        let drained = slots.latch_if_drained();
        drop(slots);
        drained.inspect(Latch::open);
    }
}
