//! Rejects an oversized request as soon as its length is known, with grpc-go's error message.
use super::call_metrics::CallTracker;
use crate::protocol::frames::FrameScanner;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::{
    error::Error,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tonic::Status;

pub fn too_large_error(length: usize, bytes_max: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({length} vs. {bytes_max})"))
}

/// A request body that fails at the first message longer than `bytes_max`.
pub struct LimitedBody<B> {
    body: B,
    bytes_max: usize,
    scanner: FrameScanner,
    /// The call whose metrics count the received messages.
    call: Option<CallTracker>,
}

impl<B> LimitedBody<B> {
    pub fn new(body: B, bytes_max: usize, call: Option<CallTracker>) -> LimitedBody<B> {
        LimitedBody { body, bytes_max, scanner: FrameScanner::default(), call }
    }
}

impl<B> Body for LimitedBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(context)) else {
            return Poll::Ready(None);
        };
        let frame = frame.map_err(Into::into)?;
        if let Some(data) = frame.data_ref() {
            if let Some(length) = this.scanner.find_oversized(this.bytes_max, data) {
                return Poll::Ready(Some(Err(Box::new(too_large_error(length, this.bytes_max)))));
            }
            let (messages, bytes) = this.scanner.take_counts(data);
            if let Some(call) = &this.call {
                call.record_received(messages, bytes, data);
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
