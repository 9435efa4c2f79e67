//! Proxies watch streams.
//!
//! The compaction fault really compacts the store. The proxy holds back the watch's events, as if the client were slow,
//! until the members reach a later revision. It then compacts at that revision and cancels the watch as etcd would.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use detcd_client_lints::messages::span;
use detcd_client_lints::record::{Watch, WatchEnd, shown};
use detcd_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::sync::mpsc::WeakSender;

use super::Client;
use super::body::{Item, Sender};
use super::frames::{Format, Message};
use super::stream::{Conversation, send};
use crate::serve::faults::Fault;
use crate::util::Locked as _;

/// The interval and the maximum number of polls for a later revision.
const REVISION_POLL: Duration = Duration::from_millis(100);
const REVISION_POLLS_MAX: u32 = 20;

pub struct Watches {
    client: Arc<Client>,
    format: Format,
    /// The application's call site that opened the stream.
    caller: Option<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Watches that the member has not confirmed yet. Confirmations arrive in request order.
    pending: VecDeque<Open>,
    /// Watches by their IDs.
    open: BTreeMap<i64, Open>,
    /// All watches of the stream in the record.
    all: Vec<usize>,
    to_member: Option<WeakSender<Item>>,
}

struct Open {
    /// The number of the watch in the record.
    watch: usize,
    events: u64,
    /// The watch's fault, and the number of events that are delivered before it.
    fault: Option<(Fault, u64)>,
    /// Responses that are held back.
    held: Option<Vec<Message>>,
    /// Whether the proxy has cancelled the watch.
    is_over: bool,
}

/// How the proxy handles a response of the member.
enum Handling {
    Pass,
    Keep,
    /// The response was kept, and a compaction is due after this revision.
    Compact(i64),
    Reset,
}

