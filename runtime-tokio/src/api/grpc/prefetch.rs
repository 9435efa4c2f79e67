//! Prefetches the keys of Range requests that arrive together on a connection, before the first request is served.
//!
//! A lookup in a large keyspace spends most of its time on CPU cache misses. Prefetching overlaps the misses of several
//! lookups.
use crate::protocol::frames::{FRAME_HEADER_BYTES, first_field};
use bytes::Bytes;
use detcd_core::store::tree::PREFETCH_BATCH;
use http::Request;
use hyper::body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

/// Maximum number of requests to prefetch for. With more, tree nodes would be evicted from the CPU cache before use.
const PREFETCH_REQUESTS_MAX: usize = 8 * PREFETCH_BATCH;

/// The first body chunk of each pending Range request on one connection.
#[derive(Default)]
pub struct PrefetchQueue(Mutex<Vec<Bytes>>);

impl PrefetchQueue {
    fn lock(&self) -> MutexGuard<'_, Vec<Bytes>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Queues the request for prefetching if it is a Range whose body has started to arrive.
    pub fn enqueue<B: Body<Data = Bytes> + Unpin>(&self, request: Request<B>) -> Request<PeekedBody<B>> {
        let is_range = request.uri().path() == "/etcdserverpb.KV/Range";
        request.map(|mut body| {
            let mut context = Context::from_waker(Waker::noop());
            let first_frame = match is_range.then(|| Pin::new(&mut body).poll_frame(&mut context)) {
                Some(Poll::Ready(first_frame)) => first_frame,
                Some(Poll::Pending) | None => None,
            };
            if let Some(data) =
                first_frame.as_ref().and_then(|first_frame| first_frame.as_ref().ok()?.data_ref())
            {
                let mut requests = self.lock();
                if requests.len() < PREFETCH_REQUESTS_MAX {
                    requests.push(data.clone());
                }
            }
            PeekedBody { first_frame, body }
        })
    }

    /// Drains the queue, passing its keys to `prefetch` in small batches. Skips a batch of one key, which has no misses
    /// to overlap.
    pub fn take_keys(&self, mut prefetch: impl FnMut(&mut dyn Iterator<Item = &[u8]>)) {
        let mut requests = self.lock();
        for batch in requests.chunks(PREFETCH_BATCH).filter(|batch| batch.len() > 1) {
            prefetch(&mut batch.iter().filter_map(|request| first_field(request.get(FRAME_HEADER_BYTES..)?)));
        }
        requests.clear();
    }
}

/// A body whose first frame may have been read already.
pub struct PeekedBody<B: Body> {
    first_frame: Option<Result<Frame<Bytes>, B::Error>>,
    body: B,
}

impl<B: Body<Data = Bytes, Error: Unpin> + Unpin> Body for PeekedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        match self.first_frame.take() {
            Some(first_frame) => Poll::Ready(Some(first_frame)),
            None => Pin::new(&mut self.body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first_frame.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.first_frame.is_none() { self.body.size_hint() } else { SizeHint::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::frames::{frame, read_first_frame};
    use detcd_proto::etcdserverpb::RangeRequest;
    use futures_util::{FutureExt as _, stream};
    use http_body_util::StreamBody;
    use std::convert::Infallible;

    fn drain_keys(prefetch_queue: &PrefetchQueue) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        prefetch_queue.take_keys(|keys| all.extend(keys.map(<[u8]>::to_vec)));
        all
    }

    /// Enqueues a request whose body is split at `split_at`, and checks that the handler still gets the whole body.
    fn enqueue(prefetch_queue: &PrefetchQueue, method: &str, key: &'static str, split_at: usize) {
        let request = RangeRequest { key: key.into(), limit: 7, ..RangeRequest::default() };
        let whole = frame(&request).unwrap();
        let parts = [whole.slice(..split_at), whole.slice(split_at..)]
            .map(|part| Ok::<_, Infallible>(Frame::data(part)));
        let request = Request::post(format!("/etcdserverpb.KV/{method}"));
        let request = prefetch_queue.enqueue(request.body(StreamBody::new(stream::iter(parts))).unwrap());
        assert_eq!(read_first_frame(request.into_body(), |_| Ok(())).now_or_never().unwrap().unwrap(), whole);
    }

    #[test]
    fn batched_range_keys_are_prefetched_once() {
        let prefetch_queue = PrefetchQueue::default();
        for (method, key, split_at) in
            [("Range", "a", 8), ("Put", "b", 8), ("Range", "c", 3), ("Range", "d", 10)]
        {
            enqueue(&prefetch_queue, method, key, split_at);
        }
        assert_eq!(drain_keys(&prefetch_queue), [b"a", b"d"]);
        enqueue(&prefetch_queue, "Range", "e", 8);
        assert!(drain_keys(&prefetch_queue).is_empty());
        (0..1000).for_each(|_| enqueue(&prefetch_queue, "Range", "f", 8));
        assert_eq!(drain_keys(&prefetch_queue).len(), PREFETCH_REQUESTS_MAX);
    }
}
