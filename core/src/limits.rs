//! Internal limits of a member: batches, queues and budgets that no flag sets.
//!
//! Bugs hide where a batch ends, and a short run never fills a large one. So the simulator draws small limits. A new
//! limit is one entry here; the simulator draws, saves and prints it without further changes.
use alloc::{format, string::String};

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident: $default:expr, at least $least:expr;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Limits {
            $($(#[$doc])* pub $name: usize,)*
        }

        impl Default for Limits {
            fn default() -> Limits {
                Limits { $($name: $default,)* }
            }
        }

        impl Limits {
            pub const ALL: &'static [Limit] = &[$(Limit {
                name: stringify!($name),
                default: $default,
                least: $least,
                of: |limits| &mut limits.$name,
            },)*];
        }
    };
}

limits! {
    /// Client inputs that wait for the core; more are rejected. Messages from peers have the same room again, and are lost
    /// beyond it: those that the others send at once must fit.
    inbox: 1 << 16, at least 4;
    /// Inputs in one turn of the core.
    inputs_per_turn: 1024, at least 1;
    /// Requests that wait in one member; more are rejected. Those that were lost on their way to the leader count until
    /// they time out.
    requests_waiting: 1 << 16, at least 4;
    /// Committed entries that wait to be applied; with more, requests are rejected, as in etcd.
    apply_gap: 5000, at least 1;
    /// Membership changes that wait for their outcome; the oldest makes room.
    member_changes_waiting: 256, at least 1;

    /// Expired leases that are revoked at once. The next batch follows after a millisecond for each, as in etcd.
    lease_revocations: 500, at least 1;
    /// Leases whose remaining time one log entry notes.
    lease_checkpoints: 1000, at least 1;
    /// A new leader spreads deadlines that lie close together if it has this many leases.
    leases_spread: 1000, at least 1;

    /// Compactions whose hashes are remembered, as in etcd.
    compaction_hashes: 10, at least 1;
    /// Records that a compaction visits in one turn. That takes about as long as a small batch of puts.
    compaction_slice: 32, at least 1;
    /// Waiting compactions that share one walk over the records.
    compactions_joined: 1 << 16, at least 1;
    /// Work behind the writes, for each unit that was written: otherwise many writers would outrun it. More than one, so
    /// that a backlog shrinks.
    upkeep: 3, at least 2;
    /// A checkpoint below this size is written after `snapshot_count` entries, however little the log has grown.
    checkpoint_small_bytes: 4 << 20, at least 1;

    /// Watch hubs, each with its own task.
    watch_hubs: 2, at least 1;
    /// Requests that wait for one hub; more are rejected.
    watch_inbox: 1 << 16, at least 4;
    /// Messages in one turn of a hub.
    watch_inputs_per_turn: 256, at least 1;
    /// Slices of the past that a hub reads in one turn.
    watch_slices: 32, at least 1;
    /// Revisions in one slice, as in etcd. One slice is one reply.
    watch_slice_revisions: 1000, at least 1;
    /// A slice ends after the revision with which it has this many bytes.
    watch_slice_bytes: 1 << 20, at least 1;
    /// A stream takes no more events while its client has this many bytes to read.
    watch_unread_bytes: 4 << 20, at least 1;
    /// A client's next watch request waits while it has this many replies to requests to read.
    watch_unread_answers: 16, at least 1;

    /// Pairs in the first piece of a streamed range. Later ones have more if they are small.
    range_first_pairs: 10, at least 1;
    /// A read on the worker pool yields to other jobs after this many records.
    range_slice_pairs: 1024, at least 1;
    /// A read on the worker pool yields to other jobs after this many bytes.
    range_slice_bytes: 1 << 20, at least 1;
    /// Changes that are hashed in one step. Each can be as long as the largest request.
    hash_step: 16, at least 1;
    /// Rows that are laid out in one step, for a client's snapshot.
    layout_step: 100, at least 1;
    /// Steps of long work before other tasks run, however short they were.
    steps: 100, at least 1;

    /// A checkpoint is written in pieces of about this many bytes; no piece is smaller than a page.
    checkpoint_piece_bytes: 128 << 10, at least 4096;
    /// Pieces between two syncs. A sync of the log waits for what the disk has not written yet: with 2 MiB of it, the
    /// slowest hundredth take ten times as long, with 256 KiB hardly longer.
    checkpoint_pieces_synced: 2, at least 1;
    /// Pages that follow each other are read together up to this many bytes.
    checkpoint_read_bytes: 1 << 20, at least 4096;

    /// Snapshots that are sent at the same time; more wait.
    snapshots_sent: 2, at least 1;
    /// A snapshot is sent in pieces of this many bytes. Each costs a message, and half of the time is left to others.
    snapshot_piece_bytes: 1 << 20, at least 1024;
    /// Pieces between the disk and the link.
    snapshot_pieces_ahead: 2, at least 1;
    /// Received bytes between two syncs, so that a sync of the log never waits for a whole snapshot.
    snapshot_synced_bytes: 8 << 20, at least 1;

    /// Records that one turn visits while it applies entries. A larger entry is applied over several turns.
    apply_slice_records: 1024, at least 2;
    /// Records that a read may visit on a serving thread. A larger read runs on the worker pool.
    read_inline_records: 1024, at least 2;
    /// Bytes that a read may visit on a serving thread. A larger read runs on the worker pool.
    read_inline_bytes: 1 << 20, at least 1;
    /// Cold values whose residency a read checks on a serving thread, with a system call each.
    read_residency_checks: 4, at least 1;
    /// Records from which the memory that a request needs is extrapolated.
    read_cost_samples: 256, at least 1;
    /// Reads that distrust the page cache after a read has waited for the disk.
    reads_after_cache_miss: 256, at least 1;
    /// Jobs that the worker pool runs at the same time, of the long and of the brief kind each; more wait in order of arrival.
    pool_jobs: 16, at least 1;
    /// Jobs that wait for the worker pool; more are rejected.
    pool_jobs_waiting: 1 << 14, at least 64;
    /// Changes and watchers that a hub visits in one turn. A larger state update takes several turns, and a response that
    /// costs more is encoded on a worker thread.
    watch_fan_out_changes: 4096, at least 2;
    /// State updates that wait for one hub. Beyond it, the hub skips to the newest and its watchers catch up from the view.
    watch_updates_waiting: 4096, at least 8;
    /// Recent slices of the past that a hub keeps for other slow watchers.
    watch_slices_cached: 32, at least 1;
    /// Renewals of one keep-alive stream that are in flight together.
    lease_renewals_in_flight: 1 << 14, at least 8;
    /// Renewals that a follower forwards to the leader in one call.
    lease_renewals_forwarded: 4096, at least 8;
    /// Such calls that are in flight together. While they are, the next batch fills.
    lease_renewal_batches: 4, at least 1;
    /// Calls with a single renewal that are in flight together, to a leader that takes no batches.
    lease_renewal_calls: 256, at least 4;
}

