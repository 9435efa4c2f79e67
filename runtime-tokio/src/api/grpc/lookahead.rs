//! Prefetches the keys of Range requests that arrive together on a connection, before the first request is served.
//!
//! A lookup in a large keyspace spends most of its time on CPU cache misses. Prefetching overlaps the misses of several
//! lookups.
use crate::protocol::frames::{HEAD, first_field};
use bytes::Bytes;
use detcd_core::store::tree::FETCHED_TOGETHER;
use http::Request;
use hyper::body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

/// Maximum number of requests to prefetch for. With more, tree nodes would be evicted from the CPU cache before use.
const REQUESTS_MAX: usize = 8 * FETCHED_TOGETHER;

/// The first body chunk of each pending Range request on one connection.
#[derive(Default)]
pub struct Lookahead(Mutex<Vec<Bytes>>);

impl Lookahead {
    fn lock(&self) -> MutexGuard<'_, Vec<Bytes>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Queues the request for prefetching if it is a Range whose body has started to arrive.
    pub fn note<B: Body<Data = Bytes> + Unpin>(&self, request: Request<B>) -> Request<Peeked<B>> {
        let is_range = request.uri().path() == "/etcdserverpb.KV/Range";
        request.map(|mut rest| {
            let mut context = Context::from_waker(Waker::noop());
            let first = match is_range.then(|| Pin::new(&mut rest).poll_frame(&mut context)) {
                Some(Poll::Ready(first)) => first,
                Some(Poll::Pending) | None => None,
            };
            if let Some(data) = first.as_ref().and_then(|first| first.as_ref().ok()?.data_ref()) {
                let mut requests = self.lock();
                if requests.len() < REQUESTS_MAX {
                    requests.push(data.clone());
                }
            }
            Peeked { first, rest }
        })
    }

    /// Drains the queue, passing its keys to `prefetch` in small batches. Skips a batch of one key, which has no misses
    /// to overlap.
    pub fn take_keys(&self, mut fetch: impl FnMut(&mut dyn Iterator<Item = &[u8]>)) {
        let mut requests = self.lock();
        for together in requests.chunks(FETCHED_TOGETHER).filter(|together| together.len() > 1) {
            fetch(&mut together.iter().filter_map(|request| first_field(request.get(HEAD..)?)));
        }
        requests.clear();
    }
}

/// A body whose first frame may have been read already.
pub struct Peeked<B: Body> {
    first: Option<Result<Frame<Bytes>, B::Error>>,
    rest: B,
}

impl<B: Body<Data = Bytes, Error: Unpin> + Unpin> Body for Peeked<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(first)),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.first.is_none() { self.rest.size_hint() } else { SizeHint::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::frames::{collect, frame};
    use detcd_proto::etcdserverpb::RangeRequest;
    use futures_util::{FutureExt as _, stream};
    use http_body_util::StreamBody;
    use std::convert::Infallible;

    fn keys_of(lookahead: &Lookahead) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        lookahead.take_keys(|keys| all.extend(keys.map(<[u8]>::to_vec)));
        all
    }

    /// Enqueues a request whose body is split at `split_at`, and checks that the handler still gets the whole body.
    fn note(lookahead: &Lookahead, method: &str, key: &'static str, cut: usize) {
        let request = RangeRequest { key: key.into(), limit: 7, ..RangeRequest::default() };
        let whole = frame(&request).unwrap();
        let parts =
            [whole.slice(..cut), whole.slice(cut..)].map(|part| Ok::<_, Infallible>(Frame::data(part)));
        let request = Request::post(format!("/etcdserverpb.KV/{method}"));
        let request = lookahead.note(request.body(StreamBody::new(stream::iter(parts))).unwrap());
        assert_eq!(collect(request.into_body(), |_| Ok(())).now_or_never().unwrap().unwrap(), whole);
    }

    #[test]
    fn the_keys_of_several_ranges_are_given_once() {
        let lookahead = Lookahead::default();
        for (method, key, cut) in [("Range", "a", 8), ("Put", "b", 8), ("Range", "c", 3), ("Range", "d", 10)]
        {
            note(&lookahead, method, key, cut);
        }
        assert_eq!(keys_of(&lookahead), [b"a", b"d"]);
        note(&lookahead, "Range", "e", 8);
        assert!(keys_of(&lookahead).is_empty());
        (0..1000).for_each(|_| note(&lookahead, "Range", "f", 8));
        assert_eq!(keys_of(&lookahead).len(), REQUESTS_MAX);
    }
}
