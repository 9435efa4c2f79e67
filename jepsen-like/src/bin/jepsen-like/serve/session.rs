//! State that the proxies of a session share: the record, the faults, and the members.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use detcd_client_lints::messages::KnownRequest;
use detcd_client_lints::record::{Answer, Delivered, Injected, Record, Request, Time};
use tokio::sync::watch;

use super::clock::Clock;
use super::faults::{Fault, Faults};
use super::members::Members;
use crate::util::Locked as _;

/// The longest wait for a lease to expire. A lease that lives longer is being renewed by another client.
const END_TIMEOUT: Duration = Duration::from_secs(60);
/// The extra wait after a lease has expired. An application counts the TTL from the last response, so it notices the
/// expiry later than the member.
const MARGIN: Duration = Duration::from_millis(1_300);

pub struct Session {
    members: OnceLock<(Instant, Clock, Members)>,
    /// The number of API calls and stream messages that the proxy forwarded without decoding them.
    unread: AtomicUsize,
    record: Mutex<Record>,
    faults: Mutex<Faults>,
    /// Leases whose renewals are held back.
    unrenewed: watch::Sender<BTreeSet<i64>>,
}

impl Session {
    pub fn new(faults: Faults) -> Arc<Session> {
        Arc::new(Session {
            members: OnceLock::new(),
            unread: AtomicUsize::new(0),
            record: Mutex::new(Record::default()),
            faults: Mutex::new(faults),
            unrenewed: watch::Sender::new(BTreeSet::new()),
        })
    }

    /// Lets the proxies accept connections.
    pub fn begin(&self, members: Members) {
        self.members.set((Instant::now(), Clock::now(), members)).ok().expect("a session begins once");
    }

    /// The members, once they are ready.
    pub fn members(&self) -> Option<&Members> {
        self.members.get().map(|(.., members)| members)
    }

    pub fn clock(&self) -> Clock {
        self.members.get().map_or_else(Clock::now, |(_, clock, _)| *clock)
    }

    /// Counts requests that were forwarded without being recorded.
    pub fn passed_unread(&self, client: usize, requests: usize) {
        if requests > 0 {
            self.record().clients[client].is_partly_unread = true;
            self.unread.fetch_add(requests, Ordering::Relaxed);
        }
    }

    pub fn unread(&self) -> usize {
        self.unread.load(Ordering::Relaxed)
    }

    pub fn now(&self) -> Time {
        self.members.get().map_or(0, |(begin, ..)| begin.elapsed().as_micros() as Time)
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.locked()
    }

    pub fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.locked()
    }

    /// Records a request and returns its number.
    pub fn called(
        &self,
        client: usize,
        member: usize,
        asked: &KnownRequest,
        caller: Option<String>,
    ) -> usize {
        let at = self.now();
        self.record().called(client, Some(member), at, asked, caller)
    }

    /// Records a member's successful response.
    pub fn answered(&self, call: usize, answer: Answer) {
        let (client, request) = {
            let mut record = self.record();
            let call = &mut record.calls[call];
            call.answer = Some(answer.clone());
            (call.client, call.request.clone())
        };
        let mut faults = self.faults();
        match request {
            Request::Grant { .. } => faults.granted(answer.lease, answer.ttl),
            Request::Acquire { lease, .. } => faults.acquired(client, lease),
            Request::Release { .. } => faults.released(client, None),
            Request::Revoke { lease } => faults.released(client, Some(lease)),
            Request::Write(write) if !write.absent.is_empty() && answer.succeeded => {
                let mut puts = answer.changes.iter().filter_map(|change| change.put.as_ref());
                if let Some(put) = puts.find(|put| put.lease != 0) {
                    faults.acquired(client, put.lease);
                }
            }
            Request::Write(_) | Request::Read { .. } | Request::Other => {}
        }
    }

    /// Records the result that the application receives now.
    pub fn told(&self, call: usize, told: Delivered) {
        let at = self.now();
        self.record().calls[call].told = Some((at, told));
    }

    pub fn inject(&self, fault: Fault, call: Option<usize>, text: String) {
        let at = self.now();
        self.record().faults.push(Injected { at, fault: fault.name(), text, call });
    }

    /// Holds back a lease's renewals until the lease has expired.
    pub fn hold_back(self: &Arc<Session>, lease: i64) {
        if self.unrenewed.send_if_modified(|leases| leases.insert(lease)) {
            let session = self.clone();
            tokio::spawn(async move {
                let begin = Instant::now();
                while let Some(members) = session.members()
                    && begin.elapsed() < END_TIMEOUT
                    && members.has_lease(lease).await != Ok(false)
                {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                tokio::time::sleep(MARGIN).await;
                session.unrenewed.send_modify(|leases| {
                    leases.remove(&lease);
                });
            });
        }
    }

    pub fn is_renewable(&self, lease: i64) -> bool {
        !self.unrenewed.borrow().contains(&lease)
    }

    pub async fn until_renewable(&self, lease: i64) {
        let mut leases = self.unrenewed.subscribe();
        // The sender lives as long as the session.
        leases.wait_for(|leases| !leases.contains(&lease)).await.ok();
    }
}
