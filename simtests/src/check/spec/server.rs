//! The specification's variables of one member, and how each step changes them.
use bytes::Bytes;
use detcd_core::raft::{
    Ballot, RoleKind, Write,
    trace::{Step, TracePoint, TracedState},
};
use detcd_proto::raftpb::{ConfState, Entry, EntryType, Message, MessageType, SnapshotMetadata};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// `None`: a snapshot contains the entry, and its term is not known.
    pub term: Option<u64>,
    /// A membership change, undecoded.
    pub change: Option<Bytes>,
}

impl LogEntry {
    pub fn of(entry: &Entry) -> LogEntry {
        let is_change = entry.r#type != EntryType::EntryNormal as i32;
        let change = is_change.then(|| entry.data.clone().unwrap_or_default());
        LogEntry { term: Some(entry.term), change }
    }
}

/// Entries from index 1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log(pub Vec<LogEntry>);

impl Log {
    pub fn last_index(&self) -> u64 {
        self.0.len() as u64
    }

    pub fn entry(&self, index: u64) -> Option<&LogEntry> {
        self.0.get(usize::try_from(index.checked_sub(1)?).ok()?)
    }

    /// The term of the last entry; 0 for an empty log.
    pub fn last_term(&self) -> u64 {
        self.0.last().and_then(|entry| entry.term).unwrap_or(0)
    }

    /// Whether the entry at `index` can have this term. Index 0 is before the first entry.
    pub fn has(&self, index: u64, term: u64) -> bool {
        if index == 0 {
            return term == 0;
        }
        self.entry(index).is_some_and(|entry| entry.term.is_none_or(|known| known == term))
    }

    /// Keeps the entries up to `kept`, and appends `entries`. A gap is filled with unknown entries.
    pub fn replace(&mut self, kept: u64, entries: &[Entry]) {
        let unknown = LogEntry { term: None, change: None };
        self.0.resize(kept as usize, unknown);
        self.0.extend(entries.iter().map(LogEntry::of));
    }

    /// Installs a snapshot whose last entry has `index` and `term`. Entries up to `same` are kept; the entries in
    /// between become unknown.
    pub fn restore(&mut self, same: u64, index: u64, term: u64) {
        self.0.truncate(same as usize);
        if index > 0 {
            self.replace(index - 1, &[]);
            self.0.push(LogEntry { term: Some(term), change: None });
        }
    }
}

/// The specification's `durableState`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durable {
    pub ballot: Ballot,
    pub log: Log,
    /// The entries that a member had written before it lost its checkpoints. Until the member writes an entry, a
    /// restart can find them again beyond the end of its new log.
    pub earlier: EntriesInFiles,
}

/// Indexes with their terms, if known. An index can have two terms, if an interrupted write may have replaced its
/// entry.
pub type EntriesInFiles = BTreeSet<(u64, Option<u64>)>;

impl Durable {
    pub fn write(&mut self, write: &Write) {
        if let Some(SnapshotMetadata { index, term, .. }) = &write.snapshot {
            self.log.restore(0, *index, *term);
        }
        if let Some(first) = write.entries.first() {
            self.log.replace(first.index - 1, &write.entries);
            self.earlier.clear();
        }
        if let Some(state) = &write.hard_state {
            let vote = (state.vote != 0).then_some(detcd_core::MemberId(state.vote));
            self.ballot = Ballot { term: state.term, vote };
        }
    }

    pub fn has(&self, entry: &Entry) -> bool {
        if entry.index <= self.log.last_index() {
            return self.log.has(entry.index, entry.term);
        }
        [Some(entry.term), None].iter().any(|&term| self.earlier.contains(&(entry.index, term)))
    }
}

#[derive(Clone, Debug)]
pub struct Server {
    pub id: u64,
    pub role: RoleKind,
    /// `currentTerm` and `votedFor`.
    pub ballot: Ballot,
    pub log: Log,
    pub commit_index: u64,
    pub config: ConfState,
    /// Votes from others in the current term.
    pub votes_granted: BTreeSet<u64>,
    /// The match index of each other member, from its acknowledgements in the current term.
    pub match_index: BTreeMap<u64, u64>,
    pub durable: Durable,
    /// The write in flight.
    pub writing: Option<Box<Write>>,
    /// The message being handled.
    pub receiving: Option<Box<Message>>,
    /// The members that granted a pre-vote for the next term.
    pub pre_votes: BTreeSet<u64>,
    /// The index up to which the log matches the current leader's, as proven by the requests received in this term.
    pub matched: u64,
    /// The index of the first entry that the member appended as leader.
    pub first_of_term: u64,
    /// The snapshot that has replaced the log in the last step. The membership follows in the next.
    pub restored: Option<Box<SnapshotMetadata>>,
    /// The next start cannot read the newest checkpoint, which alone may have the last entries.
    pub lost_checkpoint: bool,
}

