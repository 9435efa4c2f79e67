//! The limits of the members, and the shape of the data.
use bytes::Bytes;
use detcd_core::{ClusterId, Config, DiskBudget, Limits, MemoryBudget, SeededBugs, Span};
use detcd_runtime_sim::{Rng, Slot, founder};
use std::fmt;

/// The pressure on one member in the first act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    UnreadWatches,
    SlowDisk,
    /// Another program fills the disk.
    ForeignFiles,
}

#[derive(Clone, Copy, Debug)]
pub struct Draw {
    pub members: usize,
    pub memory: Option<u64>,
    pub disk: u64,
    pub reserve: u64,
    /// The members from this slot on have no limits.
    pub small_members: usize,
    pub pressure: Pressure,
    pub key_len: usize,
    pub value_len: usize,
    /// The fill cycles through this many keys, with so many puts in a transaction.
    pub keys: u64,
    pub batch: u64,
    pub leases: u64,
    /// One member is down during the fill, and needs a snapshot.
    pub has_absentee: bool,
    snapshot_count: u64,
    bugs: SeededBugs,
}

impl Draw {
    /// Long fills are rare: they cost ten times as much, and end in the same states.
    pub fn new(rng: &mut Rng, bugs: SeededBugs) -> Draw {
        loop {
            let draw = Draw::any(rng, bugs);
            if draw.fill_cost() < 4_000 || rng.permille(30) {
                return draw;
            }
        }
    }

    /// An estimate of the work until NOSPACE, in applied puts. A request costs as much as ten puts.
    fn fill_cost(&self) -> u64 {
        let puts = self.puts_until_full();
        self.members as u64 * (puts + 10 * puts / self.batch)
    }

    /// A rough estimate.
    pub fn puts_until_full(&self) -> u64 {
        let (key, value, is_new) = (self.key_len as u64, self.value_len as u64, self.keys == u64::MAX);
        let (disk_per_put, memory_per_put) =
            if is_new { (2 * key + value + 80, 4 * key + 350) } else { (key + value + 40, 120) };
        (self.disk * 2 / 3 / disk_per_put).min(self.memory.unwrap_or(u64::MAX) / memory_per_put)
    }

    fn any(rng: &mut Rng, bugs: SeededBugs) -> Draw {
        let (members, memory) =
            (*rng.pick(&[1, 3, 3]), *rng.pick(&[None, Some(500_000), Some(500_000), Some(800_000)]));
        let disk = if memory.is_some() && rng.permille(650) {
            4_000_000
        } else {
            *rng.pick(&[500_000, 700_000, 900_000])
        };
        let pressure = *rng.pick(&[
            Pressure::UnreadWatches,
            Pressure::SlowDisk,
            Pressure::SlowDisk,
            Pressure::ForeignFiles,
        ]);
        let (key_len, value_len) = (*rng.pick(&[10, 40, 200]), *rng.pick(&[0, 100, 100, 2_100]));
        Draw {
            members,
            memory,
            disk,
            reserve: 48_000,
            small_members: members,
            pressure: if members > 1 { pressure } else { Pressure::UnreadWatches },
            key_len,
            value_len,
            keys: *rng.pick(&[24, u64::MAX, u64::MAX]),
            batch: (2_400 / (key_len + value_len) as u64).min(*rng.pick(&[4, 12])),
            leases: *rng.pick(&[0, 0, 1, 8]),
            has_absentee: members > 1 && rng.coin(),
            snapshot_count: *rng.pick(&[50, 10_000]),
            bugs,
        }
    }

    pub fn key(&self, number: u64) -> Bytes {
        format!("k{:0width$}", number % self.keys, width = self.key_len - 1).into()
    }

    pub fn config(&self, slot: Slot) -> Config {
        // A simulated process has no memory beside what it counts.
        let memory = self
            .memory
            .filter(|_| slot < self.small_members)
            .map(|limit| MemoryBudget { state: limit / 10 * 7, ..MemoryBudget::from_limit(limit) });
        let slice = 4096;
        Config {
            heartbeat_interval: Span::millis(30),
            election_timeout: Span::millis(300),
            quota_backend_bytes: -1,
            snapshot_count: self.snapshot_count,
            snapshot_catchup_entries: self.snapshot_count / 2,
            segment_bytes: 100_000,
            max_message_bytes: slice,
            max_apply_bytes: 2 * slice,
            watch_fragment_bytes: Some(3 * slice),
            cold_from_bytes: Some(20_000),
            memory,
            disk: Some(DiskBudget { floor: 200_000, reserve: self.reserve }),
            limits: Limits::default().with(|it| {
                it.watch.slice_bytes = slice;
                it.reads.slice_bytes = slice;
                it.watch.fan_out_changes = 64;
                it.store.apply_slice_records = 64;
                it.backend.piece_bytes = 4 * slice;
                it.backend.small_bytes = 50_000;
            }),
            bugs: self.bugs,
            ..Config::new(founder(slot), ClusterId(7), (0..self.members).map(founder).collect())
        }
    }
}

impl fmt::Display for Draw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Draw { members, disk, pressure, key_len, value_len, leases, .. } = self;
        let memory = self.memory.map_or("any".to_owned(), |bytes| bytes.to_string());
        write!(
            f,
            "members {members}, memory {memory}, disk {disk}, {pressure:?}, keys of {key_len}, values of {value_len}, leases {leases}"
        )
    }
}
