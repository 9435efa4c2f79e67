//! The steps of Raft in the form that etcd-io/raft's trace validation reads (`tla/Traceetcdraft.tla`): one JSON object a
//! line, so that TLC can compare them with the public specification.
//!
//! A member's messages to itself are written where their meaning takes effect: a vote for itself, and what its own disk
//! holds. Messages that a member ignores are left out, as if they were lost. The trace ends where the public
//! specification has no action for a step; [`RaftTrace::end`] says why.
use crate::check::spec::{Server, TracedStep};
use detcd_core::raft::{
    RoleKind,
    trace::{TracePoint, TracedState},
};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType},
};
use detcd_runtime_sim::Slot;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftTrace {
    pub text: String,
    /// Why the trace ends before the run; empty if it does not.
    pub end: String,
}

/// A member of the trace.
struct Member {
    server: Server,
    /// The term and the last index of the write under way, if this member led when it began.
    own_write: Option<(u64, u64)>,
    has_own_vote: bool,
}

/// The part of a member's state before a step that decides which action of the specification it is.
#[derive(Clone, Copy)]
struct Before {
    term: u64,
    role: RoleKind,
    receiving: Option<MessageType>,
    /// The match index of the member whose message arrives.
    acknowledged: u64,
}

#[derive(Default)]
struct Writer {
    members: BTreeMap<Slot, Member>,
    /// The names of the members by ID: 1 for the first slot.
    names: BTreeMap<u64, String>,
    starts: Vec<String>,
    lines: Vec<String>,
    /// The specification's requests and responses in flight, with their counts. Its network duplicates no message
    /// during trace validation.
    in_flight: BTreeMap<String, u64>,
}

pub fn raft_trace(steps: &[TracedStep]) -> RaftTrace {
    let mut writer = Writer::default();
    for traced in steps {
        writer.names.entry(traced.id).or_insert_with(|| (traced.member + 1).to_string());
    }
    let mut end = String::new();
    for (at, traced) in steps.iter().enumerate() {
        if let Err(why) = writer.step(traced, &steps[at + 1..]) {
            end = format!("the trace ends at a step of m{}: {why}", traced.member + 1);
            break;
        }
    }
    // The validation takes the state before the first message from these lines.
    let text = writer.starts.iter().chain(&writer.lines).map(|line| format!("{line}\n")).collect();
    RaftTrace { text, end }
}

impl Writer {
    fn step(&mut self, traced: &TracedStep, rest: &[TracedStep]) -> Result<(), String> {
        let TracedStep { member, id, step } = traced;
        let after = &step.state_after;
        if matches!(step.point, TracePoint::Started) {
            return self.start(*member, *id, after);
        }
        let Some(known) = self.members.get_mut(member) else { return Err("its start is missing".into()) };
        let before = Before {
            term: known.server.ballot.term,
            role: known.server.role,
            receiving: known.server.receiving.as_deref().map(kind),
            acknowledged: match &step.point {
                TracePoint::Received(m) => known.server.match_index.get(&m.from).copied().unwrap_or(0),
                _ => 0,
            },
        };
        known.server.adopt(step);
        match &step.point {
            TracePoint::Received(m) => self.receives(*member, before, m, rest)?,
            TracePoint::BecameFollower => self.follows(*member, before, after)?,
            TracePoint::BecamePreCandidate if before.role == RoleKind::Candidate => {
                self.line("BecomeFollower", *member, None);
            }
            TracePoint::BecameCandidate => {
                self.line("BecomeCandidate", *member, None);
                // A candidate's vote for itself is a message too.
                let vote = self.to_itself(MessageType::MsgVoteResp, *id, after, 0);
                self.line("SendRequestVoteResponse", *member, Some(vote));
                self.member(*member).has_own_vote = false;
            }
            TracePoint::BecameLeader => self.line("BecomeLeader", *member, None),
            TracePoint::Appended => self.appends(*member, &after.entries)?,
            TracePoint::Committed => self.line("Commit", *member, None),
            TracePoint::MessageQueued(m) => self.sends(*member, m)?,
            TracePoint::MessagesSent => self.line("Ready", *member, None),
            TracePoint::WriteStarted(_) => {
                let last = self.member(*member).server.log.last_index();
                if after.role == RoleKind::Leader {
                    let entries = self.to_itself(MessageType::MsgAppResp, *id, after, last);
                    self.line("SendAppendEntriesResponse", *member, Some(entries));
                    self.member(*member).own_write = Some((after.ballot.term, last));
                }
            }
            TracePoint::Persisted => self.persists(*member, *id, after),
            TracePoint::MembershipChanged => {
                let voters = after.conf_state.voters.iter().map(|voter| self.name(*voter));
                let change = json!({ "cc": { "newconf": voters.collect::<Vec<_>>() } });
                self.line_with("ApplyConfChange", *member, None, Some(change));
            }
            TracePoint::SnapshotRestored(_) => return Err("it takes over a snapshot".into()),
            TracePoint::BecamePreCandidate | TracePoint::MessageHandled | TracePoint::Started => {}
        }
        Ok(())
    }

