//! Raft instances without a replica, on instant disks and links. Only the script fires timers, so each outcome is exact.
use super::model::{IDS, Ids, Model};
use detcd_core::{
    MemberId, Moment, Rng, SeededBugs, Span,
    raft::{Raft, RaftSetup},
};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChangeV2, Entry, EntryType, HardState, MessageType},
};
use detcd_testkit::property::Checked;

pub const HEARTBEAT: Span = Span::millis(1);
pub const ELECTION: Span = Span::secs(1);
/// The index and term of the snapshot from which all members start.
pub const BASE: (u64, u64) = (5, 2);
const ROUNDS_MAX: usize = 100;

pub struct Group {
    rafts: Vec<Raft>,
    pub model: Model,
    pub now: Moment,
}

impl Group {
    /// The members `ahead` have one entry more.
    pub fn new(model: Model, ahead: &Ids, pre_vote: bool, bugs: SeededBugs) -> Group {
        let (index, term) = BASE;
        // A snapshot need not list the voters in order, or only once.
        let mut conf_state = model.conf_state();
        conf_state.voters.reverse();
        conf_state.voters.extend(conf_state.voters.first().copied());
        let setup = |id| RaftSetup {
            id: MemberId(id),
            conf_state: conf_state.clone(),
            hard_state: HardState { term, vote: 0, commit: index },
            entries: Vec::from_iter(ahead.contains(&id).then(|| Entry {
                term,
                index: index + 1,
                ..Entry::default()
            })),
            base: BASE,
            applied: index,
            heartbeat_interval: HEARTBEAT,
            election_timeout: ELECTION,
            pre_vote,
            binds_proposals: false,
            max_message_bytes: 1 << 10,
            max_inflight_messages: 8,
            max_uncommitted_bytes: 1 << 20,
            bugs,
            rng: Rng::from_seed(id),
        };
        Group { rafts: IDS.map(|id| Raft::new(setup(id), Moment(0))).collect(), model, now: Moment(0) }
    }

    pub fn raft(&mut self, id: u64) -> &mut Raft {
        &mut self.rafts[id as usize - 1]
    }

    /// Fires one member's timers after a time, and runs until no message between `connected` members is left.
    pub fn run(&mut self, id: u64, after: Span, connected: &Ids) -> Checked {
        let now = self.now + after;
        self.now = now;
        self.raft(id).tick(now);
        let mut busy = Ids::from([id]);
        for _ in 0..ROUNDS_MAX {
            for id in std::mem::take(&mut busy) {
                busy.extend(take_turn(self.raft(id), now)?.then_some(id));
                let mut asked = Ids::new();
                for message in Vec::from_iter(self.raft(id).take_messages()) {
                    let is_request =
                        matches!(message.r#type(), MessageType::MsgVote | MessageType::MsgPreVote);
                    ensure!(!is_request || asked.insert(message.to), "a voter is asked twice");
                    if connected.contains(&message.to) {
                        busy.insert(message.to);
                        self.raft(message.to).step(now, MemberId(id), message);
                    }
                }
            }
            if busy.is_empty() {
                return Ok(());
            }
        }
        Err("the members never stop sending".into())
    }
}

/// Returns whether the member needs another turn.
fn take_turn(raft: &mut Raft, now: Moment) -> Checked<bool> {
    raft.flush(now);
    let write = raft.take_write();
    write.iter().for_each(|write| raft.on_persisted(now, write.sequence));
    let committed = raft.take_committed(usize::MAX);
    for entry in committed.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChangeV2) {
        let change = ConfChangeV2::decode(entry.data.clone().unwrap_or_default());
        raft.apply_conf_change(
            now,
            &change.map_err(|error| format!("a committed change is malformed: {error}"))?,
        );
    }
    Ok(write.is_some() || !committed.is_empty())
}
