//! Recognises the moments that triggered faults wait for, from what members do.
use super::actions;
use crate::plan::faults::{Moment, SecondStep, TriggeredFault};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, LeaseCheckpoint},
    raftpb::{Entry, EntryType, Message, MessageType},
};
use detcd_runtime_sim::{Event, Slot, World, observer};
use detcd_testkit::wal::{CHECKPOINTS, is_log, records};
use std::collections::BTreeSet;

/// Waits for the moments of a plan's triggered faults.
pub struct Triggers {
    /// Each fault with the number of moments left to skip.
    set: Vec<(TriggeredFault, u64)>,
    /// The newest term in which each member was seen to lead.
    led: Vec<u64>,
    /// The commit index that each new leader sent first; None once it has sent a higher one.
    told: Vec<Option<u64>>,
    /// The index of the last entry that was searched for lease checkpoints.
    looked_at: u64,
    /// The leases that currently have a checkpoint. The next field has all leases that ever had one.
    noted: BTreeSet<i64>,
    ever_noted: BTreeSet<i64>,
    /// Second steps that wait for their moment.
    second: Vec<Waiting>,
}

struct Waiting {
    step: SecondStep,
    member: Slot,
    until_ns: u64,
    counter: &'static str,
}

impl Triggers {
    pub fn new(triggered_faults: Vec<TriggeredFault>, members: usize) -> Triggers {
        let set = triggered_faults.into_iter().map(|triggered| (triggered, triggered.skip)).collect();
        let (led, told) = (vec![0; members], vec![None; members]);
        let (noted, ever_noted) = (BTreeSet::new(), BTreeSet::new());
        Triggers { set, led, told, looked_at: 0, noted, ever_noted, second: Vec::new() }
    }

    fn waits_for(&self, moment: Moment) -> bool {
        let waits = |triggered: &TriggeredFault| {
            triggered.moment == moment || triggered.then.is_some_and(|then| then.moment == Some(moment))
        };
        self.set.iter().any(|(triggered, _)| waits(triggered))
    }

    fn sending(&mut self, from: Slot, message: &Message, world: &mut World) {
        let moment = self.moment_of_sending(from, message);
        // Only the entries' data show `NotingLeases`, which coincides with other moments. They are decoded only if a
        // fault waits for it.
        let notes_leases = !message.entries.is_empty()
            && message.r#type == MessageType::MsgApp as i32
            && self.waits_for(Moment::NotingLeases)
            && self.notes_leases(message);
        if let Some(moment) = moment {
            self.take_steps(moment, from, world);
        }
        if notes_leases {
            self.take_steps(Moment::NotingLeases, from, world);
        }
    }

    fn moment_of_sending(&mut self, from: Slot, message: &Message) -> Option<Moment> {
        match MessageType::try_from(message.r#type).ok()? {
            MessageType::MsgApp | MessageType::MsgHeartbeat if message.term > self.led[from] => {
                self.led[from] = message.term;
                self.told[from] = Some(message.commit);
                Some(Moment::Elected)
            }
            MessageType::MsgApp if self.told[from].is_some_and(|told| message.commit > told) => {
                self.told[from] = None;
                Some(Moment::Committed)
            }
            MessageType::MsgApp if !message.entries.is_empty() => Some(Moment::Replicating),
            MessageType::MsgHeartbeat if has_context(message) => Some(Moment::Polling),
            MessageType::MsgReadIndex => Some(Moment::Asking),
            MessageType::MsgSnap => Some(Moment::Shipping),
            MessageType::MsgVoteResp if !message.reject => Some(Moment::Voting),
            MessageType::MsgAppResp if !message.reject => Some(Moment::Acknowledging),
            _ => None,
        }
    }

    fn appending(&mut self, member: Slot, name: &str, bytes: &[u8], world: &mut World) {
        let marks = is_log(name)
            && self.waits_for(Moment::Marking)
            && records(bytes).iter().any(|record| record.checkpoint().is_some());
        if is_checkpoint(name) {
            let is_received = name.contains(".received.");
            let moment = if is_received { Moment::Arriving } else { Moment::Drafting };
            self.take_steps(moment, member, world);
        } else if name.ends_with(".tmp") {
            self.take_steps(Moment::Rotating, member, world);
        }
        if marks {
            self.take_steps(Moment::Marking, member, world);
        }
    }
}

fn moment_of_delivering(message: &Message) -> Option<Moment> {
    match MessageType::try_from(message.r#type).ok()? {
        MessageType::MsgReadIndex => Some(Moment::Questioned),
        MessageType::MsgVote => Some(Moment::Solicited),
        MessageType::MsgHeartbeatResp if has_context(message) => Some(Moment::Confirming),
        _ => None,
    }
}

