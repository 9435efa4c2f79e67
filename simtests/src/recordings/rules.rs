//! The simulator's invariants, checked on the recordings of one or several members. They compare terms and indexes, so
//! the members' clocks need not agree.
use crate::check::invariants::{is_of_leader, state_fault};
use detcd_core::{Effect, Input, MemberId};
use detcd_driver::recorder::{ReplayedTurn, Replayer, Turn};
use detcd_proto::raftpb::{Entry, HardState, Message, MessageType};
use detcd_runtime_sim::transcript::StableHasher;
use detcd_testkit::wal::{Record, records};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of entries that are remembered for comparison with other members.
const REMEMBERED: usize = 4_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the simulator's invariant.
    pub rule: &'static str,
    pub text: String,
    /// The time of the violation, in nanoseconds since 1970.
    pub at: u64,
}

#[derive(Default)]
pub struct Rules {
    leaders: BTreeMap<u64, MemberId>,
    members: BTreeMap<MemberId, Disk>,
    /// The term and checksum of each committed entry, and the first member seen to commit it.
    committed: BTreeMap<u64, (u64, u64, MemberId)>,
    /// The revision after each applied entry, and the first member seen to apply it.
    revisions: BTreeMap<u64, (i64, MemberId)>,
    /// The log of each member by terms.
    terms: BTreeMap<u64, EntriesByMember>,
    /// Whether a recording has redacted values. Redaction differs between members, so only lengths are compared.
    hides_values: bool,
    pub broken: Option<Violation>,
}

/// The entries of one term in the members' logs.
pub type EntriesByMember = BTreeMap<MemberId, InTerm>;

/// A member's entries of one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InTerm {
    pub first: u64,
    pub last: u64,
}

/// The part of a member's log that is durable, as its recording shows it.
#[derive(Default)]
struct Disk {
    /// The last hard state written. None until there is one: a recording can begin while the member runs.
    written: Option<HardState>,
    durable: Option<HardState>,
    last_index: u64,
    commit: u64,
    /// Committed entries were compared up to here.
    compared: u64,
    writes: VecDeque<Write>,
}

struct Write {
    upto: u64,
    state: Option<HardState>,
    last_index: Option<u64>,
}

impl Rules {
    pub fn new(hides_values: bool) -> Rules {
        Rules { hides_values, ..Rules::default() }
    }

    /// Each term with its leader and the entries of each member.
    pub fn terms(&self) -> impl DoubleEndedIterator<Item = (u64, Option<MemberId>, &EntriesByMember)> {
        self.terms.iter().map(|(term, members)| (*term, self.leaders.get(term).copied(), members))
    }

    /// Called when the member starts, and after a gap in its recording.
    pub fn on_start(&mut self, replayer: &Replayer) {
        let (head, status) = (replayer.header(), replayer.replica().status());

        // A member starts with the state that its disk has.
        let vote = status.vote.unwrap_or_default().0;
        let state = HardState { term: status.term, vote, commit: status.commit };
        let state = (head.turn == 0).then_some(state);
        let first = replayer.replica().entries().next().map_or(status.last_index + 1, |entry| entry.index);
        let disk = Disk {
            written: state,
            durable: state,
            // After the first turn, a write from before the recording may be in flight.
            last_index: if head.turn == 0 { status.durable } else { status.last_index },
            commit: status.commit,
            compared: first - 1,
            writes: VecDeque::new(),
        };
        let before = self.members.insert(head.member, disk).and_then(|before| before.durable);
        if let (Some(before), Some(state)) = (before, state)
            && let Some(fault) = state_fault(&before, &HardState { commit: before.commit, ..state })
        {
            self.report(head.wall_ns, "recovery", format!("{} {fault} after a start", head.member));
        }
        for entry in replayer.replica().entries() {
            self.note_term(head.member, entry.term, entry.index);
        }
    }

    fn note_term(&mut self, member: MemberId, term: u64, index: u64) {
        let members = self.terms.entry(term).or_default();
        let in_term = members.entry(member).or_insert(InTerm { first: index, last: index });
        in_term.first = in_term.first.min(index);
        in_term.last = index;
    }

    fn report(&mut self, at: u64, rule: &'static str, text: String) {
        self.broken.get_or_insert(Violation { rule, text, at });
    }

    pub fn on_inputs(&mut self, replayer: &Replayer, turn: &Turn) {
        let Some(disk) = self.members.get_mut(&replayer.header().member) else { return };
        for input in &turn.inputs {
            let Input::Persisted { upto } = input else { continue };
            while let Some(write) = disk.writes.front().filter(|write| write.upto <= *upto) {
                disk.durable = write.state.or(disk.durable);
                disk.last_index = write.last_index.unwrap_or(disk.last_index);
                disk.writes.pop_front();
            }
        }
    }

