//! Linearizable reads follow the ReadIndex protocol (Ongaro's thesis, section 6.4):
//!
//! - A leader answers a read only after a majority of the voters has confirmed it in its term, each with the response to
//!   a heartbeat that was sent after the read arrived.
//! - The read index is an entry of the leader's term, and at least its commit index when the read arrived.
//! - Any other member serves a read only after it has applied an index that it asked for after the read arrived.
//! - A renewal needs the confirmation, and may pass entries that are not applied yet. `lease-truth` finds one that passes
//!   the revocation of its lease.
//!
//! Confirmations are counted from the messages on the wire. A context is opaque, and a response to it proves only what
//! was true when it was first sent.
use detcd_core::{MemberId, Replica, Ticket};
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Milestone, Slot, World, observer};
use std::collections::BTreeMap;

pub struct ConfirmedReads {
    members: Vec<Member>,
}

/// The order of events at one member: the number of reads that have arrived so far.
type Time = u64;

/// A read, and the state of its member when it arrived.
#[derive(Clone, Copy)]
struct Arrival {
    at: Time,
    term: u64,
    commit: u64,
}

/// The reads of one life of a member.
#[derive(Default)]
struct Member {
    id: MemberId,
    now: Time,
    /// The voters of each configuration, with the time until which it was in effect.
    configurations: Vec<(Vec<MemberId>, Time)>,
    reads: BTreeMap<Ticket, Arrival>,
    /// The first arrival of each MsgReadIndex, by its sender and context.
    requests: BTreeMap<(u64, u128), Arrival>,
    /// When each context was first sent, in a heartbeat or a MsgReadIndex.
    sent: BTreeMap<u128, Time>,
    /// By term and peer: when the newest heartbeat that the peer has answered was sent.
    confirmed: BTreeMap<u64, BTreeMap<MemberId, Time>>,
    /// The read indexes that have arrived, each with the time at which it was asked for.
    indexes: Vec<(u64, Time)>,
}

/// A context as a number. Contexts of up to 16 bytes stay distinct.
fn number(context: &[u8]) -> u128 {
    context.iter().fold(0, |number, &byte| number.rotate_left(8) ^ u128::from(byte))
}

/// The context of a MsgReadIndex or its response.
fn read_context(message: &Message) -> Option<u128> {
    message.entries.first()?.data.as_deref().map(number)
}

impl Member {
    fn configure(&mut self, voters: &[MemberId]) {
        match self.configurations.last_mut() {
            Some((known, _)) if known == voters => return,
            Some((_, until)) => *until = self.now,
            None => {}
        }
        self.configurations.push((voters.to_vec(), Time::MAX));
    }

    fn arrive(&mut self, term: u64, commit: u64) -> Arrival {
        self.now += 1;
        Arrival { at: self.now, term, commit }
    }

