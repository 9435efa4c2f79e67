//! Elections are rare. Three rules say why, each by the member's own clock:
//!
//! - A member neither campaigns nor grants a pre-vote while it hears a leader, unless it has lost all streams with that
//!   leader. Even then, it starts an election only with another member's pre-vote.
//! - Its election timeout is drawn anew each time, so that a split vote does not repeat (Raft paper, section 5.2).
//! - Few leaders are elected after everything has healed.
use super::CHECKER;
use crate::{
    check::invariants::is_of_leader,
    plan::{
        Plan,
        faults::{Action, TriggeredFault},
    },
};
use detcd_core::MemberId;
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};
use std::collections::VecDeque;

/// The most leaders after healing. A correct cluster needs one, and more only for late faults and rare delays.
const LEADERS_MAX: u64 = 16;

/// Timeouts count as equal within this many nanoseconds, since a clock that drifts rounds.
const EQUAL_NS: u64 = 4;
/// A timeout must not equal two of this many before it. They are drawn from at least 6e7 nanoseconds, so that happens
/// by chance to fewer than one in 1e12.
const TIMEOUTS_KEPT: usize = 8;

pub struct ElectionPace {
    members: Vec<Member>,
    election_ns: u64,
    /// False if a triggered fault can delay several campaigns by the same time.
    judges_timeouts: bool,
    /// The newest term with a leader.
    led: u64,
    leaders_after_healing: u64,
}

/// One life of a member. Times are those of its clock, in nanoseconds.
#[derive(Clone, Default)]
struct Member {
    /// The term and time of the first response to a heartbeat since the member's role changed.
    first_response: Option<(u64, u64)>,
    /// The term and time of the last heartbeat that the member surely answered immediately.
    heard: Option<(u64, u64)>,
    /// The receiver of that response.
    leader: MemberId,
    heartbeat_responses: u64,
    /// The highest term for which it has received a pre-vote, or an order to campaign.
    invited_to: u64,
    /// When its role last changed, which starts the election timer.
    changed: Option<u64>,
    /// The times from a change of role to a campaign.
    timeouts: VecDeque<u64>,
}

impl Member {
    fn answers_heartbeat(&mut self, term: u64, now: u64) {
        self.heartbeat_responses += 1;
        // The first responses of a term wait until the term is on the disk, and then leave together.
        match self.first_response {
            Some((first_term, first)) if first_term == term => {
                self.heard = (now > first).then_some((term, now))
            }
            _ => self.first_response = Some((term, now)),
        }
    }

    fn asks_for_vote(&self, term: u64, now: u64, election_ns: u64) -> Option<String> {
        let (_, heard) = self.heard.filter(|(heard_in, _)| heard_in + 1 == term)?;
        let silence_ns = now - heard;
        (silence_ns < election_ns / 2).then(|| {
            let (silence_us, election_us) = (silence_ns / 1_000, election_ns / 1_000);
            format!("campaigns or grants a pre-vote {silence_us} us after it heard its leader, and its election timeout is {election_us} us")
        })
    }

    /// The role has changed to follower or leader.
    fn changes_role(&mut self, now: u64) {
        (self.changed, self.first_response) = (Some(now), None);
    }

    fn campaigns(&mut self, now: u64, election_ns: u64) -> Option<String> {
        let waited = self.changed.map(|changed| now - changed);
        self.changes_role(now);
        let timeout = waited.filter(|waited| (election_ns..2 * election_ns).contains(waited))?;
        let equal = self.timeouts.iter().filter(|before| before.abs_diff(timeout) <= EQUAL_NS).count();
        self.timeouts.push_front(timeout);
        self.timeouts.truncate(TIMEOUTS_KEPT);
        (equal >= 2).then(|| format!("has waited {timeout} ns before each of three campaigns"))
    }
}

impl ElectionPace {
    pub fn new(plan: &Plan) -> ElectionPace {
        ElectionPace {
            members: vec![Member::default(); plan.settings.slots()],
            election_ns: plan.settings.election.as_nanos(),
            judges_timeouts: !plan.triggered_faults.iter().any(pauses),
            led: 0,
            leaders_after_healing: 0,
        }
    }

