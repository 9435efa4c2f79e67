//! The oracle for membership changes, leadership transfers, connections, and a member's own removal.
use super::machine::{Machine, Oracle, Turn};
use detcd_core::{
    AdminRequest, ClientError, Effect, Input, Member, MemberChange, MemberId, Moment, Note, Span, Ticket,
    raft::ProgressMode,
};
use detcd_testkit::property::{Checked, same};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

#[derive(Default)]
pub struct Membership {
    /// This turn's request, with the error that must refuse it.
    request: Option<(Ticket, AdminRequest, Option<ClientError>)>,
    unproposed: BTreeSet<Ticket>,
    /// The target and the deadline of each open transfer.
    transfers: BTreeMap<Ticket, (MemberId, Moment)>,
    lost: Option<MemberId>,
    expelled_by: BTreeSet<MemberId>,
    is_expelled: bool,
    must_forget_leader: bool,
    booted_at: Option<Moment>,
    had_two_links: bool,
}

impl Oracle for Membership {
    fn input(&mut self, now: Moment, input: &Input, machine: &Machine) {
        match input {
            Input::Admin { ticket, order } => {
                self.request = Some((*ticket, order.clone(), refusal(now, order, machine)))
            }
            Input::Expelled { by } => {
                self.expelled_by.insert(*by);
                self.must_forget_leader = machine.state.update.raft_status.is_learner;
            }
            Input::Receive { .. } | Input::CheckpointArrived { .. } => self.must_forget_leader = false,
            Input::Lost { peer } => self.lost = Some(*peer),
            _ => {}
        }
    }

    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        self.check_admission(turn, machine)?;
        self.check_transfers(turn, machine)?;
        self.check_links(turn, machine)?;
        self.check_removal(turn, machine)
    }
}

impl Membership {
    fn check_admission(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let raft = &machine.state.raft;
        if let Some((ticket, order, refusal)) = self.request.take() {
            let reply =
                turn.out.replies.iter().find(|(ended, _)| *ended == ticket).map(|(_, outcome)| outcome);
            let error = reply.and_then(|outcome| outcome.as_ref().err());
            let is_dropped = error == Some(&ClientError::ProposalDropped) && machine.may_drop(turn, 200);
            if !turn.keeps_leader || turn.before.deadline <= turn.now {
                // A timer may have ended the request in its first turn.
                return Ok(());
            }
            same(format_args!("the refusal of {order:?}"), error.filter(|_| !is_dropped), refusal.as_ref())?;
            match order {
                _ if error.is_some() => {}
                AdminRequest::ChangeMembers(_) => self.unproposed.extend([ticket]),
                AdminRequest::TransferLeadership { to } => {
                    let (to, deadline) = (
                        to.or(raft.transferee).unwrap_or_default(),
                        turn.now + machine.replica.config().request_timeout(),
                    );
                    self.transfers.insert(ticket, (to, deadline));
                }
            }
        }
        Ok(())
    }

    fn check_transfers(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let raft = &machine.state.raft;
        let may_succeed = |to| match raft.leader {
            Some(_) => raft.transferee == Some(to),
            None => machine.links.contains_key(&to),
        };
        for (ticket, outcome) in &turn.out.replies {
            self.unproposed.remove(ticket);
            if let Some((to, deadline)) = self.transfers.remove(ticket) {
                same("the transfer succeeds", outcome.is_ok(), raft.leader == Some(to))?;
                // A request that joins a transfer shares its earlier deadline.
                let is_late = deadline - turn.now <= machine.replica.config().election_timeout.times(2);
                ensure!(is_late || !may_succeed(to), "the transfer to {to} is given up early");
            }
        }
        // A stuck or removed leader starts transfers of its own.
        let is_redirected =
            raft.transferee.is_some() && (machine.is_writing || !raft.conf_state.voters.contains(&raft.id.0));
        self.transfers.retain(|_, (to, _)| !is_redirected || raft.transferee == Some(*to));
        for (to, deadline) in self.transfers.values() {
            ensure!(may_succeed(*to) && turn.now < *deadline, "the transfer to {to} has no response");
        }
        if raft.leader.is_some() && !self.unproposed.is_empty() {
            let (changes, is_hidden) =
                (mem::take(&mut self.unproposed).len(), !machine.state.leads() && machine.is_writing);
            let term_starts = usize::from(machine.state.leads() && !turn.keeps_leader);
            ensure!(
                is_hidden || turn.out.proposed.len() - turn.requests.len() >= changes + term_starts,
                "a membership change is held back"
            );
        }
        Ok(())
    }

