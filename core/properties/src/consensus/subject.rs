//! The member under test, which is voter 1 of three, and the rules for its log that hold in every role.
use bytes::Bytes;
use detcd_core::{
    MemberId, Moment, SeededBugs, Span,
    raft::{ProgressMode, Raft, RaftSetup},
};
use detcd_proto::raftpb::{ConfState, Entry, HardState, Message, MessageType as Type, SnapshotMetadata};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, same};

pub const HEARTBEAT: Span = Span::millis(100);
pub const ELECTION: Span = HEARTBEAT.times(3);
/// Higher than the term of any generated entry.
pub const TERM: u64 = 200;
/// An entry counts as its payload plus this overhead. All sizes are multiples of it, so that limits are met exactly.
pub const UNIT: u64 = 32;
pub const MESSAGE_BYTES: u64 = 4 * UNIT;
pub const UNCOMMITTED_BYTES: u64 = 30 * UNIT;
pub const WINDOW: usize = 2;
/// Stands for the buffer of a message: every payload is a slice of it.
static BUFFER: [u8; 1024] = [0; 1024];

pub fn draw_payload(rng: &mut Rng) -> Bytes {
    Bytes::from_static(
        &BUFFER[..if rng.permille(80) { BUFFER.len() } else { (UNIT * rng.below(3)) as usize }],
    )
}

/// Whether a payload that the keyspace would share keeps its message alive.
pub fn pins_buffer(entry: &Entry) -> bool {
    entry.data.as_ref().is_some_and(|data| data.as_ptr_range() == BUFFER.as_ptr_range())
}

pub fn size(entry: &Entry) -> u64 {
    UNIT + entry.data.as_ref().map_or(0, |data| data.len() as u64)
}

/// Extends a log, which starts at index 0, with terms of the same parity as `term`.
pub fn extend(log: &mut Vec<Entry>, count: u64, mut term: u64, rng: &mut Rng) {
    for _ in 0..count {
        term += 2 * u64::from(rng.permille(300));
        log.push(Entry { r#type: 0, term, index: log.len() as u64, data: Some(draw_payload(rng)) });
    }
}

pub fn snapshot(index: u64, term: u64, learners: Vec<u64>) -> SnapshotMetadata {
    SnapshotMetadata {
        index,
        term,
        conf_state: ConfState { voters: vec![1, 2, 3], learners, ..ConfState::default() },
    }
}

pub fn message(kind: Type, from: u64, term: u64) -> Message {
    Message { r#type: kind.into(), from, to: 1, term, ..Message::default() }
}

#[derive(Clone)]
pub struct Subject {
    pub raft: Raft,
    pub now: Moment,
    /// The sequence number of the WAL write in flight.
    pub writing: Option<u64>,
}

impl Subject {
    /// The first entry of `log` is the base.
    pub fn new(log: &[Entry], hard_state: HardState, rng: &mut Rng, bugs: SeededBugs) -> Subject {
        let setup = RaftSetup {
            id: MemberId(1),
            conf_state: snapshot(0, 0, Vec::new()).conf_state,
            hard_state,
            entries: log[1..].to_vec(),
            base: (log[0].index, log[0].term),
            applied: log[0].index,
            heartbeat_interval: HEARTBEAT,
            election_timeout: ELECTION,
            pre_vote: false,
            binds_proposals: false,
            max_message_bytes: MESSAGE_BYTES as usize,
            max_inflight_messages: WINDOW,
            max_uncommitted_bytes: UNCOMMITTED_BYTES,
            bugs,
            rng: detcd_core::Rng::from_seed(rng.u64()),
        };
        Subject { raft: Raft::new(setup, Moment(0)), now: Moment(0), writing: None }
    }

    pub fn step(&mut self, message: Message) {
        self.raft.step(self.now, MemberId(message.from), Box::new(message));
    }

    pub fn wait(&mut self, span: Span) {
        self.now = self.now + span;
        self.raft.tick(self.now);
    }

    pub fn flush(&mut self) -> Vec<Message> {
        self.raft.flush(self.now);
        self.raft.take_messages().map(|message| *message).collect()
    }

    pub fn persist_all(&mut self) {
        while let Some(sequence) = self.writing.take().or_else(|| Some(self.raft.take_write()?.sequence)) {
            self.raft.on_persisted(self.now, sequence);
        }
    }

    pub fn bytes(&self, after: u64, upto: u64) -> u64 {
        (after + 1..=upto).filter_map(|index| self.raft.entry(index)).map(size).sum()
    }

    /// The last index of the largest batch within `bytes`. An entry above the limit forms a batch alone.
    pub fn batch_end(&self, after: u64, upto: u64, bytes: u64) -> u64 {
        (after + 1..upto).find(|end| self.bytes(after, end + 1) > bytes).unwrap_or(upto)
    }

    /// Each policy evicts every entry that it need not keep, and the byte counts equal a recount.
    pub fn evict(&mut self, rng: &mut Rng) -> Checked {
        let (status, base) = (self.raft.status(), self.raft.base().0);
        let (last, bytes, policy) = (status.last_index, UNIT * rng.below(12), rng.below(3));
        let entries = if policy == 0 { rng.below(8) } else { 0 };
        let is_needed = |index: &u64| {
            let by_peer = status.peers.iter().any(|peer| {
                let follows_snapshot =
                    matches!(peer.mode, ProgressMode::Snapshot { pending } if pending < *index);
                follows_snapshot
                    || peer.matched < *index && (policy == 0 || self.raft.is_peer_active(peer.id))
            });
            *index > status.applied
                || self.bytes(*index, last) < bytes
                || by_peer && policy < 2
                || !self.raft.is_leader() && index + entries > last
        };
        let first = (base + 1..=last).find(is_needed).unwrap_or(last + 1);
        match policy {
            0 => self.raft.evict_replicated(bytes, entries),
            1 => self.raft.evict_ignoring_inactive_peers(bytes),
            _ => self.raft.evict_ignoring_peers(bytes),
        }
        same("the first index after an eviction", self.raft.first_index(), first)?;
        let mut visited = 0;
        self.raft.edit_entries(|entry| visited += size(entry));
        same("the bytes of the log", [self.raft.log_bytes(), visited], [self.bytes(base, last); 2])?;
        let stalled = if self.raft.is_leader() { 0 } else { self.bytes(status.commit, status.durable) };
        same("the pending bytes", self.raft.pending_bytes(), self.bytes(status.applied, last) - stalled)
    }
}
