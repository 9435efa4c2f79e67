//! The history of the requests of all clients, for the linearizability checker and for reports.
use detcd_jepsen_like::history::{History, OpId, Operation, Outcome, Request};
use detcd_runtime_sim::WorldHandle;
use detcd_testkit::shared::Shared;

/// The history of all clients. Its logical clock counts events, so timestamps are unique.
#[derive(Clone, Default)]
pub struct HistoryRecorder {
    recorded: Shared<Recorded>,
    /// Set if simulated times are recorded too.
    handle: Option<WorldHandle>,
}

#[derive(Default)]
struct Recorded {
    history: History,
    clock: u64,
    acked: u64,
    /// The simulated time for each value of the clock, from 1.
    times: Vec<u64>,
}

impl HistoryRecorder {
    /// Also records simulated times, for reports.
    pub fn timed(handle: WorldHandle) -> HistoryRecorder {
        HistoryRecorder { handle: Some(handle), ..HistoryRecorder::default() }
    }

    /// The simulated time for each value of the history's clock, from 1; empty if they were not recorded.
    pub fn times(&self) -> Vec<u64> {
        self.with(|recorded| recorded.times.clone())
    }

    fn with<T>(&self, f: impl FnOnce(&mut Recorded) -> T) -> T {
        let now = self.handle.as_ref().map(WorldHandle::now);
        let mut recorded = self.recorded.lock();
        recorded.clock += 1;
        let result = f(&mut recorded);
        if let Some(now) = now {
            let clock = recorded.clock as usize;
            recorded.times.resize(clock, now);
        }
        result
    }

    /// Records that a client sends a request.
    pub(super) fn call(&self, client: u32, request: Request) -> OpId {
        self.with(|recorded| recorded.history.call(client, recorded.clock, request))
    }

    /// Records the outcome of a request.
    pub(super) fn ret(&self, id: OpId, outcome: Outcome) {
        self.with(|recorded| {
            recorded.acked += u64::from(matches!(outcome, Outcome::Ok(_)));
            recorded.history.ret(id, recorded.clock, outcome);
        });
    }

    /// Records a request and its outcome in one step, for requests that no client sent directly.
    pub fn witness(&self, client: u32, request: Request, outcome: Outcome) -> OpId {
        self.with(|recorded| {
            let call = recorded.clock;
            recorded.clock += 1;
            recorded.history.push(Operation { client, call, ret: Some(recorded.clock), request, outcome })
        })
    }

    /// The puts that have succeeded so far.
    pub fn puts(&self) -> History {
        let is_put =
            |op: &&Operation| matches!((&op.request, &op.outcome), (Request::Put(_), Outcome::Ok(_)));
        self.read(|history| history.ops().iter().filter(is_put).cloned().collect())
    }

    /// Reads the history so far, without a copy.
    pub fn read<T>(&self, f: impl FnOnce(&History) -> T) -> T {
        self.with(|recorded| f(&recorded.history))
    }

    pub fn take(&self) -> History {
        self.with(|recorded| std::mem::take(&mut recorded.history))
    }

    /// The number of successful operations.
    pub fn acked(&self) -> u64 {
        self.with(|recorded| recorded.acked)
    }
}
