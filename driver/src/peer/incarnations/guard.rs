//! Stamps outgoing Raft messages with incarnations, and checks the stamps of incoming messages.
//!
//! The stamps use fields that etcd and the core ignore. `vote` has the sender's incarnation in its high 32 bits, and
//! the receiver's expected incarnation in its low 32 bits. Followers exchange no messages, so the leader gossips one
//! peer's incarnation in `reject_hint` of each append and heartbeat.
use super::{Incarnation, file::KnownIncarnations};
use detcd_core::{Member, MemberId, SeededBugs, seeded, wal::BOOTSTRAP_TERM};
use detcd_proto::raftpb::{Message, MessageType as T};
use std::collections::{BTreeMap, BTreeSet};

/// The reason why this member and a peer must not exchange Raft messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncarnationConflict {
    /// The peer has run with an earlier data directory of this member.
    OwnDataLost,
    /// This member has run with an earlier data directory of the peer.
    PeerDataLost,
    /// The peer has committed entries that this leader never had.
    PeerIsAhead,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Deliver,
    /// Deliver the message, and persist the incarnations learned from it.
    DeliverAndSave,
    Drop,
    /// Drop the message, and report this new conflict.
    ReportConflict(IncarnationConflict),
    /// The sender has data but sends no incarnations. Fetch its member list, and call
    /// [`IncarnationGuard::check_with_members`].
    QueryMembers,
}

#[derive(Default)]
struct PeerState {
    conflict: Option<IncarnationConflict>,
    /// The number of incarnations gossiped to this peer. Selects the next one, round-robin.
    gossip_count: usize,
    is_query_in_flight: bool,
    /// The term in which the peer's member list did not show this member as started, so its messages may pass.
    verified_term: Option<u64>,
}

pub struct IncarnationGuard {
    me: MemberId,
    pub known_incarnations: KnownIncarnations,
    /// Whether this data directory has never followed a leader or led. If so, it cannot have published this member's
    /// client URLs.
    is_blank: bool,
    peers: BTreeMap<MemberId, PeerState>,
    bugs: SeededBugs,
}

fn low_bits(id: MemberId) -> u32 {
    id.0 as u32
}

fn pack_incarnation(high: u32, low_bits: Incarnation) -> u64 {
    u64::from(high) << 32 | u64::from(low_bits.0)
}

fn unpack_incarnation(field: u64) -> (u32, Incarnation) {
    ((field >> 32) as u32, Incarnation(field as u32))
}

