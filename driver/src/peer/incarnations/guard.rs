//! Stamps outgoing Raft messages with incarnations, and checks the stamps of incoming messages.
//!
//! The stamps use fields that etcd and the core ignore. `vote` has the sender's incarnation in its high 32 bits, and
//! the receiver's expected incarnation in its low 32 bits. Followers exchange no messages, so the leader gossips one
//! peer's incarnation in `reject_hint` of each append and heartbeat.
use super::{Incarnation, file::Known};
use detcd_core::{Member, MemberId, SeededBug, SeededBugs, wal::FOUNDING_TERM};
use detcd_proto::raftpb::{Message, MessageType as T};
use std::collections::{BTreeMap, BTreeSet};

/// The reason why this member and a peer must not exchange Raft messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The peer has run with an earlier data directory of this member.
    OwnDataLost,
    /// This member has run with an earlier data directory of the peer.
    PeerDataLost,
    /// The peer has committed entries that this leader never had.
    PeerIsAhead,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    /// Deliver the message, and persist the incarnations learned from it.
    Learned,
    Drop,
    /// Drop the message, and report this new conflict.
    Report(Conflict),
    /// The sender has data but sends no incarnations. Fetch its member list, and call
    /// [`IncarnationGuard::check_with_members`].
    Ask,
}

#[derive(Default)]
struct Peer {
    conflict: Option<Conflict>,
    /// The number of incarnations gossiped to this peer. Selects the next one, round-robin.
    told: usize,
    is_asked: bool,
    /// The term in which the peer's member list did not show this member as started, so its messages may pass.
    cleared: Option<u64>,
}

pub struct Guard {
    me: MemberId,
    pub known: Known,
    /// Whether this data directory has never followed a leader or led. If so, it cannot have published this member's
    /// client URLs.
    is_blank: bool,
    peers: BTreeMap<MemberId, Peer>,
    bugs: SeededBugs,
}

fn low(id: MemberId) -> u32 {
    id.0 as u32
}

fn pack(high: u32, low: Incarnation) -> u64 {
    u64::from(high) << 32 | u64::from(low.0)
}

fn unpack(field: u64) -> (u32, Incarnation) {
    ((field >> 32) as u32, Incarnation(field as u32))
}