    fn sending(&mut self, message: &Message) {
        let context = match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgHeartbeat) => message.context.as_deref().map(number),
            Ok(MessageType::MsgReadIndex) => read_context(message),
            _ => None,
        };
        if let Some(context) = context {
            self.sent.entry(context).or_insert(self.now);
        }
    }

    fn delivering(&mut self, message: &Message) {
        let sent =
            |context: Option<u128>| self.sent.get(&context?).copied().filter(|_| message.to == self.id.0);
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgHeartbeatResp) => {
                if let Some(sent) = sent(message.context.as_deref().map(number)) {
                    let peers = self.confirmed.entry(message.term).or_default();
                    let newest = peers.entry(MemberId(message.from)).or_default();
                    *newest = sent.max(*newest);
                }
            }
            Ok(MessageType::MsgReadIndexResp) => {
                if let Some(sent) = sent(read_context(message)) {
                    self.indexes.push((message.index, sent));
                }
            }
            _ => {}
        }
    }

    /// Whether a majority has confirmed this member in `term` since a read arrived, by any configuration since then.
    fn is_confirmed(&self, term: u64, since: Time) -> bool {
        let peers = self.confirmed.get(&term);
        let confirms = |voter: &&MemberId| {
            **voter == self.id || peers.and_then(|peers| peers.get(voter)).is_some_and(|&sent| sent >= since)
        };
        let mut configurations = self.configurations.iter().rev().take_while(|(_, until)| *until >= since);
        configurations.any(|(voters, _)| voters.iter().filter(confirms).count() > voters.len() / 2)
    }

    /// Checks a MsgReadIndexResp. `entry_term` is the term of the entry that it names, if the log still has that.
    fn tell(&self, message: &Message, entry_term: Option<u64>) -> Result<(), String> {
        let Message { term, index, .. } = *message;
        let request = read_context(message).and_then(|context| self.requests.get(&(message.to, context)));
        let why = match (request, entry_term) {
            (None, _) => "no such request has arrived".to_owned(),
            (Some(request), _) if index < request.commit => {
                format!("it had committed entry {} when the request arrived", request.commit)
            }
            (_, Some(older)) if older != term => format!("that entry is of term {older}"),
            (Some(request), _) if !self.is_confirmed(term, request.at) => {
                "no majority of the voters has answered a heartbeat that was sent after the request arrived"
                    .to_owned()
            }
            _ => return Ok(()),
        };
        Err(format!("the read index {index} in term {term}, and {why}"))
    }

    /// Checks a read that is served from the state after this entry.
    fn serve(&self, read: Arrival, (applied, applied_term): (u64, u64)) -> Result<(), String> {
        let has_index =
            || self.indexes.iter().rev().any(|&(index, asked)| asked >= read.at && index <= applied);
        // A read that was confirmed may be served after its leader was deposed. The only voter hears no responses.
        let has_led = || {
            let terms = self.confirmed.range(read.term..=applied_term).map(|(term, _)| *term);
            terms.rev().chain([read.term]).any(|term| self.is_confirmed(term, read.at))
        };
        let why = if applied < read.commit {
            format!("it knew entry {} as committed when the read arrived", read.commit)
        } else if applied_term < read.term {
            format!("the read arrived in term {}", read.term)
        } else if has_led() || has_index() {
            return Ok(());
        } else {
            "it has neither applied a read index that it asked for after the read arrived, nor has a majority of the \
             voters answered a heartbeat that it sent since"
                .to_owned()
        };
        Err(format!("at entry {applied} of term {applied_term}, and {why}"))
    }
}

impl ConfirmedReads {
    pub fn new(members: usize) -> ConfirmedReads {
        ConfirmedReads { members: (0..members).map(|_| Member::default()).collect() }
    }

    fn reached(&mut self, slot: Slot, milestone: Milestone<'_>, replica: &Replica, world: &mut World) {
        let (member, raft) = (&mut self.members[slot], replica.raft());
        member.configure(raft.voters());
        match milestone {
            Milestone::ReadArrived(ticket) => {
                let read = member.arrive(raft.term(), raft.commit());
                member.reads.insert(ticket, read);
            }
            Milestone::ReadIndexRequested(message) => {
                let request = member.arrive(raft.term(), raft.commit());
                if let Some(context) = read_context(message) {
                    member.requests.entry((message.from, context)).or_insert(request);
                }
            }
            Milestone::ReadIndexResponded(message) => {
                world.count("judged: read indexes");
                if let Err(text) = member.tell(message, raft.entry_term(message.index)) {
                    let to = world.slot_of(MemberId(message.to));
                    let to = to.map_or_else(|| "a peer".to_owned(), |to| format!("m{}", to + 1));
                    world.report_violation("read-index", format!("m{} tells {to} {text}", slot + 1));
                }
            }
            Milestone::ReadServed(ticket) | Milestone::RenewalServed(ticket) => {
                let Some(mut read) = member.reads.remove(&ticket) else { return };
                if matches!(milestone, Milestone::RenewalServed(_)) {
                    read.commit = 0;
                }
                world.count("judged: reads by their confirmations");
                if let Err(text) = member.serve(read, replica.applied()) {
                    world.report_violation("read-index", format!("m{} serves a read {text}", slot + 1));
                }
            }
            _ => {}
        }
    }
}

observer! {
    impl Observer for ConfirmedReads (&mut self, world) {
        Booting { member } => { self.members[member] = Member { id: world.id_of(member), ..Member::default() }; }
        Sending { from, message, .. } => { self.members[from].sending(message) }
        Delivering { to, message, .. } => { self.members[to].delivering(message) }
        Reached { member, milestone, replica } => { self.reached(member, milestone, replica, world) }
    }
}

#[cfg(test)]
mod tests;
