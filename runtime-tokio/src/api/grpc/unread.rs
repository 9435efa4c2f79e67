//! Lets the member free a response that its client is not reading. hyper does not poll a stalled body, so a
//! cancellation callback drops it; the client sees the error when it resumes reading.
use super::status;
use crate::protocol::frames::PIECE_BYTES;
use crate::{Tokio, protocol::frames::FrameScanner};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::{Account, Node};
use http::{HeaderMap, Response};
use hyper::body::Frame;
use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker, ready},
};
use tonic::{Status, body::Body};

/// A response extension that marks a response which can pin much memory, or obsolete files.
#[derive(Clone)]
pub enum Holds {
    /// The response retains about this many bytes until it is complete.
    Bytes(usize),
    /// A watch stream retains its outbox and the chunk being sent.
    Events(Arc<Account>),
}

pub fn guard(node: &Node<Tokio>, response: Response<Body>, holds: Option<Holds>) -> Response<Body> {
    let (account, is_watch) = match holds {
        None | Some(Holds::Bytes(..=PIECE_BYTES)) => return response,
        Some(Holds::Bytes(bytes)) => {
            let account = node.unread().open();
            account.hold(bytes as u64);
            (account, false)
        }
        Some(Holds::Events(account)) => (account, true),
    };
    response.map(|body| {
        let unsent = Arc::new(Mutex::new(Some(Unsent { body, chunk: Bytes::new(), waker: None })));
        let weak = Arc::downgrade(&unsent);
        account.on_cancel(move || {
            let taken = weak.upgrade().and_then(|unsent| lock(&unsent).take());
            taken.and_then(|unsent| unsent.waker).into_iter().for_each(Waker::wake);
        });
        let copies = node.config().memory.is_some();
        Body::new(Guarded {
            unsent,
            account,
            is_watch,
            copies,
            sent: FrameScanner::default(),
            has_ended: false,
        })
    })
}

struct Unsent {
    body: Body,
    chunk: Bytes,
    waker: Option<Waker>,
}

fn lock(unsent: &Mutex<Option<Unsent>>) -> MutexGuard<'_, Option<Unsent>> {
    unsent.lock().expect("nothing panics while it holds this lock")
}

struct Guarded {
    /// The rest of the response; `None` once the stream is cancelled.
    unsent: Arc<Mutex<Option<Unsent>>>,
    account: Arc<Account>,
    is_watch: bool,
    copies: bool,
    sent: FrameScanner,
    has_ended: bool,
}

impl hyper::body::Body for Guarded {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Guarded { unsent, account, is_watch, copies, sent, has_ended } = &mut *self;
        let mut unsent = lock(unsent);
        let Some(Unsent { body, chunk, waker }) = &mut *unsent else {
            // Trailers cannot follow a partial message, so reset the stream in that case. Clients resume after a reset
            // too.
            let (error, mut trailers) = (status(ClientError::Unread), HeaderMap::new());
            error.add_header(&mut trailers)?;
            let end = if sent.is_between_messages() { Ok(Frame::trailers(trailers)) } else { Err(error) };
            return Poll::Ready((!std::mem::replace(has_ended, true)).then_some(end));
        };
        account.note_progress();
        if chunk.is_empty() {
            waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            match ready!(Pin::new(body).poll_frame(context)).transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => *chunk = data,
                end => return Poll::Ready(end.and_then(Result::err).map(Ok)),
            }
            if *is_watch && chunk.len() > PIECE_BYTES {
                account.hold(chunk.len() as u64);
            }
        }
        let piece = match *copies {
            true => Bytes::copy_from_slice(&chunk.split_to(chunk.len().min(PIECE_BYTES))),
            false => std::mem::take(chunk),
        };
        if *is_watch && chunk.is_empty() {
            *chunk = Bytes::new();
            account.hold(0);
        }
        sent.count(&piece);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }
}
