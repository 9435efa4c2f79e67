//! One transition: the specification's variables before a step, and the member's state after it.
use super::{LogEntry, Server, server};
use detcd_core::raft::{RoleKind, trace::TracedState};
use detcd_proto::raftpb::{ConfState, Message, MessageType};
use std::{fmt, iter::zip};

/// A violated condition of an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmet {
    pub action: &'static str,
    pub condition: String,
}

/// Fails unless the condition holds. Put its numbers in parentheses, which fingerprints ignore, so the failures of one
/// bug get one fingerprint.
pub fn need(holds: bool, action: &'static str, condition: impl fmt::Display) -> Result<(), Unmet> {
    if holds { Ok(()) } else { Err(Unmet { action, condition: condition.to_string() }) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    CurrentTerm,
    State,
    VotedFor,
    Log,
    CommitIndex,
    Config,
}

impl Variable {
    fn name(self) -> &'static str {
        match self {
            Variable::CurrentTerm => "currentTerm",
            Variable::State => "state",
            Variable::VotedFor => "votedFor",
            Variable::Log => "log",
            Variable::CommitIndex => "commitIndex",
            Variable::Config => "config",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Next<'a> {
    pub before: &'a Server,
    pub after: &'a TracedState,
}

impl Next<'_> {
    pub fn last_index(&self) -> u64 {
        self.after.unchanged_upto + self.after.entries.len() as u64
    }

    /// The entry at `index` after the transition.
    pub fn entry(&self, index: u64) -> Option<LogEntry> {
        match index.checked_sub(self.after.unchanged_upto + 1) {
            None => self.before.log.entry(index).cloned(),
            Some(offset) => self.after.entries.get(usize::try_from(offset).ok()?).map(LogEntry::of),
        }
    }

    /// Every variable, and whether it changes. All are compared eagerly, because most steps change none.
    fn changes(&self) -> [(Variable, bool); 6] {
        let Next { before, after } = self;
        let is_same_log = before.log.last_index() == self.last_index()
            && after.entries.iter().all(|entry| before.log.has(entry.index, entry.term));
        [
            (Variable::CurrentTerm, before.ballot.term != after.ballot.term),
            (Variable::State, before.role != after.role),
            (Variable::VotedFor, before.ballot.vote != after.ballot.vote),
            (Variable::Log, !is_same_log),
            (Variable::CommitIndex, before.commit_index != after.commit),
            (Variable::Config, !is_same(&before.config, &after.conf_state)),
        ]
    }

    /// Checks that every changed variable is in `allowed`, or is explained by the message being handled.
    pub fn changes_only(&self, action: &'static str, allowed: &[Variable]) -> Result<(), Unmet> {
        for (variable, changes) in self.changes() {
            if !changes || allowed.contains(&variable) {
                continue;
            }
            let name = variable.name();
            match &self.before.receiving {
                Some(m) => self.explained_by(m, variable)?,
                None => return Err(Unmet { action, condition: format!("UNCHANGED {name}") }),
            }
        }
        Ok(())
    }

    /// Checks that handling this message explains the change of the variable.
    fn explained_by(&self, m: &Message, variable: Variable) -> Result<(), Unmet> {
        let kind = MessageType::try_from(m.r#type).unwrap_or(MessageType::MsgHup);
        match (kind, variable) {
            (MessageType::MsgVote, Variable::VotedFor) => self.votes_for(m),
            (MessageType::MsgApp, Variable::Log) => self.appends(m),
            (MessageType::MsgApp, Variable::CommitIndex) => self.commits_appended(m),
            (MessageType::MsgHeartbeat, Variable::CommitIndex) => self.commits_by_heartbeat(m),
            (MessageType::MsgSnap, Variable::CommitIndex) => {
                let snapshot = m.snapshot.as_ref().map(|snapshot| &snapshot.metadata);
                let is_end = snapshot.is_some_and(|end| {
                    end.index == self.after.commit && self.before.log.has(end.index, end.term)
                });
                need(is_end, "AppendEntriesAlreadyDone", "the log has the snapshot's last entry")
            }
            (MessageType::MsgVoteResp | MessageType::MsgPreVoteResp, Variable::CommitIndex) if m.reject => {
                let has = self.after.commit == m.commit && self.before.log.has(m.commit, m.log_term);
                let is_forward = m.commit > self.before.commit_index;
                let text = "commitIndex' > commitIndex, and the log has the entry that the rejection names";
                need(has && is_forward, "HandleRequestVoteResponse", text)
            }
            _ => {
                let name = variable.name();
                need(false, "Receive", format_args!("{} leaves {name} UNCHANGED", kind.as_str_name()))
            }
        }
    }
}

/// Equality of configurations. It runs at every step, and for such short lists comparing ID by ID is faster than `==`.
fn is_same(one: &ConfState, other: &ConfState) -> bool {
    let ConfState { voters, learners, voters_outgoing, learners_next, auto_leave } = one;
    let is_equal = |a: &[u64], b: &[u64]| a.len() == b.len() && zip(a, b).all(|(a, b)| a == b);
    is_equal(voters, &other.voters)
        && is_equal(learners, &other.learners)
        && is_equal(voters_outgoing, &other.voters_outgoing)
        && is_equal(learners_next, &other.learners_next)
        && *auto_leave == other.auto_leave
}

/// Shows the variables after the transition under the specification's names.
impl fmt::Display for Next<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TracedState { role, ballot, commit, conf_state, .. } = self.after;
        let log = (1..=self.last_index()).map(|index| self.entry(index).and_then(|entry| entry.term));
        server::write_variables(f, (*role, *ballot, *commit), log, conf_state)
    }
}

pub fn is_pre_vote(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgPreVote | MessageType::MsgPreVoteResp)
}

pub fn is_follower(role: RoleKind) -> bool {
    // The specification has no PreVote, so a pre-candidate counts as a follower.
    matches!(role, RoleKind::Follower | RoleKind::PreCandidate)
}