    fn member(&mut self, member: Slot) -> &mut Member {
        self.members.get_mut(&member).expect("it has started")
    }

    fn start(&mut self, member: Slot, id: u64, after: &TracedState) -> Result<(), String> {
        if self.members.contains_key(&member) {
            return Err("it restarts, and the specification writes to the disk all at once".into());
        }
        // The bootstrap entries may have been evicted from memory. The specification needs only their number.
        let is_founder = after.ballot.term == 1 && (after.base.1 == 1 || !after.entries.is_empty());
        if !is_founder || after.entries.iter().any(|entry| entry.term != 1) {
            return Err("it does not begin with a new cluster".into());
        }
        let server = Server::new(id, after);
        self.members.insert(member, Member { server, own_write: None, has_own_vote: false });
        self.line("InitState", member, None);
        self.starts.extend(self.lines.pop());
        Ok(())
    }

    fn receives(
        &mut self,
        member: Slot,
        before: Before,
        m: &Message,
        rest: &[TracedStep],
    ) -> Result<(), String> {
        let is_newer = m.term > before.term;
        let name = match kind(m) {
            MessageType::MsgApp | MessageType::MsgHeartbeat => {
                if !self.take_in_flight(&self.message(m).to_string()) {
                    let server = &self.members[&member].server;
                    let handled =
                        rest.iter().find(|next| matches!(next.step.point, TracePoint::MessageHandled));
                    let is_idle = handled.is_some_and(|next| {
                        let after = &next.step.state_after;
                        (after.ballot, after.commit) == (server.ballot, server.commit_index)
                            && (after.unchanged_upto, after.entries.len()) == (server.log.last_index(), 0)
                    });
                    return if is_idle {
                        Ok(())
                    } else {
                        Err("a message that arrives twice has effects".into())
                    };
                }
                self.put_in_flight(answer(&self.members[&member].server, m));
                "ReceiveAppendEntriesRequest"
            }
            MessageType::MsgVote => {
                let handling =
                    rest.iter().take_while(|next| !matches!(next.step.point, TracePoint::MessageHandled));
                let mut answers = handling.filter_map(|next| match &next.step.point {
                    TracePoint::MessageQueued(answer) if kind(answer) == MessageType::MsgVoteResp => {
                        Some(answer.reject)
                    }
                    _ => None,
                });
                let Some(rejects) = answers.next() else { return Ok(()) };
                let server = &self.members[&member].server;
                let log = &server.log;
                let is_free = is_newer || server.ballot.vote.is_none_or(|vote| vote.0 == m.from);
                let would_grant = m.term >= before.term
                    && is_free
                    && (m.log_term, m.index) >= (log.last_term(), log.last_index());
                if rejects && would_grant {
                    let why = "it rejects a vote that the specification grants";
                    return if is_newer { Err(why.into()) } else { Ok(()) };
                }
                if !self.take_in_flight(&self.message(m).to_string()) {
                    return Ok(());
                }
                let term = m.term.max(before.term);
                self.put_in_flight(answer_key("vote", (m.to, m.from), term, u64::from(!rejects)));
                "ReceiveRequestVoteRequest"
            }
            // The specification does nothing with rejections and with responses of earlier terms.
            _ if m.term < before.term || (m.reject && !is_newer) => return Ok(()),
            MessageType::MsgVoteResp => {
                if !self.take_in_flight(&answer_key("vote", (m.from, m.to), m.term, u64::from(!m.reject))) {
                    return if is_newer { Err("a repeated vote has a newer term".into()) } else { Ok(()) };
                }
                "ReceiveRequestVoteResponse"
            }
            MessageType::MsgAppResp | MessageType::MsgHeartbeatResp => {
                let (is_beat, matched) = (kind(m) == MessageType::MsgHeartbeatResp, m.index);
                let name = if is_beat { "heartbeat" } else { "append" };
                if !self.take_in_flight(&answer_key(name, (m.from, m.to), m.term, matched)) {
                    let is_known = !is_newer && (is_beat || matched <= before.acknowledged);
                    let why = "an acknowledgement covers what the specification acknowledges otherwise";
                    return if is_known { Ok(()) } else { Err(why.into()) };
                }
                "ReceiveAppendEntriesResponse"
            }
            _ => return Ok(()),
        };
        self.line(name, member, Some(self.message(m)));
        Ok(())
    }

