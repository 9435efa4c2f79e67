//! Demand: the cost of the work that a connection, a client or the member has in flight. It tells overload from load, and
//! light clients from heavy clients.
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

// Not in `Limits`: relative to a setting or a measurement.
/// A client is light beside a client with this many times its demand.
const LIGHT_RATIO: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Writes,
    HeavyReads,
}

impl Resource {
    pub const ALL: [Resource; 2] = [Resource::Writes, Resource::HeavyReads];

    pub fn of<T>(self, [writes, reads]: &[T; 2]) -> &T {
        if self == Resource::Writes { writes } else { reads }
    }
}

/// The maximum over this tick and the last. The current demand would not do: a batch completes all requests of a heavy
/// client together.
#[derive(Default)]
struct Peak {
    this_tick: AtomicU64,
    last_tick: AtomicU64,
}

impl Peak {
    fn get(&self) -> u64 {
        self.this_tick.load(Relaxed).max(self.last_tick.load(Relaxed))
    }

    fn raise(&self, value: u64) {
        if value > self.this_tick.load(Relaxed) {
            self.this_tick.fetch_max(value, Relaxed);
        }
    }

    fn rotate(&self) {
        self.last_tick.store(self.this_tick.swap(0, Relaxed), Relaxed);
    }
}

/// One level of the hierarchy member, client, connection.
#[derive(Default)]
pub struct Demand {
    current: AtomicU64,
    peak: Peak,
    heaviest_part: Peak,
}

impl Demand {
    pub fn add(&self, cost: u64, whole: Option<&Demand>) {
        let current = self.current.fetch_add(cost, Relaxed) + cost;
        self.peak.raise(current);
        whole.iter().for_each(|whole| whole.heaviest_part.raise(current));
    }

    pub fn remove(&self, cost: u64) {
        self.current.fetch_sub(cost, Relaxed);
    }

    pub fn current(&self) -> u64 {
        self.current.load(Relaxed)
    }

    pub fn peak(&self) -> u64 {
        self.peak.get()
    }

    pub fn is_light_part_of(&self, whole: &Demand) -> bool {
        self.peak() * LIGHT_RATIO < whole.heaviest_part.get()
    }

    pub fn tick(&self, whole: Option<&Demand>) {
        self.peak.rotate();
        self.heaviest_part.rotate();
        self.add(0, whole);
    }
}
