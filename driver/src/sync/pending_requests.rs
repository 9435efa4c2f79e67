//! Client requests that wait for the core: assigns a ticket to each and delivers the reply.
//!
//! A ticket contains a slot and its generation, so a reply to a dropped request finds no waiter and is discarded.
//!
//! A stopping member first rejects new requests, which guarantees that they had no effect. Requests in flight may have
//! been proposed, so they get their response, or an error that leaves their outcome indeterminate.
use crate::sync::{
    latch::Latch,
    mailbox::{Mailbox, Refused},
};
use detcd_core::{ClientError, Input, Moment, Outcome, Reply, Ticket, deferred::Deferred};
use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

#[derive(Clone)]
pub struct PendingRequests {
    inbox: Mailbox<Input>,
    slots: Arc<Mutex<Slots>>,
    /// Schedules the core's wake-up; see [`Runtime::wake_after_batch`](crate::Runtime::wake_after_batch).
    ring: fn(Waker),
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
    state: State,
    timing: Timing,
}

/// Timestamps of a request's passage through the core. Zero for a stage that it did not reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// Start of the turn that dequeued the request.
    pub taken: Moment,
    /// The turn that produced the request's response.
    pub answered: Turn,
}

/// The start and end time of one turn of the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    pub begun: Moment,
    pub ended: Moment,
}

pub enum Resolved {
    /// The reply was stored. Carries the caller's waker, if the caller is already waiting.
    Delivered(Option<Waker>),
    /// The caller dropped the request. Carries the reply's deferred reads, if it has any.
    Abandoned(Option<Box<Deferred>>),
}

enum State {
    Free,
    Waiting(Option<Waker>),
    Done(Outcome),
}

impl PendingRequests {
    pub fn new(inbox: Mailbox<Input>, ring: fn(Waker)) -> PendingRequests {
        PendingRequests { inbox, slots: Arc::default(), ring }
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().expect("nothing panics while it holds this lock")
    }

    /// Sends an input to the core and waits for the reply. Fails immediately if the inbox is full.
    pub async fn ask(&self, input: impl FnOnce(Ticket) -> Input) -> Outcome {
        self.ask_timed(input).await.0
    }

    /// Like [`PendingRequests::request`], but also returns when the core dequeued the request and responded.
    pub async fn ask_timed(&self, input: impl FnOnce(Ticket) -> Input) -> (Outcome, Timing) {
        match self.ticket(false) {
            Some(answer) => self.send(answer, input).await,
            None => (Err(ClientError::Stopped), Timing::default()),
        }
    }

    /// Like [`PendingRequests::request`], but allowed after `close`, for requests that are part of the shutdown.
    pub async fn ask_closed(&self, input: impl FnOnce(Ticket) -> Input) -> Outcome {
        let answer = self.ticket(true).expect("it is given to all");
        self.send(answer, input).await.0
    }

    async fn send(&self, answer: Answer, input: impl FnOnce(Ticket) -> Input) -> (Outcome, Timing) {
        let pushed = {
            let input = input(answer.ticket);
            let is_proposal = matches!(input, Input::Propose { .. });
            self.inbox.push_quietly(input, is_proposal).map(|doorbell| doorbell.map_or((), self.ring))
        };
        let error = match pushed {
            Ok(()) => return answer.await,
            Err(Refused::Full) => ClientError::TooManyRequests,
            Err(Refused::Closed) => ClientError::Stopped,
        };
        (Err(error), Timing::default())
    }

    /// Records that the turn starting at `now` dequeued these requests.
    pub fn taken(&self, tickets: impl Iterator<Item = Ticket>, now: Moment) {
        let mut tickets = tickets.peekable();
        if tickets.peek().is_none() {
            return;
        }
        let mut slots = self.lock();
        for ticket in tickets {
            if let Some(slot) = slots.find(ticket) {
                slot.timing.taken = now;
            }
        }
    }