    fn put_in_flight(&mut self, message: String) {
        *self.in_flight.entry(message).or_default() += 1;
    }

    /// Removes a message from those in flight. False if it is not among them.
    fn take_in_flight(&mut self, message: &str) -> bool {
        let Some(left) = self.in_flight.get_mut(message).filter(|left| **left > 0) else { return false };
        *left -= 1;
        true
    }

    fn follows(&mut self, member: Slot, before: Before, after: &TracedState) -> Result<(), String> {
        let received = before.receiving;
        if after.ballot.term > before.term {
            let is_known = matches!(
                received,
                Some(
                    MessageType::MsgApp
                        | MessageType::MsgAppResp
                        | MessageType::MsgHeartbeat
                        | MessageType::MsgHeartbeatResp
                        | MessageType::MsgVote
                        | MessageType::MsgVoteResp
                )
            );
            let name = received.map_or("nothing", |kind| kind.as_str_name());
            return if is_known { Ok(()) } else { Err(format!("it learns a term from {name}")) };
        }
        let is_answered = matches!(received, Some(MessageType::MsgApp | MessageType::MsgHeartbeat));
        let leaves = matches!(before.role, RoleKind::Leader | RoleKind::Candidate);
        if leaves && !is_answered {
            self.line("BecomeFollower", member, None);
        }
        Ok(())
    }

