//! Keeps a member that has lost its data from taking part in Raft under its old ID.
//!
//! Raft assumes that a member never forgets a vote or an entry. So each new data directory gets a random *incarnation*,
//! messages carry it, and members remember the first incarnation of each peer. Two members that disagree exchange no Raft
//! messages, so neither can overwrite the other's history (docs/internals/adr/0016-incarnations.md).
mod file;
mod guard;

pub use file::KnownIncarnations;

use crate::{
    Fault, Level, Net, PeerCall, PeerEvent, PeerResponse, Runtime,
    peer::arrivals,
    sync::{latch::Latch, latest_state::LatestState, lock, mailbox::Mailbox},
};
use detcd_core::{Config, Input, Line, Member, MemberId, wal};
use detcd_proto::raftpb::Message;
use guard::{IncarnationConflict, IncarnationGuard, Verdict, has_started};
use std::sync::{Arc, Mutex, MutexGuard};

/// The prefix of the status error for a peer whose data predates this member's data directory.
pub const OLD_DATA_ELSEWHERE: &str = "two histories: the old data is on member ";
/// The prefix of the status error for a peer that has lost its data.
pub const PEER_LOST_DATA: &str = "a peer has lost its data: member ";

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
        Incarnations { rt, config, guard, latest_state, inbox, save_wakeup: Mailbox::bounded(1) }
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
        let PeerEvent::Message(mut message) = arrival else { return arrivals::deliver(&self.inbox, arrival) };
        let verdict = self.guard().check_incoming(&mut message);
        self.apply_verdict(verdict, message);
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
            Verdict::Drop => {}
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
        if is_new {
            self.report_conflict(peer, IncarnationConflict::PeerIsAhead);
        }
    }

    fn report_conflict(&self, peer: MemberId, conflict: IncarnationConflict) {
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

    /// Whether an incarnation conflict blocks Raft messages between this member and `peer`.
    pub fn has_conflict(&self, peer: MemberId) -> bool {
        self.guard().conflicts().any(|(id, _)| id == peer)
    }

    /// Whether the other members may have bootstrapped a new cluster without this member. Its hash would then make it
    /// look corrupt.
    pub fn may_be_orphaned(&self) -> bool {
        let has_conflict = self.guard().conflicts().next().is_some();
        has_conflict && self.latest_state.latest().raft_status.leader.is_none()
    }

    /// The incarnation conflicts, as messages for the `errors` field of the Status response.
    pub fn status_errors(&self, members: &[Member]) -> Vec<String> {
        let guard = self.guard();
        let conflicts = guard.conflicts().filter(|(id, _)| members.iter().any(|member| member.id == *id));
        let error = |(peer, conflict)| match conflict {
            IncarnationConflict::PeerDataLost => format!("{PEER_LOST_DATA}{peer}"),
            IncarnationConflict::OwnDataLost | IncarnationConflict::PeerIsAhead => {
                format!("{OLD_DATA_ELSEWHERE}{peer}")
            }
        };
        conflicts.map(error).collect()
    }

    /// Saves the incarnations of peers as they become known. May block on the disk.
    pub async fn save_on_change(self: Arc<Self>, stopping: Latch) {
        let saving = async {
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
        None => (format!("member {id}"), "URL".to_string()),
    }
}
