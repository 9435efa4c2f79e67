//! The table of pending lease renewals of all keep-alive streams. `front::renewal_dispatch` drains the streams
//! round-robin, so a stream with one lease does not queue behind a stream with 100,000.
use crate::sync::lock;
use detcd_core::ClientError;
use detcd_proto::etcdserverpb::LeaseKeepAliveResponse;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Mutex, MutexGuard},
    task::{Context, Waker},
};

pub type KeepAliveResult = Result<LeaseKeepAliveResponse, ClientError>;

/// The renewals of all streams of a member.
#[derive(Default)]
pub struct Renewals(Mutex<RenewalTable>);

#[derive(Default)]
pub struct RenewalTable {
    pub streams: BTreeMap<u64, RenewalStream>,
    last_stream_id: u64,
    /// The streams that have unsent renewals.
    ready_streams: BTreeSet<u64>,
    /// The round robin over `ready` continues at this stream.
    cursor: u64,
    dispatcher_waker: Option<Waker>,
}

#[derive(Default)]
pub struct RenewalStream {
    /// The renewals whose response the client has not taken yet, in request order.
    pub slots: VecDeque<ResponseSlot>,
    /// The sequence number of the first slot.
    first_sequence: u64,
    unsent: VecDeque<Renewal>,
    /// The stream accepts no more requests. It ends after its outstanding responses, with `error` if that is set.
    pub is_closed: bool,
    error: Option<ClientError>,
    pub sender_waker: Option<Waker>,
    receiver_waker: Option<Waker>,
}

pub struct ResponseSlot {
    pub response: LeaseKeepAliveResponse,
    pub is_complete: bool,
}

/// Identifies a pending renewal by stream and sequence number. The stream may have been removed since.
#[derive(Clone, Copy)]
pub struct Renewal {
    stream: u64,
    sequence: u64,
    pub lease: i64,
}

