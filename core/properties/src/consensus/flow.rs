//! The rules of flow control for one peer. They relate the progress that a leader reports to the messages on the wire.
use super::subject::{MESSAGE_BYTES, Subject, TERM, WINDOW, message};
use detcd_core::{
    MemberId, Note,
    raft::{
        PeerStatus,
        ProgressMode::{self, Probe, Replicate, Snapshot},
    },
};
use detcd_proto::raftpb::{Message, MessageType as Type};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};

const PROBING: ProgressMode = Probe { waiting: false };
const PAUSED: ProgressMode = Probe { waiting: true };

#[derive(Default)]
pub struct Peer {
    pub id: u64,
    pub highest_ack: u64,
    /// The quorum check interval of the last response.
    pub heard_in: Option<u64>,
    /// The leader has a reason to find out whether appends were lost.
    pub is_in_doubt: bool,
    /// The log has warned that this peer waits for a snapshot.
    pub is_stranded: bool,
    /// The peer has rejected an index that it had acked, and has responded to no heartbeat since.
    is_distrusted: bool,
    /// The last index of each pipelined append without an ack.
    unacked: Vec<u64>,
    probe_end: u64,
    known_commit: u64,
}

impl Peer {
    pub fn new(id: u64) -> Peer {
        Peer { id, ..Peer::default() }
    }

    fn progress(&self, subject: &Subject) -> PeerStatus {
        subject.raft.status().peers[self.id as usize - 2]
    }

    /// Delivers a response, current or stale.
    pub fn respond(&mut self, subject: &mut Subject, rng: &mut Rng) -> Checked {
        let PeerStatus { mode, matched, next, .. } = self.progress(subject);
        let (base, last) = (subject.raft.base().0, subject.raft.last_index());
        let any = rng.below(next);
        let index = last.min(*rng.pick(&[
            matched,
            next - 1,
            next - 1,
            next - 1,
            next,
            self.probe_end,
            base,
            any,
            last,
        ]));
        let response = Message { index, ..message(Type::MsgAppResp, self.id, TERM) };
        let (mut expected, is_probing) = ((mode, matched, next), matches!(mode, Probe { .. }));
        match rng.weighted(&[3, 3, 2]) {
            0 if self.is_distrusted => subject.step(response),
            0 => {
                subject.step(response);
                self.unacked.retain(|end| *end > index);
                (self.highest_ack, self.is_stranded) = (self.highest_ack.max(index), false);
                let held = matched.max(index);
                let is_found = is_probing && index >= next
                    || mode == PAUSED && index >= self.probe_end
                    || matches!(mode, Snapshot { .. }) && held >= base;
                expected =
                    if is_found { (Replicate, held, held + 1) } else { (mode, held, next.max(held + 1)) };
            }
            1 if index > 0 => {
                let reject_hint = index.saturating_sub(rng.below(6));
                let log_term = subject
                    .raft
                    .entry_term(reject_hint)
                    .filter(|_| rng.permille(800))
                    .map_or(0, |term| term.saturating_sub(rng.below(4)));
                subject.step(Message { reject: true, reject_hint, log_term, ..response });
                if mode == Replicate && index > matched {
                    expected = self.start_over(PROBING, matched, matched);
                } else if is_probing && index == next - 1 {
                    // The next probe is at the last index that the rejection does not rule out.
                    let may_match =
                        |at: &u64| log_term == 0 || subject.raft.entry_term(*at) <= Some(log_term);
                    let probe = (0..index.min(reject_hint + 1)).rfind(may_match).unwrap_or(0);
                    let held = if index == matched { 0 } else { matched };
                    self.is_distrusted |= index == matched;
                    self.is_in_doubt = true;
                    expected = (Probe { waiting: self.is_distrusted }, held, probe.max(held) + 1);
                }
            }
            _ => {
                subject.step(message(Type::MsgHeartbeatResp, self.id, TERM));
                self.is_in_doubt |= matched < last;
                (self.is_distrusted, expected.0) = (false, if is_probing { PROBING } else { mode });
            }
        }
        self.expect("the progress after a response", subject, expected)
    }

    /// Reports a broken connection, or the end of a snapshot transfer.
    pub fn report(&mut self, subject: &mut Subject, rng: &mut Rng) -> Checked {
        let PeerStatus { id, mode, matched, next, .. } = self.progress(subject);
        subject.raft.report_snapshot(id, u64::MAX, rng.coin());
        subject.raft.report_unreachable(id);
        let expected = match mode {
            Replicate => self.start_over(PROBING, matched, matched),
            Probe { .. } => (mode, matched, next),
            Snapshot { pending } => {
                let has_arrived = rng.coin();
                subject.raft.report_snapshot(id, pending, has_arrived);
                self.probe_end = if has_arrived { pending.max(matched) } else { matched };
                self.start_over(PAUSED, matched, self.probe_end)
            }
        };
        self.expect("the progress after a report", subject, expected)
    }

    fn start_over(&mut self, mode: ProgressMode, matched: u64, probe: u64) -> (ProgressMode, u64, u64) {
        (self.known_commit, self.is_in_doubt) = (0, true);
        (mode, matched, probe + 1)
    }

    fn expect(&mut self, what: &str, subject: &Subject, expected: (ProgressMode, u64, u64)) -> Checked {
        let PeerStatus { mode, matched, next, .. } = self.progress(subject);
        self.unacked.retain(|_| mode == Replicate);
        same(what, (mode, matched, next), expected)
    }

    /// Every append has a purpose and is as full as allowed, and none is withheld. `snapshot` is the index of the snapshot
    /// that the peer may get. Returns the warning that is due.
    pub fn receive(
        &mut self,
        subject: &Subject,
        before: PeerStatus,
        sent: &[Message],
        snapshot: Option<u64>,
    ) -> Checked<Option<Note>> {
        let (PeerStatus { id, mut mode, matched, mut next, .. }, raft, mut warning) =
            (before, &subject.raft, None);
        let mut sent = sent
            .iter()
            .filter(|sent| sent.to == id.0 && matches!(sent.r#type(), Type::MsgApp | Type::MsgSnap));
        while [PROBING, Replicate].contains(&mode) {
            let upto = if self.unacked.len() < WINDOW { raft.last_index() } else { next - 1 };
            if upto < next && !self.is_in_doubt && self.known_commit >= raft.commit().min(upto) {
                break;
            }
            if next < raft.first_index() {
                same(
                    "the snapshot for a lagging peer",
                    sent.next().and_then(|sent| Some(sent.snapshot.as_ref()?.metadata.index)),
                    snapshot,
                )?;
                warning = (snapshot.is_none() && !self.is_stranded)
                    .then_some(Note::SnapshotNeeded { peer: MemberId(self.id), next });
                (mode, self.is_stranded) =
                    (snapshot.map_or(PAUSED, |pending| Snapshot { pending }), snapshot.is_none());
                break;
            }
            let end = subject.batch_end(next - 1, upto, MESSAGE_BYTES);
            let append =
                sent.next().map(|sent| (sent.index, sent.index + sent.entries.len() as u64, sent.commit));
            same(
                "the range and the commit index of an append",
                append,
                Some((next - 1, end, raft.commit())),
            )?;
            (self.known_commit, self.is_in_doubt) = (self.known_commit.max(raft.commit().min(end)), false);
            if mode == PROBING {
                (mode, self.probe_end) = (PAUSED, end);
            } else {
                self.unacked.extend((end >= next).then_some(end));
                next = end + 1;
            }
        }
        same("a needless append", sent.next(), None)?;
        self.expect("the progress after a flush", subject, (mode, matched, next)).map(|()| warning)
    }
}
