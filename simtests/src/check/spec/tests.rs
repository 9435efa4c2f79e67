//! Short legal and illegal traces of member 1.
use super::{Server, explain};
use detcd_core::{
    MemberId,
    raft::{
        Ballot, RoleKind, Write,
        trace::{Step, TracePoint, TracedState},
    },
};
use detcd_proto::raftpb::{ConfState, Entry, HardState, Message, MessageType};

struct Trace(Server);

fn ballot(term: u64, vote: u64) -> Ballot {
    Ballot { term, vote: (vote != 0).then_some(MemberId(vote)) }
}

fn entries(first: u64, terms: &[u64]) -> Vec<Entry> {
    (first..).zip(terms).map(|(index, &term)| Entry { index, term, ..Entry::default() }).collect()
}

fn message(kind: MessageType, from: u64, to: u64, term: u64) -> Message {
    Message { r#type: kind as i32, from, to, term, ..Message::default() }
}

fn received(m: Message) -> TracePoint {
    TracePoint::Received(Box::new(m))
}

fn made(m: Message) -> TracePoint {
    TracePoint::MessageQueued(Box::new(m))
}

impl Trace {
    /// A follower in the term of its last entry. The first entry is committed.
    fn new(voters: u64, log: &[u64]) -> Trace {
        Trace(Server::new(
            1,
            &TracedState {
                role: RoleKind::Follower,
                ballot: ballot(log.last().copied().unwrap_or(0), 0),
                commit: 1,
                applying_index: 1,
                is_applying_conf_change: false,
                conf_state: ConfState { voters: (1..=voters).collect(), ..ConfState::default() },
                base: (0, 0),
                unchanged_upto: 0,
                entries: entries(1, log),
            },
        ))
    }

    /// A leader that all peers elected in the term after the last entry of `log`. It has appended an entry of that
    /// term.
    fn leader(voters: u64, log: &[u64]) -> Trace {
        let mut trace = Trace::new(voters, log);
        let term = trace.campaigns();
        for voter in 2..=voters {
            trace.ok(received(message(MessageType::MsgVoteResp, voter, 1, term)), |_| {});
            trace.ok(TracePoint::MessageHandled, |_| {});
        }
        trace.ok(TracePoint::BecameLeader, |after| after.role = RoleKind::Leader);
        let first = log.len() as u64 + 1;
        trace.ok(TracePoint::Appended, |after| after.entries = entries(first, &[term]));
        trace.writes(entries(first, &[term]), None);
        trace
    }

    fn campaigns(&mut self) -> u64 {
        let term = self.0.ballot.term + 1;
        self.ok(TracePoint::BecameCandidate, |after| {
            (after.role, after.ballot) = (RoleKind::Candidate, ballot(term, 1));
        });
        self.writes(Vec::new(), Some(HardState { term, vote: 1, commit: 1 }));
        term
    }

    fn writes(&mut self, entries: Vec<Entry>, hard_state: Option<HardState>) {
        let write = Write { sequence: 1, snapshot: None, entries, hard_state };
        self.ok(TracePoint::WriteStarted(Box::new(write)), |_| {});
        self.ok(TracePoint::Persisted, |_| {});
    }

    /// The action that explains the step, or the condition that does not hold.
    fn step(
        &mut self,
        point: TracePoint,
        change: impl FnOnce(&mut TracedState),
    ) -> Result<&'static str, String> {
        let server = &self.0;
        let mut state_after = TracedState {
            role: server.role,
            ballot: server.ballot,
            commit: server.commit_index,
            applying_index: server.commit_index,
            is_applying_conf_change: false,
            conf_state: server.config.clone(),
            base: (0, 0),
            unchanged_upto: server.log.last_index(),
            entries: Vec::new(),
        };
        change(&mut state_after);
        let step = Step { point, state_after };
        let action =
            explain(server, &step).map_err(|unmet| format!("{}: {}", unmet.action, unmet.condition))?;
        self.0.adopt(&step);
        Ok(action)
    }

    fn ok(&mut self, point: TracePoint, change: impl FnOnce(&mut TracedState)) {
        self.step(point, change).expect("the specification explains it");
    }

    fn refuses(&mut self, point: TracePoint, change: impl FnOnce(&mut TracedState), condition: &str) {
        let unmet = self.step(point, change).expect_err("the specification does not explain it");
        assert!(unmet.contains(condition), "{unmet}");
    }
}

