//! Exposes the inputs and effects that the simulator's checkers of reads and membership changes need, and that cannot
//! be observed on the network or the disk.
use crate::Runtime;
use detcd_core::{
    ClientError, Effect, Effects, Input, MemberChange, MemberId, Moment, Order, Replica, Reply, Ticket,
};
use detcd_proto::raftpb::{Message, MessageType};

/// An event that is reported to checkers. The first five variants are reported before their turn, in input order. The
/// rest are reported after the turn, before its effects are executed.
#[derive(Clone, Copy, Debug)]
pub enum Milestone<'a> {
    /// A request that needs a ReadIndex round arrives: a linearizable read, a lease renewal or TimeToLive.
    ReadArrived(Ticket),
    /// A peer's MsgReadIndex arrives.
    ReadIndexAsked(&'a Message),
    /// A connection to this peer was established, at this time on the member's clock.
    Linked(MemberId, Moment),
    Lost(MemberId),
    ChangeAsked(Ticket, &'a MemberChange, Moment),
    /// A turn has validated a membership change. Carries the error if the change was rejected.
    ChangeChecked(Ticket, Option<&'a ClientError>),
    ReadServed(Ticket),
    /// A lease renewal is served. Unlike a read, it may overtake committed entries that are still being applied.
    RenewalServed(Ticket),
    /// A MsgReadIndexResp is about to be sent.
    ReadIndexTold(&'a Message),
    /// The member has started, or has applied a membership change or a snapshot.
    Configured,
}

/// Reports the milestones among the next turn's inputs. Returns the tickets of its membership changes.
pub fn before_turn(rt: &impl Runtime, replica: &Replica, inputs: &[Input], now: Moment) -> Vec<Ticket> {
    let mut changes = Vec::new();
    for input in inputs {
        let milestone = match input {
            Input::ReadPoint { ticket }
            | Input::KeepAlive { ticket, .. }
            | Input::TimeToLive { ticket, .. } => Milestone::ReadArrived(*ticket),
            Input::Receive { message, .. } if message.r#type == MessageType::MsgReadIndex as i32 => {
                Milestone::ReadIndexAsked(message)
            }
            Input::Linked { peer } => Milestone::Linked(*peer, now),
            Input::Lost { peer } => Milestone::Lost(*peer),
            Input::Admin { ticket, order: Order::ChangeMembers(change) } => {
                changes.push(*ticket);
                Milestone::ChangeAsked(*ticket, change, now)
            }
            _ => continue,
        };
        rt.reached(milestone, replica);
    }
    changes
}

/// Reports the milestones among a turn's effects. `changes` is the result of [`before_turn`].
pub fn after_turn(rt: &impl Runtime, replica: &Replica, effects: &Effects, changes: &[Ticket]) {
    for effect in effects.iter() {
        let milestone = match effect {
            Effect::Reply { ticket, outcome: Ok(Reply::ReadPoint | Reply::TimeToLive(_)) } => {
                Milestone::ReadServed(*ticket)
            }
            Effect::Reply { ticket, outcome: Ok(Reply::KeepAlive(_)) } => Milestone::RenewalServed(*ticket),
            Effect::Send { message, .. } if message.r#type == MessageType::MsgReadIndexResp as i32 => {
                Milestone::ReadIndexTold(message)
            }
            Effect::Peers { .. } => Milestone::Configured,
            _ => continue,
        };
        rt.reached(milestone, replica);
    }
    for change in changes {
        let error = effects.iter().find_map(|effect| match effect {
            Effect::Reply { ticket, outcome: Err(error) } if ticket == change => Some(error),
            _ => None,
        });
        rt.reached(Milestone::ChangeChecked(*change, error), replica);
    }
}
