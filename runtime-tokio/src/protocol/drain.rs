//! Drains a request body even if its handler responds early. Otherwise the stream or connection would be reset, and a
//! client that is still sending, such as curl, would drop the response.
use bytes::Bytes;
use http::{Request, Version, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{runtime::Handle, time::timeout};

/// Maximum bytes to drain from a body. It exceeds the largest request under the default settings, even as JSON.
const DRAIN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum time for discarding the rest of a body.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A request body that is drained in the background when dropped.
pub struct DrainOnDrop {
    /// The wrapped body; `None` once it has ended.
    body: Option<Incoming>,
    /// The client sends the body only after `100 Continue`, which the first read triggers.
    is_awaiting_continue: bool,
}

impl DrainOnDrop {
    pub fn wrap(request: Request<Incoming>) -> Request<DrainOnDrop> {
        let is_awaiting_continue =
            request.version() < Version::HTTP_2 && request.headers().contains_key(header::EXPECT);
        request.map(|body| DrainOnDrop { body: Some(body), is_awaiting_continue })
    }
}

impl Body for DrainOnDrop {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.is_awaiting_continue = false;
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if let Some(body) =
            self.body.take().filter(|body| !body.is_end_stream() && !self.is_awaiting_continue)
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(timeout(DRAIN_TIMEOUT, discard(body)));
        }
    }
}

async fn discard(mut body: Incoming) {
    let mut left = DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        match left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) {
            Some(remaining) => left = remaining,
            None => return,
        }
    }
}
