//! Keep-alive streams. The renewals of a stream are in flight together, and are answered in request order, as in etcd.
//!
//! Streams put their renewals into one table per member. `renewal_dispatch` takes them from the streams in turn, so a
//! stream with one lease does not queue behind a stream with 100,000.
use crate::{CallFailed, Node, Runtime};
use detcd_core::{ClientError, Moment, SeededBug};
use detcd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::{Future, poll_fn},
    pin::pin,
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

type Response = Result<LeaseKeepAliveResponse, ClientError>;

/// The renewals of all streams of a member.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<Table>);

#[derive(Default)]
struct Table {
    streams: BTreeMap<u64, Stream>,
    last_stream: u64,
    /// The streams that have unsent renewals.
    ready: BTreeSet<u64>,
    /// The round robin over `ready` continues at this stream.
    cursor: u64,
    dispatcher: Option<Waker>,
}

#[derive(Default)]
struct Stream {
    /// The renewals whose response the client has not taken yet, in request order.
    slots: VecDeque<Slot>,
    /// The sequence number of the first slot.
    first: u64,
    unsent: VecDeque<Renewal>,
    /// No further request follows. The stream ends after its slots, with `error` if there is one.
    is_closed: bool,
    error: Option<ClientError>,
    sender: Option<Waker>,
    receiver: Option<Waker>,
}

struct Slot {
    response: LeaseKeepAliveResponse,
    is_answered: bool,
}

/// Names a slot. Its stream may be gone.
#[derive(Clone, Copy)]
pub(super) struct Renewal {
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
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    fn open(&self) -> u64 {
        let mut table = self.lock();
        table.last_stream += 1;
        let number = table.last_stream;
        table.streams.insert(number, Stream::default());
        number
    }