fn moment_of_note(line: &str) -> Option<Moment> {
    let moments = [
        (" lease expired id=", Moment::Expiring),
        (" restored snapshot index=", Moment::Restored),
        ("applied snapshot snapshot-index=", Moment::Jumped),
        (" the log ends before the commit index", Moment::LostTail),
    ];
    moments.into_iter().find(|(text, _)| line.contains(*text)).map(|(_, moment)| moment)
}

fn is_checkpoint(name: &str) -> bool {
    name.starts_with(CHECKPOINTS)
}

/// Whether a heartbeat or its response belongs to a ReadIndex round.
fn has_context(message: &Message) -> bool {
    message.context.as_ref().is_some_and(|context| !context.is_empty())
}

/// The lease checkpoints in an entry. A remaining TTL of 0 resets a lease to its full TTL.
fn lease_checkpoints(entry: &Entry) -> Vec<LeaseCheckpoint> {
    let data = entry.data.as_deref().filter(|_| entry.r#type == EntryType::EntryNormal as i32);
    let request = data.and_then(|data| InternalRaftRequest::decode(data).ok());
    request
        .and_then(|request| request.lease_checkpoint)
        .map(|request| request.checkpoints)
        .unwrap_or_default()
}

observer! {
    impl Observer for Triggers (&mut self, world) {
        Sending { from, message, .. } => { self.sending(from, message, world) }
        Delivering { to, message, .. } => {
            if let Some(moment) = moment_of_delivering(message) {
                self.take_steps(moment, to, world);
            }
        }
        Noted { member, line } => {
            if let Some(moment) = moment_of_note(line) {
                self.take_steps(moment, member, world);
            }
        }
        Appending { member, name, bytes } => { self.appending(member, name, bytes, world) }
        PagesWritten { member, .. } => { self.take_steps(Moment::Drafting, member, world) }
        Renamed { member, name } => {
            let moment = if is_checkpoint(name) { Moment::DraftNamed } else { Moment::Named };
            self.take_steps(moment, member, world);
        }
        Removed { member, .. } => { self.take_steps(Moment::Forgotten, member, world) }
        Compacted { member } => { self.take_steps(Moment::Compacted, member, world) }
        Renewed { member, lease } if self.ever_noted.contains(&lease) => {
            // The fault hits the leader, to which a follower forwards renewals.
            self.take_steps(Moment::Renewed, self.leader().unwrap_or(member), world);
        }
        SyncIssued { member } => { self.take_steps(Moment::SyncIssued, member, world) }
        Truncated { member } => { self.take_steps(Moment::Repairing, member, world) }
        Synced { member, .. } => { self.take_steps(Moment::Synced, member, world) }
        Answering { member, write: true, .. } => { self.take_steps(Moment::Answering, member, world) }
        Booting { member } if self.led.len() > member => { self.take_steps(Moment::Booting, member, world) }
    }
}

impl Triggers {
    fn take_steps(&mut self, moment: Moment, member: Slot, world: &mut World) {
        if world.is_calm {
            return;
        }
        self.take_second_steps(moment, member, world);
        if self.set.iter().any(|(triggered, _)| triggered.moment == moment) {
            self.take_first_steps(moment, member, world);
        }
    }

    /// Whether the message is the first to carry a checkpoint for a lease that had its full TTL.
    fn notes_leases(&mut self, message: &Message) -> bool {
        let mut notes = false;
        for entry in message.entries.iter().filter(|entry| entry.index > self.looked_at) {
            for LeaseCheckpoint { id, remaining_ttl } in lease_checkpoints(entry) {
                if remaining_ttl == 0 {
                    self.noted.remove(&id);
                } else {
                    notes |= self.noted.insert(id);
                    self.ever_noted.insert(id);
                }
            }
        }
        self.looked_at = message.entries.last().map_or(0, |entry| entry.index).max(self.looked_at);
        notes
    }

    /// The member that led last.
    fn leader(&self) -> Option<Slot> {
        (0..self.led.len()).max_by_key(|&slot| self.led[slot])
    }

    fn take_first_steps(&mut self, moment: Moment, member: Slot, world: &mut World) {
        let (now, leader) = (world.now(), self.leader().unwrap_or(member));
        for (triggered, left) in &mut self.set {
            if triggered.moment != moment || now < triggered.armed_at_ns || triggered.times == 0 {
                continue;
            }
            if *left > 0 {
                *left -= 1;
                continue;
            }
            triggered.times -= 1;
            *left = triggered.skip;
            let (action, lasting, delay) = (triggered.action, triggered.lasting_ns, triggered.delay_ns);
            let line = format!("trap: m{} at {moment:?}", member + 1);
            world.record(&Event::Harness { line: &line });
            world.count(counter(moment));
            after(world, delay, move |world| actions::perform(world, action, member, leader, lasting));
            let Some(step) = triggered.then else { continue };
            let counter = second_step_counter(moment);
            if step.moment.is_some() {
                let until_ns = now + delay + step.within_ns;
                self.second.push(Waiting { step, member, until_ns, counter });
            } else {
                world.count(counter);
                step.take(world, delay + step.delay_ns, member, leader, &format!("soon after {moment:?}"));
            }
        }
    }

    fn take_second_steps(&mut self, moment: Moment, member: Slot, world: &mut World) {
        if self.second.is_empty() {
            return;
        }
        let (now, leader) = (world.now(), self.leader().unwrap_or(member));
        self.second.retain(|waiting| now <= waiting.until_ns);
        let is_due = |waiting: &mut Waiting| waiting.step.moment == Some(moment) && waiting.member == member;
        for Waiting { step, counter, .. } in self.second.extract_if(.., is_due) {
            world.count(counter);
            step.take(world, step.delay_ns, member, leader, &format!("at {moment:?}, in time"));
        }
    }
}

impl SecondStep {
    fn take(self, world: &mut World, delay_ns: u64, member: Slot, leader: Slot, when: &str) {
        let hit = if self.hits_leader { leader } else { member };
        let line = format!("trap: m{} {when}", hit + 1);
        world.record(&Event::Harness { line: &line });
        after(world, delay_ns, move |world| {
            actions::perform(world, self.action, hit, leader, self.lasting_ns);
        });
    }
}

/// Acts immediately if there is no delay: a timer would come too late to prevent anything.
fn after(world: &mut World, delay_ns: u64, action: impl FnOnce(&mut World) + Send + 'static) {
    if delay_ns == 0 { action(world) } else { world.after(delay_ns, action) }
}

/// Counts second steps by the moment of the first.
fn second_step_counter(first: Moment) -> &'static str {
    match first {
        Moment::NotingLeases => "aimed twice: lease renewed while its time is noted",
        Moment::Marking => "aimed twice: recovering from a loss at a mark",
        Moment::Compacted => "aimed twice: soon after a compaction",
        Moment::Voting => "aimed twice: voter asked again",
        Moment::Arriving => "aimed twice: sender of a checkpoint loses the lead",
        _ => "aimed twice: another moment",
    }
}