/// The message's type, if that type is stamped with incarnations. Types that peers forward unchanged are not.
fn marked_type(message: &Message) -> Option<T> {
    let is_direct = |kind: &T| !matches!(kind, T::MsgProp | T::MsgReadIndex | T::MsgTransferLeader);
    T::try_from(message.r#type).ok().filter(is_direct)
}

fn is_of_leader(kind: T) -> bool {
    matches!(kind, T::MsgApp | T::MsgHeartbeat)
}

/// Whether a member has run under this ID: it has published its client URLs.
pub fn has_started(members: &[Member], id: MemberId) -> bool {
    members.iter().any(|member| member.id == id && !member.client_urls.is_empty())
}

impl Guard {
    pub fn new(me: MemberId, known: Known, is_blank: bool, bugs: SeededBugs) -> Guard {
        Guard { me, known, is_blank, peers: BTreeMap::new(), bugs }
    }

    /// Stamps an outgoing message with incarnations. Returns false if it must not be sent. `has_started` tells whether
    /// the receiver has ever run.
    pub fn mark(&mut self, message: &mut Message, has_started: impl FnOnce(MemberId) -> bool) -> bool {
        let to = MemberId(message.to);
        let peer = self.peers.entry(to).or_default();
        // For other conflicts, send the message: its incarnations reveal the conflict to the peer, which drops it.
        if peer.conflict == Some(Conflict::PeerIsAhead) {
            return false;
        }
        let Some(kind) = marked_type(message) else { return true };
        let expected = match self.known.peers.get(&low(to)) {
            Some(incarnation) => *incarnation,
            None if has_started(to) => Incarnation::STARTED,
            None => Incarnation::NONE,
        };
        message.vote = pack(self.known.own.0, expected);
        if is_of_leader(kind) {
            self.is_blank = false;
            peer.told = peer.told.wrapping_add(1);
            let other = self.known.peers.iter().nth(peer.told % self.known.peers.len().max(1));
            let other = other.filter(|_| !self.bugs.has(SeededBug::FollowersStayStrangers));
            message.reject_hint = other.map_or(0, |(id, incarnation)| pack(*id, *incarnation));
        }
        true
    }

    /// Checks the incarnations of an incoming message, and strips them.
    pub fn judge(&mut self, message: &mut Message) -> Verdict {
        let from = MemberId(message.from);
        let before = self.peers.get(&from).and_then(|peer| peer.conflict);
        // Skip the check for a message addressed to another member: the core rejects it.
        let kind = marked_type(message).filter(|_| message.to == self.me.0);
        let (sender, expected) = unpack(std::mem::take(&mut message.vote));
        let sender = Incarnation(sender);
        let kind = match (kind, before) {
            (_, Some(Conflict::PeerIsAhead)) | (None, Some(_)) => return Verdict::Drop,
            (None, None) => return Verdict::Pass,
            (Some(_), Some(_)) if sender == Incarnation::NONE => return Verdict::Drop,
            (Some(kind), None) if sender == Incarnation::NONE => return self.judge_unmarked(message, kind),
            (Some(kind), _) => kind,
        };
        let conflict = self.conflict(from, sender, expected);
        if conflict != before {
            self.peers.entry(from).or_default().conflict = conflict;
        }
        if let Some(conflict) = conflict {
            return if before.is_some() { Verdict::Drop } else { Verdict::Report(conflict) };
        }
        let known = self.known.peers.len();
        // Remember a peer only once it has led, voted or acked. Until then it may safely be wiped, as operators do
        // while they set up a cluster.
        if (is_of_leader(kind) || matches!(kind, T::MsgVoteResp | T::MsgAppResp)) && !message.reject {
            self.known.peers.entry(low(from)).or_insert(sender);
        }
        if is_of_leader(kind) {
            self.is_blank = false;
            let (other, incarnation) = unpack(std::mem::take(&mut message.reject_hint));
            if incarnation != Incarnation::NONE && other != low(self.me) {
                self.known.peers.entry(other).or_insert(incarnation);
            }
        }
        if self.known.peers.len() > known { Verdict::Learned } else { Verdict::Pass }
    }

    fn conflict(&self, from: MemberId, sender: Incarnation, expected: Incarnation) -> Option<Conflict> {
        let is_own_lost = match expected {
            Incarnation::NONE => false,
            Incarnation::STARTED => self.is_blank,
            expected => self.known.own.replaces(expected),
        };
        let is_peer_lost = self.known.peers.get(&low(from)).is_some_and(|first| sender.replaces(*first));
        let conflict = is_own_lost.then_some(Conflict::OwnDataLost);
        let conflict = conflict.or(is_peer_lost.then_some(Conflict::PeerDataLost));
        conflict.filter(|_| !self.bugs.has(SeededBug::EmptyMemberVotes))
    }

    /// Checks a message without incarnations, sent by etcd or an older detcd.
    fn judge_unmarked(&mut self, message: &Message, kind: T) -> Verdict {
        let is_candidate = matches!(kind, T::MsgVote | T::MsgPreVote) && message.log_term > FOUNDING_TERM;
        // Check rejections too: the core would persist their term, and this directory would no longer look unused after
        // a restart.
        let brings_term = message.reject && message.term > FOUNDING_TERM;
        if !self.is_blank || !(is_candidate || brings_term || is_of_leader(kind)) {
            return Verdict::Pass;
        }
        let peer = self.peers.entry(MemberId(message.from)).or_default();
        if peer.cleared == Some(message.term) {
            self.is_blank = !is_of_leader(kind);
            Verdict::Pass
        } else if std::mem::replace(&mut peer.is_asked, true) {
            Verdict::Drop
        } else {
            Verdict::Ask
        }
    }

    /// Checks the message that got [`Verdict::QueryMembers`] against its sender's member list. `members` is `None` if
    /// the sender did not respond.
    pub fn answered(&mut self, message: &mut Message, members: Option<&[Member]>) -> Verdict {
        let peer = self.peers.entry(MemberId(message.from)).or_default();
        peer.is_asked = false;
        match members {
            // Check `is_blank` again: during the query, this member may have followed another leader and published its
            // URLs.
            Some(members) if self.is_blank && has_started(members, self.me) => {
                peer.conflict = Some(Conflict::OwnDataLost);
                return Verdict::Report(Conflict::OwnDataLost);
            }
            // Without a response, accept only a leader: the link may work in one direction only, and etcd would follow
            // that leader.
            None if !marked_type(message).is_some_and(is_of_leader) => return Verdict::Drop,
            _ => peer.cleared = Some(message.term),
        }
        self.judge(message)
    }

    /// Records [`IncarnationConflict::PeerIsAhead`], which only a restart clears. Returns true if the peer had no
    /// conflict before.
    pub fn found_ahead(&mut self, peer: MemberId) -> bool {
        self.peers.entry(peer).or_default().conflict.replace(Conflict::PeerIsAhead).is_none()
    }

    pub fn conflicts(&self) -> impl Iterator<Item = (MemberId, Conflict)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.conflict?)))
    }

    /// Forgets removed members, whose IDs are never reused.
    pub fn forget(&mut self, removed: &BTreeSet<MemberId>) {
        self.peers.retain(|id, _| !removed.contains(id));
        for id in removed {
            self.known.peers.remove(&low(*id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(id: u64, own: Incarnation, is_blank: bool) -> Guard {
        Guard::new(MemberId(id), Known { own, peers: BTreeMap::new() }, is_blank, SeededBugs::NONE)
    }

    fn blank(id: u64, own: u32) -> Guard {
        guard(id, Incarnation(own), true)
    }

    fn message(kind: T, from: u64, to: u64) -> Message {
        Message { r#type: kind as i32, from, to, term: 3, log_term: 2, ..Message::default() }
    }

    fn send(kind: T, from: &mut Guard, to: &mut Guard, has_started: bool) -> Verdict {
        let plain = message(kind, from.me.0, to.me.0);
        let mut sent = plain.clone();
        assert!(from.mark(&mut sent, |_| has_started));
        let verdict = to.judge(&mut sent);
        assert!(
            sent == plain || !matches!(verdict, Verdict::Pass | Verdict::Learned),
            "the core sees no marks"
        );
        verdict
    }

    #[test]
    fn a_follower_and_another_followers_new_directory_refuse_each_other_until_the_old_one_is_back() {
        let (mut leader, mut survivor, mut old) = (blank(1, 100), blank(2, 200), blank(3, 300));
        assert_eq!(send(T::MsgAppResp, &mut old, &mut leader, false), Verdict::Learned);
        assert_eq!(send(T::MsgHeartbeat, &mut leader, &mut survivor, false), Verdict::Learned);
        let mut new = guard(3, Incarnation(301), false);
        assert_eq!(send(T::MsgApp, &mut new, &mut survivor, true), Verdict::Report(Conflict::PeerDataLost));
        assert_eq!(send(T::MsgApp, &mut new, &mut survivor, true), Verdict::Drop);
        assert_eq!(send(T::MsgProp, &mut new, &mut survivor, true), Verdict::Drop);
        assert_eq!(send(T::MsgVote, &mut survivor, &mut new, true), Verdict::Report(Conflict::OwnDataLost));
        assert_eq!(send(T::MsgVote, &mut old, &mut survivor, true), Verdict::Pass);
        assert_eq!(survivor.conflicts().count(), 0);
        // An import keeps the data but loses the incarnations file.
        let mut imported = guard(3, Incarnation::INHERITED, false);
        assert_eq!(send(T::MsgVote, &mut imported, &mut survivor, true), Verdict::Pass);
        assert_eq!(send(T::MsgVote, &mut survivor, &mut imported, true), Verdict::Pass);
    }

    #[test]
    fn only_a_member_that_has_promised_or_published_is_missed() {
        let mut other = blank(1, 100);
        assert_eq!(send(T::MsgPreVote, &mut blank(2, 200), &mut other, false), Verdict::Pass);
        assert_eq!(send(T::MsgVote, &mut other, &mut blank(2, 201), false), Verdict::Pass);
        let lost = Verdict::Report(Conflict::OwnDataLost);
        assert_eq!(send(T::MsgVote, &mut other, &mut blank(2, 202), true), lost);
        let mut follower = blank(2, 203);
        send(T::MsgHeartbeat, &mut other, &mut follower, false);
        assert_eq!(send(T::MsgVote, &mut other, &mut follower, true), Verdict::Pass, "it published itself");
    }

    #[test]
    fn a_blank_member_asks_a_peer_without_marks_before_it_votes() {
        let listed = |client_urls: &[&str]| {
            let client_urls = client_urls.iter().map(ToString::to_string).collect();
            [Member {
                id: MemberId(2),
                name: String::new(),
                peer_urls: Vec::new(),
                client_urls,
                is_learner: false,
            }]
        };
        let (mut me, mut vote) = (blank(2, 200), message(T::MsgVote, 1, 2));
        assert_eq!(me.judge(&mut Message { log_term: FOUNDING_TERM, ..vote.clone() }), Verdict::Pass);
        assert_eq!([me.judge(&mut vote), me.judge(&mut vote)], [Verdict::Ask, Verdict::Drop]);
        assert_eq!([me.answered(&mut vote, None), me.judge(&mut vote)], [Verdict::Drop, Verdict::Ask]);
        assert_eq!(me.answered(&mut vote, Some(&listed(&[]))), Verdict::Pass);
        let mut rejection = Message { reject: true, log_term: 0, ..message(T::MsgPreVoteResp, 3, 2) };
        assert_eq!(me.judge(&mut rejection), Verdict::Ask);
        vote.term += 1;
        assert_eq!(me.judge(&mut vote), Verdict::Ask);
        assert_eq!(me.answered(&mut vote, Some(&listed(&["u"]))), Verdict::Report(Conflict::OwnDataLost));
        assert_eq!(me.judge(&mut vote), Verdict::Drop);
    }

    #[test]
    fn a_peer_that_is_ahead_of_its_leader_gets_and_gives_nothing() {
        let mut leader = blank(1, 100);
        assert_eq!([leader.found_ahead(MemberId(2)), leader.found_ahead(MemberId(2))], [true, false]);
        assert!(!leader.mark(&mut message(T::MsgApp, 1, 2), |_| true));
        assert_eq!(send(T::MsgVote, &mut blank(2, 200), &mut leader, true), Verdict::Drop);
    }
}
