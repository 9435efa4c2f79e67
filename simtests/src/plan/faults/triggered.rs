//! Triggered faults: they wait for the worst moment instead of a random one. A lost vote needs a machine to die within
//! a millisecond of voting; faults at random times hit that once in thousands of runs.
use super::words;
use detcd_runtime_sim::Slot;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The moment that a triggered fault waits for. "About to" means that a fault without a delay prevents it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moment {
    /// A new leader is about to send its first heartbeat or append.
    Elected,
    /// A member is about to send its vote for another.
    Voting,
    /// A leader is about to send entries.
    Replicating,
    /// A follower is about to acknowledge entries.
    Acknowledging,
    /// A member has issued an fsync.
    SyncIssued,
    /// The data is durable, and the member does not know it yet.
    Synced,
    /// A member is about to answer a client's write.
    Answering,
    /// A new WAL segment is about to be written under its temporary name.
    Rotating,
    /// A new WAL segment was renamed, and the rename is not durable yet.
    Named,
    /// A part of a checkpoint is about to be written.
    Drafting,
    /// A part of a checkpoint was renamed, and the rename is not durable yet.
    DraftNamed,
    /// An obsolete file was removed, and the removal is not durable.
    Forgotten,
    /// A member boots again.
    Booting,
    /// A member has truncated its WAL's torn tail, and has not fsynced yet.
    Repairing,
    /// A follower's MsgReadIndex is about to reach the leader.
    Questioned,
    /// A heartbeat response that confirms a read index is about to reach the leader.
    Confirming,
    /// A follower is about to send MsgReadIndex.
    Asking,
    /// A leader is about to send the heartbeats that confirm a read index.
    Polling,
    /// A leader has found an expired lease and is about to revoke it.
    Expiring,
    /// A member has applied a compaction.
    Compacted,
    /// A leader is about to tell a follower of the first commit of its term.
    Committed,
    /// A leader is about to send MsgSnap.
    Shipping,
    /// A part of a leader's checkpoint is about to be written by its receiver.
    Arriving,
    /// A follower has reset its log to start after a leader's snapshot, and the reset is not durable yet.
    Restored,
    /// A follower has replaced its state with a leader's checkpoint.
    Jumped,
    /// A leader is about to replicate a lease checkpoint for a lease that had its full TTL.
    NotingLeases,
    /// The renewal of a checkpointed lease is about to be acknowledged.
    Renewed,
    /// A candidate's MsgVote is about to reach a member.
    Solicited,
    /// The mark that makes a checkpoint valid is about to be written to the WAL.
    Marking,
    /// A member has found that its log ends before the commit index.
    LostTail,
}

/// The fault that hits the member at which the moment was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Crash,
    PowerLoss,
    /// Every machine loses power.
    Blackout,
    /// The member's machine loses power, and every other process crashes.
    Reset,
    Pause,
    /// The member is partitioned from all others.
    Isolate,
    /// The member and its neighbour are partitioned from the others, not from each other.
    Pair,
    /// The member reaches one other member only, then crashes: its last messages are with a minority.
    Whisper,
    /// As `Whisper`, but the member reaches half of the others: with itself a majority of five.
    Murmur,
    /// As `Murmur`, but the crash comes within milliseconds: the first entries are replicated, later ones are not.
    Gasp,
    /// The member is paused and, before it resumes, partitioned: it continues with stale state.
    Stall,
    /// The member is paused and its leader partitioned: another leader is elected before it resumes.
    StallAndDepose,
    /// The member is partitioned, and loses power half-way through the partition.
    IsolateThenPowerLoss,
    /// The message being delivered is delayed, so that later messages overtake it.
    Late,
    /// The message is delayed, and its receiver is partitioned meanwhile: a stale response reaches a stale leader.
    LateInIsolation,
    /// All disks stall: entries are sent but not committed.
    HoldDisks,
    /// All other members' disks stall: a leader still hears from a quorum, but cannot commit.
    HoldOtherDisks,
    /// No action, for a first step that only waits for its moment.
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggeredFault {
    pub moment: Moment,
    #[serde(rename = "jaw")]
    pub action: Action,
    /// Moments before this time of the run, in nanoseconds, do not count.
    pub armed_at_ns: u64,
    /// Moments to let pass before the action.
    pub skip: u64,
    /// The time from the moment to the action. 0 prevents what was about to happen.
    pub delay_ns: u64,
    pub lasting_ns: u64,
    /// How often the action is repeated, with `skip` moments in between.
    pub times: u64,
    /// The step that follows each action.
    #[serde(default)]
    pub then: Option<SecondStep>,
}

impl TriggeredFault {
    /// The actions of both steps with their durations, as often as they are repeated.
    pub fn actions(&self) -> impl Iterator<Item = (Action, u64)> {
        let second = self.then.map(|then| (then.action, then.lasting_ns));
        let steps = [Some((self.action, self.lasting_ns)), second]
            .map(|step| step.filter(|(action, _)| *action != Action::Nothing));
        (0..self.times).flat_map(move |_| steps.into_iter().flatten())
    }

    /// The same fault with one of its two steps, to find out whether both are needed.
    pub fn single_steps(&self) -> Vec<TriggeredFault> {
        let Some(then) = self.then else { return Vec::new() };
        let first = (self.action != Action::Nothing).then_some(TriggeredFault { then: None, ..*self });
        let second = TriggeredFault {
            moment: then.moment.unwrap_or(self.moment),
            action: then.action,
            delay_ns: then.delay_ns,
            lasting_ns: then.lasting_ns,
            then: None,
            ..*self
        };
        // A fault with one step hits the member at which its moment was seen, not the leader.
        first.into_iter().chain((!then.hits_leader).then_some(second)).collect()
    }
}

impl fmt::Display for TriggeredFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&words::planned(self, "a member", words::milliseconds))
    }
}

/// The partner in [`Action::Pair`]. Symmetric: a pair that is partitioned twice is the same pair.
pub fn neighbour(member: Slot, members: usize) -> Slot {
    if member ^ 1 < members { member ^ 1 } else { 0 }
}

/// The second step of a triggered fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondStep {
    /// The moment to wait for, at the same member; None: the action follows by time alone.
    pub moment: Option<Moment>,
    /// The moment must occur within this time after the first step.
    pub within_ns: u64,
    pub action: Action,
    /// The action hits the leader instead of the member at which the moment was seen.
    pub hits_leader: bool,
    pub delay_ns: u64,
    pub lasting_ns: u64,
}