#[test]
fn a_quorum_of_different_members_elects() {
    let mut trace = Trace::new(5, &[1]);
    let term = trace.campaigns();
    let vote = |from| received(message(MessageType::MsgVoteResp, from, 1, term));
    let wins = |after: &mut TracedState| after.role = RoleKind::Leader;
    trace.ok(vote(2), |_| {});
    trace.ok(vote(2), |_| {});
    trace.refuses(TracePoint::BecameLeader, wins, "votesGranted ∈ Quorum(config)");
    trace.ok(vote(3), |_| {});
    assert_eq!(trace.step(TracePoint::BecameLeader, wins), Ok("BecomeLeader"));
}

#[test]
fn a_vote_needs_an_up_to_date_candidate_and_a_free_vote() {
    let request =
        |from, index, log_term| Message { index, log_term, ..message(MessageType::MsgVote, from, 1, 3) };
    let grant = |to| made(message(MessageType::MsgVoteResp, 1, to, 3));
    let asked = |request: Message| {
        let mut trace = Trace::new(3, &[1, 1, 2]);
        trace.ok(received(request), |_| {});
        trace.ok(TracePoint::BecameFollower, |after| after.ballot = ballot(3, 0));
        trace
    };
    asked(request(2, 9, 1)).refuses(grant(2), |after| after.ballot = ballot(3, 2), "logOk");
    let mut trace = asked(request(2, 3, 2));
    trace.ok(grant(2), |after| after.ballot = ballot(3, 2));
    trace.ok(TracePoint::MessageHandled, |_| {});
    trace.ok(received(request(3, 3, 2)), |_| {});
    trace.refuses(grant(3), |after| after.ballot = ballot(3, 3), "votedFor ∈ {Nil, j}");
}

#[test]
fn only_entries_of_the_leaders_term_are_committed_by_counting() {
    let acknowledge = |index| received(Message { index, ..message(MessageType::MsgAppResp, 2, 1, 3) });
    let mut trace = Trace::leader(3, &[1, 2]);
    trace.refuses(TracePoint::Committed, |after| after.commit = 2, "Agree(2) ∈ Quorum(config)");
    trace.ok(acknowledge(2), |_| {});
    trace.refuses(TracePoint::Committed, |after| after.commit = 2, "log[commitIndex'].term = currentTerm");
    trace.ok(acknowledge(3), |_| {});
    assert_eq!(trace.step(TracePoint::Committed, |after| after.commit = 3), Ok("AdvanceCommitIndex"));
}

#[test]
fn a_rejection_is_no_acknowledgement() {
    let mut trace = Trace::leader(3, &[1]);
    let rejection = Message { index: 2, reject: true, ..message(MessageType::MsgAppResp, 2, 1, 2) };
    trace.ok(received(rejection), |_| {});
    trace.refuses(TracePoint::Committed, |after| after.commit = 2, "Agree(2) ∈ Quorum(config)");
}

#[test]
fn a_log_is_cut_only_where_an_entry_conflicts() {
    let append = |log_term, sent: &[u64]| {
        let entries = entries(3, sent);
        received(Message { index: 2, log_term, entries, ..message(MessageType::MsgApp, 2, 1, 2) })
    };
    let cut = |after: &mut TracedState| after.unchanged_upto = 3;
    let mut trace = Trace::new(3, &[1, 1, 2, 2]);
    trace.ok(append(1, &[2]), |_| {});
    trace.refuses(TracePoint::MessageHandled, cut, "no entry conflicts");
    trace.ok(TracePoint::MessageHandled, |_| {});
    let mut trace = Trace::new(3, &[1, 1, 1, 2]);
    trace.ok(append(1, &[2]), |_| {});
    trace.ok(TracePoint::MessageHandled, |after| {
        (after.unchanged_upto, after.entries) = (2, entries(3, &[2]))
    });
    assert_eq!(trace.0.log.last_index(), 3);
    trace.ok(append(7, &[2]), |_| {});
    trace.refuses(TracePoint::MessageHandled, |after| after.entries = entries(4, &[2]), "logOk");
}

