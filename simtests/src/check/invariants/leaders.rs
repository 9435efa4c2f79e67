//! Rules for leaders and their heartbeats, each of which is broken long before a client could notice:
//!
//! - A leader changes the membership only after it has committed an entry of its term (Ongaro on raft-dev, 2015).
//! - A leader that does not hear from a quorum steps down (Ongaro's thesis, section 6.2).
//! - A member answers only heartbeats that are addressed to it.
use detcd_core::{MemberId, Moment, Span};
use detcd_proto::raftpb::{EntryType, Message, MessageType};
use detcd_runtime_sim::{Milestone, Slot, World, observer};

/// CheckQuorum runs once per election timeout, so the second check after losing the quorum fails. Each check may be
/// half a timeout late, and so may the observed heartbeat.
const SILENT_TIMEOUTS_MAX: u64 = 4;

pub struct LeaderRules {
    members: Vec<Member>,
    election: Span,
}

/// One life of a member.
#[derive(Default)]
struct Member {
    id: MemberId,
    voters: Vec<MemberId>,
    /// The newest term that the member has led, and the index of its first entry if a message has shown it.
    term: u64,
    first_index: Option<u64>,
    /// The peers that have responded since the leader last heard from a quorum.
    heard: Vec<MemberId>,
    /// The first and the last heartbeat since the leader last heard from a quorum, on its own clock.
    silence: Option<(Moment, Moment)>,
    /// Heartbeats for this member that it has not answered.
    unanswered: u64,
}

impl Member {
    fn lead(&mut self, term: u64) {
        if term != self.term {
            (self.term, self.first_index, self.silence) = (term, None, None);
        }
    }

    /// The index of a membership change that a leader sends before it has committed an entry of its term.
    fn early_change(&mut self, append: &Message) -> Option<u64> {
        self.lead(append.term);
        if self.first_index.is_some_and(|first| first <= append.commit) {
            return None;
        }
        let mut own = append.entries.iter().filter(|entry| entry.term == append.term);
        if append.log_term < append.term && self.first_index.is_none() {
            self.first_index = own.clone().next().map(|entry| entry.index);
        }
        self.first_index.filter(|&first| append.commit < first)?;
        own.find(|entry| entry.r#type != EntryType::EntryNormal as i32).map(|entry| entry.index)
    }

    fn has_majority(&self) -> bool {
        let heard = self.voters.iter().filter(|voter| **voter == self.id || self.heard.contains(voter));
        heard.count() > self.voters.len() / 2
    }

    fn hear(&mut self, peer: MemberId) {
        if !self.heard.contains(&peer) {
            self.heard.push(peer);
            if self.has_majority() {
                self.heard.clear();
                self.silence = None;
            }
        }
    }

    /// The member sends a heartbeat. Returns whether it should have stepped down before.
    fn has_led_too_long(&mut self, term: u64, now: Moment, election: Span) -> bool {
        self.lead(term);
        // After a pause or a jump of its clock, the member may not have read its messages yet.
        let steady = self.silence.filter(|&(_, last)| (now - last).times(2) < election);
        let first = steady.map_or(now, |(first, _)| first);
        self.silence = Some((first, now));
        now - first > election.times(SILENT_TIMEOUTS_MAX) && !self.voters.is_empty() && !self.has_majority()
    }

    /// Records a heartbeat response. Returns false if no heartbeat to this member was outstanding.
    fn answer(&mut self) -> bool {
        let was_asked = self.unanswered > 0;
        self.unanswered -= u64::from(was_asked);
        was_asked
    }

    fn delivering(&mut self, message: &Message) {
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgHeartbeat) if message.to == self.id.0 => self.unanswered += 1,
            Ok(MessageType::MsgHeartbeatResp | MessageType::MsgAppResp) => self.hear(MemberId(message.from)),
            _ => {}
        }
    }
}

impl LeaderRules {
    pub fn new(members: usize, election: Span) -> LeaderRules {
        LeaderRules { members: (0..members).map(|_| Member::default()).collect(), election }
    }

    fn sending(&mut self, from: Slot, message: &Message, world: &mut World) {
        let (member, who, term) = (&mut self.members[from], from + 1, message.term);
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgApp) => {
                if let Some(index) = member.early_change(message) {
                    let text = format!(
                        "m{who} changes the members with entry {index}, and has committed no entry of its term {term}"
                    );
                    world.report_violation("early-change", text);
                }
            }
            Ok(MessageType::MsgHeartbeat)
                if member.has_led_too_long(term, world.clock_of(from).read(world.now()), self.election) =>
            {
                let text = format!(
                    "m{who} still leads in term {term}, and has heard no majority for {SILENT_TIMEOUTS_MAX} \
                         election timeouts"
                );
                world.report_violation("check-quorum", text);
            }
            Ok(MessageType::MsgHeartbeatResp) if !member.answer() => {
                let text = format!("m{who} answers a heartbeat in term {term} that was not addressed to it");
                world.report_violation("addressee", text);
            }
            _ => {}
        }
    }
}

observer! {
    impl Observer for LeaderRules (&mut self, world) {
        Booting { member } => { self.members[member] = Member { id: world.id_of(member), ..Member::default() }; }
        Sending { from, message, .. } => { self.sending(from, message, world) }
        Delivering { to, message, .. } => { self.members[to].delivering(message) }
        Reached { member, milestone: Milestone::MembershipApplied, replica } => {
            let member = &mut self.members[member];
            member.voters = replica.raft().voters().to_vec();
            // A leader treats a new voter as recently active.
            member.silence = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::raftpb::Entry;

    const ELECTION: Span = Span::millis(100);

    fn leader(voters: u64) -> Member {
        Member { id: MemberId(1), voters: (1..=voters).map(MemberId).collect(), ..Member::default() }
    }

    /// Whether a leader is blamed within 100 heartbeats, each of which these peers answer.
    fn is_blamed(mut leader: Member, every_ms: u64, peers: &[u64]) -> bool {
        (0..100).any(|beat| {
            peers.iter().for_each(|&peer| leader.hear(MemberId(peer)));
            leader.has_led_too_long(2, Moment(0) + Span::millis(beat * every_ms), ELECTION)
        })
    }

    #[test]
    fn a_leader_without_a_majority_steps_down() {
        assert!(is_blamed(leader(3), 10, &[]));
        assert!(is_blamed(leader(5), 10, &[2, 9]));
        assert!(!is_blamed(leader(5), 10, &[2, 3]));
        assert!(!is_blamed(leader(1), 10, &[]));
        assert!(!is_blamed(leader(3), 60, &[]), "it was paused");
    }

    #[test]
    fn a_change_waits_for_the_first_commit_of_the_term() {
        let entry =
            |index, kind: EntryType| Entry { term: 3, index, r#type: kind.into(), ..Entry::default() };
        let entries = vec![entry(8, EntryType::EntryNormal), entry(9, EntryType::EntryConfChange)];
        let append = Message { term: 3, log_term: 2, index: 7, commit: 7, entries, ..Message::default() };
        assert_eq!(leader(3).early_change(&append), Some(9));
        assert_eq!(leader(3).early_change(&Message { commit: 8, ..append.clone() }), None);
        assert_eq!(leader(3).early_change(&Message { term: 4, ..append }), None);
    }

    #[test]
    fn only_heartbeats_for_a_member_are_answered() {
        let mut member = leader(3);
        for to in [1, 2] {
            member.delivering(&Message {
                r#type: MessageType::MsgHeartbeat.into(),
                to,
                ..Message::default()
            });
        }
        assert_eq!([member.answer(), member.answer()], [true, false]);
    }
}