    fn check_links(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (raft, config, booted_at) =
            (&machine.state.raft, machine.replica.config(), *self.booted_at.get_or_insert(turn.before.at));
        if let Some(lost) = self.lost.take() {
            ensure!(
                !raft.peers.iter().any(|peer| peer.id == lost && peer.mode == ProgressMode::Replicate),
                "appends to {lost} continue without a probe"
            );
        }
        if machine.links.len() == 2
            && !mem::replace(&mut self.had_two_links, true)
            && raft.term == 1
            && turn.now - booted_at < Span::millis(50)
            && !machine.is_writing
        {
            let due = machine.replica.raft().deadline();
            ensure!(
                due < turn.before.deadline || turn.before.deadline < booted_at + config.election_timeout,
                "two connections do not advance the first election"
            );
        }
        Ok(())
    }

    fn check_removal(&mut self, turn: &Turn<'_>, Machine { state, .. }: &Machine) -> Checked {
        let (me, view) = (state.raft.id, &state.update.view);
        let is_outsider =
            mem::take(&mut self.must_forget_leader) && !state.raft.conf_state.voters.contains(&me.0);
        ensure!(!is_outsider || state.raft.leader.is_none(), "an expelled learner keeps its leader");
        let must_leave = !state.leads() && (view.removed.contains(&me) || !self.expelled_by.is_empty());
        let is_news = must_leave && !mem::replace(&mut self.is_expelled, true);
        let peers = view.members.iter().filter(|member| !member.is_learner && member.id != me);
        let is_released = must_leave && is_majority(peers.map(|peer| self.expelled_by.contains(&peer.id)));
        let mut found = [false; 3];
        for effect in turn.effects {
            match effect {
                Effect::Note(Note::Expelled { .. }) => found[0] = true,
                Effect::Expelled => found[1] = true,
                Effect::Released => found[2] = true,
                _ => {}
            }
        }
        same("the removal is logged, announced and confirmed", found, [is_news, is_news, is_released])
    }
}

fn is_majority(votes: impl Iterator<Item = bool>) -> bool {
    votes.map(|vote| if vote { 1 } else { -1 }).sum::<i32>() > 0
}

/// etcd's rules: after a change, the started voters and the long-connected voters must each be a majority.
fn refusal(
    now: Moment,
    order: &AdminRequest,
    Machine { state, links, replica, .. }: &Machine,
) -> Option<ClientError> {
    use {
        AdminRequest::{ChangeMembers, TransferLeadership},
        MemberChange::{Add, Promote, Remove},
    };
    let (raft, members) = (&state.raft, &state.update.view.members);
    let voters = || members.iter().filter(|member| !member.is_learner);
    let is_started = |member: &Member| !member.name.is_empty();
    let is_active = |member: &Member| {
        member.id == raft.id || links.get(&member.id).is_some_and(|at| now - *at > Span::secs(5))
    };
    let (has_started, is_healthy) = match order {
        TransferLeadership { .. } | ChangeMembers(Promote(_)) if !state.leads() => {
            return Some(ClientError::NotLeader);
        }
        TransferLeadership { to: None } => {
            return voters().all(|voter| !links.contains_key(&voter.id)).then_some(ClientError::Unhealthy);
        }
        TransferLeadership { to: Some(to) } => {
            return (*to != raft.id && voters().all(|voter| voter.id != *to))
                .then_some(ClientError::BadLeaderTransferee);
        }
        ChangeMembers(Promote(id)) => match raft.peers.iter().find(|peer| peer.id == *id) {
            None if *id != raft.id => return Some(ClientError::MemberNotFound),
            Some(peer) if 10 * peer.matched < 9 * raft.durable => return Some(ClientError::LearnerNotReady),
            _ => (is_majority(voters().map(is_started).chain([true])), true),
        },
        ChangeMembers(Add { is_learner, .. }) if voters().count() == 1 => {
            (*is_learner || voters().all(is_started), true)
        }
        ChangeMembers(Add { is_learner, .. }) => (
            *is_learner || is_majority(voters().map(is_started).chain([false])),
            is_majority(voters().map(is_active).chain([false])),
        ),
        ChangeMembers(Remove(id)) if !members.iter().any(|member| member.id == *id && member.is_learner) => {
            // etcd assumes that a connected member is among the active voters.
            let is_down = *id != raft.id && !links.contains_key(id);
            (
                is_majority(voters().filter(|voter| voter.id != *id).map(is_started)),
                is_down || is_majority(voters().map(is_active).chain([false])),
            )
        }
        ChangeMembers(_) => (true, true),
    };
    let error = if has_started { ClientError::Unhealthy } else { ClientError::MemberNotEnoughStarted };
    (replica.config().strict_reconfig_check && !(has_started && is_healthy)).then_some(error)
}
