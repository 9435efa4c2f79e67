//! Keeps a member that has lost its data from taking part in Raft under its old ID.
//!
//! Raft assumes that a member never forgets a vote or an entry. So each new data directory gets a random *incarnation*,
//! messages carry it, and members remember the first incarnation of each peer. Two members that disagree exchange no Raft
//! messages, so neither can overwrite the other's history (docs/internals/adr/0016-incarnations.md).
mod file;
mod forks;
mod guard;

pub use file::KnownIncarnations;

use crate::{
    Fault, Level, Net, PeerCall, PeerEvent, PeerResponse, Runtime,
    peer::arrivals,
    sync::{latch::Latch, latest_state::LatestState, lock, mailbox::Mailbox},
};
use detcd_core::{Config, Input, Line, Member, MemberId, Moment, Replica, wal};
use detcd_proto::raftpb::{Message, MessageType};
use forks::Forks;
use guard::{IncarnationConflict, IncarnationGuard, Verdict, has_started};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

/// The prefix of the status error for a peer whose data predates this member's data directory.
pub const OLD_DATA_ELSEWHERE: &str = "two histories: the old data is on member ";
/// The prefix of the status error for a peer that has lost its data.
pub const PEER_LOST_DATA: &str = "a peer has lost its data: member ";
/// The prefix of the status error for a peer that has committed other entries.
pub const LOGS_DIFFER: &str = "the logs differ: ";
/// The steps before any member that differs is replaced.
pub const KEEP_BOTH_COPIES: &str = "Each side may hold acknowledged writes that the other lacks, so delete no data yet. Save both with `etcdctl snapshot save`, or `etcdutl salvage` for a stopped member; `etcdutl keys diff` compares them, and `etcdctl undo` copies keys once the cluster is repaired";

/// Identifies one data directory of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation(u32);

impl Incarnation {
    /// No incarnation is known, or the sender has none.
    const NONE: Incarnation = Incarnation(0);
    /// The data directory predates incarnations: etcd or an older detcd wrote it.
    const INHERITED: Incarnation = Incarnation(1);
    /// A placeholder for the expected incarnation of a member that is known to have run, but whose incarnation is
    /// unknown.
    const STARTED: Incarnation = Incarnation(2);

    fn random(entropy: u64) -> Incarnation {
        Incarnation(entropy as u32 | 1 << 31)
    }

    /// Whether this directory began without the data of `earlier`.
    fn replaces(self, earlier: Incarnation) -> bool {
        self != earlier && self != Incarnation::INHERITED
    }
}

pub struct Incarnations<R: Runtime> {
    rt: R,
    config: Arc<Config>,
    guard: Mutex<IncarnationGuard>,
    forks: Mutex<Forks>,
    /// The connected peers, and since when no message of theirs has shown a conflict.
    quiet_since: Mutex<BTreeMap<MemberId, Moment>>,
    latest_state: LatestState,
    inbox: Mailbox<Input>,
    /// Signals that the incarnations file is out of date.
    save_wakeup: Mailbox<()>,
}

/// Whether a member with this WAL has never responded to a leader. The WAL's term proves that, because no message is
/// sent before its term is durable.
pub fn is_blank(replayed_wal: Option<&wal::ReplayedWal>) -> bool {
    replayed_wal.is_none_or(|replayed_wal| {
        replayed_wal.hard_state.term <= wal::BOOTSTRAP_TERM && replayed_wal.restored_snapshot.is_none()
    })
}

impl<R: Runtime> Incarnations<R> {
    pub fn new(
        rt: R,
        config: Arc<Config>,
        (known, is_blank): (KnownIncarnations, bool),
        latest_state: LatestState,
        inbox: Mailbox<Input>,
    ) -> Incarnations<R> {
        let guard = Mutex::new(IncarnationGuard::new(config.me.id, known, is_blank, config.bugs));
        Incarnations {
            rt,
            config,
            guard,
            forks: Mutex::default(),
            quiet_since: Mutex::default(),
            latest_state,
            inbox,
            save_wakeup: Mailbox::bounded(1),
        }
    }

