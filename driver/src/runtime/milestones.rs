//! The inputs and effects of a turn that checkers of reads and membership changes need. Neither the network nor the
//! disk shows them.
use crate::Runtime;
use detcd_core::{
    ClientError, Effect, Effects, Input, MemberChange, MemberId, Moment, Order, Replica, Reply, Ticket,
};
use detcd_proto::raftpb::{Message, MessageType};

/// The first five are shown before their turn, in the order of its inputs. The others are shown after it, before its
/// effects start.
#[derive(Clone, Copy, Debug)]
pub enum Milestone<'a> {
    /// A request that needs a ReadIndex round arrives: a linearizable read, a lease renewal or TimeToLive.
    ReadArrived(Ticket),
    /// A peer's MsgReadIndex arrives.
    ReadIndexAsked(&'a Message),
    /// A connection to this peer was made, by the member's clock.
    Linked(MemberId, Moment),
    Lost(MemberId),
    ChangeAsked(Ticket, &'a MemberChange, Moment),
    /// The turn that took a membership change has answered with this error, or has not refused it.
    ChangeChecked(Ticket, Option<&'a ClientError>),
    ReadServed(Ticket),
    /// A renewal is served. Unlike a read, it may pass committed entries that are still being applied.
    RenewalServed(Ticket),
    /// A MsgReadIndexResp is about to be sent.
    ReadIndexTold(&'a Message),
    /// The member has started, or has applied a membership change or a snapshot.
    Configured,
}

/// Shows the milestones among the inputs of the next turn. Returns the tickets of its membership changes.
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

/// Shows the milestones among the effects of a turn that took these membership changes.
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
