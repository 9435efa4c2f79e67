//! Reports a member's Raft steps to the world's observers, along with the inputs and effects that the read and
//! membership checkers need.
use crate::{Sim, WorldEvent};
use detcd_core::{
    AdminRequest, ClientError, Effect, Effects, Input, MemberChange, MemberId, Moment, Replica, Reply, Ticket,
};
use detcd_driver::TurnChecker;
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

pub(crate) struct Checker {
    pub sim: Sim,
    pub traces_raft: bool,
    /// A recording cannot represent the additional turns of [`assert_no_work_left`].
    pub is_recorded: bool,
    /// The membership changes among this turn's inputs.
    pub changes: Vec<Ticket>,
}

/// An empty turn must do nothing: its work would otherwise have stalled until the next input.
fn assert_no_work_left(now: Moment, replica: &mut Replica, requested_deadline: Option<Moment>) {
    let mut effects = Effects::default();
    let wake = replica.turn(now, std::iter::empty(), &mut effects);
    let late = effects.iter().next();
    assert!(late.is_none(), "left for the next input: {late:?}");
    assert_eq!(wake, requested_deadline, "another turn changes the deadline");
}

impl Checker {
    fn report(&self, milestone: Milestone<'_>, replica: &Replica) {
        self.sim.observe(&WorldEvent::Reached { member: self.sim.member(), milestone, replica });
    }
}

impl TurnChecker for Checker {
    fn booted(&mut self, replica: &mut Replica) {
        if self.traces_raft {
            replica.trace_raft();
        }
    }

    fn before_turn(&mut self, now: Moment, replica: &Replica, inputs: &[Input]) {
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
                    self.changes.push(*ticket);
                    Milestone::MemberChangeRequested(*ticket, change, now)
                }
                _ => continue,
            };
            self.report(milestone, replica);
        }
    }

    fn after_turn(&mut self, now: Moment, replica: &mut Replica, effects: &Effects, wake: Option<Moment>) {
        if !self.is_recorded && wake.is_none_or(|wake| wake > now) {
            assert_no_work_left(now, replica, wake);
        }
        let steps = replica.take_raft_steps();
        if !steps.is_empty() {
            self.sim.observe(&WorldEvent::Stepped { member: self.sim.member(), steps: &steps });
        }
        for effect in effects.iter() {
            let milestone = match effect {
                Effect::Reply { ticket, outcome: Ok(Reply::ReadPoint | Reply::TimeToLive(_)) } => {
                    Milestone::ReadServed(*ticket)
                }
                Effect::Reply { ticket, outcome: Ok(Reply::KeepAlive(_)) } => {
                    Milestone::RenewalServed(*ticket)
                }
                Effect::Send { message, .. } if message.r#type == MessageType::MsgReadIndexResp as i32 => {
                    Milestone::ReadIndexResponded(message)
                }
                Effect::Peers { .. } => Milestone::MembershipApplied,
                _ => continue,
            };
            self.report(milestone, replica);
        }
        for change in &std::mem::take(&mut self.changes) {
            let error = effects.iter().find_map(|effect| match effect {
                Effect::Reply { ticket, outcome: Err(error) } if ticket == change => Some(error),
                _ => None,
            });
            self.report(Milestone::MemberChangeChecked(*change, error), replica);
        }
    }
}