#[test]
fn an_acknowledgement_covers_what_matches_and_is_durable() {
    let acknowledge = |index| made(Message { index, ..message(MessageType::MsgAppResp, 1, 2, 2) });
    let sent = entries(3, &[2]);
    let append =
        Message { index: 2, log_term: 1, entries: sent.clone(), ..message(MessageType::MsgApp, 2, 1, 2) };
    let mut trace = Trace::new(3, &[1, 1]);
    trace.ok(received(append), |_| {});
    trace.ok(TracePoint::BecameFollower, |after| after.ballot = ballot(2, 0));
    trace.ok(TracePoint::MessageHandled, |after| after.entries = sent.clone());
    trace.refuses(acknowledge(3), |_| {}, "mmatchIndex <= durableState.log");
    trace.writes(sent, Some(HardState { term: 2, vote: 0, commit: 1 }));
    trace.ok(acknowledge(3), |_| {});
    let mut behind = Trace::new(3, &[1, 1, 2]);
    let probe = Message { index: 1, log_term: 1, ..message(MessageType::MsgApp, 2, 1, 2) };
    behind.ok(received(probe), |_| {});
    behind.ok(TracePoint::MessageHandled, |_| {});
    behind.refuses(acknowledge(3), |_| {}, "the logs agree up to mmatchIndex");
    behind.ok(acknowledge(1), |_| {});
}

#[test]
fn a_heartbeat_names_what_the_follower_acknowledged() {
    let beat = |commit| made(Message { commit, ..message(MessageType::MsgHeartbeat, 1, 3, 2) });
    let mut trace = Trace::leader(3, &[1]);
    trace.refuses(beat(1), |_| {}, "mcommitIndex <= Min({commitIndex, matchIndex[j]})");
    trace.ok(received(Message { index: 2, ..message(MessageType::MsgAppResp, 3, 1, 2) }), |_| {});
    trace.ok(beat(1), |_| {});
    trace.refuses(beat(2), |_| {}, "mcommitIndex <= Min({commitIndex, matchIndex[j]})");
}

#[test]
fn a_restart_finds_what_was_durable() {
    let restart = |term, vote, log: &[u64]| {
        let entries = entries(1, log);
        move |after: &mut TracedState| {
            (after.role, after.ballot) = (RoleKind::Follower, ballot(term, vote));
            (after.unchanged_upto, after.entries) = (0, entries);
        }
    };
    let voted = || {
        let mut trace = Trace::new(3, &[1]);
        trace.campaigns();
        let write = Write { entries: entries(2, &[2]), ..Write::default() };
        trace.ok(TracePoint::WriteStarted(Box::new(write)), |_| {});
        trace
    };
    voted().refuses(TracePoint::Started, restart(2, 0, &[1]), "currentTerm' and votedFor' are durable");
    voted().refuses(TracePoint::Started, restart(1, 0, &[1]), "currentTerm' and votedFor' are durable");
    voted().refuses(TracePoint::Started, restart(2, 1, &[]), "log' has the durable log");
    voted().refuses(TracePoint::Started, restart(2, 1, &[1, 1]), "each entry was written");
    voted().ok(TracePoint::Started, restart(2, 1, &[1]));
    voted().ok(TracePoint::Started, restart(2, 1, &[1, 2]));
}

#[test]
fn a_member_without_its_checkpoints_finds_its_old_log_at_the_next_start() {
    let restart = |log: &[u64]| {
        let entries = entries(1, log);
        move |after: &mut TracedState| (after.unchanged_upto, after.entries) = (0, entries)
    };
    let mut trace = Trace::new(3, &[1]);
    trace.0.durable.earlier = Trace::new(3, &[1, 1, 1]).0.into_files();
    trace.refuses(TracePoint::Started, restart(&[1, 1, 2]), "each entry was written");
    trace.refuses(TracePoint::Started, restart(&[2, 1, 1]), "each entry was written");
    let mut writer = Trace(trace.0.clone());
    trace.ok(TracePoint::Started, restart(&[1, 1, 1]));
    writer.writes(entries(2, &[1]), None);
    writer.refuses(TracePoint::Started, restart(&[1, 1, 1]), "each entry was written");
}

#[test]
fn a_member_without_its_newest_checkpoint_may_start_with_less() {
    let restart = |after: &mut TracedState| (after.unchanged_upto, after.entries) = (0, entries(1, &[1]));
    let mut trace = Trace::new(3, &[1, 1]);
    trace.refuses(TracePoint::Started, restart, "log' has the durable log");
    trace.0.lost_checkpoint = true;
    trace.ok(TracePoint::Started, restart);
    assert!(!trace.0.lost_checkpoint, "the next start must find what this one had");
}

#[test]
fn nothing_changes_without_an_action() {
    let mut trace = Trace::new(3, &[1, 1]);
    trace.refuses(TracePoint::MessagesSent, |after| after.commit = 2, "UNCHANGED commitIndex");
    trace.refuses(TracePoint::MessageHandled, |after| after.ballot = ballot(1, 2), "UNCHANGED votedFor");
    trace.refuses(TracePoint::BecameFollower, |after| after.ballot = ballot(2, 0), "m.mterm > currentTerm");
}
