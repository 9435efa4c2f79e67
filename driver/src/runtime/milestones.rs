//! Exposes the inputs and effects that the simulator's checkers of reads and membership changes need, and that cannot
//! be observed on the network or the disk.
use crate::Runtime;
use detcd_core::{
    AdminRequest, ClientError, Effect, Effects, Input, MemberChange, MemberId, Moment, Replica, Reply, Ticket,
};
use detcd_proto::raftpb::{Message, MessageType};

/// An event that is reported to checkers. The first five variants are reported before their turn, in input order. The
/// rest are reported after the turn, before its effects are executed.
#[derive(Clone, Copy, Debug)]
pub enum Milestone<'a> {
    /// A request that needs a ReadIndex round arrives: a linearizable read, a lease renewal or TimeToLive.
    ReadArrived(Ticket),
    /// A peer's MsgReadIndex arrives.
    ReadIndexRequested(&'a Message),
    /// A connection to this peer was established, at this time on the member's clock.
    PeerConnected(MemberId, Moment),
    PeerDisconnected(MemberId),
    MemberChangeRequested(Ticket, &'a MemberChange, Moment),
    /// A turn has validated a membership change. Carries the error if the change was rejected.
    MemberChangeChecked(Ticket, Option<&'a ClientError>),
    ReadServed(Ticket),
    /// A lease renewal is served. Unlike a read, it may overtake committed entries that are still being applied.
    RenewalServed(Ticket),
    /// A MsgReadIndexResp is about to be sent.
    ReadIndexResponded(&'a Message),
    /// The member has started, or has applied a membership change or a snapshot.
    MembershipApplied,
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
                Milestone::ReadIndexRequested(message)
            }
            Input::Linked { peer } => Milestone::PeerConnected(*peer, now),
            Input::Lost { peer } => Milestone::PeerDisconnected(*peer),
            Input::Admin { ticket, order: AdminRequest::ChangeMembers(change) } => {
                changes.push(*ticket);
                Milestone::MemberChangeRequested(*ticket, change, now)
            }
            _ => continue,
        };
        rt.on_milestone(milestone, replica);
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
                Milestone::ReadIndexResponded(message)
            }
            Effect::Peers { .. } => Milestone::MembershipApplied,
            _ => continue,
        };
        rt.on_milestone(milestone, replica);
    }
    for change in changes {
        let error = effects.iter().find_map(|effect| match effect {
            Effect::Reply { ticket, outcome: Err(error) } if ticket == change => Some(error),
            _ => None,
        });
        rt.on_milestone(Milestone::MemberChangeChecked(*change, error), replica);
    }
}
