//! Keeps the record of the application's requests, in which the rules of `jepsen-like serve` look for the cause of a failure.
//! It neither waits nor draws, so a run is the same with and without it.
use crate::journal::Seconds;
use detcd_client_lints::{
    messages::KnownRequest,
    record::{Delivered, Record, Renewal, RenewalStream, Time, Watch, WatchEnd},
};
use detcd_proto::{Message, etcdserverpb as pb};
use detcd_runtime_sim::WorldHandle;
use std::{
    collections::{BTreeMap, VecDeque},
    panic::Location,
    sync::{Arc, Mutex, PoisonError},
};
use tonic::Status;

/// A longer record is dropped, and its run not judged.
const REQUESTS_MAX: usize = 200_000;

/// The record, or none once it is too long. It outlives the simulation.
#[derive(Clone)]
pub(crate) struct Requests(Arc<Mutex<Option<Record>>>);

impl Requests {
    pub fn new() -> Requests {
        Requests(Arc::new(Mutex::new(Some(Record::default()))))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Record) -> T) -> Option<T> {
        let mut record = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        record.take_if(|record| {
            record.calls.len() + record.renewals.len() + record.watches.len() > REQUESTS_MAX
        });
        record.as_mut().map(change)
    }

    /// Adds a client. It has one connection, of its own number.
    pub fn add_client(&self, client: usize) {
        self.change(|record| {
            let client = record.client(format!("client {}", client + 1));
            record.connected(client);
        });
    }

    pub fn end(&self, at_ns: u64) {
        self.change(|record| record.end = at_ns / 1_000);
    }

    /// The findings in words, mistakes first.
    pub fn findings(&self) -> Vec<String> {
        let describe = |record: &mut Record| {
            let time = |at: Time| format!("at {}", Seconds(at * 1_000));
            detcd_client_lints::check(record).iter().map(|finding| finding.describe(record, time)).collect()
        };
        self.change(describe).unwrap_or_default()
    }
}

/// Notes the requests of one client.
#[derive(Clone)]
pub(crate) struct Witness {
    pub requests: Requests,
    pub handle: WorldHandle,
    pub client: usize,
    /// The line of the application that makes the next request.
    pub caller: Option<&'static Location<'static>>,
}

impl Witness {
    fn note<T>(&self, note: impl FnOnce(&mut Record, Time) -> T) -> Option<T> {
        let now = self.handle.now() / 1_000;
        self.requests.change(|record| {
            record.end = record.end.max(now);
            note(record, now)
        })
    }

    fn caller(&self) -> Option<String> {
        self.caller.map(|caller| format!("{}:{}", caller.file(), caller.line()))
    }

    /// Returns the number of the call.
    pub fn called(&self, asked: &KnownRequest) -> usize {
        self.note(|record, at| record.called(self.client, None, at, asked, self.caller())).unwrap_or_default()
    }

    /// Notes a member's answer, which may not arrive. Several answers of a stream add up.
    pub fn answered(&self, call: usize, asked: &KnownRequest, response: &impl Message) {
        self.note(|record, _| {
            let before = record.calls[call].answer.take();
            record.calls[call].answer = asked.answer(response.encode_to_vec().into()).map(|mut answer| {
                answer.found.splice(..0, before.into_iter().flat_map(|before| before.found));
                answer
            });
        });
    }

    pub fn told(&self, call: usize, error: Option<&Status>) {
        let told = error.map_or(Delivered::Answer, |error| Delivered::Error(error.message().to_owned()));
        self.note(|record, at| record.calls[call].told = Some((at, told)));
    }

    pub fn watches(&self) -> WatchNotes {
        WatchNotes { witness: self.clone(), watches: Arc::default() }
    }

    pub fn renewals(&self) -> RenewalNotes {
        let add = |record: &mut Record, _| {
            record.streams.push(RenewalStream { connection: self.client, end: None });
            record.streams.len() - 1
        };
        RenewalNotes { witness: self.clone(), stream: self.note(add).unwrap_or_default() }
    }
}

/// Notes the watches of one stream.
#[derive(Clone)]
pub(crate) struct WatchNotes {
    witness: Witness,
    watches: Arc<Mutex<Watches>>,
}

/// Numbers of watches in the record.
#[derive(Default)]
struct Watches {
    /// The member confirms these in their order.
    pending: VecDeque<usize>,
    by_id: BTreeMap<i64, usize>,
}

impl WatchNotes {
    fn note(&self, note: impl FnOnce(&mut Watches, &mut Record, Time)) {
        let mut watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
        self.witness.note(|record, at| note(&mut watches, record, at));
    }

    pub fn created(&self, create: &pb::WatchCreateRequest) {
        self.note(|watches, record, at| {
            watches.pending.push_back(record.watches.len());
            record.watches.push(Watch::new(self.witness.client, at, self.witness.caller(), create));
        });
    }

    pub fn cancelled(&self, id: i64) {
        self.note(|watches, record, at| {
            if let Some(watch) = watches.by_id.get(&id) {
                record.watches[*watch].end.get_or_insert((at, WatchEnd::Closed));
            }
        });
    }

    /// Notes what the application reads from the stream.
    pub fn read(&self, next: Option<&Result<pb::WatchResponse, Status>>) {
        let answer = match next {
            Some(Ok(answer)) => answer,
            Some(Err(error)) => return self.end(&WatchEnd::Broken(error.message().to_owned())),
            None => return self.end(&WatchEnd::Broken("the member ended the stream".to_owned())),
        };
        self.note(|watches, record, at| {
            if answer.created
                && let Some(watch) = watches.pending.pop_front()
            {
                watches.by_id.insert(answer.watch_id, watch);
            }
            for (_, watch) in watches.by_id.iter().filter(|(id, _)| Watch::is_meant(**id, answer)) {
                record.watches[*watch].delivered(at, answer);
            }
        });
    }

    /// Asks no clock: streams are dropped while the simulation is taken down, too.
    fn end(&self, end: &WatchEnd) {
        let watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
        self.witness.requests.change(|record| {
            for watch in watches.pending.iter().chain(watches.by_id.values()) {
                record.watches[*watch].end.get_or_insert((record.end, end.clone()));
            }
        });
    }
}

/// Closes the watches of a stream when it is dropped.
pub(crate) struct CloseOnDrop(pub WatchNotes);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.end(&WatchEnd::Closed);
    }
}

/// Notes the renewals of one stream.
#[derive(Clone)]
pub(crate) struct RenewalNotes {
    witness: Witness,
    stream: usize,
}

impl RenewalNotes {
    pub fn asked(&self, lease: i64) {
        self.witness
            .note(|record, at| record.renewals.push(Renewal { stream: self.stream, lease, at, told: None }));
    }

    /// Notes what the application reads from the stream.
    pub fn read(&self, next: Option<&Result<pb::LeaseKeepAliveResponse, Status>>) {
        self.witness.note(|record, at| match next {
            Some(Ok(answer)) => record.renewed(self.stream, answer.id, at, answer.ttl),
            _ => record.streams[self.stream].end = record.streams[self.stream].end.or(Some((at, false))),
        });
    }
}
