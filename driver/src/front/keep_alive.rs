//! LeaseKeepAlive streams. A stream's renewals are pipelined. Responses are sent in request order, as in etcd.
use crate::{
    CallFailed, Node, Runtime,
    node::renewals::{KeepAliveResult, WaitReason, poll_response},
};
use detcd_core::{ClientError, Moment, seeded};
use detcd_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
};

/// The sending half of a keep-alive stream. When it is dropped, the stream ends after the outstanding responses.
pub struct KeepAliveRequests<R: Runtime> {
    node: Node<R>,
    stream: u64,
}

/// The receiving half of a keep-alive stream. Dropping it abandons the outstanding renewals.
pub struct KeepAliveReplies<R: Runtime> {
    node: Node<R>,
    stream: u64,
    /// The deadline of the oldest outstanding renewal. Its timeout starts when the previous response is consumed,
    /// because etcd reads the next request only then.
    deadline: Option<Moment>,
}

impl<R: Runtime> Node<R> {
    /// Opens a LeaseKeepAlive stream.
    pub fn keep_alive_stream(&self) -> (KeepAliveRequests<R>, KeepAliveReplies<R>) {
        let stream = self.inner.renewals.open();
        let replies = KeepAliveReplies { node: self.clone(), stream, deadline: None };
        (KeepAliveRequests { node: self.clone(), stream }, replies)
    }

    /// Renews a lease once. The response for an unknown lease has a TTL of 0.
    pub async fn lease_keep_alive(&self, request: LeaseKeepAliveRequest) -> KeepAliveResult {
        let (mut requests, mut replies) = self.keep_alive_stream();
        requests.send(request).await;
        replies.next().await.expect("the stream is open, or has an error")
    }

    /// Renews leases for a follower, which has checked the permissions, and returns their TTLs.
    ///
    /// The renewal of an expired lease waits for the revocation, and must not delay other clients' renewals in the
    /// batch. So results that are still missing one or two heartbeat intervals after the first result are returned as
    /// `None`.
    pub(super) async fn renew_for_peer(&self, leases: &[i64]) -> Result<Vec<Option<i64>>, CallFailed> {
        let (rt, renewals, leadership) =
            (&self.inner.rt, &self.inner.renewals, self.inner.latest_state.leadership());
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
                        match poll_response(renewals, stream, cx) {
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
                let rest = rest.map(|slot| slot.is_complete.then_some(slot.response.ttl));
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
        let collected = self.inner.stopping.run_until_open(leadership.changed.run_until_open(collect)).await;
        collected.flatten().unwrap_or(Err(CallFailed::Refused)).map(|()| ttls)
    }
}

impl<R: Runtime> KeepAliveRequests<R> {
    /// Starts a renewal. Waits while `limits.leases.renewals_in_flight` responses are outstanding, so the responses
    /// must be read concurrently. Returns false if the stream is closed; the receiving half then yields the reason.
    pub async fn send(&mut self, request: LeaseKeepAliveRequest) -> bool {
        let (config, renewals) = (self.node.config(), &self.node.inner.renewals);
        let in_flight_max =
            seeded!(config.limits.leases.renewals_in_flight, config.bugs, RenewalsOneByOne = 1);
        let has_room = poll_fn(|cx| match renewals.lock().streams.get_mut(&self.stream) {
            Some(stream) if !stream.is_closed && stream.slots.len() >= in_flight_max => {
                stream.sender_waker = Some(cx.waker().clone());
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
        self.node.inner.renewals.close(self.stream, None);
    }
}

impl<R: Runtime> KeepAliveReplies<R> {
    /// The response to the oldest outstanding request; an unknown lease has a TTL of 0. An error ends the stream.
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<KeepAliveResult> {
        let (node, stream, deadline) = (&self.node, self.stream, &mut self.deadline);
        let rt = &node.inner.rt;
        let mut timer = pin!(None);
        let response = poll_fn(|cx| {
            match poll_response(&node.inner.renewals, stream, cx) {
                Ok(response) => return Poll::Ready(response),
                Err(WaitReason::Request) => return Poll::Pending,
                Err(WaitReason::Leader) => {}
            }
            if timer.is_none() {
                let at = *deadline.get_or_insert_with(|| rt.now() + node.config().request_timeout());
                timer.set(Some(node.inner.stopping.run_until_open(rt.sleep_until(at))));
            }
            let expired = timer.as_mut().as_pin_mut().expect("it is set above").poll(cx);
            expired.map(|expired| {
                Some(Err(expired.map_or(ClientError::Stopped, |()| node.leader_timeout_error())))
            })
        })
        .await;
        self.deadline = None;
        if let Some(Err(_)) = response {
            node.inner.renewals.remove(stream);
        }
        response
    }
}

impl<R: Runtime> Drop for KeepAliveReplies<R> {
    fn drop(&mut self) {
        self.node.inner.renewals.remove(self.stream);
    }
}
