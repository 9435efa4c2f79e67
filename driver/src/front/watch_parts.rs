//! Sends a revision that is too large to be encoded at once, such as the delete of a whole keyspace with its values.
//!
//! gRPC needs a message's length first. So the events are measured, which reads no value, and then encoded slice by slice
//! while the client reads.
use crate::{Node, Runtime, node::pool::Job};
use bytes::Bytes;
use detcd_core::{ClientError, Limits, watch::Draft};
use futures_util::{StreamExt as _, stream, stream::BoxStream};

/// A part of an encoded `WatchResponse`.
pub enum Part {
    /// The fields before the events, and the length of the events, which follow as further parts.
    Head(Vec<u8>, usize),
    Events(Bytes),
}

pub type Parts = BoxStream<'static, Result<Part, ClientError>>;

/// The responses of one watcher.
pub struct Responses {
    pub draft: Draft,
    /// The fields before the events, and the field that marks a fragment.
    pub head: Vec<u8>,
    pub fragment: [u8; 2],
    /// A response of several events stays below this length.
    pub bytes_max: usize,
}

impl Responses {
    /// Each part is made on a worker, when it is asked for.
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

    /// `missing`: the bytes of events that the current response has announced and not sent.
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
