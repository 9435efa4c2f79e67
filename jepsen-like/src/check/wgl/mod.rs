//! Linearizability of any history against any model, by search (Wing and Gong's algorithm, with Lowe's cache of visited
//! states).
//!
//! The search is exponential in the worst case and quick in most: the model's parts are checked one by one, reads need
//! no guess, and only one of several equal operations without a response is tried.
//!
//! ```
//! use detcd_jepsen_like::{
//!     check::wgl::{self, Call, Options},
//!     model::register::{RegisterOp::{Read, Write}, RegisterRet::{Value, Written}, Registers},
//! };
//!
//! let calls = [
//!     Call { call: 1, op: (0, Write(5)), answer: Some((4, Written)) },
//!     // Concurrent with the write: it may see the new value.
//!     Call { call: 2, op: (0, Read), answer: Some((3, Value(5))) },
//!     // After the write: it must see the new value.
//!     Call { call: 5, op: (0, Read), answer: Some((6, Value(0))) },
//! ];
//! let found = wgl::judge(&Registers(0), &calls, &Options::default());
//! assert_eq!(found.verdict.violation().expect("it cannot be").ops[0], 2);
//!
//! // A legal history comes with an order that can be verified.
//! let found = wgl::judge(&Registers(0), &calls[..2], &Options::default());
//! assert_eq!(found.orders, [[0, 1]]);
//! wgl::verify(&Registers(0), &calls[..2], &found.orders).expect("the order explains the history");
//! ```

mod certificate;
pub(crate) mod explain;
mod list;
mod memory;
mod search;
mod shrink;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

pub use self::certificate::verify;
use self::search::{Role, Search, SearchResult};
use super::{Stats, Verdict};
use crate::model::Model;

/// One operation of a concurrent history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<Op, Ret> {
    pub call: u64,
    pub op: Op,
    /// The time and value of the response. `None`: there was none, so the operation may take effect at any time after
    /// the call, or never.
    pub answer: Option<(u64, Ret)>,
}

/// Limits of a search. Without a timeout and with one thread the search uses no clock and no threads, and the same
/// history always gets the same result.
#[derive(Clone, Copy, Debug)]
pub struct Options<'p> {
    /// States to visit, in all parts together.
    pub budget: u64,
    pub timeout: Option<Duration>,
    /// Parts to check at the same time.
    pub threads: usize,
    /// Bytes for the visited states, in all threads together. A search that needs more forgets some, and takes longer.
    pub memory_max: usize,
    /// Whether to look for the smallest illegal part of an illegal history, and for the longest partial orders.
    pub explain: bool,
    /// Shows the progress to another thread.
    pub progress: Option<&'p Progress>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            budget: u64::MAX,
            timeout: None,
            threads: 1,
            memory_max: 1 << 30,
            explain: true,
            progress: None,
        }
    }
}

/// The progress of a search, and a flag to stop it.
#[derive(Debug, Default)]
pub struct Progress {
    pub parts: AtomicUsize,
    pub parts_done: AtomicUsize,
    pub states: AtomicU64,
    pub stop: AtomicBool,
}

/// A verdict with its reasons. Operations are indexes into the calls.
#[derive(Clone, Debug)]
pub struct Findings {
    pub verdict: Verdict,
    /// For a legal history, an order of each part's operations that [`verify`] accepts. Operations without a response
    /// are in it only if they took effect.
    pub orders: Vec<Vec<usize>>,
    /// For an illegal history, the reasons.
    pub illegal: Option<Illegal>,
}

/// Why one part of a history is illegal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Illegal {
    /// All operations of the part.
    pub part: Vec<usize>,
    /// No order explains the response of this operation. All earlier responses can be explained.
    pub impossible: usize,
    /// A small set of operations that contradict each other, in call order. The contradiction holds regardless of
    /// whether and when the other started operations took effect.
    pub smallest: Vec<usize>,
    /// The longest partial orders, each with the operation that it cannot explain. The order that gets furthest is
    /// first.
    pub partials: Vec<(Vec<usize>, usize)>,
}

