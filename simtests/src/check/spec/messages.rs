//! The specification's conditions for queueing a message, and for releasing it to the network.
use super::{
    Server, Unmet,
    next::{Next, is_follower, need},
};
use detcd_core::{MemberId, raft::RoleKind};
use detcd_proto::raftpb::{Message, MessageType};

impl Next<'_> {
    pub fn makes(&self, m: &Message) -> Result<(), Unmet> {
        self.changes_only("Send", &[])?;
        match MessageType::try_from(m.r#type) {
            Ok(MessageType::MsgVote) => self.requests_vote(m),
            Ok(MessageType::MsgPreVote) => self.requests_pre_vote(m),
            Ok(MessageType::MsgVoteResp) if !m.reject => self.grants(m),
            Ok(MessageType::MsgPreVoteResp) if !m.reject => self.grants_pre_vote(m),
            Ok(MessageType::MsgApp) => self.appends_entries(m),
            Ok(MessageType::MsgHeartbeat) => self.sends_heartbeat(m),
            Ok(MessageType::MsgSnap) => self.sends_snapshot(m),
            Ok(MessageType::MsgAppResp) => self.acknowledges(m),
            Ok(MessageType::MsgTimeoutNow) => self.leads("Send MsgTimeoutNow", m),
            _ => Ok(()),
        }
    }

    fn requests_vote(&self, m: &Message) -> Result<(), Unmet> {
        need(self.before.role == RoleKind::Candidate, "RequestVote", "state = Candidate")?;
        need(m.term == self.before.ballot.term, "RequestVote", "mterm = currentTerm")?;
        self.carries_last_entry("RequestVote", m)
    }

    fn requests_pre_vote(&self, m: &Message) -> Result<(), Unmet> {
        // A pre-vote request based on evidence that the leader is gone carries a context, and its sender stays a
        // follower.
        let role = if m.context.is_some() { RoleKind::Follower } else { RoleKind::PreCandidate };
        need(self.before.role == role, "PreVote", "the member asks for a pre-vote")?;
        need(m.term == self.before.ballot.term + 1, "PreVote", "mterm = currentTerm + 1")?;
        self.carries_last_entry("PreVote", m)
    }

    fn carries_last_entry(&self, action: &'static str, m: &Message) -> Result<(), Unmet> {
        let log = &self.before.log;
        let is_end = (m.index, m.log_term) == (log.last_index(), log.last_term());
        need(is_end, action, "mlastLogIndex = Len(log), and mlastLogTerm = LastTerm(log)")
    }

    fn grants(&self, m: &Message) -> Result<(), Unmet> {
        let action = "HandleRequestVoteRequest";
        need(m.term == self.before.ballot.term, action, "mterm = currentTerm")?;
        match self.request(MessageType::MsgVote, m) {
            Some(request) => self.votes_for(request),
            None => need(false, action, "a vote answers a request"),
        }
    }

    fn grants_pre_vote(&self, m: &Message) -> Result<(), Unmet> {
        match self.request(MessageType::MsgPreVote, m) {
            Some(request) => {
                need(m.term == request.term, "PreVote", "the consent is for the term that was asked for")?;
                need(m.term >= self.before.ballot.term, "PreVote", "mterm >= currentTerm")?;
                self.candidate_is_up_to_date(request)
            }
            None => need(false, "PreVote", "a consent answers a request"),
        }
    }

    /// The message being handled, if `response` responds to it.
    fn request(&self, kind: MessageType, response: &Message) -> Option<&Message> {
        let received = self.before.receiving.as_deref();
        received.filter(|m| m.r#type == kind as i32 && m.from == response.to && m.to == self.before.id)
    }

    fn leads(&self, action: &'static str, m: &Message) -> Result<(), Unmet> {
        need(self.before.role == RoleKind::Leader, action, "state = Leader")?;
        need(m.term == self.before.ballot.term, action, "mterm = currentTerm")
    }

    fn appends_entries(&self, m: &Message) -> Result<(), Unmet> {
        let (before, action) = (self.before, "AppendEntries");
        self.leads(action, m)?;
        let has_previous = before.log.has(m.index, m.log_term);
        need(has_previous, action, format_args!("mprevLogTerm = log[mprevLogIndex].term ({})", m.index))?;
        let follow = (m.index + 1..)
            .zip(&m.entries)
            .all(|(index, entry)| entry.index == index && before.log.has(entry.index, entry.term));
        need(follow, action, "mentries = SubSeq(log, mprevLogIndex + 1, …)")?;
        need(m.commit <= before.commit_index, action, "mcommitIndex <= commitIndex")
    }

    fn sends_heartbeat(&self, m: &Message) -> Result<(), Unmet> {
        let (before, action) = (self.before, "Heartbeat");
        self.leads(action, m)?;
        let matches = before.match_index.get(&m.to).copied().unwrap_or(0);
        let is_known = m.commit <= before.commit_index.min(matches);
        let text = "mcommitIndex <= Min({commitIndex, matchIndex[j]})";
        need(is_known, action, format_args!("{text} ({} <= {matches})", m.commit))
    }

    fn sends_snapshot(&self, m: &Message) -> Result<(), Unmet> {
        let (before, action) = (self.before, "SendSnapshot");
        self.leads(action, m)?;
        let end = m.snapshot.as_ref().map(|snapshot| &snapshot.metadata);
        let is_committed = end.is_some_and(|end| end.index <= before.commit_index);
        need(is_committed, action, "index ∈ 1..commitIndex")?;
        let has = end.is_some_and(|end| before.log.has(end.index, end.term));
        need(has, action, "log[index].term is the snapshot's")
    }

    fn acknowledges(&self, m: &Message) -> Result<(), Unmet> {
        let before = self.before;
        let request = before.receiving.as_deref();
        if request.is_some_and(|request| request.term < before.ballot.term) {
            return need(m.index == 0, "RejectAppendEntriesRequest", "mmatchIndex = 0");
        }
        if m.reject {
            let fits = self.request(MessageType::MsgApp, m).is_some_and(|request| {
                request.index == m.index && !before.log.has(request.index, request.log_term)
            });
            return need(fits, "RejectAppendEntriesRequest", "~logOk");
        }
        let action = "AcceptAppendEntriesRequest";
        need(is_follower(before.role), action, "state = Follower")?;
        need(m.term == before.ballot.term, action, "mterm = currentTerm")?;
        let matches = before.matched.max(before.commit_index);
        let text = "the logs agree up to mmatchIndex";
        need(m.index <= matches, action, format_args!("{text} ({} <= {matches})", m.index))?;
        let durable = before.durable_index();
        need(
            m.index <= durable,
            "Ready",
            format_args!("mmatchIndex <= durableState.log ({} <= {durable})", m.index),
        )
    }
}

/// Checks that a message may be released: the specification persists before it sends.
pub fn leaves(server: &Server, m: &Message) -> Result<(), Unmet> {
    let promised = match MessageType::try_from(m.r#type) {
        Ok(MessageType::MsgVoteResp) if !m.reject => m.to,
        Ok(MessageType::MsgVote) => m.from,
        _ => return Ok(()),
    };
    let ballot = server.durable.ballot;
    let is_durable = (ballot.term, ballot.vote) == (m.term, Some(MemberId(promised)));
    need(is_durable, "Ready", format_args!("durableState has the vote ({promised:x} in term {})", m.term))
}