impl Server {
    /// Takes a member's state at start-up as given, without checking it.
    pub fn new(id: u64, started: &TracedState) -> Server {
        let mut log = Log::default();
        log.restore(0, started.base.0, started.base.1);
        log.replace(started.unchanged_upto, &started.entries);
        Server {
            id,
            role: started.role,
            ballot: started.ballot,
            durable: Durable { ballot: started.ballot, log: log.clone(), earlier: BTreeSet::new() },
            log,
            commit_index: started.commit,
            config: started.conf_state.clone(),
            votes_granted: BTreeSet::new(),
            match_index: BTreeMap::new(),
            writing: None,
            receiving: None,
            pre_votes: BTreeSet::new(),
            matched: 0,
            first_of_term: 0,
            restored: None,
            lost_checkpoint: false,
        }
    }

    /// Every entry that the member's files may hold.
    pub fn into_files(self) -> EntriesInFiles {
        let Durable { log, mut earlier, .. } = self.durable;
        earlier.extend((1..).zip(log.0.iter().map(|entry| entry.term)));
        let writing = self.writing.iter().flat_map(|write| &write.entries);
        earlier.extend(writing.map(|entry| (entry.index, Some(entry.term))));
        earlier
    }

    /// Advances the variables to the member's state after a step that an action has explained.
    pub fn adopt(&mut self, step: &Step) {
        let after = &step.state_after;
        if matches!(step.point, TracePoint::Started) {
            let before = std::mem::replace(self, Server::new(self.id, after));
            // The restarted member no longer knows the terms of the entries in its snapshot. Keep them from the old
            // log.
            let known = before.log.0.into_iter().take((after.base.0 as usize).saturating_sub(1));
            for (entry, known) in self.log.0.iter_mut().zip(known) {
                *entry = known;
            }
            self.durable.log = self.log.clone();
            return;
        }
        if after.ballot.term != self.ballot.term {
            self.matched = 0;
        }
        self.restored = None;
        match &step.point {
            TracePoint::SnapshotRestored(snapshot) if self.replaces_log(snapshot, after) => {
                self.log.restore(self.commit_index, snapshot.index, snapshot.term);
                self.restored = Some(snapshot.clone());
            }
            _ if self.log.last_index() != after.unchanged_upto || !after.entries.is_empty() => {
                self.log.replace(after.unchanged_upto, &after.entries);
            }
            _ => {}
        }
        self.role = after.role;
        self.ballot = after.ballot;
        self.commit_index = after.commit;
        match &step.point {
            TracePoint::Received(m) => self.receive(m),
            TracePoint::MessageHandled => self.handled(),
            TracePoint::BecamePreCandidate => self.pre_votes.clear(),
            TracePoint::BecameCandidate => self.votes_granted.clear(),
            TracePoint::BecameLeader => {
                self.match_index.clear();
                self.first_of_term = self.log.last_index() + 1;
            }
            TracePoint::WriteStarted(write) => self.writing = Some(write.clone()),
            TracePoint::Persisted => {
                if let Some(write) = self.writing.take() {
                    self.durable.write(&write);
                }
            }
            TracePoint::SnapshotRestored(snapshot) => self.matched = self.matched.max(snapshot.index),
            TracePoint::Started
            | TracePoint::BecameFollower
            | TracePoint::Appended
            | TracePoint::Committed => {}
            // No other action may change the configuration.
            TracePoint::MembershipChanged => self.config = after.conf_state.clone(),
            TracePoint::MessageQueued(_) | TracePoint::MessagesSent => {}
        }
    }

    /// Whether the snapshot has replaced the log. Otherwise the member already had the snapshot's entries.
    pub fn replaces_log(&self, snapshot: &SnapshotMetadata, after: &TracedState) -> bool {
        after.base == (snapshot.index, snapshot.term)
            && after.entries.is_empty()
            && after.unchanged_upto == snapshot.index
            && self.commit_index < snapshot.index
    }

