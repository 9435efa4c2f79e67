//! The specification's actions: [`explain`] maps a step to an action, and checks that action's conditions.
use super::{
    Server, Unmet, Variable,
    next::{Next, is_pre_vote, need},
};
use detcd_core::{
    MemberId,
    raft::{
        RoleKind, Write,
        trace::{Step, TracePoint},
    },
};
use detcd_proto::{
    Message as _,
    raftpb::{
        ConfChange, ConfChangeType, ConfState, Entry, EntryType, Message, MessageType, SnapshotMetadata,
    },
};

/// Returns the action that leads from `before` to the step's variables.
///
/// Does not change `before`: the caller advances it with [`Server::adopt`].
pub fn explain(before: &Server, step: &Step) -> Result<&'static str, Unmet> {
    let next = Next { before, after: &step.state_after };
    let (action, result) = match &step.point {
        TracePoint::Started => ("Restart", next.restarts()),
        TracePoint::BecameFollower => ("BecomeFollowerOfTerm", next.becomes_follower()),
        TracePoint::BecamePreCandidate => ("PreVote", next.becomes_pre_candidate()),
        TracePoint::BecameCandidate => ("Timeout", next.times_out()),
        TracePoint::BecameLeader => ("BecomeLeader", next.becomes_leader()),
        TracePoint::Appended => ("ClientRequest", next.replicates()),
        TracePoint::Committed => ("AdvanceCommitIndex", next.advances_commit_index()),
        TracePoint::MembershipChanged => ("ApplySimpleConfChange", next.applies_conf_change()),
        TracePoint::SnapshotRestored(snapshot) => ("Receive snapshot", next.restores(snapshot)),
        TracePoint::MessageQueued(m) => ("Send", next.makes(m)),
        TracePoint::Received(_) | TracePoint::MessageHandled => {
            ("Receive", next.changes_only("Receive", &[]))
        }
        TracePoint::Persisted | TracePoint::MessagesSent | TracePoint::WriteStarted(_) => {
            ("Ready", next.changes_only("Ready", &[]))
        }
    };
    result.map(|()| action)
}