    fn appends(&mut self, member: Slot, entries: &[Entry]) -> Result<(), String> {
        let Some(entry) = entries.last() else { return Ok(()) };
        if entry.r#type == EntryType::EntryNormal as i32 {
            self.line("Replicate", member, None);
            return Ok(());
        }
        let change = ConfChange::decode(entry.data.clone().unwrap_or_default()).unwrap_or_default();
        let action = match ConfChangeType::try_from(change.r#type) {
            Ok(ConfChangeType::ConfChangeAddNode) => "AddNewServer",
            Ok(ConfChangeType::ConfChangeAddLearnerNode) => "AddLearner",
            Ok(ConfChangeType::ConfChangeRemoveNode) => "RemoveServer",
            Ok(ConfChangeType::ConfChangeUpdateNode) | Err(_) => {
                return Err("it changes a member's addresses".into());
            }
        };
        let changes = json!([{ "nid": self.name(change.node_id), "action": action }]);
        self.line_with("ChangeConf", member, None, Some(json!({ "cc": { "changes": changes } })));
        Ok(())
    }

    fn sends(&mut self, member: Slot, m: &Message) -> Result<(), String> {
        let name = match kind(m) {
            MessageType::MsgApp | MessageType::MsgHeartbeat => "SendAppendEntriesRequest",
            MessageType::MsgVote => "SendRequestVoteRequest",
            MessageType::MsgSnap => return Err("it sends a snapshot".into()),
            _ => return Ok(()),
        };
        let m = self.message(m);
        self.put_in_flight(m.to_string());
        self.line(name, member, Some(m));
        Ok(())
    }

    /// The member counts its own vote and its own entries once they are durable.
    fn persists(&mut self, member: Slot, id: u64, after: &TracedState) {
        let known = self.member(member);
        let is_vote = after.role == RoleKind::Candidate
            && !known.has_own_vote
            && known.server.durable.ballot == after.ballot;
        known.has_own_vote |= is_vote;
        let own_write = known.own_write.take().filter(|(term, _)| *term == after.ballot.term);
        if is_vote {
            let vote = self.to_itself(MessageType::MsgVoteResp, id, after, 0);
            self.line("Ready", member, None);
            self.line("ReceiveRequestVoteResponse", member, Some(vote));
        }
        if let Some((_, last)) = own_write.filter(|_| after.role == RoleKind::Leader) {
            self.line("Ready", member, None);
            let entries = self.to_itself(MessageType::MsgAppResp, id, after, last);
            self.line("ReceiveAppendEntriesResponse", member, Some(entries));
        }
    }

    fn to_itself(&self, kind: MessageType, id: u64, after: &TracedState, index: u64) -> Value {
        let term = after.ballot.term;
        self.message(&Message { r#type: kind as i32, from: id, to: id, term, index, ..Message::default() })
    }

    fn name(&self, id: u64) -> String {
        self.names.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    fn message(&self, m: &Message) -> Value {
        let end = m.index + m.entries.len() as u64;
        // A follower commits no further than the entries that it was sent, so the specification's leader caps the
        // commit index.
        let commit = if kind(m) == MessageType::MsgApp { m.commit.min(end) } else { m.commit };
        // A response to a stale leader carries only the term. The specification models it as a rejection.
        let reject = m.reject || (kind(m) == MessageType::MsgAppResp && m.index == 0);
        json!({
            "type": kind(m).as_str_name(),
            "term": m.term,
            "from": self.name(m.from),
            "to": self.name(m.to),
            "entries": m.entries.len(),
            "logTerm": m.log_term,
            "index": m.index,
            "commit": commit,
            "vote": "0",
            "reject": reject,
            "rejectHint": m.reject_hint,
        })
    }

    fn line(&mut self, name: &str, member: Slot, m: Option<Value>) {
        self.line_with(name, member, m, None);
    }

    fn line_with(&mut self, name: &str, member: Slot, m: Option<Value>, properties: Option<Value>) {
        let server = &self.members[&member].server;
        let names = |ids: &[u64]| ids.iter().map(|id| self.name(*id)).collect::<Vec<String>>();
        let mut event = json!({
            "name": name,
            "nid": self.name(server.id),
            "state": {
                "term": server.ballot.term,
                "vote": server.ballot.vote.map_or("0".into(), |vote| self.name(vote.0)),
                "commit": server.commit_index,
            },
            "role": match server.role {
                RoleKind::Follower | RoleKind::PreCandidate => "StateFollower",
                RoleKind::Candidate => "StateCandidate",
                RoleKind::Leader => "StateLeader",
            },
            "log": server.log.last_index(),
            "conf": [names(&server.config.voters), names(&server.config.voters_outgoing)],
        });
        if let Some(m) = m {
            event["msg"] = m;
        }
        if let Some(properties) = properties {
            event["prop"] = properties;
        }
        self.lines.push(json!({ "tag": "trace", "event": event }).to_string());
    }
}

fn kind(m: &Message) -> MessageType {
    MessageType::try_from(m.r#type).unwrap_or(MessageType::MsgHup)
}

/// Identifies a response in flight. `value`: the match index, or 1 for a vote.
fn answer_key(name: &str, (from, to): (u64, u64), term: u64, value: u64) -> String {
    format!("{name} {from:x} {to:x} {term} {value}")
}

/// The specification's response to an append request or a heartbeat.
fn answer(server: &Server, m: &Message) -> String {
    let term = m.term.max(server.ballot.term);
    let (name, matched) = if m.term < term {
        ("append", 0)
    } else if kind(m) == MessageType::MsgHeartbeat {
        ("heartbeat", 0)
    } else if m.index < server.commit_index {
        ("append", server.commit_index)
    } else if server.log.has(m.index, m.log_term) {
        ("append", m.index + m.entries.len() as u64)
    } else {
        ("append", 0)
    };
    answer_key(name, (m.to, m.from), term, matched)
}
