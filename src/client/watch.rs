//! Watches over a gRPC stream that is reopened when it breaks.
//!
//! A task owns the stream. On a new stream, possibly to another member, it recreates every watcher after the last revision
//! delivered, so that events are neither lost nor repeated. Create requests are sent one at a time: the server answers them in
//! order, which assigns the responses to watchers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use detcd_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tonic::Streaming;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;

use super::error::{COMPACTED, CallError};
use super::reply::WatchReply;
use super::{Client, within};

/// The watch ID of progress responses to all watchers, and of rejected create requests.
const NO_WATCH_ID: i64 = -1;

/// Pause after a broken stream, at first and at most.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub enum Update {
    Reply(WatchReply),
    /// The last update of a watcher.
    Closed,
}

enum Command {
    Watch(pb::WatchCreateRequest),
    Progress,
}

/// The watchers of one stream. Dropping it cancels them.
pub struct Watches {
    commands: UnboundedSender<Command>,
    updates: UnboundedReceiver<(usize, Update)>,
}

impl Watches {
    /// Opens the stream with the first request.
    pub fn open(client: Client) -> Watches {
        let (commands, command_receiver) = unbounded_channel();
        let (update_sender, updates) = unbounded_channel();
        let session = Session {
            client,
            commands: command_receiver,
            updates: update_sender,
            watchers: Vec::new(),
            creating: VecDeque::new(),
            by_id: BTreeMap::new(),
            partial: None,
            progress_wanted: false,
        };
        tokio::spawn(session.run());
        Watches { commands, updates }
    }

    /// Creates a watcher. Watchers are numbered from 0 in the order of these calls.
    pub fn watch(&self, request: pb::WatchCreateRequest) {
        // Fails only if the session has ended, which every watcher was told.
        self.commands.send(Command::Watch(request)).ok();
    }

    /// Requests a progress notification for all watchers.
    pub fn progress(&self) {
        self.commands.send(Command::Progress).ok();
    }

    /// The next update with its watcher's number; `None` when the session has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<(usize, Update)> {
        self.updates.recv().await
    }
}

struct Watcher {
    /// `start_revision` follows the delivered events.
    request: pb::WatchCreateRequest,
    was_created: bool,
    closed: bool,
}

struct Session {
    client: Client,
    commands: UnboundedReceiver<Command>,
    updates: UnboundedSender<(usize, Update)>,
    watchers: Vec<Watcher>,
    /// Watchers to create on this stream. The request for the first one is sent.
    creating: VecDeque<usize>,
    by_id: BTreeMap<i64, usize>,
    /// A response whose later fragments are missing.
    partial: Option<pb::WatchResponse>,
    progress_wanted: bool,
}

type Requests = UnboundedSender<pb::WatchRequest>;

impl Session {
    async fn run(mut self) {
        let Some(command) = self.commands.recv().await else { return };
        self.record(command);
        let Err(error) = self.serve().await else { return };
        for number in 0..self.watchers.len() {
            self.fail(number, error.to_string());
        }
    }