/// Whether some order of `calls` keeps real time and satisfies `model`.
pub fn check<M>(model: &M, calls: &[Call<M::Op, M::Ret>], options: &Options<'_>) -> Verdict
where
    M: Model + Sync,
    M::Op: Sync,
    M::Ret: Sync,
{
    judge(model, calls, options).verdict
}

/// [`check`], with the reasons.
pub fn judge<M>(model: &M, calls: &[Call<M::Op, M::Ret>], options: &Options<'_>) -> Findings
where
    M: Model + Sync,
    M::Op: Sync,
    M::Ret: Sync,
{
    let parts = parts(model, calls);
    let shared = Shared {
        states: AtomicU64::new(0),
        worst: AtomicUsize::new(usize::MAX),
        deadline: options.timeout.map(|timeout| Instant::now() + timeout),
        memory_max: options.memory_max / options.threads.clamp(1, parts.len().max(1)),
        options,
    };
    if let Some(progress) = options.progress {
        progress.parts.store(parts.len(), Ordering::Relaxed);
    }
    let ends = in_rounds(model, calls, &parts, &shared);
    let stats = stats(calls, shared.states.load(Ordering::Relaxed));
    let mut gave_up = None;
    let mut orders = Vec::with_capacity(parts.len());
    for (part, end) in ends {
        let ids = &parts[part];
        match end {
            SearchResult::Linearizable(order) => {
                orders.push(order.iter().map(|&n| ids[n as usize] as usize).collect())
            }
            SearchResult::Paused => unreachable!("a search that paused was begun again"),
            SearchResult::GaveUp(why) => gave_up = gave_up.or(Some(why)),
            SearchResult::Stuck(stuck) => {
                let illegal = shrink::illegal(model, calls, ids, stuck, &shared);
                let verdict = Verdict::Illegal(explain::violation(model, calls, &illegal, |id| id));
                return Findings { verdict, orders: Vec::new(), illegal: Some(illegal) };
            }
        }
    }
    match gave_up {
        Some(why) => Findings { verdict: Verdict::Unknown(why), orders: Vec::new(), illegal: None },
        None => Findings { verdict: Verdict::Ok { stats }, orders, illegal: None },
    }
}

fn stats<Op, Ret>(calls: &[Call<Op, Ret>], states: u64) -> Stats {
    let answered = calls.iter().filter(|call| call.answer.is_some()).count() as u64;
    Stats {
        ops: calls.len() as u64,
        checked: answered,
        unknown_fate: calls.len() as u64 - answered,
        states,
        ..Stats::default()
    }
}

/// The operations of each part in the order of their calls.
fn parts<M: Model>(model: &M, calls: &[Call<M::Op, M::Ret>]) -> Vec<Vec<u32>> {
    let mut parts: BTreeMap<M::Part, Vec<u32>> = BTreeMap::new();
    for (id, call) in (0_u32..).zip(calls) {
        parts.entry(model.part(&call.op)).or_default().push(id);
    }
    let mut parts: Vec<Vec<u32>> = parts.into_values().collect();
    parts.iter_mut().for_each(|ids| ids.sort_by_key(|&id| calls[id as usize].call));
    parts
}

/// State that all threads share.
struct Shared<'o> {
    states: AtomicU64,
    /// The first part that is known to be illegal. Later parts are not checked.
    worst: AtomicUsize,
    deadline: Option<Instant>,
    memory_max: usize,
    options: &'o Options<'o>,
}

/// The state budget of each part in the first round, and the factor by which it grows per round.
const STATES_FIRST: u64 = 1 << 16;
const STATES_GROWTH: u64 = 4;
/// The minimum number of operations per thread in the first round. Fewer do not justify another thread.
const CALLS_PER_THREAD_MIN: usize = 4_096;

/// Checks all parts with a small budget, then the remaining ones with more: an illegal part is often found quickly, and
/// must not wait for a hard one.
fn in_rounds<M>(
    model: &M,
    calls: &[Call<M::Op, M::Ret>],
    parts: &[Vec<u32>],
    shared: &Shared<'_>,
) -> Vec<(usize, SearchResult)>
where
    M: Model + Sync,
    M::Op: Sync,
    M::Ret: Sync,
{
    let mut open: Vec<usize> = (0..parts.len()).collect();
    let mut ends = Vec::with_capacity(parts.len());
    let mut states = STATES_FIRST;
    while !open.is_empty() {
        let next = AtomicUsize::new(0);
        let round = Round { parts, open: &open, next: &next, states: (open.len() > 1).then_some(states) };
        let useful =
            if states == STATES_FIRST { calls.len().div_ceil(CALLS_PER_THREAD_MIN) } else { open.len() };
        let threads = shared.options.threads.min(useful).clamp(1, open.len());
        let mut found: Vec<(usize, SearchResult)> = if threads == 1 {
            work(model, calls, &round, shared)
        } else {
            std::thread::scope(|scope| {
                let workers: Vec<_> =
                    (0..threads).map(|_| scope.spawn(|| work(model, calls, &round, shared))).collect();
                let found = workers.into_iter().map(|worker| worker.join().expect("a search does not panic"));
                found.flatten().collect()
            })
        };
        found.sort_unstable_by_key(|&(part, _)| part);
        let is_illegal = found.iter().any(|(_, end)| matches!(end, SearchResult::Stuck(_)));
        let (paused, ended): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|(_, end)| matches!(end, SearchResult::Paused));
        ends.extend(ended);
        if is_illegal {
            break;
        }
        open = paused.into_iter().map(|(part, _)| part).collect();
        states = states.saturating_mul(STATES_GROWTH);
    }
    ends.sort_unstable_by_key(|&(part, _)| part);
    ends
}

