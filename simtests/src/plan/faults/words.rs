//! Triggered faults in plain words.
use super::{Action, Moment, SecondStep, TriggeredFault};

pub fn milliseconds(ns: u64) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

/// Describes a moment, as the rest of a sentence that begins with a member's name.
pub fn moment(moment: Moment) -> &'static str {
    match moment {
        Moment::Elected => "has just been elected and is about to tell the others",
        Moment::Voting => "is about to vote for another member",
        Moment::Replicating => "is about to send entries to a follower",
        Moment::Acknowledging => "is about to acknowledge entries",
        Moment::SyncIssued => "has asked its disk to sync",
        Moment::Synced => "has data on disk and does not know it yet",
        Moment::Answering => "is about to answer a client's write",
        Moment::Rotating => "is about to write a new segment of its log",
        Moment::Named => "has renamed a new segment of its log, and the name is not synced",
        Moment::Drafting => "is about to write a part of a checkpoint",
        Moment::DraftNamed => "has renamed a part of a checkpoint, and the name is not synced",
        Moment::Forgotten => "has removed an old file, and the removal is not synced",
        Moment::Booting => "starts again",
        Moment::Repairing => "has cut off the torn end of its log, and that is not synced",
        Moment::Questioned => "is about to receive a follower's request to confirm a read",
        Moment::Confirming => "is about to receive a follower's confirmation of a read",
        Moment::Asking => "is about to ask the leader to confirm a read",
        Moment::Polling => "is about to ask its followers to confirm a read",
        Moment::Expiring => "is about to revoke an expired lease",
        Moment::Compacted => "has applied a compaction",
        Moment::Committed => "is about to announce the first commit of its term",
        Moment::Shipping => "is about to send a snapshot",
        Moment::Arriving => "is about to write a part of the snapshot that it receives",
        Moment::Restored => "has restarted its log behind a leader's snapshot, and that is not synced",
        Moment::Jumped => "has replaced its state with a leader's snapshot",
        Moment::NotingLeases => "is about to replicate the remaining time of a lease",
        Moment::Renewed => "has renewed a lease whose remaining time was replicated",
        Moment::Solicited => "is about to be asked for its vote",
        Moment::Marking => "is about to note in its log that a checkpoint is complete",
        Moment::LostTail => "has found that its log ends before the commit index",
    }
}

/// Describes the effect of the action on `member`.
pub fn action(action: Action, member: &str, lasting_ns: u64) -> String {
    let (all, half) = (milliseconds(lasting_ns), milliseconds(lasting_ns / 2));
    match action {
        Action::Crash => format!("{member} crashes and starts again after {all}"),
        Action::PowerLoss => format!("{member} loses power and starts again after {all}"),
        Action::Blackout => format!("all members lose power and start again after {all}"),
        Action::Reset => format!("{member} loses power, the others crash, and all start again after {all}"),
        Action::Pause => format!("{member} is paused for {all}"),
        Action::Isolate => format!("{member} reaches no other member for {all}"),
        Action::Pair => format!("{member} reaches only one other member for {all}, and that one only it"),
        Action::Whisper => {
            format!("{member} reaches only one other member for {half}, then crashes and is down for {half}")
        }
        Action::Murmur => {
            format!(
                "{member} reaches only half of the others for {half}, then crashes and is down for {half}"
            )
        }
        Action::Gasp => {
            format!(
                "{member} reaches only half of the others, crashes within 9 ms and starts again after {all}"
            )
        }
        Action::Stall => {
            format!("{member} is paused for {all}, and reaches no other member for a while after that")
        }
        Action::StallAndDepose => {
            format!("{member} is paused for {all}, and its leader reaches no other member meanwhile")
        }
        Action::IsolateThenPowerLoss => {
            format!("{member} reaches no other member for {half}, then loses power and is down for {half}")
        }
        Action::Late => format!("a message reaches {member} {all} late"),
        Action::LateInIsolation => {
            format!("{member} reaches no other member for {all}, and a message reaches it {half} late")
        }
        Action::HoldDisks => format!("no disk finishes anything for {all}"),
        Action::HoldOtherDisks => format!("no disk but that of {member} finishes anything for {all}"),
        Action::Nothing => format!("nothing happens to {member}"),
    }
}

/// The kind of an action, to count its faults.
pub fn kind(action: Action) -> &'static str {
    match action {
        Action::Crash => "crash",
        Action::PowerLoss => "power loss",
        Action::Blackout => "power loss of all",
        Action::Reset => "power loss with crashes of the others",
        Action::Pause => "pause",
        Action::Isolate => "partition of one member",
        Action::Pair => "partition of two members",
        Action::Whisper => "crash in a partition with one other member",
        Action::Murmur => "crash in a partition with half of the others",
        Action::Gasp => "quick crash in a partition with half of the others",
        Action::Stall => "pause before a partition",
        Action::StallAndDepose => "pause with a partition of the leader",
        Action::IsolateThenPowerLoss => "power loss in a partition",
        Action::Late => "late message",
        Action::LateInIsolation => "late message in a partition",
        Action::HoldDisks => "stuck disks",
        Action::HoldOtherDisks => "stuck disks of the others",
        Action::Nothing => "moment",
    }
}

/// A triggered fault of a plan, which hits `member`. `time` describes a time of the run.
pub fn planned(fault: &TriggeredFault, member: &str, time: impl Fn(u64) -> String) -> String {
    let (clause, count) = (moment(fault.moment), repetitions(fault, time));
    let then = fault.then.map_or(String::new(), |then| second(&then));
    if fault.action == Action::Nothing {
        return format!("when {member} {clause}{count}{then}");
    }
    let what = action(fault.action, member, fault.lasting_ns);
    let delay = match fault.delay_ns {
        0 => String::new(),
        ns => format!(", with a delay of {}", milliseconds(ns)),
    };
    let who = subject(&what, member);
    format!("{what}; triggered when {who} {clause}{count}{delay}{then}")
}

/// Describes which occurrences of the moment trigger the fault.
fn repetitions(fault: &TriggeredFault, time: impl Fn(u64) -> String) -> String {
    let nth = ordinal(fault.skip + 1);
    let count = match (fault.times, fault.skip) {
        (1, _) => format!(", the {nth} time"),
        (times, 0) => format!(", up to {times} times"),
        (times, _) => format!(", every {nth} time, up to {times} times"),
    };
    match fault.armed_at_ns {
        0 => count,
        armed => format!("{count} from {} on", time(armed)),
    }
}

pub fn ordinal(n: u64) -> String {
    let ending = match n % 10 {
        1 if n % 100 != 11 => "st",
        2 if n % 100 != 12 => "nd",
        3 if n % 100 != 13 => "rd",
        _ => "th",
    };
    format!("{n}{ending}")
}

fn second(then: &SecondStep) -> String {
    let who = if then.hits_leader { "the leader" } else { "the same member" };
    let what = action(then.action, who, then.lasting_ns);
    let later = match then.delay_ns {
        0 => String::new(),
        ns => format!("{} later ", milliseconds(ns)),
    };
    match then.moment {
        Some(next) => {
            let within = milliseconds(then.within_ns);
            format!("; if the same member {} within {within}, then {later}{what}", moment(next))
        }
        None => format!("; then {later}{what}"),
    }
}

/// The member's name, or "it" after a sentence that begins with that name.
pub fn subject<'a>(sentence: &str, member: &'a str) -> &'a str {
    if sentence.starts_with(member) { "it" } else { member }
}