    fn guard(&self) -> MutexGuard<'_, IncarnationGuard> {
        lock(&self.guard)
    }

    pub fn send(&self, mut message: Box<Message>) {
        let has_started = |to| has_started(&self.latest_state.latest().view.members, to);
        let may_send = self.guard().stamp_outgoing(&mut message, has_started);
        if may_send {
            self.rt.net().send(message);
        }
    }

    pub fn receive(self: &Arc<Self>, arrival: PeerEvent) {
        match arrival {
            PeerEvent::Message(mut message) => {
                let verdict = self.guard().check_incoming(&mut message);
                return self.apply_verdict(verdict, message);
            }
            PeerEvent::Linked(peer) => _ = lock(&self.quiet_since).insert(peer, self.rt.now()),
            PeerEvent::Lost(peer) => {
                if self.has_settled(peer) {
                    self.guard().forget_conflict(peer);
                }
                lock(&self.quiet_since).remove(&peer);
            }
            PeerEvent::Gone(_) if !self.config.fast_failover => return,
            PeerEvent::Gone(_) | PeerEvent::Expelled(_) => {}
        }
        arrivals::deliver(&self.inbox, arrival);
    }

    /// Returns false if the message must not be sent.
    pub fn mark_log(&self, replica: &Replica, message: &mut Message) -> bool {
        lock(&self.forks).mark(replica.raft(), replica.revision(), message)
    }

    /// Returns false if the core must not see the message.
    pub fn check_log(&self, replica: &Replica, message: &mut Message) -> bool {
        let (mut forks, peer) = (lock(&self.forks), MemberId(message.from));
        forks.by_peer.retain(|peer, _| !self.has_settled(*peer));
        // A member that has caught up since its start has lost no tail, and must keep its vote. The claim comes from the
        // leader of another history, which notices that by the response's mark.
        let claims_lost_tail =
            message.r#type() == MessageType::MsgHeartbeat && message.commit > replica.raft().last_index();
        if claims_lost_tail && message.mark.is_some() && self.latest_state.latest().raft_status.is_published {
            message.commit = 0;
        }
        let is_new = !forks.by_peer.contains_key(&peer);
        let Some(fork) = forks.check(replica.raft(), message) else { return true };
        drop(forks);
        self.note_conflict(peer);
        if is_new {
            let (other, _) = describe_peer(&self.latest_state.latest().view.members, peer);
            let advice = format!(
                "{KEEP_BOTH_COPIES}. Then `etcdctl member replace` the side without a leader: this member, or {other}"
            );
            let line = Line::new("found data inconsistency: a peer has committed other entries, and takes no part in Raft with this member")
                .with("remote-peer-id", peer)
                .with("index", fork.theirs.index)
                .with("local-member-revision", replica.revision())
                .with("remote-peer-revision", fork.theirs.revision);
            self.rt.log(Level::Error, line.with_text("advice", advice));
        }
        false
    }

    fn note_conflict(&self, peer: MemberId) {
        let now = self.rt.now();
        lock(&self.quiet_since).entry(peer).and_modify(|since| *since = now);
    }

    pub fn is_connected(&self, peer: MemberId) -> bool {
        lock(&self.quiet_since).contains_key(&peer)
    }

    /// Followers exchange no messages that could end their conflict. But a connected peer that does not campaign any
    /// more has found a leader too.
    fn has_settled(&self, peer: MemberId) -> bool {
        let (leader, since) =
            (self.latest_state.latest().raft_status.leader, lock(&self.quiet_since).get(&peer).copied());
        leader.is_some_and(|leader| leader != self.config.me.id)
            && since.is_some_and(|since| self.rt.now() - since > self.config.election_timeout.times(5))
    }

    fn apply_verdict(self: &Arc<Self>, verdict: Verdict, mut message: Box<Message>) {
        let from = MemberId(message.from);
        match verdict {
            Verdict::Deliver => arrivals::deliver(&self.inbox, PeerEvent::Message(message)),
            Verdict::DeliverAndSave => {
                // If the mailbox is full, a wake-up is already pending.
                self.save_wakeup.push(()).ok();
                arrivals::deliver(&self.inbox, PeerEvent::Message(message));
            }
            Verdict::Drop => self.note_conflict(from),
            Verdict::ReportConflict(conflict) => self.report_conflict(from, conflict),
            Verdict::QueryMembers => {
                let this = self.clone();
                self.rt.spawn("ask-members", async move {
                    let members = match this.rt.net().call(from, PeerCall::Members).await {
                        Ok(PeerResponse::Members(members)) => Some(members),
                        _ => None,
                    };
                    let verdict = this.guard().check_with_members(&mut message, members.as_deref());
                    this.apply_verdict(verdict, message);
                });
            }
        }
    }

    /// Records and reports that `peer` has acknowledged entries that this leader never had.
    pub fn record_peer_ahead(&self, peer: MemberId) {
        let is_new = self.guard().record_peer_ahead(peer);
        // Not simulated: a peer that already has a recorded conflict.
        if is_new {
            self.report_conflict(peer, IncarnationConflict::PeerIsAhead);
        }
    }

    fn report_conflict(&self, peer: MemberId, conflict: IncarnationConflict) {
        self.note_conflict(peer);
        let (me, members) = (&self.config.me, self.latest_state.latest().view.members.clone());
        let (other, urls) = describe_peer(&members, peer);
        let replace = |id, urls| format!("`etcdctl member replace {id} {urls} --remove-first`");
        let keep_old = |holder| {
            format!(
                "To keep the old data: stop the other members, move their data directories aside, start {holder} with \
                 --force-new-cluster-once, and add the others again"
            )
        };
        let line = if conflict == IncarnationConflict::PeerDataLost {
            let advice = format!(
                "If most members still have their data, {} replaces it. If not, this member has the old data: keep its data \
                 directory. {}",
                replace(peer, urls),
                keep_old("this member")
            );
            Line::new("a peer has lost its data, and takes no part in Raft with this member")
                .with_text("advice", advice)
        } else if members.iter().all(|member| member.client_urls.is_empty()) {
            // No member has published itself in this data directory, so it has no history worth keeping: halt.
            let reason = format!(
                "member {} has already been bootstrapped: {other} has run with an earlier data directory of this member. If \
                 that disk is not mounted, mount it. If the data is lost, move this data directory aside: {}, sent to a healthy \
                 member, prints the settings with which this member joins again. To restore a snapshot, stop all members first",
                me.id,
                replace(me.id, me.peer_urls.join(","))
            );
            let rt = self.rt.clone();
            // Not simulated: the end of this task; a simulated `halt` never returns.
            return self.rt.spawn("halt", async move { rt.halt(Fault(reason)).await });
        } else {
            let advice = format!(
                "{}. To keep this history instead: move the data directory of {other} aside, and run {}",
                keep_old(&other),
                replace(peer, urls)
            );
            Line::new(
                "found two histories of this cluster; this member has lost the old one, and a peer has it",
            )
            .with_text("advice", advice)
        };
        self.rt.log(Level::Error, line.with("remote-peer-id", peer));
    }

    /// Whether a conflict or a fork blocks Raft messages between this member and `peer`.
    pub fn has_conflict(&self, peer: MemberId) -> bool {
        let has_fork = lock(&self.forks).by_peer.contains_key(&peer);
        let has_conflict = self.guard().conflicts().any(|(id, _)| id == peer);
        (has_fork || has_conflict) && !self.has_settled(peer)
    }

    /// Whether the other members may have begun another history without this member. Its hash would then make it
    /// look corrupt.
    pub fn may_be_orphaned(&self) -> bool {
        let leader = self.latest_state.latest().raft_status.leader;
        let has_fork =
            lock(&self.forks).by_peer.keys().any(|peer| leader.is_none_or(|leader| leader == *peer));
        has_fork || leader.is_none() && self.guard().conflicts().next().is_some()
    }

    /// The conflicts and forks, as messages for the `errors` field of the Status response.
    pub fn status_errors(&self, members: &[Member]) -> Vec<String> {
        let is_current = |peer| members.iter().any(|member| member.id == peer) && !self.has_settled(peer);
        let (me, revision) = (self.config.me.id, self.latest_state.latest().view.keyspace.revision());
        let forks = lock(&self.forks).by_peer.clone().into_iter().filter(|(peer, _)| is_current(*peer)).map(|(peer, fork)| {
            format!("{LOGS_DIFFER}member {me} has its own writes up to revision {revision}, and member {peer} up to {}", fork.theirs.revision)
        });
        let conflicts =
            Vec::from_iter(self.guard().conflicts()).into_iter().filter(|(peer, _)| is_current(*peer));
        let error = |(peer, conflict)| match conflict {
            IncarnationConflict::PeerDataLost => format!("{PEER_LOST_DATA}{peer}"),
            IncarnationConflict::OwnDataLost | IncarnationConflict::PeerIsAhead => {
                format!("{OLD_DATA_ELSEWHERE}{peer}")
            }
        };
        conflicts.map(error).chain(forks).collect()
    }

    /// Saves the incarnations of peers as they become known. May block on the disk.
    pub async fn save_on_change(self: Arc<Self>, stopping: Latch) {
        let saving = async {
            // Not simulated: the end of this loop; `save_wakeup` is never closed.
            while self.save_wakeup.recv_batch(&mut Vec::new(), 1).await {
                let known = {
                    let mut guard = self.guard();
                    guard.forget_removed(&self.latest_state.latest().view.removed);
                    guard.known_incarnations.clone()
                };
                // Retry silently: the WAL writer already reports a failing or full disk.
                if known.save(self.rt.disk(), self.config.me.id).await.is_err() {
                    self.rt.sleep_until(self.rt.now() + self.config.election_timeout).await;
                    self.save_wakeup.push(()).ok();
                }
            }
        };
        stopping.run_until_open(saving).await;
    }
}

/// A peer's description for log messages, and its comma-separated peer URLs.
fn describe_peer(members: &[Member], id: MemberId) -> (String, String) {
    match members.iter().find(|member| member.id == id) {
        Some(Member { name, peer_urls, .. }) => {
            let urls = peer_urls.join(",");
            (format!("member {id} ({})", if name.is_empty() { &urls } else { name }), urls)
        }
        // Not simulated: a conflict with a peer that is not in the member list.
        None => (format!("member {id}"), "URL".to_string()),
    }
}
