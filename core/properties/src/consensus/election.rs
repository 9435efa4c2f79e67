//! Votes and campaigns, tried on copies of a follower that has just heard from its leader.
use super::subject::{ELECTION, HEARTBEAT, Subject, TERM, message};
use detcd_core::Span;
use detcd_proto::raftpb::{EntryType, Message, MessageType as Type};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};

/// Raft paper §5.2 and §5.4.1; Ongaro's thesis §4.2.3 and §9.6.
pub fn vote(mut voter: Subject, rng: &mut Rng) -> Checked {
    voter.persist_all();
    voter.flush();
    let (status, due, may_vote) = (voter.raft.status(), voter.raft.deadline(), !voter.raft.has_lost_tail());
    voter.raft.shorten_election_timeout(voter.now);
    let silence = *rng.pick(&[HEARTBEAT, ELECTION, ELECTION.times(2)]);
    voter.now = voter.now + silence;
    let (kind, term) = (*rng.pick(&[Type::MsgVote, Type::MsgPreVote]), TERM + rng.below(4) - 1);
    let [log_term, index] =
        [status.last_term, status.last_index].map(|own| (own + rng.below(3)).saturating_sub(1));
    let is_transfer = rng.permille(200);
    voter.step(Message {
        index,
        log_term,
        context: is_transfer.then(|| "CampaignTransfer".into()),
        ..message(kind, 3, term)
    });
    let is_heard = term <= TERM || silence >= ELECTION || is_transfer;
    let grants =
        is_heard && may_vote && term > TERM && (log_term, index) >= (status.last_term, status.last_index);
    let deadline = voter.raft.deadline();
    ensure!(
        if grants && kind == Type::MsgVote { deadline >= voter.now + ELECTION } else { deadline == due },
        "a granted vote must restart the election timer, and nothing else may move it"
    );
    // A response that still waits for its fsync is obsolete in a later term.
    let is_overtaken = voter.raft.term() > TERM && rng.permille(300);
    if is_overtaken {
        voter.step(message(Type::MsgAppResp, 2, term + 1));
    }
    voter.persist_all();
    let responses = Vec::from_iter(voter.flush().iter().map(|response| !response.reject));
    same("the granted votes", responses, Vec::from_iter((is_heard && !is_overtaken).then_some(grants)))
}

/// Nothing that was queued for a leader is sent after the member has given up on that leader.
pub fn lose_leader(mut member: Subject) -> Checked {
    member.persist_all();
    same("a proposal", member.raft.propose(EntryType::EntryNormal, "entry".into()), Ok(()))?;
    member.raft.forget_leader();
    member.flush();
    member.step(message(Type::MsgHeartbeat, 2, TERM));
    ensure!(member.flush().iter().all(|it| it.r#type() != Type::MsgProp), "a proposal is forwarded late");
    member.step(message(Type::MsgHeartbeat, 3, TERM + 1));
    member.step(message(Type::MsgTimeoutNow, 3, TERM + 1));
    member.persist_all();
    ensure!(member.flush().iter().all(|it| it.term == member.raft.term()), "a message outlives its term");
    Ok(())
}

/// A member campaigns when its timer fires, and not again before its vote is durable. Either way it has no live leader.
pub fn campaign(mut member: Subject, knows_members: bool, rng: &mut Rng) -> Checked {
    let term = TERM + u64::from(knows_members && !member.raft.has_lost_tail());
    member.wait(Span(ELECTION.0 - 1));
    same("the term before the election timeout", member.raft.term(), TERM)?;
    if rng.coin() {
        member.step(message(Type::MsgTimeoutNow, 2, TERM));
        same("the term after MsgTimeoutNow", member.raft.term(), term)?;
    }
    for _ in 0..2 {
        member.wait(ELECTION.times(2));
        same("the term after the election timeout", member.raft.term(), term)?;
        ensure!(member.raft.deadline() > member.now, "the election timer fires without a pause");
    }
    member.step(message(Type::MsgVote, 3, TERM + 2));
    same("the term after a vote request", member.raft.term(), TERM + 2)
}