impl Next<'_> {
    fn restarts(&self) -> Result<(), Unmet> {
        let Next { before, after } = self;
        let (durable, writing) = (&before.durable, before.writing.as_deref());
        let in_write = |entry: &Entry| {
            writing.is_some_and(|write| {
                write.entries.iter().any(|other| (other.index, other.term) == (entry.index, entry.term))
            })
        };
        let lost = after.entries.iter().find(|entry| !durable.has(entry) && !in_write(entry));
        if let Some(entry) = lost {
            let (index, term) = (entry.index, entry.term);
            return need(
                false,
                "Restart",
                format_args!("each entry was written (not {index} of term {term})"),
            );
        }
        let first_written = writing.and_then(replaced_after).unwrap_or(u64::MAX);
        let least = durable.log.last_index().min(first_written);
        let has_all = self.last_index() >= least || before.lost_checkpoint;
        need(has_all, "Restart", format_args!("log' has the durable log (up to {least})"))?;
        let written =
            writing.and_then(|write| write.hard_state.as_ref()).map(|state| (state.term, state.vote));
        let ballot = (after.ballot.term, after.ballot.vote.unwrap_or_default().0);
        let is_durable = after.ballot == durable.ballot || Some(ballot) == written;
        // A torn write can keep a new term's entries but lose its hard state. That is safe: the member has promised
        // nothing in that term.
        let last_term = after.entries.last().map_or(after.base.1, |entry| entry.term);
        let is_torn = ballot == (last_term, 0) && last_term > durable.ballot.term;
        need(is_durable || is_torn, "Restart", "currentTerm' and votedFor' are durable")?;
        need(after.role == RoleKind::Follower, "Restart", "state' = Follower")
    }

    fn becomes_follower(&self) -> Result<(), Unmet> {
        let Next { before, after } = self;
        need(after.role == RoleKind::Follower, "BecomeFollowerOfTerm", "state' = Follower")?;
        if after.ballot.term == before.ballot.term {
            return self.changes_only("StepDownToFollower", &[Variable::State]);
        }
        let is_newer = after.ballot.term > before.ballot.term;
        let is_told = before.receiving.as_ref().is_some_and(|m| {
            let asks_for_term =
                MessageType::try_from(m.r#type).is_ok_and(|kind| is_pre_vote(kind) && !m.reject);
            m.term == after.ballot.term && !asks_for_term
        });
        need(is_newer && is_told, "UpdateTerm", "m.mterm > currentTerm, and currentTerm' = m.mterm")?;
        need(after.ballot.vote.is_none(), "UpdateTerm", "votedFor' = Nil")?;
        self.changes_only("UpdateTerm", &[Variable::CurrentTerm, Variable::State, Variable::VotedFor])
    }

    fn becomes_pre_candidate(&self) -> Result<(), Unmet> {
        need(self.before.role != RoleKind::Leader, "PreVote", "state ∈ {Follower, Candidate}")?;
        need(self.before.is_voter(self.before.id), "PreVote", "i ∈ config")?;
        self.changes_only("PreVote", &[Variable::State])
    }

    fn times_out(&self) -> Result<(), Unmet> {
        let Next { before, after } = self;
        need(before.role != RoleKind::Leader, "Timeout", "state ∈ {Follower, Candidate}")?;
        need(before.is_voter(before.id), "Timeout", "i ∈ config")?;
        if before.role == RoleKind::PreCandidate {
            let wins = before.wins_with(&before.pre_votes, true);
            need(wins, "Timeout", "a quorum consents to the next term")?;
        }
        need(after.ballot.term == before.ballot.term + 1, "Timeout", "currentTerm' = currentTerm + 1")?;
        need(after.ballot.vote == Some(MemberId(before.id)), "Timeout", "votedFor' = i")?;
        self.changes_only("Timeout", &[Variable::CurrentTerm, Variable::State, Variable::VotedFor])
    }

    fn becomes_leader(&self) -> Result<(), Unmet> {
        let before = self.before;
        need(before.role == RoleKind::Candidate, "BecomeLeader", "state = Candidate")?;
        let own = before.durable.ballot == before.ballot && before.ballot.vote == Some(MemberId(before.id));
        let wins = before.wins_with(&before.votes_granted, own);
        need(wins, "BecomeLeader", "votesGranted ∈ Quorum(config)")?;
        self.changes_only("BecomeLeader", &[Variable::State])
    }

    fn replicates(&self) -> Result<(), Unmet> {
        let Next { before, after } = self;
        need(before.role == RoleKind::Leader, "ClientRequest", "state = Leader")?;
        let is_next = after.unchanged_upto == before.log.last_index() && after.entries.len() == 1;
        need(is_next, "ClientRequest", "log' = Append(log, entry)")?;
        let entry = &after.entries[0];
        need(entry.term == before.ballot.term, "ClientRequest", "entry.term = currentTerm")?;
        if entry.r#type != EntryType::EntryNormal as i32 {
            let applied = after.applying_index - u64::from(after.is_applying_conf_change);
            let is_change = |index: u64| before.log.entry(index).is_some_and(|entry| entry.change.is_some());
            let is_pending = (applied + 1..=before.log.last_index()).any(is_change);
            need(!is_pending, "AddNewServer or DeleteServer", "pendingConfChangeIndex = 0")?;
            let knows_commit = applied >= before.first_of_term;
            need(knows_commit, "AddNewServer or DeleteServer", "an entry of this term is applied")?;
        }
        self.changes_only("ClientRequest", &[Variable::Log])
    }

    fn advances_commit_index(&self) -> Result<(), Unmet> {
        let (before, commit) = (self.before, self.after.commit);
        let action = "AdvanceCommitIndex";
        need(before.role == RoleKind::Leader, action, "state = Leader")?;
        need(commit > before.commit_index, action, "commitIndex' > commitIndex")?;
        let own = before.durable_index();
        let agrees = |member: u64| {
            let matches =
                if member == before.id { Some(own) } else { before.match_index.get(&member).copied() };
            matches.is_some_and(|index| index >= commit)
        };
        need(before.is_quorum(agrees), action, format_args!("Agree({commit}) ∈ Quorum(config)"))?;
        let is_of_this_term = before.log.has(commit, before.ballot.term);
        need(is_of_this_term, action, format_args!("log[commitIndex'].term = currentTerm ({commit})"))?;
        self.changes_only(action, &[Variable::CommitIndex])
    }

    fn applies_conf_change(&self) -> Result<(), Unmet> {
        let Next { before, after } = self;
        let action = "ApplySimpleConfChange";
        if let Some(snapshot) = &before.restored {
            need(snapshot.conf_state == after.conf_state, action, "config' = the snapshot's")?;
            return self.changes_only(action, &[Variable::Config]);
        }
        let index = after.applying_index;
        need(index <= before.commit_index, action, "k <= commitIndex")?;
        let change = before.log.entry(index).and_then(|entry| entry.change.clone());
        need(change.is_some(), action, format_args!("log[k].type = ConfigEntry (k = {index})"))?;
        let changed = change.and_then(|change| changed(&before.config, &change));
        let is_so = changed.is_none_or(|changed| changed == after.conf_state);
        need(is_so, action, format_args!("config' = log[k].value (k = {index})"))?;
        self.changes_only(action, &[Variable::Config])
    }

    fn restores(&self, snapshot: &SnapshotMetadata) -> Result<(), Unmet> {
        let (before, commit) = (self.before, self.after.commit);
        if before.replaces_log(snapshot, self.after) {
            need(commit == snapshot.index, "Receive snapshot", "commitIndex' = its last entry")?;
            return self.changes_only("Receive snapshot", &[Variable::Log, Variable::CommitIndex]);
        }
        let has = commit == before.commit_index
            || (commit == snapshot.index && before.log.has(snapshot.index, snapshot.term));
        need(has, "AppendEntriesAlreadyDone", "the log has the snapshot's last entry")?;
        self.changes_only("AppendEntriesAlreadyDone", &[Variable::CommitIndex])
    }

    /// Checks a vote against the request that is being handled.
    pub fn votes_for(&self, m: &Message) -> Result<(), Unmet> {
        let (before, action) = (self.before, "HandleRequestVoteRequest");
        need(m.term == before.ballot.term, action, "m.mterm = currentTerm")?;
        self.candidate_is_up_to_date(m)?;
        let is_free = before.ballot.vote.is_none_or(|vote| vote.0 == m.from);
        need(is_free, action, "votedFor ∈ {Nil, j}")?;
        need(self.after.ballot.vote == Some(MemberId(m.from)), action, "votedFor' = j")
    }

    pub fn candidate_is_up_to_date(&self, m: &Message) -> Result<(), Unmet> {
        let log = &self.before.log;
        let is_ok = (m.log_term, m.index) >= (log.last_term(), log.last_index());
        let (own, own_term) = (log.last_index(), log.last_term());
        need(
            is_ok,
            "HandleRequestVoteRequest",
            format_args!(
                "logOk (the candidate's log ends with entry {} of term {}, this one with {own} of term {own_term})",
                m.index, m.log_term
            ),
        )
    }

    /// Checks the log after an append request: it may be truncated only at a conflicting entry.
    pub fn appends(&self, m: &Message) -> Result<(), Unmet> {
        let (before, action) = (self.before, "AcceptAppendEntriesRequest");
        self.accepts(m)?;
        let conflict = m
            .entries
            .iter()
            .find(|entry| entry.index <= before.log.last_index() && !before.log.has(entry.index, entry.term));
        let end = m.index + m.entries.len() as u64;
        let expected = if conflict.is_some() { end } else { end.max(before.log.last_index()) };
        let why =
            if conflict.is_some() { "cut at a conflicting entry" } else { "not cut: no entry conflicts" };
        need(self.last_index() == expected, action, format_args!("log' is {why} (Len(log') = {expected})"))?;
        let keeps = conflict.map_or(before.log.last_index(), |entry| entry.index - 1);
        let is_same = self.after.entries.iter().all(|entry| {
            if entry.index <= keeps {
                before.log.has(entry.index, entry.term)
            } else {
                m.entries.iter().any(|sent| (sent.index, sent.term) == (entry.index, entry.term))
            }
        });
        need(is_same, action, "log' has the leader's entries")
    }

    fn accepts(&self, m: &Message) -> Result<(), Unmet> {
        let (before, action) = (self.before, "AcceptAppendEntriesRequest");
        need(m.term == before.ballot.term, action, "m.mterm = currentTerm")?;
        need(before.role == RoleKind::Follower, action, "state = Follower")?;
        need(m.index >= before.commit_index, action, "m.mprevLogIndex >= commitIndex")?;
        need(before.log.has(m.index, m.log_term), action, "logOk: log[m.mprevLogIndex].term = m.mprevLogTerm")
    }

    pub fn commits_appended(&self, m: &Message) -> Result<(), Unmet> {
        self.accepts(m)?;
        let end = m.index + m.entries.len() as u64;
        let (commit, expected) = (self.after.commit, self.before.commit_index.max(m.commit.min(end)));
        let is_so = commit == expected || commit == expected.max(self.proven_commit());
        let text = "commitIndex' = Min({m.mcommitIndex, m.mprevLogIndex + Len(m.mentries)})";
        need(is_so, "AcceptAppendEntriesRequest", format_args!("{text} ({expected})"))
    }

    pub fn commits_by_heartbeat(&self, m: &Message) -> Result<(), Unmet> {
        let action = "AppendEntriesAlreadyDone";
        need(m.term == self.before.ballot.term, action, "m.mterm = currentTerm")?;
        need(self.after.commit == m.commit, action, "commitIndex' = m.mcommitIndex")
    }

    /// The index of the second to last membership change, or 0. It is committed, or the last could not have been
    /// proposed.
    fn proven_commit(&self) -> u64 {
        let is_change = |index: &u64| self.entry(*index).is_some_and(|entry| entry.change.is_some());
        (self.after.base.0 + 1..=self.last_index()).rev().filter(is_change).nth(1).unwrap_or(0)
    }
}