    pub fn on_effects(&mut self, at: u64, replayer: &Replayer, replayed: &ReplayedTurn) {
        let member = replayer.header().member;
        self.check_commits(at, member, replayer);
        for effect in replayed.effects.iter() {
            match effect {
                Effect::Persist { upto, bytes, .. } => self.check_write(at, member, *upto, bytes),
                Effect::Send { message, .. } | Effect::SendCheckpoint { message, .. } => {
                    self.check_message(at, member, message);
                }
                Effect::Publish(update) => {
                    let (index, revision) = (update.log_position.index, update.view.keyspace.revision());
                    self.check_revision(at, member, index, revision);
                }
                _ => {}
            }
        }
    }

    fn check_write(&mut self, at: u64, member: MemberId, upto: u64, bytes: &[u8]) {
        let mut write = Write { upto, state: None, last_index: None };
        for record in records(bytes).iter() {
            match record {
                Record::Entry { index, hash, .. } => {
                    self.note_term(member, hash.term, *index);
                    write.last_index = Some(*index);
                }
                Record::State(state) => {
                    let before = self.members.get_mut(&member).and_then(|disk| disk.written.replace(*state));
                    if let Some(fault) = before.and_then(|before| state_fault(&before, state)) {
                        self.report(at, "hard-state", format!("{member} {fault}"));
                    }
                    write.state = Some(*state);
                }
                // The checkpoint may be a leader's snapshot, after which the log begins anew.
                Record::Checkpoint { index, .. } => {
                    let last = write.last_index.or(self.members.get(&member).map(|disk| disk.last_index));
                    write.last_index = last.max(Some(*index));
                }
            }
        }
        if let Some(disk) = self.members.get_mut(&member) {
            disk.writes.push_back(write);
        }
    }

    fn check_message(&mut self, at: u64, member: MemberId, message: &Message) {
        if is_of_leader(message) {
            let leader = *self.leaders.entry(message.term).or_insert(member);
            if leader != member {
                let text = format!("{leader} and {member} both lead in term {}", message.term);
                self.report(at, "one-leader-per-term", text);
            }
        }
        let Some(disk) = self.members.get(&member).filter(|_| !message.reject) else { return };
        let fault = match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgVoteResp) => disk
                .durable
                .filter(|state| (state.term, state.vote) != (message.term, message.to))
                .map(|HardState { term, vote, .. }| {
                    let text = format!(
                        "{member} votes for {:x} in term {}, and its disk says: term {term}, vote {vote:x}",
                        message.to, message.term
                    );
                    ("vote-durable", text)
                }),
            // A committed entry is safe on other disks, so acknowledging it is harmless.
            Ok(MessageType::MsgAppResp) if message.index > disk.last_index.max(disk.commit) => {
                let text = format!(
                    "{member} acknowledges entries up to {}, and its disk has them up to {}",
                    message.index, disk.last_index
                );
                Some(("acknowledgement-durable", text))
            }
            _ => None,
        };
        if let Some((rule, text)) = fault {
            self.report(at, rule, text);
        }
    }

    /// Compares the revision after an entry with that of the other members.
    fn check_revision(&mut self, at: u64, member: MemberId, index: u64, revision: i64) {
        let (known, first) = *self.revisions.entry(index).or_insert((revision, member));
        if known != revision {
            let text =
                format!("behind entry {index}, {first} has revision {known}, and {member} has {revision}");
            self.report(at, "same-state", text);
        }
        if self.revisions.len() > REMEMBERED {
            self.revisions.pop_first();
        }
    }

    /// Compares the member's committed entries with the other members' committed entries.
    fn check_commits(&mut self, at: u64, member: MemberId, replayer: &Replayer) {
        let commit = replayer.replica().status().commit;
        let Some(disk) = self.members.get_mut(&member) else { return };
        disk.commit = commit;
        let from = disk.compared + 1;
        disk.compared = commit.max(disk.compared);
        for entry in (from..=commit).filter_map(|index| replayer.replica().entry(index)) {
            let (term, sum) = (entry.term, self.sum(entry));
            let (known_term, known_sum, first) =
                *self.committed.entry(entry.index).or_insert((term, sum, member));
            if (known_term, known_sum) != (term, sum) {
                let text = format!(
                    "{first} and {member} hold different entries for committed at index {}: of term {known_term} with the \
                     sum {known_sum:x}, and of term {term} with the sum {sum:x}",
                    entry.index
                );
                self.report(at, "same-entry", text);
            }
        }
        while self.committed.len() > REMEMBERED {
            self.committed.pop_first();
        }
    }

    fn sum(&self, entry: &Entry) -> u64 {
        let data = entry.data.as_deref().unwrap_or_default();
        if self.hides_values { data.len() as u64 } else { StableHasher::of(data) }
    }
}
