//! LeaseKeepAlive: the renewals of all clients go through one stream, and requests for the same lease at the same time are
//! one request.
use super::{
    AbortOnDrop,
    caller::Caller,
    path,
    upstream::{ANSWER_TIMEOUT, Upstream},
};
use crate::client::error::is_local;
use detcd_core::Limits;
use detcd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};
use tokio::{
    sync::{
        mpsc::{
            Receiver, UnboundedReceiver, UnboundedSender, WeakUnboundedSender, channel, unbounded_channel,
        },
        oneshot,
    },
    time::{Instant, sleep_until},
};
use tonic::{Request, Response, Status, Streaming, codegen::tokio_stream::Stream};

type Answer = Result<LeaseKeepAliveResponse, Status>;

struct Renewal {
    id: i64,
    answer: oneshot::Sender<Answer>,
}

pub struct KeepAlives {
    upstream: Arc<Upstream>,
    /// The streams that clients use now.
    streams: Arc<Mutex<BTreeMap<Caller, WeakUnboundedSender<Renewal>>>>,
}

impl KeepAlives {
    pub fn new(upstream: Arc<Upstream>) -> KeepAlives {
        KeepAlives { upstream, streams: Arc::default() }
    }

    /// The shared stream of this caller, which ends when its last client has gone.
    fn stream(&self, caller: Caller) -> UnboundedSender<Renewal> {
        let mut streams = self.streams.lock().expect("nothing panics while it holds this lock");
        if let Some(open) = streams.get(&caller).and_then(WeakUnboundedSender::upgrade) {
            return open;
        }
        let (sender, renewals) = unbounded_channel();
        let renewing = renew(self.upstream.clone(), caller.clone(), renewals);
        let all = self.streams.clone();
        tokio::spawn(async move {
            renewing.await;
            let mut all = all.lock().expect("nothing panics while it holds this lock");
            all.retain(|_, stream| stream.strong_count() > 0);
        });
        streams.insert(caller, sender.downgrade());
        sender
    }

    pub async fn keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Answers>, Status> {
        let shared = self.stream(Caller::of(request.metadata()));
        let mut requests = request.into_inner();
        // Bounds the renewals of this client that are in flight or unread.
        let (sender, answers) = channel(Limits::default().leases.renewals_in_flight);
        let renewals = shared.clone();
        let task = tokio::spawn(async move {
            while let Ok(place) = sender.reserve().await
                && let Some(request) = requests.message().await.transpose()
            {
                let (answer, answered) = oneshot::channel();
                place.send(answered);
                match request {
                    // A lost renewal drops its sender, which `Answers` reports.
                    Ok(LeaseKeepAliveRequest { id }) => drop(renewals.send(Renewal { id, answer })),
                    Err(why) => return drop(answer.send(Err(why))),
                }
            }
        });
        Ok(Response::new(Answers {
            answers,
            next: None,
            _shared: shared,
            _task: AbortOnDrop(task.abort_handle()),
        }))
    }
}

/// Renews leases for one caller until no client is left.
async fn renew(upstream: Arc<Upstream>, caller: Caller, mut renewals: UnboundedReceiver<Renewal>) {
    let mut waiting: BTreeMap<i64, Vec<oneshot::Sender<Answer>>> = BTreeMap::new();
    loop {
        if waiting.is_empty() {
            let Some(Renewal { id, answer }) = renewals.recv().await else { return };
            waiting.insert(id, vec![answer]);
        }
        let first: Vec<_> = waiting.keys().map(|&id| LeaseKeepAliveRequest { id }).collect();
        let mut has_answered = false;
        let opened = upstream.streaming(path::LEASE_KEEP_ALIVE, &caller, &first).await;
        // The time of the last response, or of the first renewal that waits for one.
        let mut last_activity = Instant::now();
        let why = match opened {
            Err(why) => why,
            Ok((requests, mut responses)) => loop {
                tokio::select! {
                    renewal = renewals.recv() => {
                        let Some(Renewal { id, answer }) = renewal else { return };
                        if waiting.is_empty() {
                            last_activity = Instant::now();
                        }
                        let others = waiting.entry(id).or_default();
                        if others.is_empty() {
                            // A broken stream is noticed below.
                            requests.send(LeaseKeepAliveRequest { id }).ok();
                        }
                        others.push(answer);
                    }
                    response = responses.message() => {
                        let response: LeaseKeepAliveResponse = match response {
                            Ok(Some(response)) => response,
                            Ok(None) => break Status::unavailable("the stream has ended"),
                            Err(why) => break why,
                        };
                        (has_answered, last_activity) = (true, Instant::now());
                        for answer in waiting.remove(&response.id).unwrap_or_default() {
                            // The client may have gone.
                            answer.send(Ok(response)).ok();
                        }
                    }
                    () = sleep_until(last_activity + ANSWER_TIMEOUT), if !waiting.is_empty() => {
                        break Status::unavailable("the member does not answer");
                    }
                }
            },
        };
        // After a broken connection another member can answer.
        if !has_answered || !is_local(&why) {
            for answer in std::mem::take(&mut waiting).into_values().flatten() {
                answer.send(Err(Status::new(why.code(), why.message()))).ok();
            }
        }
    }
}

/// The responses to one client, in request order. tonic ends the stream at the first error.
pub struct Answers {
    answers: Receiver<oneshot::Receiver<Answer>>,
    next: Option<oneshot::Receiver<Answer>>,
    /// Keeps the shared stream open for a client that has sent its last request.
    _shared: UnboundedSender<Renewal>,
    _task: AbortOnDrop,
}

impl Stream for Answers {
    type Item = Answer;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Answer>> {
        if self.next.is_none() {
            self.next = ready!(self.answers.poll_recv(context));
        }
        let Some(next) = &mut self.next else { return Poll::Ready(None) };
        let answer = ready!(Pin::new(next).poll(context));
        self.next = None;
        Poll::Ready(Some(answer.unwrap_or_else(|_| Err(Status::unavailable("the renewal was lost")))))
    }
}