    fn sending(&mut self, from: Slot, message: &Message, world: &mut World) {
        if message.term > self.led && is_of_leader(message) {
            self.elected(message.term, world);
        }
        let member = &mut self.members[from];
        let is_excused = match message.r#type() {
            MessageType::MsgHeartbeatResp => {
                member.leader = MemberId(message.to);
                return member.answers_heartbeat(message.term, now(from, world));
            }
            // A request with a context rests on a leadership transfer, or on evidence.
            MessageType::MsgPreVote | MessageType::MsgVote if message.context.is_none() => false,
            MessageType::MsgVote => member.invited_to >= message.term,
            MessageType::MsgPreVote | MessageType::MsgPreVoteResp if !message.reject => {
                // A later heartbeat refutes the evidence.
                world
                    .heartbeats_before_evidence(from, member.leader)
                    .is_some_and(|before| member.heartbeat_responses <= before)
            }
            _ => true,
        };
        if !is_excused {
            report(from, member.asks_for_vote(message.term, now(from, world), self.election_ns), world);
        }
    }

    fn delivering(&mut self, to: Slot, message: &Message) {
        let term = match message.r#type() {
            MessageType::MsgPreVoteResp if !message.reject => message.term,
            MessageType::MsgTimeoutNow => message.term + 1,
            _ => return,
        };
        self.members[to].invited_to = term.max(self.members[to].invited_to);
    }

    fn elected(&mut self, term: u64, world: &mut World) {
        self.led = term;
        if !world.is_calm {
            return;
        }
        self.leaders_after_healing += 1;
        let leaders = self.leaders_after_healing;
        world.count(match leaders {
            1 => "judged: first leader after healing",
            2 => "judged: second leader after healing",
            3 => "judged: third leader after healing",
            _ => "judged: further leaders after healing",
        });
        if leaders > LEADERS_MAX {
            world
                .report_violation(CHECKER, format!("{leaders} leaders were elected after everything healed"));
        }
    }

    fn noted(&mut self, slot: Slot, line: &str, world: &mut World) {
        let Some(role) = line.strip_prefix("Info became ") else { return };
        let (member, now) = (&mut self.members[slot], now(slot, world));
        if role.starts_with("candidate") || role.starts_with("pre-candidate") {
            world.count("judged: campaigns");
            report(slot, member.campaigns(now, self.election_ns).filter(|_| self.judges_timeouts), world);
        } else {
            member.changes_role(now);
            member.heard = None;
        }
    }
}

fn pauses(fault: &TriggeredFault) -> bool {
    fault
        .actions()
        .any(|(action, _)| matches!(action, Action::Pause | Action::Stall | Action::StallAndDepose))
}

fn now(member: Slot, world: &World) -> u64 {
    world.clock_of(member).read(world.now()).0
}

fn report(member: Slot, finding: Option<String>, world: &mut World) {
    if let Some(text) = finding {
        world.report_violation(CHECKER, format!("m{} {text}", member + 1));
    }
}

observer! {
    impl Observer for ElectionPace (&mut self, world) {
        Sending { from, message, .. } => { self.sending(from, message, world) }
        Delivering { to, message, .. } => { self.delivering(to, message) }
        Noted { member, line } => { self.noted(member, line, world) }
        Booting { member } => { self.members[member] = Member::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION_NS: u64 = 1_000;

    #[test]
    fn a_member_that_hears_its_leader_does_not_campaign() {
        let mut member = Member::default();
        member.answers_heartbeat(3, 100);
        member.answers_heartbeat(3, 100);
        assert_eq!(member.asks_for_vote(4, 150, ELECTION_NS), None, "both responses may have waited");
        member.answers_heartbeat(3, 200);
        assert!(member.asks_for_vote(4, 250, ELECTION_NS).is_some());
        assert_eq!(member.asks_for_vote(4, 1_200, ELECTION_NS), None);
    }

    #[test]
    fn three_equal_timeouts_are_no_chance() {
        let finding = |campaigns: &[u64]| {
            let mut member = Member::default();
            campaigns.iter().find_map(|&now| member.campaigns(now, ELECTION_NS))
        };
        assert_eq!(finding(&[0, 1_500, 3_000, 4_200, 6_100]), None);
        assert_eq!(finding(&[0, 10, 20, 30, 40]), None, "no timer started these");
        assert!(finding(&[0, 1_500, 3_000, 4_200, 5_701]).is_some());
    }
}
