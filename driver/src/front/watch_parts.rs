//! Streams a revision that is too large to encode in one step, such as the delete of a whole keyspace with previous
//! values.
//!
//! gRPC frames start with the message length. So the events are first measured, without reading values, and then
//! encoded incrementally as the client reads.
use crate::{Node, Runtime, node::pool::Job};
use bytes::Bytes;
use detcd_core::{ClientError, Limits, watch::Draft};
use futures_util::{StreamExt as _, stream, stream::BoxStream};

/// A part of an encoded `WatchResponse`.
pub enum Part {
    /// The encoded fields that precede the events, and the byte length of the events, which follow in later parts.
    Head(Vec<u8>, usize),
    Events(Bytes),
}

pub type Parts = BoxStream<'static, Result<Part, ClientError>>;

/// Incrementally encodes one watcher's responses for a large revision.
pub struct Responses {
    pub draft: Draft,
    /// The encoded `WatchResponse` fields that precede the events.
    pub head: Vec<u8>,
    pub fragment: [u8; 2],
    /// The size at which a response is fragmented. Only a single event may exceed it.
    pub bytes_max: usize,
}

impl Responses {
    /// Returns a stream that encodes each part on demand, on the worker pool.
    pub fn into_parts<R: Runtime>(self, node: Node<R>) -> Parts {
        let next = move |(mut responses, mut missing): (Responses, usize)| {
            let node = node.clone();
            let (rt, limits) = (node.inner.rt.clone(), node.config().limits);
            let job = async move {
                let part = responses.next_part(&rt, &limits, &mut missing).await?;
                Some((part, (responses, missing)))
            };
            async move { node.offload_as(Job { is_brief: true, is_admitted: true }, job).await }
        };
        stream::try_unfold((self, 0), next).boxed()
    }

    /// Encodes the next part. `remaining_bytes` counts the event bytes that the current response has announced but not
    /// sent.
    async fn next_part(&mut self, rt: &impl Runtime, limits: &Limits, missing: &mut usize) -> Option<Part> {
        if *missing > 0 {
            let mut events = Vec::new();
            self.draft.encode_into(&mut events, limits.watch_slice_bytes.min(*missing), limits);
            *missing -= events.len();
            return Some(Part::Events(events.into()));
        }
        let (mut rest, mut head, mut visited) = (self.draft.clone(), self.head.clone(), 0);
        while let Some(len) = rest.next_len() {
            if *missing > 0 && head.len() + *missing + len >= self.bytes_max {
                head.extend(self.fragment);
                break;
            }
            rest.advance(None);
            (*missing, visited) = (*missing + len, visited + 1);
            if visited % limits.watch_fan_out_changes == 0 {
                rt.yield_now().await;
            }
        }
        (*missing > 0).then_some(Part::Head(head, *missing))
    }
}