impl RenewalStream {
    fn slot(&mut self, renewal: Renewal) -> Option<&mut ResponseSlot> {
        // Not simulated: a renewal whose slot was already removed; an offset that overflows `usize`.
        self.slots.get_mut(usize::try_from(renewal.sequence.checked_sub(self.first_sequence)?).ok()?)
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Renewals {
    pub fn lock(&self) -> MutexGuard<'_, RenewalTable> {
        lock(&self.0)
    }

    pub fn open(&self) -> u64 {
        let mut table = self.lock();
        table.last_stream_id += 1;
        let stream_id = table.last_stream_id;
        table.streams.insert(stream_id, RenewalStream::default());
        stream_id
    }

    /// Queues a renewal for each of `responses`, whose TTLs are filled in later. Returns false if the stream was
    /// removed.
    pub fn push(&self, stream_id: u64, responses: impl IntoIterator<Item = LeaseKeepAliveResponse>) -> bool {
        let mut table = self.lock();
        // Not simulated: renewals that arrive after their stream was removed.
        let Some(stream) = table.streams.get_mut(&stream_id) else { return false };
        // Wake the receiver for the first outstanding renewal, so that it starts its timeout.
        let receiver_waker = stream.receiver_waker.take_if(|_| stream.slots.is_empty());
        for response in responses {
            let sequence = stream.first_sequence + stream.slots.len() as u64;
            stream.unsent.push_back(Renewal { stream: stream_id, sequence, lease: response.id });
            stream.slots.push_back(ResponseSlot { response, is_complete: false });
        }
        table.ready_streams.insert(stream_id);
        let dispatcher_waker = table.dispatcher_waker.take();
        drop(table);
        wake(receiver_waker);
        wake(dispatcher_waker);
        true
    }

    pub fn close(&self, stream_id: u64, error: Option<ClientError>) {
        let receiver_waker = self.lock().streams.get_mut(&stream_id).and_then(|stream| {
            stream.is_closed = true;
            stream.error = stream.error.take().or(error);
            stream.receiver_waker.take()
        });
        wake(receiver_waker);
    }

    pub fn remove(&self, stream_id: u64) {
        let mut table = self.lock();
        table.ready_streams.remove(&stream_id);
        let stream = table.streams.remove(&stream_id);
        drop(table);
        wake(stream.and_then(|stream| stream.sender_waker));
    }

    /// Takes up to `max` unsent renewals, round-robin over the streams. If there are fewer, the next renewal wakes
    /// `cx`.
    pub fn take_unsent(&self, cx: &Context<'_>, max: usize) -> Vec<Renewal> {
        let mut table = self.lock();
        let RenewalTable { streams, ready_streams, cursor, dispatcher_waker, .. } = &mut *table;
        let mut batch = Vec::new();
        while batch.len() < max {
            let Some(&stream_id) = ready_streams.range(*cursor..).next().or(ready_streams.first()) else {
                *dispatcher_waker = Some(cx.waker().clone());
                break;
            };
            *cursor = stream_id + 1;
            let unsent = &mut streams.get_mut(&stream_id).expect("a removed stream is not ready").unsent;
            batch.extend(unsent.pop_front());
            if unsent.is_empty() {
                ready_streams.remove(&stream_id);
            }
        }
        batch
    }

    pub fn has_stream(&self, renewal: Renewal) -> bool {
        self.lock().streams.contains_key(&renewal.stream)
    }

    /// Stores the result of a renewal. A TTL of 0 means that the lease does not exist.
    pub fn complete(&self, renewal: Renewal, ttl: i64) {
        let receiver_waker = self.lock().streams.get_mut(&renewal.stream).and_then(|stream| {
            // Not simulated: a result for a renewal whose slot was already removed.
            let slot = stream.slot(renewal)?;
            (slot.response.ttl, slot.is_complete) = (ttl, true);
            stream.receiver_waker.take_if(|_| renewal.sequence == stream.first_sequence)
        });
        wake(receiver_waker);
    }

    /// Puts renewals back, ahead of the unsent renewals of their streams.
    pub fn retry(&self, renewals: Vec<Renewal>) {
        let mut table = self.lock();
        for renewal in renewals.into_iter().rev() {
            if let Some(stream) = table.streams.get_mut(&renewal.stream) {
                stream.unsent.push_front(renewal);
                table.ready_streams.insert(renewal.stream);
            }
        }
    }

    /// Queues every renewal that has no result yet to be sent again.
    pub fn retry_all(&self) {
        let RenewalTable { streams, ready_streams, .. } = &mut *self.lock();
        for (&stream_id, stream) in streams {
            let incomplete =
                (stream.first_sequence..).zip(&stream.slots).filter(|(_, slot)| !slot.is_complete);
            stream.unsent = incomplete
                .map(|(sequence, slot)| Renewal { stream: stream_id, sequence, lease: slot.response.id })
                .collect();
            if !stream.unsent.is_empty() {
                ready_streams.insert(stream_id);
            }
        }
    }
}

/// Why a stream has no response yet.
pub enum WaitReason {
    Request,
    Leader,
}

/// Takes the next response of a stream, or registers `cx` for it.
pub fn poll_response(
    renewals: &Renewals,
    stream_id: u64,
    cx: &Context<'_>,
) -> Result<Option<KeepAliveResult>, WaitReason> {
    let mut table = renewals.lock();
    let Some(stream) = table.streams.get_mut(&stream_id) else { return Ok(None) };
    match stream.slots.front() {
        Some(&ResponseSlot { response, is_complete: true }) => {
            stream.slots.pop_front();
            stream.first_sequence += 1;
            let sender_waker = stream.sender_waker.take();
            drop(table);
            wake(sender_waker);
            Ok(Some(Ok(response)))
        }
        None if stream.is_closed => Ok(stream.error.take().map(Err)),
        slot => {
            let cause = if slot.is_some() { WaitReason::Leader } else { WaitReason::Request };
            stream.receiver_waker = Some(cx.waker().clone());
            Err(cause)
        }
    }
}