    /// Delivers a reply that the core made in this turn.
    pub fn resolve(&self, ticket: Ticket, outcome: Outcome, turn: Turn) -> Resolved {
        let mut slots = self.lock();
        let Some(slot) = slots.find(ticket) else {
            return Resolved::Abandoned(if let Ok(Reply::Deferred(deferred)) = outcome {
                Some(deferred)
            } else {
                None
            });
        };
        slot.timing.answered = turn;
        match std::mem::replace(&mut slot.state, State::Done(outcome)) {
            State::Waiting(waker) => Resolved::Delivered(waker),
            State::Free | State::Done(_) => unreachable!("one reply for one ticket"),
        }
    }

    /// Refuses all later requests.
    pub fn close(&self) {
        let drained = {
            let mut slots = self.lock();
            slots.is_closed = true;
            slots.if_drained()
        };
        drained.inspect(Latch::open);
    }

    /// A latch that opens after `close`, once every request has its response or was dropped by its caller.
    pub fn drained(&self) -> Latch {
        self.lock().drained.clone()
    }

    /// Rejects all later requests, and fails the requests in flight with `error`.
    pub fn stop(&self, error: &ClientError) {
        self.close();
        let wakers: Vec<Waker> = self.lock().slots.iter_mut().filter_map(|slot| slot.stop(error)).collect();
        for waker in wakers {
            waker.wake();
        }
    }

    /// The number of slots, which never shrinks: the peak number of concurrent requests.
    pub fn slots(&self) -> usize {
        self.lock().slots.len()
    }

    /// The number of requests in flight.
    pub fn waiting(&self) -> usize {
        let slots = self.lock();
        slots.slots.len() - slots.free.len()
    }

    /// Allocates a slot and its ticket. Returns `None` after `close`, unless `even_if_closed` is set.
    fn ticket(&self, if_closed: bool) -> Option<Answer> {
        let mut slots = self.lock();
        if slots.is_closed && !if_closed {
            return None;
        }
        let index = slots.free.pop().unwrap_or_else(|| {
            slots.slots.push(Slot { generation: 0, state: State::Free, timing: Timing::default() });
            u32::try_from(slots.slots.len() - 1).expect("the inbox is bounded far below four billion")
        });
        let slot = &mut slots.slots[index as usize];
        slot.state = State::Waiting(None);
        slot.timing = Timing::default();
        let ticket = Ticket(u64::from(slot.generation) << 32 | u64::from(index));
        Some(Answer { pending: self.clone(), ticket })
    }
}

impl Slots {
    /// The `drained` latch, if it is due to open. The caller opens it after releasing the lock.
    fn if_drained(&self) -> Option<Latch> {
        (self.is_closed && self.free.len() == self.slots.len()).then(|| self.drained.clone())
    }

    fn find(&mut self, ticket: Ticket) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(ticket.0 as u32 as usize)?;
        (slot.generation == (ticket.0 >> 32) as u32 && matches!(slot.state, State::Waiting(_)))
            .then_some(slot)
    }
}

impl Slot {
    fn stop(&mut self, error: &ClientError) -> Option<Waker> {
        match &mut self.state {
            State::Waiting(waker) => {
                let waker = waker.take();
                self.state = State::Done(Err(error.clone()));
                waker
            }
            State::Free | State::Done(_) => None,
        }
    }
}

/// Waits for the reply to one ticket. Dropping it frees the slot.
struct Answer {
    pending: PendingRequests,
    ticket: Ticket,
}

impl Future for Answer {
    type Output = (Outcome, Timing);

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slots = self.pending.lock();
        let slot = &mut slots.slots[self.ticket.0 as u32 as usize];
        match &mut slot.state {
            State::Waiting(Some(waker)) => waker.clone_from(cx.waker()),
            State::Waiting(none) => *none = Some(cx.waker().clone()),
            State::Done(_) | State::Free => {
                let State::Done(outcome) = std::mem::replace(&mut slot.state, State::Free) else {
                    unreachable!("not polled again after its answer");
                };
                return Poll::Ready((outcome, slot.timing));
            }
        }
        Poll::Pending
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        let mut slots = self.pending.lock();
        let index = self.ticket.0 as u32;
        let slot = &mut slots.slots[index as usize];
        slot.generation = slot.generation.wrapping_add(1);
        slot.state = State::Free;
        slots.free.push(index);
        let drained = slots.if_drained();
        drop(slots);
        drained.inspect(Latch::open);
    }
}
