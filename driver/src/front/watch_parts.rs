//! Streams a revision that is too large to encode in one step, such as the delete of a whole keyspace with previous
//! values.
//!
//! gRPC frames start with the message length. So the events are first measured, without reading values, and then
//! encoded incrementally as the client reads.
use crate::{Node, Runtime, node::pool::JobOptions};
use bytes::Bytes;
use detcd_core::{ClientError, Limits, watch::UnencodedEvents};
use futures_util::{StreamExt as _, stream, stream::BoxStream};

/// A part of an encoded `WatchResponse`.
pub enum ResponsePart {
    /// The encoded fields that precede the events, and the byte length of the events, which follow in later parts.
    Prefix(Vec<u8>, usize),
    Events(Bytes),
}

pub type ResponsePartStream = BoxStream<'static, Result<ResponsePart, ClientError>>;

/// Incrementally encodes one watcher's responses for a large revision.
pub struct LargeResponseEncoder {
    pub draft: UnencodedEvents,
    /// The encoded `WatchResponse` fields that precede the events.
    pub prefix: Vec<u8>,
    pub fragment_field: [u8; 2],
    /// The size at which a response is fragmented. Only a single event may exceed it.
    pub bytes_max: usize,
}

impl LargeResponseEncoder {
    /// Returns a stream that encodes each part on demand, on the worker pool.
    pub fn into_parts<R: Runtime>(self, node: Node<R>) -> ResponsePartStream {
        let next = move |(mut encoder, mut remaining_bytes): (LargeResponseEncoder, usize)| {
            let node = node.clone();
            let (rt, limits) = (node.inner.rt.clone(), node.config().limits);
            let job = async move {
                let part = encoder.next_part(&rt, &limits, &mut remaining_bytes).await?;
                Some((part, (encoder, remaining_bytes)))
            };
            async move { node.offload_with(JobOptions { is_brief: true, is_admitted: true }, job).await }
        };
        stream::try_unfold((self, 0), next).boxed()
    }

    /// Encodes the next part. `remaining_bytes` counts the event bytes that the current response has announced but not
    /// sent.
    pub async fn next_part(
        &mut self,
        rt: &impl Runtime,
        limits: &Limits,
        remaining_bytes: &mut usize,
    ) -> Option<ResponsePart> {
        if *remaining_bytes > 0 {
            let mut events = Vec::new();
            self.draft.encode_into(&mut events, limits.watch.slice_bytes.min(*remaining_bytes), limits);
            *remaining_bytes -= events.len();
            return Some(ResponsePart::Events(events.into()));
        }
        let (mut rest, mut prefix, mut visited) = (self.draft.clone(), self.prefix.clone(), 0);
        let mut next_len = rest.next_event_len();
        while let Some(len) = next_len {
            rest.advance(None);
            next_len = rest.next_event_len();
            let flag_len = next_len.map_or(0, |_| self.fragment_field.len());
            if *remaining_bytes > 0 && prefix.len() + *remaining_bytes + len + flag_len >= self.bytes_max {
                prefix.extend(self.fragment_field);
                break;
            }
            (*remaining_bytes, visited) = (*remaining_bytes + len, visited + 1);
            if visited % limits.watch.fan_out_changes == 0 {
                rt.yield_now().await;
            }
        }
        (*remaining_bytes > 0).then_some(ResponsePart::Prefix(prefix, *remaining_bytes))
    }
}
