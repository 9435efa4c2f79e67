//! Counts how much each checker has checked, and finds checkers that stayed idle although the plan should exercise
//! them. A run that passes without checking anything proves nothing.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Answered requests that were compared with the model, and the writes among them.
    pub answers: u64,
    pub writes: u64,
    /// Revisions that several members showed.
    pub revisions_compared: u64,
    /// Watches that were opened, and events that were compared.
    pub watches: u64,
    pub watch_events: u64,
    /// Answered grants and renewals, and leases whose end was seen.
    pub lease_promises: u64,
    pub lease_ends: u64,
    /// Guarded writes that were compared with the lock's holder.
    pub guarded_writes: u64,
    /// Locks that a member's service granted, or leaders that it named.
    pub turns_granted: u64,
    /// Responses that were compared with the user's permissions.
    pub permits: u64,
    /// Lists of members that were compared with the log.
    pub lists: u64,
    /// Responses to the status poller.
    pub statuses: u64,
    pub queue_looks: u64,
    /// Automatic compactions that were compared with the retention.
    pub compactions: u64,
}

/// The checkers that the plan should exercise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expected {
    pub several_members: bool,
    pub watches: bool,
    pub leases: bool,
    pub turns: bool,
    pub users: bool,
    pub membership_changes: bool,
}

impl Work {
    /// The counts, by their names in a summary.
    pub fn lines(&self) -> [(&'static str, u64); 14] {
        [
            ("judged: answers", self.answers),
            ("judged: writes", self.writes),
            ("judged: revisions of two members", self.revisions_compared),
            ("judged: watches", self.watches),
            ("judged: watch events", self.watch_events),
            ("judged: lease promises", self.lease_promises),
            ("judged: ends of leases", self.lease_ends),
            ("judged: guarded writes", self.guarded_writes),
            ("judged: turns told by services", self.turns_granted),
            ("judged: permissions", self.permits),
            ("judged: lists of members", self.lists),
            ("judged: answers to an onlooker", self.statuses),
            ("judged: looks at queues", self.queue_looks),
            ("judged: compactions by nobody's wish", self.compactions),
        ]
    }

    /// The checkers with next to no work, by their names in a summary.
    pub fn idle(&self, expected: &Expected) -> Vec<&'static str> {
        let asked = [
            (true, self.writes >= 10, "idle: linearizability"),
            (true, self.queue_looks >= 5, "idle: bounded-queues"),
            (expected.several_members, self.revisions_compared >= 10, "idle: same-state"),
            (expected.watches, self.watches >= 1, "idle: watch"),
            (expected.leases, self.lease_promises >= 1, "idle: leases"),
            (expected.turns, self.guarded_writes >= 1, "idle: fencing"),
            (expected.users, self.permits >= 1, "idle: auth"),
            (expected.membership_changes, self.lists >= 10, "idle: membership"),
        ];
        asked.into_iter().filter(|(expected, busy, _)| *expected && !busy).map(|(.., name)| name).collect()
    }
}
