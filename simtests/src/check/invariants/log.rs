//! Durability: a member writes its votes and entries to disk before it acknowledges them, and committed entries are
//! never lost (Raft paper, sections 5.3 and 5.4, and figure 2).
use super::unsynced::unsynced;
use crate::world::membership_log::MembershipLog;
use bytes::Bytes;
use detcd_core::MemberId;
use detcd_proto::raftpb::{Entry, EntryType, HardState, Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};
use detcd_testkit::wal::{EntryHash, FOLDER, Log, Record, hash, is_log, records};
use std::{collections::BTreeMap, sync::Arc};

/// Part of the line that a member logs when it has no usable checkpoint, so that the next snapshot replaces its log.
/// Kept short, because substring search is much faster for needles of up to 32 bytes.
pub const LOST_CHECKPOINTS: &str = "everything from the leader";

/// Observes every member's disk and every message.
pub struct Durability {
    members: Vec<Member>,
    /// The committed entries, from index 1.
    committed: Vec<EntryHash>,
    /// The term in which each entry of `committed` was first known to be committed.
    terms: Vec<u64>,
    /// The voters after each membership change; `None`: all members vote.
    membership_log: Option<MembershipLog>,
    /// Membership change entries, from any member's log.
    changes: BTreeMap<(u64, EntryHash), Bytes>,
    /// Entries that a new cluster begins with. They are the same on all members and committed by definition.
    initial_entries: u64,
    /// Also report causes, such as an acknowledgement before its fsync, and not only the resulting data loss.
    causes: bool,
}

#[derive(Default)]
struct Member {
    /// The log as the member appended it, synced or not.
    written: Log,
    durable: Log,
    /// Unsynced writes to a segment that already has its name.
    pending: Vec<Arc<[Record]>>,
    /// Synced writes to a segment that has no durable name yet.
    unnamed: Vec<Arc<[Record]>>,
    /// The member has booted again, and its disk has not been read since.
    is_unread: bool,
    /// The WAL cannot be read; the member will report that itself.
    is_unreadable: bool,
    /// The member has lost every checkpoint that its log builds on, so the next snapshot replaces the log even if the
    /// two match.
    restarts: bool,
    /// The highest term of a leader that the member has heard from in this life, or the term on its disk.
    follows: u64,
    /// For each received entry, by index and term: the highest term of a leader that sent it.
    received: BTreeMap<(u64, u64), u64>,
    /// The log was compared with the committed entries up to this index.
    compared: u64,
    /// Entries that were on the disk and are no longer: either they were never committed, or a leader sends them again.
    dropped: BTreeMap<u64, EntryHash>,
}

impl Member {
    fn persist(&mut self, record: &Record) {
        match record {
            // A conflicting tail is no loss, even if a later leader commits it after all (Raft paper, figure 8).
            Record::Entry { index, hash, .. } if self.durable.at(*index).is_some_and(|had| had != *hash) => {
                self.dropped.retain(|dropped, _| dropped < index);
            }
            Record::Entry { index, .. } => self.mark_dropped_after(index.saturating_sub(1)),
            Record::State(_) | Record::Checkpoint { .. } => {}
        }
        self.durable.apply(record);
    }

    fn mark_dropped_after(&mut self, last: u64) {
        let gone = (last + 1..).zip(self.durable.entries.iter().skip(last as usize));
        self.dropped.extend(gone.map(|(index, hash)| (index, *hash)));
    }

    fn boot(&mut self) {
        self.is_unread = true;
        self.restarts = false;
        self.pending.clear();
        self.unnamed.clear();
    }

    /// Records a message from a leader.
    fn hear(&mut self, message: &Message) {
        self.follows = self.follows.max(message.term);
        for entry in &message.entries {
            let by = self.received.entry((entry.index, entry.term)).or_default();
            *by = message.term.max(*by);
        }
    }

    /// A committed entry that was on the disk and no longer is.
    fn lost_entry(&self, committed: &[EntryHash]) -> Option<u64> {
        let mut gone = self.dropped.range(self.durable.last_index() + 1..);
        gone.find(|(index, hash)| committed.get(**index as usize - 1) == Some(hash)).map(|(index, _)| *index)
    }
}

impl Durability {
    pub fn new(members: usize, causes: bool) -> Durability {
        let initial_entries = members as u64;
        let members: Vec<Member> = (0..members).map(|_| Member::default()).collect();
        let (committed, terms, changes) = (Vec::new(), Vec::new(), BTreeMap::new());
        Durability { members, committed, terms, membership_log: None, changes, initial_entries, causes }
    }

