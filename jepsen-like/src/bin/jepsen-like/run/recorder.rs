//! Records the history of a run.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use detcd_jepsen_like::history::{History, OpId, Outcome, Request, Response};

use crate::util::Locked as _;

/// The client number of events that watchers received.
pub const WATCH_CLIENT: u32 = 1_000;

/// The history that all clients share. Timestamps are unique, in microseconds since the start.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<Inner>>);

struct Inner {
    history: History,
    start: Instant,
    last: u64,
}

impl Recorder {
    pub fn new() -> Recorder {
        Recorder(Arc::new(Mutex::new(Inner { history: History::new(), start: Instant::now(), last: 0 })))
    }

    pub fn now(&self) -> u64 {
        self.0.locked().now()
    }

    pub fn call(&self, client: u32, request: Request) -> OpId {
        let mut inner = self.0.locked();
        let now = inner.now();
        inner.history.call(client, now, request)
    }

    pub fn ret(&self, id: OpId, outcome: Outcome) {
        let mut inner = self.0.locked();
        let now = inner.now();
        inner.history.ret(id, now, outcome);
    }

    /// Records an event that a watcher received, as a read at its revision.
    pub fn observe(&self, request: Request, response: Response) {
        let id = self.call(WATCH_CLIENT, request);
        self.ret(id, Outcome::Ok(response));
    }

    pub fn len(&self) -> usize {
        self.0.locked().history.len()
    }

    /// Takes the history. Calls without a response keep their unknown outcome.
    pub fn take(&self) -> History {
        std::mem::take(&mut self.0.locked().history)
    }
}

impl Inner {
    fn now(&mut self) -> u64 {
        let now = self.start.elapsed().as_micros() as u64;
        self.last = now.max(self.last + 1);
        self.last
    }
}