impl Conversation for Watches {
    async fn asked(self: &Arc<Self>, message: Message, to_member: &Sender) {
        let request = message.decode().and_then(|request: pb::WatchRequest| request.request_union);
        match request {
            Some(RequestUnion::CreateRequest(create)) => {
                let (session, span) = (&self.client.session, span(&create.key, &create.range_end));
                let (fault, watch) = (session.faults().for_watch(&span), self.created(&create));
                {
                    let mut state = self.state();
                    state.to_member = Some(to_member.downgrade());
                    state.all.push(watch);
                    state.pending.push_back(Open { watch, events: 0, fault, held: None, is_over: false });
                }
                let delay = (create.start_revision == 0).then(|| session.faults().for_watch_start(&span));
                if let Some(delay) = delay.flatten() {
                    let text =
                        format!("the watch of {} began {:.1} s late", shown(&span.key), delay.as_secs_f64());
                    session.inject(Fault::LateWatch, None, text);
                    tokio::time::sleep(delay).await;
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                let watch = self.state().open.get(&cancel.watch_id).map(|open| open.watch);
                if let Some(watch) = watch {
                    self.end(watch, WatchEnd::Closed);
                }
            }
            Some(RequestUnion::ProgressRequest(_)) | None => {}
        }
        send(message, to_member).await;
    }

    async fn answered(self: &Arc<Self>, message: Message, to_client: &Sender) {
        let Some(answer) = message.decode::<pb::WatchResponse>() else {
            return send(message, to_client).await;
        };
        let handling = self.handling(&answer, &message);
        match handling {
            Handling::Pass => self.deliver(&answer, message, to_client).await,
            Handling::Keep => {}
            Handling::Compact(revision) => {
                tokio::spawn(self.clone().compact(answer, revision, to_client.clone()));
            }
            Handling::Reset => {
                let text = "the connection was reset before an event of a watch".to_owned();
                self.client.reset(Fault::Reset, None, text);
                // Nothing may follow the lost event.
                to_client.closed().await;
            }
        }
    }

    fn ended(&self, error: Option<String>) {
        let all = self.state().all.clone();
        for watch in all {
            self.end(watch, error.clone().map_or(WatchEnd::Closed, WatchEnd::Broken));
        }
    }
}

impl Watches {
    pub fn new(client: &Arc<Client>, format: Format, caller: Option<String>) -> Watches {
        Watches { client: client.clone(), format, caller, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Records a new watch and returns its number.
    fn created(&self, create: &pb::WatchCreateRequest) -> usize {
        let at = self.client.session.now();
        let mut record = self.client.session.record();
        record.watches.push(Watch::new(self.client.id, at, self.caller.clone(), create));
        record.watches.len() - 1
    }

    fn end(&self, watch: usize, end: WatchEnd) {
        let at = self.client.session.now();
        self.client.session.record().watches[watch].end.get_or_insert((at, end));
    }

    fn handling(&self, answer: &pb::WatchResponse, message: &Message) -> Handling {
        let mut state = self.state();
        if answer.created {
            if let Some(open) = state.pending.pop_front() {
                state.open.insert(answer.watch_id, open);
            }
            return Handling::Pass;
        }
        if answer.watch_id < 0 {
            // A progress notification concerns all watches, so it is dropped while events of one are held back.
            return if state.open.values().any(|open| open.held.is_some()) {
                Handling::Keep
            } else {
                Handling::Pass
            };
        }
        let Some(open) = state.open.get_mut(&answer.watch_id) else { return Handling::Pass };
        if open.is_over {
            return Handling::Keep;
        }
        if let Some(held) = &mut open.held {
            held.push(message.clone());
            return Handling::Keep;
        }
        open.events += answer.events.len() as u64;
        match open.fault {
            Some((fault, after)) if open.events > after => {
                open.fault = None;
                if fault != Fault::Compaction {
                    return Handling::Reset;
                }
                open.held = Some(vec![message.clone()]);
                Handling::Compact(answer.events.first().map_or(0, revision))
            }
            _ => Handling::Pass,
        }
    }

    /// Records a response and sends it to the application.
    async fn deliver(&self, answer: &pb::WatchResponse, message: Message, to_client: &Sender) {
        self.note(answer);
        send(message, to_client).await;
    }

    fn note(&self, answer: &pb::WatchResponse) {
        let watches: Vec<usize> = {
            let state = self.state();
            state
                .open
                .iter()
                .filter(|(id, _)| Watch::is_meant(**id, answer))
                .map(|(_, open)| open.watch)
                .collect()
        };
        let at = self.client.session.now();
        for watch in watches {
            self.client.session.record().watches[watch].delivered(at, answer);
        }
    }

    /// Compacts past the held events and cancels the watch. If the store reaches no later revision, delivers the events
    /// instead.
    async fn compact(self: Arc<Self>, first: pb::WatchResponse, revision: i64, to_client: Sender) {
        let id = first.watch_id;
        let Some(members) = self.client.session.members() else { return };
        let mut latest = 0;
        for _ in 0..REVISION_POLLS_MAX {
            tokio::time::sleep(REVISION_POLL).await;
            latest = members.revision(self.client.member).await.unwrap_or(0);
            if latest > revision {
                break;
            }
        }
        if latest <= revision || members.compact(latest).await.is_err() {
            return self.release(id, &to_client).await;
        }
        let (watch, to_member) = {
            let mut state = self.state();
            let to_member = state.to_member.as_ref().and_then(WeakSender::upgrade);
            let Some(open) = state.open.get_mut(&id) else { return };
            open.is_over = true;
            open.held = None;
            (open.watch, to_member)
        };
        // The body of a gateway request may have a fixed length. Its watch stays open, and the proxy drops the events.
        if let Some(to_member) = to_member.filter(|_| !self.format.is_json()) {
            let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: id });
            send(Message::new(&pb::WatchRequest { request_union: Some(cancel) }), &to_member).await;
        }
        let key = shown(&self.client.session.record().watches[watch].span.key);
        let text = format!("the watch of {key} fell behind, and a compaction of revision {latest} ended it");
        self.client.session.inject(Fault::Compaction, None, text);
        let header = first.header.map(|header| pb::ResponseHeader { revision: latest, ..header });
        let answer = pb::WatchResponse {
            header,
            watch_id: id,
            canceled: true,
            compact_revision: latest,
            ..pb::WatchResponse::default()
        };
        self.deliver(&answer, self.format.response(&answer), &to_client).await;
    }

    /// Delivers the held responses in order.
    async fn release(&self, id: i64, to_client: &Sender) {
        loop {
            let messages = {
                let mut state = self.state();
                let Some(open) = state.open.get_mut(&id) else { return };
                match open.held.as_mut().map(std::mem::take) {
                    Some(messages) if !messages.is_empty() => messages,
                    _ => {
                        open.held = None;
                        return;
                    }
                }
            };
            for message in messages {
                if let Some(answer) = message.decode() {
                    self.deliver(&answer, message, to_client).await;
                }
            }
        }
    }
}

fn revision(event: &detcd_proto::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
