//! The table of pending lease renewals of all keep-alive streams. `front::renewal_dispatch` drains the streams
//! round-robin, so a stream with one lease does not queue behind a stream with 100,000.
use detcd_core::ClientError;
use detcd_proto::etcdserverpb::LeaseKeepAliveResponse;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Mutex, MutexGuard},
    task::{Context, Waker},
};

pub type Response = Result<LeaseKeepAliveResponse, ClientError>;

/// The renewals of all streams of a member.
#[derive(Default)]
pub struct Renewals(Mutex<Table>);

#[derive(Default)]
pub struct Table {
    pub streams: BTreeMap<u64, Stream>,
    last_stream: u64,
    /// The streams that have unsent renewals.
    ready: BTreeSet<u64>,
    /// The round robin over `ready` continues at this stream.
    cursor: u64,
    dispatcher: Option<Waker>,
}

#[derive(Default)]
pub struct Stream {
    /// The renewals whose response the client has not taken yet, in request order.
    pub slots: VecDeque<Slot>,
    /// The sequence number of the first slot.
    first: u64,
    unsent: VecDeque<Renewal>,
    /// The stream accepts no more requests. It ends after its outstanding responses, with `error` if that is set.
    pub is_closed: bool,
    error: Option<ClientError>,
    pub sender: Option<Waker>,
    receiver: Option<Waker>,
}

pub struct Slot {
    pub response: LeaseKeepAliveResponse,
    pub is_answered: bool,
}

/// Identifies a pending renewal by stream and sequence number. The stream may have been removed since.
#[derive(Clone, Copy)]
pub struct Renewal {
    stream: u64,
    sequence: u64,
    pub lease: i64,
}

impl Stream {
    fn slot(&mut self, renewal: Renewal) -> Option<&mut Slot> {
        self.slots.get_mut(usize::try_from(renewal.sequence.checked_sub(self.first)?).ok()?)
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Renewals {
    pub fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    pub fn open(&self) -> u64 {
        let mut table = self.lock();
        table.last_stream += 1;
        let number = table.last_stream;
        table.streams.insert(number, Stream::default());
        number
    }

    /// Queues a renewal for each of `responses`, whose TTLs are filled in later. Returns false if the stream was
    /// removed.
    pub fn push(&self, number: u64, responses: impl IntoIterator<Item = LeaseKeepAliveResponse>) -> bool {
        let mut table = self.lock();
        let Some(stream) = table.streams.get_mut(&number) else { return false };
        // Wake the receiver for the first outstanding renewal, so that it starts its timeout.
        let receiver = stream.receiver.take_if(|_| stream.slots.is_empty());
        for response in responses {
            let sequence = stream.first + stream.slots.len() as u64;
            stream.unsent.push_back(Renewal { stream: number, sequence, lease: response.id });
            stream.slots.push_back(Slot { response, is_answered: false });
        }
        table.ready.insert(number);
        let dispatcher = table.dispatcher.take();
        drop(table);
        wake(receiver);
        wake(dispatcher);
        true
    }

    pub fn close(&self, number: u64, error: Option<ClientError>) {
        let receiver = self.lock().streams.get_mut(&number).and_then(|stream| {
            stream.is_closed = true;
            stream.error = stream.error.take().or(error);
            stream.receiver.take()
        });
        wake(receiver);
    }

    pub fn remove(&self, number: u64) {
        let mut table = self.lock();
        table.ready.remove(&number);
        let stream = table.streams.remove(&number);
        drop(table);
        wake(stream.and_then(|stream| stream.sender));
    }

    /// Takes up to `max` unsent renewals, round-robin over the streams. If there are fewer, the next renewal wakes
    /// `cx`.
    pub fn take(&self, cx: &Context<'_>, max: usize) -> Vec<Renewal> {
        let mut table = self.lock();
        let Table { streams, ready, cursor, dispatcher, .. } = &mut *table;
        let mut taken = Vec::new();
        while taken.len() < max {
            let Some(&number) = ready.range(*cursor..).next().or(ready.first()) else {
                *dispatcher = Some(cx.waker().clone());
                break;
            };
            *cursor = number + 1;
            let unsent = &mut streams.get_mut(&number).expect("a removed stream is not ready").unsent;
            taken.extend(unsent.pop_front());
            if unsent.is_empty() {
                ready.remove(&number);
            }
        }
        taken
    }

    pub fn is_wanted(&self, renewal: Renewal) -> bool {
        self.lock().streams.contains_key(&renewal.stream)
    }

    /// Stores the result of a renewal. A TTL of 0 means that the lease does not exist.
    pub fn answer(&self, renewal: Renewal, ttl: i64) {
        let receiver = self.lock().streams.get_mut(&renewal.stream).and_then(|stream| {
            let slot = stream.slot(renewal)?;
            (slot.response.ttl, slot.is_answered) = (ttl, true);
            stream.receiver.take_if(|_| renewal.sequence == stream.first)
        });
        wake(receiver);
    }

    /// Puts renewals back, ahead of the unsent renewals of their streams.
    pub fn retry(&self, renewals: Vec<Renewal>) {
        let mut table = self.lock();
        for renewal in renewals.into_iter().rev() {
            if let Some(stream) = table.streams.get_mut(&renewal.stream) {
                stream.unsent.push_front(renewal);
                table.ready.insert(renewal.stream);
            }
        }
    }

    /// Queues every renewal that has no result yet to be sent again.
    pub fn retry_all(&self) {
        let Table { streams, ready, .. } = &mut *self.lock();
        for (&number, stream) in streams {
            let unanswered = (stream.first..).zip(&stream.slots).filter(|(_, slot)| !slot.is_answered);
            stream.unsent = unanswered
                .map(|(sequence, slot)| Renewal { stream: number, sequence, lease: slot.response.id })
                .collect();
            if !stream.unsent.is_empty() {
                ready.insert(number);
            }
        }
    }
}

/// Why a stream has no response yet.
pub enum WaitsFor {
    Request,
    Leader,
}

/// Takes the next response of a stream, or registers `cx` for it.
pub fn poll_slot(renewals: &Renewals, number: u64, cx: &Context<'_>) -> Result<Option<Response>, WaitsFor> {
    let mut table = renewals.lock();
    let Some(stream) = table.streams.get_mut(&number) else { return Ok(None) };
    match stream.slots.front() {
        Some(&Slot { response, is_answered: true }) => {
            stream.slots.pop_front();
            stream.first += 1;
            let sender = stream.sender.take();
            drop(table);
            wake(sender);
            Ok(Some(Ok(response)))
        }
        None if stream.is_closed => Ok(stream.error.take().map(Err)),
        slot => {
            let cause = if slot.is_some() { WaitsFor::Leader } else { WaitsFor::Request };
            stream.receiver = Some(cx.waker().clone());
            Err(cause)
        }
    }
}