/// The index after which a write replaces the log: 0 for a snapshot, `None` if it leaves the log unchanged.
fn replaced_after(write: &Write) -> Option<u64> {
    let restored = write.snapshot.as_ref().map(|_| 0);
    restored.or_else(|| write.entries.first().map(|entry| entry.index - 1))
}

/// The configuration after a membership change of one member. `None`: it is joint, or cannot be decoded.
fn changed(config: &ConfState, change: &[u8]) -> Option<ConfState> {
    let single = ConfChange::decode(change).ok()?;
    if single.node_id == 0 {
        return None;
    }
    let ConfState { mut voters, mut learners, .. } = config.clone();
    let kind = ConfChangeType::try_from(single.r#type).ok()?;
    if kind != ConfChangeType::ConfChangeUpdateNode {
        voters.retain(|member| *member != single.node_id);
        learners.retain(|member| *member != single.node_id);
    }
    match kind {
        ConfChangeType::ConfChangeAddNode => voters.push(single.node_id),
        ConfChangeType::ConfChangeAddLearnerNode => learners.push(single.node_id),
        ConfChangeType::ConfChangeRemoveNode | ConfChangeType::ConfChangeUpdateNode => {}
    }
    voters.sort_unstable();
    learners.sort_unstable();
    Some(ConfState { voters, learners, ..config.clone() })
}
