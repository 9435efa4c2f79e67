//! Watch requests to both servers, and the comparison of the events that followed.

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message as _;

use super::side::Side;
use super::watch_streams::{Awaited, SYNC_KEY, WatchStream};
use super::{Outcome, ServerPair};
use crate::diff::answer::Answer;
use crate::diff::step::Caller;
use crate::etcd::{encoded, path};

impl ServerPair<'_> {
    /// Sends a request on a watch stream, which the first request opens, and compares the replies if there are any.
    pub(super) async fn watch(&mut self, caller: &Caller, stream: u8, request: &Bytes) -> Outcome {
        let (message, bytes) = self.resolved(path::WATCH, request);
        let Ok(pb::WatchRequest { request_union }) = pb::WatchRequest::decode(bytes.clone()) else {
            return Outcome::Same;
        };
        if !matches!(request_union, Some(RequestUnion::CreateRequest(_)) | None) {
            // Events in flight may or may not arrive before a cancellation.
            let outcome = self.sync_watches().await;
            if !matches!(outcome, Outcome::Same) {
                return outcome;
            }
        }
        let watches = &self.sides[0].watches;
        let (awaited, start) = match &request_union {
            Some(RequestUnion::CreateRequest(create)) => (Some(Awaited::Created), create.start_revision),
            Some(RequestUnion::CancelRequest(cancel)) => {
                let id = cancel.watch_id;
                (watches.has_watcher(stream, id).then_some(Awaited::Canceled(id)), 0)
            }
            Some(RequestUnion::ProgressRequest(_))
                if watches.answers_progress(stream, self.revisions.newest) =>
            {
                (Some(Awaited::Progress), 0)
            }
            // Only servers before 3.5.9 answer while a watcher is behind, so the request is not sent.
            Some(RequestUnion::ProgressRequest(_)) => return Outcome::Same,
            None => (None, 0),
        };
        let (compacted, schema) = (self.revisions.compacted, self.schema);
        let ask = async |side: &mut Side| {
            let metadata = side.metadata(caller, path::WATCH);
            let connection = &side.server.connection;
            let open = || WatchStream::new(connection.stream(path::WATCH, metadata));
            let stream = side.watches.0.entry(stream).or_insert_with(open);
            match stream.request(bytes.clone(), awaited, start, compacted).await {
                Some(reply) => {
                    let messages = schema.decode(schema.watch_response(), reply).into_iter().collect();
                    Answer { messages, ..Answer::default() }
                }
                None => stream.status(),
            }
        };
        let [a, b] = &mut self.sides;
        let answers = tokio::join!(ask(a), ask(b)).into();
        self.compare(path::WATCH, caller, message, answers)
    }

    pub(super) fn close_watch(&mut self, stream: u8) -> Outcome {
        for side in &mut self.sides {
            side.watches.0.remove(&stream);
        }
        Outcome::Same
    }

    /// Waits until all streams have delivered all events so far, and compares them.
    pub(super) async fn sync_watches(&mut self) -> Outcome {
        if self.sides[0].watches.0.is_empty() {
            return Outcome::Same;
        }
        let [a, b] = &mut self.sides;
        tokio::join!(a.watches.add_sync_watchers(), b.watches.add_sync_watchers());
        let caller = Caller::default();
        let put = pb::PutRequest { key: Bytes::from_static(SYNC_KEY), ..Default::default() };
        let before = self.revisions.newest;
        let outcome = self.unary(&caller, path::PUT, &encoded(&put)).await;
        if !matches!(outcome, Outcome::Same) || self.revisions.newest == before {
            return outcome;
        }
        let revision = self.revisions.newest;
        let [a, b] = &mut self.sides;
        tokio::join!(a.watches.sync(revision), b.watches.sync(revision));
        let streams: Vec<u8> = self.sides[0].watches.0.keys().copied().collect();
        let kind = self.schema.watch_response();
        for stream in streams {
            let answers = self.sides.each_mut().map(|side| match side.watches.0.get_mut(&stream) {
                Some(stream) => stream.take_received(revision, &kind),
                None => Answer::default(),
            });
            let outcome = self.compare(path::WATCH, &caller, None, answers);
            if !matches!(outcome, Outcome::Same) {
                return outcome;
            }
        }
        Outcome::Same
    }
}
