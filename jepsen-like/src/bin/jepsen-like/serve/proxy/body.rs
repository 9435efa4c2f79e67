//! Bodies of requests and responses that pass the proxy.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::sync::mpsc;

pub type BoxError = Box<dyn Error + Send + Sync>;
pub type Item = Result<Frame<Bytes>, BoxError>;
pub type Sender = mpsc::Sender<Item>;

/// The maximum number of frames buffered for a slow receiver.
const WAITING_MAX: usize = 16;

pub enum Body {
    /// No body: the headers end the stream. gRPC sends errors like this.
    Empty,
    Frames(mpsc::Receiver<Item>),
    /// A body that is passed on unread.
    Unread(Incoming),
}

impl Body {
    pub fn channel() -> (Sender, Body) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (sender, Body::Frames(receiver))
    }

    /// A complete body that consists of `frames`.
    pub fn of(frames: Vec<Frame<Bytes>>) -> Body {
        if frames.is_empty() {
            return Body::Empty;
        }
        let (sender, receiver) = mpsc::channel(frames.len());
        for frame in frames {
            sender.try_send(Ok(frame)).expect("the channel has room for all frames");
        }
        Body::Frames(receiver)
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        match self.get_mut() {
            Body::Empty => Poll::Ready(None),
            Body::Frames(frames) => frames.poll_recv(context),
            Body::Unread(body) => {
                Pin::new(body).poll_frame(context).map(|frame| frame.map(|frame| frame.map_err(Into::into)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Empty => true,
            Body::Frames(_) => false,
            Body::Unread(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Empty | Body::Frames(_) => SizeHint::default(),
            Body::Unread(body) => body.size_hint(),
        }
    }
}
