//! Event counters of a simulated Raft run.
use super::world::MembershipProfile;

/// Event counters of a run. They show that the faults occurred and the invariants were exercised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub turns: u64,
    pub elections: u64,
    pub committed: u64,
    pub reads: u64,
    pub crashes: u64,
    pub torn_writes: u64,
    pub cuts: u64,
    pub lost: u64,
    pub repeated: u64,
    pub misdelivered: u64,
    pub transfers: u64,
    pub conf_changes: u64,
    pub rejections: u64,
    pub forgotten: u64,
    pub snapshots: u64,
    pub snapshots_lost: u64,
    pub restored: u64,
    /// A hash of all delivered messages, to check that runs are deterministic.
    pub hash: u64,
}

impl Stats {
    pub fn add(&mut self, other: &Stats) {
        self.turns += other.turns;
        self.elections += other.elections;
        self.committed += other.committed;
        self.reads += other.reads;
        self.crashes += other.crashes;
        self.torn_writes += other.torn_writes;
        self.cuts += other.cuts;
        self.lost += other.lost;
        self.repeated += other.repeated;
        self.misdelivered += other.misdelivered;
        self.transfers += other.transfers;
        self.conf_changes += other.conf_changes;
        self.rejections += other.rejections;
        self.forgotten += other.forgotten;
        self.snapshots += other.snapshots;
        self.snapshots_lost += other.snapshots_lost;
        self.restored += other.restored;
        self.hash ^= other.hash;
    }

    pub fn assert_all_counters_nonzero(&self, profile: MembershipProfile) {
        let Stats { elections, committed, reads, crashes, torn_writes, cuts, lost, repeated, .. } = *self;
        let mut all = vec![elections, committed, reads, crashes, torn_writes, cuts, lost, repeated];
        all.extend([self.transfers, self.rejections, self.misdelivered]);
        all.extend([self.forgotten, self.snapshots, self.snapshots_lost, self.restored]);
        if profile == MembershipProfile::Changing {
            all.push(self.conf_changes);
        }
        assert!(all.iter().all(|count| *count > 0), "something never happened: {self:?}");
    }
}