fn counter(moment: Moment) -> &'static str {
    match moment {
        Moment::Elected => "aimed: just elected",
        Moment::Voting => "aimed: about to vote",
        Moment::Replicating => "aimed: about to replicate",
        Moment::Acknowledging => "aimed: about to acknowledge",
        Moment::SyncIssued => "aimed: sync issued",
        Moment::Synced => "aimed: synced, not told",
        Moment::Answering => "aimed: about to answer a client",
        Moment::Rotating => "aimed: segment rotating",
        Moment::Named => "aimed: segment just named",
        Moment::Drafting => "aimed: checkpoint being written",
        Moment::DraftNamed => "aimed: checkpoint just named",
        Moment::Forgotten => "aimed: file just removed",
        Moment::Booting => "aimed: booting",
        Moment::Repairing => "aimed: repairing the log",
        Moment::Questioned => "aimed: asked for a read index",
        Moment::Confirming => "aimed: about to hear a confirmation",
        Moment::Asking => "aimed: about to ask for a read index",
        Moment::Polling => "aimed: about to ask a quorum for reads",
        Moment::Expiring => "aimed: lease about to be revoked",
        Moment::Compacted => "aimed: just compacted",
        Moment::Shipping => "aimed: checkpoint about to be sent",
        Moment::Arriving => "aimed: checkpoint being received",
        Moment::Restored => "aimed: log begun anew",
        Moment::Jumped => "aimed: state just jumped",
        Moment::Committed => "aimed: first commit of a term",
        Moment::NotingLeases => "aimed: time of leases about to be noted",
        Moment::Renewed => "aimed: lease just renewed",
        Moment::Solicited => "aimed: about to be asked for a vote",
        Moment::Marking => "aimed: checkpoint about to be marked",
        Moment::LostTail => "aimed: log has lost its end",
    }
}