    /// The invariant for a cluster whose members change: the first `initial_entries` slots hold the founders.
    pub fn of_changing(
        membership_log: MembershipLog,
        initial_entries: usize,
        places: usize,
        causes: bool,
    ) -> Durability {
        let durability = Durability::new(places, causes);
        Durability {
            membership_log: Some(membership_log),
            initial_entries: initial_entries as u64,
            ..durability
        }
    }

    /// Adds the entries that were committed before the run.
    pub fn starting_from(mut self, past: &[Entry]) -> Durability {
        for entry in past {
            let hash = hash(entry);
            if let Some(data) =
                entry.data.clone().filter(|_| entry.r#type == EntryType::EntryConfChange as i32)
            {
                self.changes.insert((entry.index, hash), data);
            }
            self.record(hash, entry.term);
        }
        self.initial_entries = self.initial_entries.max(past.len() as u64);
        self
    }

    /// The slots of the voters that can commit this entry. Around a membership change, both the current and the
    /// previous configuration count.
    fn voter_sets(&self, index: u64, world: &World) -> Vec<Vec<Slot>> {
        let Some(membership_log) = self.membership_log.as_ref().filter(|_| index > self.initial_entries)
        else {
            let is_founder = |slot: &Slot| (*slot as u64) < self.initial_entries;
            return vec![(0..self.members.len()).filter(is_founder).collect()];
        };
        let place = |id: &MemberId| (0..self.members.len()).find(|&slot| world.id_of(slot) == *id);
        // A voter whose slot holds another member by now counts as one without entries.
        let places =
            |voters: Vec<MemberId>| voters.iter().map(|id| place(id).unwrap_or(usize::MAX)).collect();
        membership_log.voters_of(index).into_iter().map(places).collect()
    }

    /// The entry that a majority of one of the configurations has on disk at this index.
    fn agreed(&self, index: u64, world: &World) -> Option<EntryHash> {
        let at = |slot: Slot| self.members.get(slot).and_then(|member| member.durable.at(index));
        if self.membership_log.is_none() {
            return held_by_majority((0..self.members.len()).map(at));
        }
        let voter_sets = self.voter_sets(index, world);
        voter_sets.iter().find_map(|voters| held_by_majority(voters.iter().map(|slot| at(*slot))))
    }

    /// Adds the next committed entry.
    fn record(&mut self, hash: EntryHash, term: u64) {
        self.committed.push(hash);
        self.terms.push(term);
        let index = self.committed.len() as u64;
        if let Some(membership_log) = &self.membership_log {
            membership_log.committed(index, self.changes.get(&(index, hash)).map(|change| &change[..]));
        }
    }

    fn note_changes(&mut self, records: &[Record]) {
        for record in records {
            if let Record::Entry { index, hash, kind, data: Some(change) } = record
                && *kind == EntryType::EntryConfChange as i32
            {
                self.changes.insert((*index, *hash), change.clone());
            }
        }
    }

    fn sending(&self, from: Slot, message: &Message, world: &mut World) {
        let member = &self.members[from];
        if message.reject || member.is_unreadable || !self.causes {
            return;
        }
        let who = from + 1;
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgVoteResp) => {
                let state = member.durable.state;
                if (state.term, state.vote) != (message.term, message.to) {
                    let text = format!(
                        "m{who} votes for {:x} in term {}, and its disk says: term {}, vote {:x} {}",
                        message.to,
                        message.term,
                        state.term,
                        state.vote,
                        unsynced(world.disk(from))
                    );
                    world.report_violation("vote-durable", text);
                }
                if let Some(index) = member.lost_entry(&self.committed) {
                    let text = format!(
                        "m{who} votes in term {}, and lacks entry {index}, which is committed and was on its disk",
                        message.term
                    );
                    world.report_violation("vote-durable", text);
                }
            }
            Ok(MessageType::MsgAppResp) => {
                let (acked, durable) = (message.index, member.durable.last_index());
                // A committed entry is safe on other disks, so this acknowledgement is harmless.
                if acked > durable && acked > self.committed.len() as u64 {
                    let text = format!(
                        "m{who} acknowledges entries up to {acked}, and its disk has them up to {durable} {}",
                        unsynced(world.disk(from))
                    );
                    world.report_violation("acknowledgement-durable", text);
                }
            }
            _ => {}
        }
    }

    fn appending(&mut self, slot: Slot, bytes: &[u8], world: &mut World) {
        self.refresh(slot, world);
        let records = records(bytes);
        let pending = self.members[slot].pending.iter().flat_map(|records| records.iter());
        if !records.is_empty() && pending.eq(records.iter()) {
            // The member retries the same records after ENOSPC.
            return;
        }
        self.note_changes(&records);
        for record in records.iter() {
            self.append(slot, record, world);
        }
        self.members[slot].pending.push(records);
    }

    fn synced(&mut self, slot: Slot, name: &str) {
        let writes = std::mem::take(&mut self.members[slot].pending);
        if name.ends_with(".tmp") {
            self.members[slot].unnamed.extend(writes);
        } else {
            self.persist(slot, &writes);
        }
    }

    fn applied(&mut self, slot: Slot, applied: u64, world: &mut World) {
        let term = self.members[slot].follows;
        self.claim_committed(slot, applied, term, world);
    }

    /// Checks a member's explicit or implied claim that all entries up to `commit` are committed.
    fn claim_committed(&mut self, by: Slot, commit: u64, term: u64, world: &mut World) {
        if commit <= self.initial_entries {
            return;
        }
        let is_alone =
            self.membership_log.as_ref().is_some_and(|membership_log| membership_log.alone() == Some(by));
        while (self.committed.len() as u64) < commit {
            let index = self.committed.len() as u64 + 1;
            let own = self.members[by].written.at(index).filter(|_| is_alone);
            match own.or_else(|| self.agreed(index, world)) {
                Some(hash) => self.record(hash, term),
                None if self.members.iter().any(|member| member.is_unreadable) => return,
                None => {
                    if self.causes {
                        let text = format!(
                            "m{} takes {commit} for committed, and entry {index} is on {} of {} disks",
                            by + 1,
                            self.members.iter().filter(|member| member.durable.at(index).is_some()).count(),
                            self.members.len()
                        );
                        world.report_violation("committed-durable", text);
                    }
                    return;
                }
            }
        }
    }

    fn append(&mut self, slot: Slot, record: &Record, world: &mut World) {
        let who = slot + 1;
        let member = &mut self.members[slot];
        if member.is_unreadable {
            // The member read its WAL before the damage, but the checker could not, so `written` is from the previous
            // life.
            return;
        }
        match record {
            Record::Entry { index, hash, .. } => {
                let place = *index as usize - 1;
                let committed = self.committed.get(place);
                let had = member.durable.at(*index);
                // A leader of an earlier term may still overwrite an entry that was committed since. It does not know
                // of the commit, and the quorum did not need this member, which may have heard of a later leader in the
                // same turn. Leaders of that term and later have the entry (Raft paper §5.4.3).
                let knows = || {
                    let leader = member.received.get(&(*index, hash.term)).unwrap_or(&member.follows);
                    self.terms.get(place).is_some_and(|term| leader >= term)
                };
                if committed.is_some() && had.as_ref() == committed && Some(hash) != committed && knows() {
                    let text = format!("m{who} overwrites entry {index}, which is committed");
                    world.report_violation("committed-stays", text);
                }
                if *index > member.written.last_index() + 1 {
                    let last = member.written.last_index();
                    world.report_violation(
                        "log-contiguous",
                        format!("m{who} appends entry {index}, but a recovery of its WAL would end at entry {last}: the \
                             entries between, or the snapshot record and commit that replace them, are missing there"),
                    );
                }
                member.compared = member.compared.min(index - 1);
            }
            Record::State(state) => {
                if let Some(text) = state_fault(&member.written.state, state) {
                    world.report_violation("hard-state", format!("m{who} {text}"));
                }
            }
            Record::Checkpoint { index, term }
                if member.restarts || member.written.conflicts(*index, *term) =>
            {
                let (index, follows) = (*index, member.follows);
                self.claim_committed(slot, index, follows, world);
                let member = &mut self.members[slot];
                match self.committed.get(..index as usize) {
                    Some(agreed) => member.written.entries = agreed.to_vec(),
                    None => member.is_unreadable = true,
                }
                member.compared = 0;
            }
            Record::Checkpoint { .. } => {}
        }
        let member = &mut self.members[slot];
        member.written.apply(record);
        if let Record::State(state) = record {
            let (commit, term) = (state.commit, state.term);
            member.follows = member.follows.max(term);
            self.claim_committed(slot, commit, term, world);
            self.compare(slot, commit, world);
        }
    }

    /// Compares the entries that a member considers committed with those that other members committed.
    fn compare(&mut self, slot: Slot, commit: u64, world: &mut World) {
        let member = &mut self.members[slot];
        let upto = commit.min(self.committed.len() as u64).min(member.written.last_index());
        while member.compared < upto {
            let index = member.compared + 1;
            let (has, agreed) = (member.written.at(index), self.committed.get(index as usize - 1).copied());
            if has != agreed {
                let told = |hash: Option<EntryHash>| {
                    hash.map_or_else(|| "nothing".to_owned(), |hash| hash.to_string())
                };
                let text = format!(
                    "m{} holds for committed at index {index} {}, others have {}",
                    slot + 1,
                    told(has),
                    told(agreed)
                );
                world.report_violation("same-entry", text);
            }
            member.compared = index;
        }
    }

    /// Reads the disk after a boot. It must be called when the segments' names are durable, which recovery ensures, or
    /// when the first record of a new log is written.
    fn refresh(&mut self, slot: Slot, world: &mut World) {
        let member = &mut self.members[slot];
        if !std::mem::take(&mut member.is_unread) {
            return;
        }
        let Some(log) = Log::durable(world.disk(slot), &member.durable, &self.committed) else {
            member.is_unreadable = true;
            return;
        };
        member.is_unreadable = false;
        let who = slot + 1;
        for (i, committed) in self.committed.iter().enumerate() {
            let index = i as u64 + 1;
            if member.durable.at(index) == Some(*committed) && log.at(index) != Some(*committed) {
                let text =
                    format!("m{who} had the committed entry {index} on disk, and after its boot it is gone");
                world.report_violation("recovery", text);
                break;
            }
        }
        if let Some(text) = state_fault(&member.durable.state, &log.state) {
            world.report_violation("recovery", format!("m{who} {text} after a boot"));
        }
        member.follows = log.state.term;
        member.written = log.clone();
        member.durable = log;
        member.compared = 0;
    }

    fn persist(&mut self, slot: Slot, writes: &[Arc<[Record]>]) {
        let member = &mut self.members[slot];
        for record in writes.iter().flat_map(|records| records.iter()) {
            let restarts = member.restarts;
            // An entry replaces all entries from its index on.
            member.restarts &= matches!(record, Record::State(_));
            if let Record::Checkpoint { index, term } = *record
                && (restarts || member.durable.conflicts(index, term))
                && let Some(agreed) = self.committed.get(..index as usize)
            {
                member.mark_dropped_after(index);
                member.durable.entries = agreed.to_vec();
            }
            member.persist(record);
        }
    }
}