    /// Runs until the caller drops [`Watches`], or an error that a new stream would not fix.
    async fn serve(&mut self) -> Result<(), CallError> {
        let mut pause = PAUSE_MIN;
        loop {
            let (requests, outgoing) = unbounded_channel();
            self.by_id.clear();
            self.partial = None;
            let alive = |number: &usize| !self.watchers[*number].closed;
            self.creating = (0..self.watchers.len()).filter(alive).collect();
            self.send_create(&requests);
            if std::mem::take(&mut self.progress_wanted) {
                send(&requests, RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
            }
            let error = match self.open_stream(outgoing).await {
                Ok(mut stream) => {
                    pause = PAUSE_MIN;
                    match self.follow(&requests, &mut stream).await {
                        Some(error) => error,
                        None => return Ok(()),
                    }
                }
                Err(error) => error,
            };
            if error.ends_stream() {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn open_stream(
        &mut self,
        outgoing: UnboundedReceiver<pb::WatchRequest>,
    ) -> Result<Streaming<pb::WatchResponse>, CallError> {
        let (index, link) = self.client.link(None).await?;
        let mut request = self.client.request(UnboundedReceiverStream::new(outgoing));
        // Asks a member without a leader for an error instead of silence.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let opened = within(self.client.deadline, async { link.watch().watch(request).await }).await?;
        opened.map(|response| response.into_inner()).map_err(|status| self.client.classify(index, &status))
    }

    /// Runs one stream. Returns its error, or `None` if the caller has dropped [`Watches`].
    async fn follow(
        &mut self,
        requests: &Requests,
        stream: &mut Streaming<pb::WatchResponse>,
    ) -> Option<CallError> {
        loop {
            tokio::select! {
                command = self.commands.recv() => {
                    match command? {
                        Command::Progress => send(requests, RequestUnion::ProgressRequest(pb::WatchProgressRequest {})),
                        command => {
                            self.record(command);
                            if self.creating.len() == 1 {
                                self.send_create(requests);
                            }
                        }
                    }
                }
                message = stream.message() => match message {
                    Ok(Some(response)) => self.receive(response, requests),
                    Ok(None) => return Some(CallError::stream_over()),
                    Err(status) => return Some(CallError::from_status(&status)),
                },
            }
        }
    }

    /// Notes a command, so that a new stream can repeat it. The caller sends it.
    fn record(&mut self, command: Command) {
        match command {
            Command::Watch(request) => {
                self.creating.push_back(self.watchers.len());
                self.watchers.push(Watcher { request, was_created: false, closed: false });
            }
            Command::Progress => self.progress_wanted = true,
        }
    }

    fn send_create(&self, requests: &Requests) {
        if let Some(number) = self.creating.front() {
            send(requests, RequestUnion::CreateRequest(self.watchers[*number].request.clone()));
        }
    }

    fn receive(&mut self, response: pb::WatchResponse, requests: &Requests) {
        if response.created {
            self.partial = None;
            if let Some(number) = self.creating.pop_front() {
                self.created(number, &response);
            }
            self.send_create(requests);
            return;
        }
        if response.canceled && response.compact_revision == 0 {
            self.partial = None;
            if let Some(number) = self.by_id.remove(&response.watch_id) {
                self.close(number);
            }
            return;
        }
        let whole = match self.partial.take() {
            Some(mut partial) if partial.watch_id == response.watch_id && !response.canceled => {
                partial.events.extend(response.events);
                partial.fragment = response.fragment;
                partial
            }
            _ => response,
        };
        if whole.fragment {
            self.partial = Some(whole);
            return;
        }
        self.dispatch(whole);
    }

    fn created(&mut self, number: usize, response: &pb::WatchResponse) {
        if response.watch_id == NO_WATCH_ID || response.canceled {
            self.fail(number, response.cancel_reason.clone());
            return;
        }
        self.by_id.insert(response.watch_id, number);
        let watcher = &mut self.watchers[number];
        // A watcher that starts "now" must resume from this revision on later streams.
        if !watcher.was_created && watcher.request.start_revision == 0 {
            watcher.request.start_revision = response.header.as_ref().map_or(0, |header| header.revision);
        }
        watcher.was_created = true;
    }

    fn dispatch(&mut self, response: pb::WatchResponse) {
        let compacted = response.compact_revision != 0;
        let reply = WatchReply {
            header: response.header.unwrap_or_default(),
            events: response.events,
            compact_revision: response.compact_revision,
            canceled: response.canceled,
            error: compacted.then(|| COMPACTED.to_owned()),
        };
        if response.watch_id == NO_WATCH_ID && reply.is_progress() {
            let all_watchers: Vec<usize> = self.by_id.values().copied().collect();
            for number in all_watchers {
                self.deliver(number, reply.clone());
            }
        } else if let Some(number) = self.by_id.get(&response.watch_id).copied() {
            self.deliver(number, reply);
            if compacted {
                self.by_id.remove(&response.watch_id);
                self.close(number);
            }
        }
    }

    fn deliver(&mut self, number: usize, reply: WatchReply) {
        let last_event = reply.events.last().and_then(|event| event.kv.as_ref());
        let seen = last_event.map_or(reply.header.revision, |kv| kv.mod_revision);
        self.watchers[number].request.start_revision = seen + 1;
        self.send_update(number, Update::Reply(reply));
    }

    /// Cancels a watcher with an error.
    fn fail(&mut self, number: usize, reason: String) {
        if !self.watchers[number].closed {
            let reply = WatchReply { canceled: true, error: Some(reason), ..WatchReply::default() };
            self.send_update(number, Update::Reply(reply));
            self.close(number);
        }
    }

    fn close(&mut self, number: usize) {
        self.watchers[number].closed = true;
        self.send_update(number, Update::Closed);
    }

    fn send_update(&self, number: usize, update: Update) {
        // Fails if the caller has dropped `Watches`.
        self.updates.send((number, update)).ok();
    }
}

fn send(requests: &Requests, request: RequestUnion) {
    // A request lost with a broken stream is repeated on the next one.
    requests.send(pb::WatchRequest { request_union: Some(request) }).ok();
}