    /// False if the stream is gone.
    fn push(&self, number: u64, responses: impl IntoIterator<Item = LeaseKeepAliveResponse>) -> bool {
        let mut table = self.lock();
        let Some(stream) = table.streams.get_mut(&number) else { return false };
        // The receiver starts its timeout with the first slot.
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

    fn close(&self, number: u64, error: Option<ClientError>) {
        let receiver = self.lock().streams.get_mut(&number).and_then(|stream| {
            stream.is_closed = true;
            stream.error = stream.error.take().or(error);
            stream.receiver.take()
        });
        wake(receiver);
    }

    fn remove(&self, number: u64) {
        let mut table = self.lock();
        table.ready.remove(&number);
        let stream = table.streams.remove(&number);
        drop(table);
        wake(stream.and_then(|stream| stream.sender));
    }

    /// Takes up to `max` unsent renewals, one from each stream in turn. If fewer are there, the next renewal wakes `cx`.
    pub(super) fn take(&self, cx: &Context<'_>, max: usize) -> Vec<Renewal> {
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

    pub(super) fn is_wanted(&self, renewal: Renewal) -> bool {
        self.lock().streams.contains_key(&renewal.stream)
    }

    /// A TTL of 0 means that the lease does not exist.
    pub(super) fn answer(&self, renewal: Renewal, ttl: i64) {
        let receiver = self.lock().streams.get_mut(&renewal.stream).and_then(|stream| {
            let slot = stream.slot(renewal)?;
            (slot.response.ttl, slot.is_answered) = (ttl, true);
            stream.receiver.take_if(|_| renewal.sequence == stream.first)
        });
        wake(receiver);
    }

    /// Puts renewals back, ahead of the unsent renewals of their streams.
    pub(super) fn retry(&self, renewals: Vec<Renewal>) {
        let mut table = self.lock();
        for renewal in renewals.into_iter().rev() {
            if let Some(stream) = table.streams.get_mut(&renewal.stream) {
                stream.unsent.push_front(renewal);
                table.ready.insert(renewal.stream);
            }
        }
    }

    /// Makes every unanswered renewal unsent again.
    pub(super) fn retry_all(&self) {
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

/// The sending half of a keep-alive stream. When it is dropped, the stream ends after the outstanding responses.
pub struct KeepAliveRequests<R: Runtime> {
    node: Node<R>,
    stream: u64,
}

/// The receiving half of a keep-alive stream. Dropping it abandons the outstanding renewals.
pub struct KeepAliveReplies<R: Runtime> {
    node: Node<R>,
    stream: u64,
    /// When the renewal that is answered next times out. The timeout starts when the previous response is taken, as in
    /// etcd, which reads a request only then.
    deadline: Option<Moment>,
}

impl<R: Runtime> Node<R> {
    /// Opens a LeaseKeepAlive stream.
    pub fn keep_alive_stream(&self) -> (KeepAliveRequests<R>, KeepAliveReplies<R>) {
        let stream = self.0.renewals.open();
        let replies = KeepAliveReplies { node: self.clone(), stream, deadline: None };
        (KeepAliveRequests { node: self.clone(), stream }, replies)
    }

    /// Renews a lease once. The response for an unknown lease has a TTL of 0.
    pub async fn lease_keep_alive(&self, request: LeaseKeepAliveRequest) -> Response {
        let (mut requests, mut replies) = self.keep_alive_stream();
        requests.send(request).await;
        replies.next().await.expect("the stream is open, or has an error")
    }

    /// Renews leases for a follower, which has checked the permissions, and returns their TTLs.
    ///
    /// The renewal of an expired lease waits for the revocation. The other renewals belong to other clients and must
    /// not wait with it: a heartbeat interval or two after the first result, the missing results are returned as `None`.
    pub(super) async fn renew_for_peer(&self, leases: &[i64]) -> Result<Vec<Option<i64>>, CallFailed> {
        let (rt, renewals, leadership) = (&self.0.rt, &self.0.renewals, self.0.latest_state.leadership());
        if leadership.leader != Some(self.config().me.id) {
            return Err(CallFailed::Refused);
        }
        let (_requests, replies) = self.keep_alive_stream();
        let stream = replies.stream;
        renewals.push(stream, leases.iter().map(|&id| LeaseKeepAliveResponse { header: None, id, ttl: 0 }));
        let mut ttls = Vec::with_capacity(leases.len());
        let deadline = rt.now() + self.config().request_timeout();
        let collect = async {
            let mut had_results = false;
            loop {
                let mut timer = pin!(rt.sleep_until(rt.now() + self.config().heartbeat_interval));
                let is_complete = poll_fn(|cx| {
                    while ttls.len() < leases.len() {
                        match poll_slot(renewals, stream, cx) {
                            Ok(Some(Ok(response))) => ttls.push(Some(response.ttl)),
                            _ => return timer.as_mut().poll(cx).map(|()| false),
                        }
                    }
                    Poll::Ready(true)
                });
                if is_complete.await {
                    return Ok(());
                }
                let table = renewals.lock();
                let rest = table.streams[&stream].slots.iter();
                let rest = rest.map(|slot| slot.is_answered.then_some(slot.response.ttl));
                if had_results {
                    ttls.extend(rest);
                    return Ok(());
                }
                had_results = !ttls.is_empty() || rest.flatten().next().is_some();
                if !had_results && rt.now() >= deadline {
                    return Err(CallFailed::TimedOut);
                }
            }
        };
        let collected = self.0.stopping.or_open(leadership.changed.or_open(collect)).await;
        collected.flatten().unwrap_or(Err(CallFailed::Refused)).map(|()| ttls)
    }
}

impl<R: Runtime> KeepAliveRequests<R> {
    /// Starts a renewal. Waits while `Limits::lease_renewals_in_flight` responses are outstanding, so the replies must
    /// be read concurrently. False if the stream takes no more requests; the replies tell why.
    pub async fn send(&mut self, request: LeaseKeepAliveRequest) -> bool {
        let (config, renewals) = (self.node.config(), &self.node.0.renewals);
        let is_serial = config.bugs.has(SeededBug::RenewalsOneByOne);
        let in_flight_max = if is_serial { 1 } else { config.limits.lease_renewals_in_flight };
        let has_room = poll_fn(|cx| match renewals.lock().streams.get_mut(&self.stream) {
            Some(stream) if !stream.is_closed && stream.slots.len() >= in_flight_max => {
                stream.sender = Some(cx.waker().clone());
                Poll::Pending
            }
            stream => Poll::Ready(stream.is_some_and(|stream| !stream.is_closed)),
        });
        if !has_room.await {
            return false;
        }
        match self.node.admit_renewal(request.id).await {
            Ok(response) => renewals.push(self.stream, [response]),
            Err(error) => {
                renewals.close(self.stream, Some(error));
                false
            }
        }
    }
}

impl<R: Runtime> Drop for KeepAliveRequests<R> {
    fn drop(&mut self) {
        self.node.0.renewals.close(self.stream, None);
    }
}

impl<R: Runtime> KeepAliveReplies<R> {
    /// The response to the oldest outstanding request; an unknown lease has a TTL of 0. An error ends the stream.
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<Response> {
        let (node, stream, deadline) = (&self.node, self.stream, &mut self.deadline);
        let rt = &node.0.rt;
        let mut timer = pin!(None);
        let response = poll_fn(|cx| {
            match poll_slot(&node.0.renewals, stream, cx) {
                Ok(response) => return Poll::Ready(response),
                Err(WaitsFor::Request) => return Poll::Pending,
                Err(WaitsFor::Leader) => {}
            }
            if timer.is_none() {
                let at = *deadline.get_or_insert_with(|| rt.now() + node.config().request_timeout());
                timer.set(Some(node.0.stopping.or_open(rt.sleep_until(at))));
            }
            let expired = timer.as_mut().as_pin_mut().expect("it is set above").poll(cx);
            expired.map(|expired| Some(Err(expired.map_or(ClientError::Stopped, |()| node.leader_timeout()))))
        })
        .await;
        self.deadline = None;
        if let Some(Err(_)) = response {
            node.0.renewals.remove(stream);
        }
        response
    }
}

/// Why a stream has no response yet.
enum WaitsFor {
    Request,
    Leader,
}

/// Takes the next response of a stream, or registers `cx` for it.
fn poll_slot(renewals: &Renewals, number: u64, cx: &Context<'_>) -> Result<Option<Response>, WaitsFor> {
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

impl<R: Runtime> Drop for KeepAliveReplies<R> {
    fn drop(&mut self) {
        self.node.0.renewals.remove(self.stream);
    }
}