/// The entry that more than half of the voters have, given the entry of each.
fn held_by_majority(held: impl ExactSizeIterator<Item = Option<EntryHash>> + Clone) -> Option<EntryHash> {
    let holders = |hash: &EntryHash| held.clone().flatten().filter(|other| other == hash).count();
    held.clone().flatten().find(|hash| holders(hash) > held.len() / 2)
}

/// Describes a change of the hard state that Raft forbids.
pub(crate) fn state_fault(before: &HardState, after: &HardState) -> Option<String> {
    let told = |state: &HardState| {
        let vote = if state.vote == 0 { "nobody".to_owned() } else { format!("{:x}", state.vote) };
        format!("term {}, vote for {vote}, commit {}", state.term, state.commit)
    };
    let text = |what: &str| format!("{what}: it was at {}, and now it is at {}", told(before), told(after));
    if after.term < before.term {
        Some(text("goes back in terms"))
    } else if after.term == before.term && before.vote != 0 && after.vote != before.vote {
        Some(text("changes its vote"))
    } else if after.commit < before.commit {
        Some(text("takes a commit back"))
    } else {
        None
    }
}

/// Whether only leaders send this type of message, which carries their commit index.
fn is_of_leader(message: &Message) -> bool {
    matches!(MessageType::try_from(message.r#type), Ok(MessageType::MsgApp | MessageType::MsgHeartbeat))
}

observer! {
    impl Observer for Durability (&mut self, world) {
        Sending { from, message, .. } => {
            if is_of_leader(message) {
                self.claim_committed(from, message.commit, message.term, world);
            }
            self.sending(from, message, world);
        }
        Delivering { to, message, .. } if is_of_leader(message) => { self.members[to].hear(message) }
        Appending { member, name, bytes } if is_log(name) => {
            self.appending(member, bytes, world);
        }
        Synced { member, name } if is_log(name) => { self.synced(member, name) }
        FolderSynced { member, folder: FOLDER } => {
            self.refresh(member, world);
            let writes = std::mem::take(&mut self.members[member].unnamed);
            self.persist(member, &writes);
        }
        Wiped { member } => { self.members[member] = Member::default(); }
        Booting { member } => { self.members[member].boot() }
        Noted { member, line } if line.contains(LOST_CHECKPOINTS) => { self.members[member].restarts = true; }
        Answering { member, applied, .. } => { self.applied(member, applied, world) }
        Looked { member, applied } => { self.applied(member, applied, world) }
    }
}