    /// Counts votes and acknowledgements.
    fn receive(&mut self, m: &Message) {
        let is_of_this_term = m.term == self.ballot.term && !m.reject && m.to == self.id;
        match (MessageType::try_from(m.r#type), self.role) {
            (Ok(MessageType::MsgVoteResp), RoleKind::Candidate) if is_of_this_term => {
                self.votes_granted.insert(m.from);
            }
            (Ok(MessageType::MsgPreVoteResp), RoleKind::PreCandidate)
                if !m.reject && m.term == self.ballot.term + 1 =>
            {
                self.pre_votes.insert(m.from);
            }
            (Ok(MessageType::MsgAppResp), RoleKind::Leader) if is_of_this_term => {
                let known = self.match_index.entry(m.from).or_default();
                *known = m.index.max(*known);
            }
            _ => {}
        }
        self.receiving = Some(Box::new(m.clone()));
    }

    /// Finishes handling a message. A request's entries are in the leader's log, so the logs match where the terms do.
    fn handled(&mut self) {
        let Some(m) = self.receiving.take() else { return };
        let is_append = m.r#type == MessageType::MsgApp as i32 && m.term == self.ballot.term;
        if is_append
            && self.log.has(m.index, m.log_term)
            && m.entries.iter().all(|entry| self.log.has(entry.index, entry.term))
        {
            self.matched = self.matched.max(m.index + m.entries.len() as u64);
        }
    }

    /// The index up to which the entries are durable and still in the log.
    pub fn durable_index(&self) -> u64 {
        let same = self.log.0.iter().zip(&self.durable.log.0).rev();
        let common = self.log.last_index().min(self.durable.log.last_index());
        // Logs that agree on the term of an entry agree on all before it.
        let differ = |own: Option<u64>, durable: Option<u64>| {
            own.zip(durable).is_some_and(|(own, durable)| own != durable)
        };
        let conflicting = same.take_while(|(own, durable)| differ(own.term, durable.term)).count();
        common - conflicting as u64
    }

    /// Whether `votes` form a quorum. This member's own vote counts only if `own` is set: unlike a pre-vote, a vote
    /// must be durable first.
    pub fn wins_with(&self, votes: &BTreeSet<u64>, own: bool) -> bool {
        self.is_quorum(|member| if member == self.id { own } else { votes.contains(&member) })
    }

    pub fn is_quorum(&self, agrees: impl Fn(u64) -> bool) -> bool {
        let is_majority =
            |voters: &[u64]| voters.iter().filter(|voter| agrees(**voter)).count() > voters.len() / 2;
        let ConfState { voters, voters_outgoing, .. } = &self.config;
        is_majority(voters) && (voters_outgoing.is_empty() || is_majority(voters_outgoing))
    }

    pub fn is_voter(&self, member: u64) -> bool {
        self.config.voters.contains(&member) || self.config.voters_outgoing.contains(&member)
    }
}

/// Shows the variables under the specification's names.
impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let log = self.log.0.iter().map(|entry| entry.term);
        write_variables(f, (self.role, self.ballot, self.commit_index), log, &self.config)?;
        write!(f, " durableState=(currentTerm={}", self.durable.ballot.term)?;
        write!(f, " votedFor={} log={})", voted_for(self.durable.ballot), self.durable.log.last_index())?;
        match self.role {
            RoleKind::Candidate => write!(f, " votesGranted={:x?}", self.votes_granted),
            RoleKind::Leader => write!(f, " matchIndex={:x?}", self.match_index),
            RoleKind::Follower | RoleKind::PreCandidate => Ok(()),
        }
    }
}

fn voted_for(ballot: Ballot) -> String {
    ballot.vote.map_or("Nil".to_owned(), |vote| vote.to_string())
}

pub fn write_variables(
    f: &mut fmt::Formatter<'_>,
    (role, ballot, commit): (RoleKind, Ballot, u64),
    log: impl Iterator<Item = Option<u64>>,
    config: &ConfState,
) -> fmt::Result {
    write!(f, "currentTerm={} state={role:?} votedFor={} log=<<", ballot.term, voted_for(ballot))?;
    // Run-length encode the terms.
    let mut stretches: Vec<(Option<u64>, u64)> = Vec::new();
    for term in log {
        match stretches.last_mut() {
            Some((last, n)) if *last == term => *n += 1,
            _ => stretches.push((term, 1)),
        }
    }
    for (at, (term, n)) in stretches.iter().enumerate() {
        let comma = if at > 0 { ", " } else { "" };
        let term = term.map_or("?".to_owned(), |term| term.to_string());
        write!(f, "{comma}{n} of term {term}")?;
    }
    write!(f, ">> commitIndex={commit} config={:x?}", config.voters)?;
    if config.learners.is_empty() { Ok(()) } else { write!(f, " learners={:x?}", config.learners) }
}