struct Round<'r> {
    parts: &'r [Vec<u32>],
    /// Parts without a verdict.
    open: &'r [usize],
    /// The next part to check, as an index into `open`.
    next: &'r AtomicUsize,
    /// The budget of each part; `None` if only one part is left.
    states: Option<u64>,
}

fn work<M: Model>(
    model: &M,
    calls: &[Call<M::Op, M::Ret>],
    round: &Round<'_>,
    shared: &Shared<'_>,
) -> Vec<(usize, SearchResult)> {
    let mut ends = Vec::new();
    while let Some(&part) = round.open.get(round.next.fetch_add(1, Ordering::Relaxed)) {
        if part > shared.worst.load(Ordering::Relaxed) {
            break;
        }
        let ids = &round.parts[part];
        let mut search = Search::new(model, calls, ids, |_| Role::Recorded, shared.memory_max, 0);
        let end = search.run(&mut Budget::new(shared, part, round.states));
        if matches!(end, SearchResult::Stuck(_)) {
            shared.worst.fetch_min(part, Ordering::Relaxed);
        }
        if let Some(progress) = shared.options.progress
            && !matches!(end, SearchResult::Paused)
        {
            progress.parts_done.fetch_add(1, Ordering::Relaxed);
        }
        ends.push((part, end));
    }
    ends
}

/// The budget of one search.
struct Budget<'s> {
    shared: &'s Shared<'s>,
    part: usize,
    /// States until the shared counters are checked again.
    left: u64,
    taken: u64,
    /// The limit of this search alone.
    own: Option<u64>,
}

/// States between two checks of the clock and the shared counters.
const STRIDE: u64 = 4096;

impl<'s> Budget<'s> {
    fn new(shared: &'s Shared<'s>, part: usize, own: Option<u64>) -> Self {
        Self { shared, part, left: 0, taken: 0, own }
    }

    /// Counts a state. Fails if the budget is exhausted.
    fn spend(&mut self) -> Result<(), SearchResult> {
        if let Some(own) = &mut self.own {
            if *own == 0 {
                return Err(SearchResult::Paused);
            }
            *own -= 1;
        }
        if self.left > 0 {
            self.left -= 1;
            return Ok(());
        }
        self.settle().map_err(SearchResult::GaveUp)
    }

    #[cold]
    fn settle(&mut self) -> Result<(), String> {
        let Shared { states, worst, deadline, options, .. } = self.shared;
        let taken = std::mem::take(&mut self.taken);
        let spent = states.fetch_add(taken, Ordering::Relaxed) + taken;
        if let Some(progress) = options.progress {
            progress.states.store(spent, Ordering::Relaxed);
            if progress.stop.load(Ordering::Relaxed) {
                return Err(format!("stopped after {spent} states"));
            }
        }
        if spent >= options.budget {
            return Err(format!("gave up after {spent} states"));
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(format!("out of time after {spent} states"));
        }
        if self.part > worst.load(Ordering::Relaxed) {
            return Err("another part is illegal".into());
        }
        self.taken = STRIDE.min(options.budget - spent);
        self.left = self.taken - 1;
        Ok(())
    }
}

impl Drop for Budget<'_> {
    fn drop(&mut self) {
        self.shared.states.fetch_add(self.taken - self.left, Ordering::Relaxed);
    }
}