/// One of the [`Limits`], for programs that treat all alike.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub name: &'static str,
    pub default: usize,
    /// The smallest value with which a member serves requests.
    pub least: usize,
    pub of: fn(&mut Limits) -> &mut usize,
}

impl Limits {
    /// The limits that differ from their defaults, with their values.
    pub fn changed(mut self) -> impl Iterator<Item = (&'static Limit, usize)> {
        Limits::ALL
            .iter()
            .map(move |limit| (limit, *(limit.of)(&mut self)))
            .filter(|(limit, value)| *value != limit.default)
    }

    /// Returns an error that names the first limit below its least value.
    pub fn check(self) -> Result<(), String> {
        match self.changed().find(|(limit, value)| *value < limit.least) {
            Some((limit, value)) => {
                Err(format!("the limit {} is {value}, and must be at least {}", limit.name, limit.least))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn a_limit_below_its_least_value_is_named() {
        assert_eq!(Limits::default().check(), Ok(()));
        let mut limits = Limits { apply_gap: 1, inbox: 3, ..Limits::default() };
        let changed: Vec<_> = limits.changed().map(|(limit, value)| (limit.name, value)).collect();
        assert_eq!(changed, [("inbox", 3), ("apply_gap", 1)]);
        assert_eq!(limits.check(), Err("the limit inbox is 3, and must be at least 4".into()));
        limits.inbox = 4;
        assert_eq!(limits.check(), Ok(()));
        assert!(Limits::ALL.iter().all(|limit| (1..=limit.default).contains(&limit.least)));
    }
}
