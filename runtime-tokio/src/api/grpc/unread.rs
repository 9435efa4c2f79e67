//! Lets the member free a response that its client is not reading. hyper does not poll a stalled body, so a
//! cancellation callback drops it; the client sees the error when it resumes reading.
use super::status;
use crate::protocol::frames::COPIED_CHUNK_BYTES;
use crate::{Tokio, protocol::frames::FrameScanner};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::{Node, StreamAccount, load::Call};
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
pub enum RetainedMemory {
    /// The response retains about this many bytes until it is complete.
    Bytes(usize),
    /// A watch stream retains its outbox and the chunk being sent.
    WatchEvents(Arc<StreamAccount>),
}

pub fn make_cancellable(
    node: &Node<Tokio>,
    call: Option<&Call>,
    response: Response<Body>,
    retained: Option<RetainedMemory>,
) -> Response<Body> {
    let (account, is_watch) = match retained {
        None | Some(RetainedMemory::Bytes(..=COPIED_CHUNK_BYTES)) => return response,
        Some(RetainedMemory::Bytes(bytes)) => {
            let account = node.unread_budget().open_account(call.map_or(0, Call::connection_id));
            account.set_transport_bytes(bytes as u64);
            call.iter().for_each(|call| call.set_unread_bytes(bytes as u64));
            (account, false)
        }
        Some(RetainedMemory::WatchEvents(account)) => (account, true),
    };
    response.map(|body| {
        let unsent = Arc::new(Mutex::new(Some(UnsentResponse { body, chunk: Bytes::new(), waker: None })));
        let weak = Arc::downgrade(&unsent);
        // The driver reports the unread bytes of a watch stream.
        let call = call.filter(|_| !is_watch).cloned();
        account.on_cancel(move || {
            call.iter().for_each(|call| call.set_unread_bytes(0));
            let cancelled_response = weak.upgrade().and_then(|unsent| lock(&unsent).take());
            cancelled_response.and_then(|unsent| unsent.waker).into_iter().for_each(Waker::wake);
        });
        let should_copy_chunks = node.config().memory.is_some();
        Body::new(CancellableBody {
            unsent,
            account,
            is_watch,
            should_copy_chunks,
            sent_scanner: FrameScanner::default(),
            has_ended: false,
        })
    })
}

struct UnsentResponse {
    body: Body,
    chunk: Bytes,
    waker: Option<Waker>,
}

fn lock(unsent: &Mutex<Option<UnsentResponse>>) -> MutexGuard<'_, Option<UnsentResponse>> {
    unsent.lock().expect("nothing panics while it holds this lock")
}

struct CancellableBody {
    /// The rest of the response; `None` once the stream is cancelled.
    unsent: Arc<Mutex<Option<UnsentResponse>>>,
    account: Arc<StreamAccount>,
    is_watch: bool,
    should_copy_chunks: bool,
    sent_scanner: FrameScanner,
    has_ended: bool,
}

impl hyper::body::Body for CancellableBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let CancellableBody { unsent, account, is_watch, should_copy_chunks, sent_scanner, has_ended } =
            &mut *self;
        let mut unsent = lock(unsent);
        let Some(UnsentResponse { body, chunk, waker }) = &mut *unsent else {
            // Trailers cannot follow a partial message, so reset the stream in that case. Clients resume after a reset
            // too.
            let (error, mut trailers) = (status(ClientError::Unread), HeaderMap::new());
            error.add_header(&mut trailers)?;
            let end =
                if sent_scanner.is_between_messages() { Ok(Frame::trailers(trailers)) } else { Err(error) };
            return Poll::Ready((!std::mem::replace(has_ended, true)).then_some(end));
        };
        account.note_progress();
        if chunk.is_empty() {
            waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            match ready!(Pin::new(body).poll_frame(context)).transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => *chunk = data,
                end => return Poll::Ready(end.and_then(Result::err).map(Ok)),
            }
            if *is_watch && chunk.len() > COPIED_CHUNK_BYTES {
                account.set_transport_bytes(chunk.len() as u64);
            }
        }
        let piece = match *should_copy_chunks {
            true => Bytes::copy_from_slice(&chunk.split_to(chunk.len().min(COPIED_CHUNK_BYTES))),
            false => std::mem::take(chunk),
        };
        if *is_watch && chunk.is_empty() {
            *chunk = Bytes::new();
            account.set_transport_bytes(0);
        }
        sent_scanner.count(&piece);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }
}