/// The message's type, if that type is stamped with incarnations. Types that peers forward unchanged are not.
fn stamped_type(message: &Message) -> Option<T> {
    let is_direct = |kind: &T| !matches!(kind, T::MsgProp | T::MsgReadIndex | T::MsgTransferLeader);
    T::try_from(message.r#type).ok().filter(is_direct)
}

fn is_from_leader(kind: T) -> bool {
    matches!(kind, T::MsgApp | T::MsgHeartbeat)
}

/// Whether a member has run under this ID: it has published its client URLs.
pub fn has_started(members: &[Member], id: MemberId) -> bool {
    members.iter().any(|member| member.id == id && !member.client_urls.is_empty())
}

impl IncarnationGuard {
    pub fn new(
        me: MemberId,
        known_incarnations: KnownIncarnations,
        is_blank: bool,
        bugs: SeededBugs,
    ) -> IncarnationGuard {
        IncarnationGuard { me, known_incarnations, is_blank, peers: BTreeMap::new(), bugs }
    }

    /// Stamps an outgoing message with incarnations. Returns false if it must not be sent. `has_started` tells whether
    /// the receiver has ever run.
    pub fn stamp_outgoing(
        &mut self,
        message: &mut Message,
        has_started: impl FnOnce(MemberId) -> bool,
    ) -> bool {
        let to = MemberId(message.to);
        let peer = self.peers.entry(to).or_default();
        // For other conflicts, send the message: its incarnations reveal the conflict to the peer, which drops it.
        if peer.conflict == Some(IncarnationConflict::PeerIsAhead) {
            return false;
        }
        let Some(kind) = stamped_type(message) else { return true };
        let expected = match self.known_incarnations.peers.get(&low_bits(to)) {
            Some(incarnation) => *incarnation,
            None if has_started(to) => Incarnation::STARTED,
            None => Incarnation::NONE,
        };
        message.vote = pack_incarnation(self.known_incarnations.own_incarnation.0, expected);
        if is_from_leader(kind) {
            self.is_blank = false;
            peer.gossip_count = peer.gossip_count.wrapping_add(1);
            let other = self
                .known_incarnations
                .peers
                .iter()
                .nth(peer.gossip_count % self.known_incarnations.peers.len().max(1));
            let other = seeded!(other, self.bugs, FollowersStayStrangers = None);
            message.reject_hint = other.map_or(0, |(id, incarnation)| pack_incarnation(*id, *incarnation));
        }
        true
    }

    /// Checks the incarnations of an incoming message, and strips them.
    pub fn check_incoming(&mut self, message: &mut Message) -> Verdict {
        let from = MemberId(message.from);
        let before = self.peers.get(&from).and_then(|peer| peer.conflict);
        // Skip the check for a message addressed to another member: the core rejects it.
        let kind = stamped_type(message).filter(|_| message.to == self.me.0);
        let (sender, expected) = unpack_incarnation(std::mem::take(&mut message.vote));
        let sender = Incarnation(sender);
        let kind = match (kind, before) {
            (_, Some(IncarnationConflict::PeerIsAhead)) | (None, Some(_)) => return Verdict::Drop,
            (None, None) => return Verdict::Deliver,
            (Some(_), Some(_)) if sender == Incarnation::NONE => return Verdict::Drop,
            (Some(kind), None) if sender == Incarnation::NONE => return self.check_unstamped(message, kind),
            (Some(kind), _) => kind,
        };
        let conflict = self.detect_conflict(from, sender, expected);
        if conflict != before {
            self.peers.entry(from).or_default().conflict = conflict;
        }
        if let Some(conflict) = conflict {
            return if before.is_some() { Verdict::Drop } else { Verdict::ReportConflict(conflict) };
        }
        let known = self.known_incarnations.peers.len();
        // Remember a peer only once it has led, voted or acked. Until then it may safely be wiped, as operators do
        // while they set up a cluster.
        if (is_from_leader(kind) || matches!(kind, T::MsgVoteResp | T::MsgAppResp)) && !message.reject {
            self.known_incarnations.peers.entry(low_bits(from)).or_insert(sender);
        }
        if is_from_leader(kind) {
            self.is_blank = false;
            let (other, incarnation) = unpack_incarnation(std::mem::take(&mut message.reject_hint));
            if incarnation != Incarnation::NONE && other != low_bits(self.me) {
                self.known_incarnations.peers.entry(other).or_insert(incarnation);
            }
        }
        if self.known_incarnations.peers.len() > known { Verdict::DeliverAndSave } else { Verdict::Deliver }
    }

    fn detect_conflict(
        &self,
        from: MemberId,
        sender: Incarnation,
        expected: Incarnation,
    ) -> Option<IncarnationConflict> {
        let is_own_lost = match expected {
            Incarnation::NONE => false,
            Incarnation::STARTED => self.is_blank,
            expected => self.known_incarnations.own_incarnation.replaces(expected),
        };
        let is_peer_lost =
            self.known_incarnations.peers.get(&low_bits(from)).is_some_and(|first| sender.replaces(*first));
        let conflict = is_own_lost.then_some(IncarnationConflict::OwnDataLost);
        let conflict = conflict.or(is_peer_lost.then_some(IncarnationConflict::PeerDataLost));
        seeded!(conflict, self.bugs, EmptyMemberVotes = None)
    }

    /// Checks a message without incarnations, sent by etcd or an older detcd.
    fn check_unstamped(&mut self, message: &Message, kind: T) -> Verdict {
        let is_candidate = matches!(kind, T::MsgVote | T::MsgPreVote) && message.log_term > BOOTSTRAP_TERM;
        // Check rejections too: the core would persist their term, and this directory would no longer look unused after
        // a restart.
        let brings_term = message.reject && message.term > BOOTSTRAP_TERM;
        if !self.is_blank || !(is_candidate || brings_term || is_from_leader(kind)) {
            return Verdict::Deliver;
        }
        let peer = self.peers.entry(MemberId(message.from)).or_default();
        if peer.verified_term == Some(message.term) {
            self.is_blank = !is_from_leader(kind);
            Verdict::Deliver
        } else if std::mem::replace(&mut peer.is_query_in_flight, true) {
            Verdict::Drop
        } else {
            Verdict::QueryMembers
        }
    }

    /// Checks the message that got [`Verdict::QueryMembers`] against its sender's member list. `members` is `None` if
    /// the sender did not respond.
    pub fn check_with_members(&mut self, message: &mut Message, members: Option<&[Member]>) -> Verdict {
        let peer = self.peers.entry(MemberId(message.from)).or_default();
        peer.is_query_in_flight = false;
        match members {
            // Check `is_blank` again: during the query, this member may have followed another leader and published its
            // URLs.
            Some(members) if self.is_blank && has_started(members, self.me) => {
                peer.conflict = Some(IncarnationConflict::OwnDataLost);
                return Verdict::ReportConflict(IncarnationConflict::OwnDataLost);
            }
            // Without a response, accept only a leader: the link may work in one direction only, and etcd would follow
            // that leader.
            None if !stamped_type(message).is_some_and(is_from_leader) => return Verdict::Drop,
            _ => peer.verified_term = Some(message.term),
        }
        self.check_incoming(message)
    }

    /// Records [`IncarnationConflict::PeerIsAhead`], which no message clears. Returns true if the peer had no
    /// conflict before.
    pub fn record_peer_ahead(&mut self, peer: MemberId) -> bool {
        self.peers.entry(peer).or_default().conflict.replace(IncarnationConflict::PeerIsAhead).is_none()
    }

    pub fn forget_conflict(&mut self, peer: MemberId) {
        self.peers.entry(peer).and_modify(|peer| peer.conflict = None);
    }

    pub fn conflicts(&self) -> impl Iterator<Item = (MemberId, IncarnationConflict)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.conflict?)))
    }

    /// Forgets removed members, whose IDs are never reused.
    pub fn forget_removed(&mut self, removed: &BTreeSet<MemberId>) {
        self.peers.retain(|id, _| !removed.contains(id));
        for id in removed {
            self.known_incarnations.peers.remove(&low_bits(*id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(id: u64, own_incarnation: Incarnation, is_blank: bool) -> IncarnationGuard {
        IncarnationGuard::new(
            MemberId(id),
            KnownIncarnations { own_incarnation, peers: BTreeMap::new() },
            is_blank,
            SeededBugs::NONE,
        )
    }

    fn blank_guard(id: u64, own: u32) -> IncarnationGuard {
        guard(id, Incarnation(own), true)
    }

    fn message(kind: T, from: u64, to: u64) -> Message {
        Message { r#type: kind as i32, from, to, term: 3, log_term: 2, ..Message::default() }
    }

    fn send(kind: T, from: &mut IncarnationGuard, to: &mut IncarnationGuard, has_started: bool) -> Verdict {
        let plain = message(kind, from.me.0, to.me.0);
        let mut sent = plain.clone();
        assert!(from.stamp_outgoing(&mut sent, |_| has_started));
        let verdict = to.check_incoming(&mut sent);
        assert!(
            sent == plain || !matches!(verdict, Verdict::Deliver | Verdict::DeliverAndSave),
            "the core sees no marks"
        );
        verdict
    }

    #[test]
    fn a_follower_rejects_a_wiped_follower_until_its_old_data_dir_returns() {
        let (mut leader, mut survivor, mut old) =
            (blank_guard(1, 100), blank_guard(2, 200), blank_guard(3, 300));
        assert_eq!(send(T::MsgAppResp, &mut old, &mut leader, false), Verdict::DeliverAndSave);
        assert_eq!(send(T::MsgHeartbeat, &mut leader, &mut survivor, false), Verdict::DeliverAndSave);
        let mut new = guard(3, Incarnation(301), false);
        assert_eq!(
            send(T::MsgApp, &mut new, &mut survivor, true),
            Verdict::ReportConflict(IncarnationConflict::PeerDataLost)
        );
        assert_eq!(send(T::MsgApp, &mut new, &mut survivor, true), Verdict::Drop);
        assert_eq!(send(T::MsgProp, &mut new, &mut survivor, true), Verdict::Drop);
        assert_eq!(
            send(T::MsgVote, &mut survivor, &mut new, true),
            Verdict::ReportConflict(IncarnationConflict::OwnDataLost)
        );
        assert_eq!(send(T::MsgVote, &mut old, &mut survivor, true), Verdict::Deliver);
        assert_eq!(survivor.conflicts().count(), 0);
        // An import keeps the data but loses the incarnations file.
        let mut imported = guard(3, Incarnation::INHERITED, false);
        assert_eq!(send(T::MsgVote, &mut imported, &mut survivor, true), Verdict::Deliver);
        assert_eq!(send(T::MsgVote, &mut survivor, &mut imported, true), Verdict::Deliver);
    }

    #[test]
    fn a_wiped_member_conflicts_only_if_it_had_voted_acked_or_published() {
        let mut other = blank_guard(1, 100);
        assert_eq!(send(T::MsgPreVote, &mut blank_guard(2, 200), &mut other, false), Verdict::Deliver);
        assert_eq!(send(T::MsgVote, &mut other, &mut blank_guard(2, 201), false), Verdict::Deliver);
        let lost = Verdict::ReportConflict(IncarnationConflict::OwnDataLost);
        assert_eq!(send(T::MsgVote, &mut other, &mut blank_guard(2, 202), true), lost);
        let mut follower = blank_guard(2, 203);
        send(T::MsgHeartbeat, &mut other, &mut follower, false);
        assert_eq!(
            send(T::MsgVote, &mut other, &mut follower, true),
            Verdict::Deliver,
            "it published itself"
        );
    }

    #[test]
    fn an_empty_member_queries_a_peer_without_incarnations_before_voting() {
        let member_list = |client_urls: &[&str]| {
            let client_urls = client_urls.iter().map(ToString::to_string).collect();
            [Member {
                id: MemberId(2),
                name: String::new(),
                peer_urls: Vec::new(),
                client_urls,
                is_learner: false,
            }]
        };
        let (mut me, mut vote) = (blank_guard(2, 200), message(T::MsgVote, 1, 2));
        assert_eq!(
            me.check_incoming(&mut Message { log_term: BOOTSTRAP_TERM, ..vote.clone() }),
            Verdict::Deliver
        );
        assert_eq!(
            [me.check_incoming(&mut vote), me.check_incoming(&mut vote)],
            [Verdict::QueryMembers, Verdict::Drop]
        );
        assert_eq!(
            [me.check_with_members(&mut vote, None), me.check_incoming(&mut vote)],
            [Verdict::Drop, Verdict::QueryMembers]
        );
        assert_eq!(me.check_with_members(&mut vote, Some(&member_list(&[]))), Verdict::Deliver);
        let mut rejection = Message { reject: true, log_term: 0, ..message(T::MsgPreVoteResp, 3, 2) };
        assert_eq!(me.check_incoming(&mut rejection), Verdict::QueryMembers);
        vote.term += 1;
        assert_eq!(me.check_incoming(&mut vote), Verdict::QueryMembers);
        assert_eq!(
            me.check_with_members(&mut vote, Some(&member_list(&["u"]))),
            Verdict::ReportConflict(IncarnationConflict::OwnDataLost)
        );
        assert_eq!(me.check_incoming(&mut vote), Verdict::Drop);
    }

    #[test]
    fn a_leader_exchanges_no_messages_with_a_peer_that_is_ahead() {
        let mut leader = blank_guard(1, 100);
        assert_eq!(
            [leader.record_peer_ahead(MemberId(2)), leader.record_peer_ahead(MemberId(2))],
            [true, false]
        );
        assert!(!leader.stamp_outgoing(&mut message(T::MsgApp, 1, 2), |_| true));
        assert_eq!(send(T::MsgVote, &mut blank_guard(2, 200), &mut leader, true), Verdict::Drop);
    }
}
