//! Replay: every member's state equals a replay of the whole log, whether the member recovered from its WAL or from a
//! checkpoint. The checker records entries as members write them, so it still has the purged entries.
use crate::world::cluster::Cluster;
use detcd_core::{StateUpdate, View, state::State};
use detcd_proto::raftpb;
use detcd_runtime_sim::{Slot, World, observer};
use detcd_testkit::{
    difference::difference,
    origin::InitialData,
    shared::Shared,
    wal::{FOLDER, Record, is_log, read, records},
};
use std::{collections::BTreeMap, sync::Arc};

type Log = BTreeMap<u64, raftpb::Entry>;

/// All entries that any member wrote. By Raft's log matching, an entry's index and term determine the log before it.
#[derive(Default)]
struct Ancestry {
    /// By index and term, each with the term of the entry before it.
    entries: BTreeMap<(u64, u64), (raftpb::Entry, u64)>,
    /// The term at the index of each checkpoint.
    checkpoints: BTreeMap<u64, u64>,
}

impl Ancestry {
    /// Adds an entry to one member's log. The first `past` entries were committed before the run.
    fn append(&mut self, log: &mut Log, entry: raftpb::Entry, past: u64) {
        let before = entry.index - 1;
        let previous =
            log.get(&before).map(|entry| entry.term).or_else(|| self.checkpoints.get(&before).copied());
        if let Some(term) = previous.or((before <= past).then_some(0)) {
            self.entries.insert((entry.index, entry.term), (entry.clone(), term));
        }
        log.insert(entry.index, entry);
    }
}

#[derive(Clone, Default)]
pub struct WrittenLogs {
    /// The newest entry that each member wrote at each index.
    logs: Shared<BTreeMap<Slot, Log>>,
    ancestry: Shared<Ancestry>,
    /// Entries committed before the run.
    past: Arc<Log>,
    /// The state after `past`, if it cannot be rebuilt from those entries alone.
    view: Option<Arc<View>>,
}

impl WrittenLogs {
    /// The logs of a run that starts with data.
    pub fn starting_from(initial_data: &InitialData) -> WrittenLogs {
        let past = initial_data.entries.iter().map(|entry| (entry.index, entry.clone())).collect();
        let view = initial_data.view.clone().map(Arc::new);
        WrittenLogs { past: Arc::new(past), view, ..WrittenLogs::default() }
    }

    fn appending(&self, member: Slot, bytes: &[u8]) {
        let (records, mut logs) = (records(bytes), self.logs.lock());
        let (log, mut ancestry) = (logs.entry(member).or_default(), self.ancestry.lock());
        for (index, term) in records.iter().filter_map(Record::checkpoint) {
            ancestry.checkpoints.insert(index, term);
            // A leader's snapshot replaces a log that lacks the snapshot's last entry.
            if log.get(&index).is_none_or(|entry| entry.term != term) {
                log.clear();
            }
        }
        for entry in records.iter().filter_map(Record::entry) {
            while log.last_key_value().is_some_and(|(&last, _)| last >= entry.index) {
                log.pop_last();
            }
            ancestry.append(log, entry, self.past.len() as u64);
        }
    }

    /// Rereads the WAL at boot: the last writes may be lost, and the entries that they replaced may be back.
    fn booting(&self, member: Slot, world: &World) {
        if let Some(Some(there)) = read(world.disk(member).cached(FOLDER)) {
            let mut logs = self.logs.lock();
            let log = logs.entry(member).or_default();
            log.split_off(&(there.last_index() + 1));
            for entry in there.entries {
                self.ancestry.lock().append(log, entry, self.past.len() as u64);
            }
        }
    }

    /// Every entry that the members have applied. The members must have converged.
    pub fn log(&self, cluster: &Cluster) -> Option<BTreeMap<u64, raftpb::Entry>> {
        let position = cluster.updates().next()?.1.log_position.clone();
        self.entries_upto(1, (position.index, position.term))
    }

    /// The entries from index `first` to the one with this index and term, whichever members wrote them.
    pub fn entries_upto(&self, first: u64, (last, mut term): (u64, u64)) -> Option<Log> {
        let ancestry = self.ancestry.lock();
        let entry_at = |index| {
            let entry = self.past.get(&index).or_else(|| {
                let (entry, previous) = ancestry.entries.get(&(index, term))?;
                term = *previous;
                Some(entry)
            });
            Some((index, entry?.clone()))
        };
        (first..=last).rev().map(entry_at).collect()
    }

    /// The state at which a replay of the log begins, and the index of the first entry that it applies.
    pub fn first_state(&self, cluster: &Cluster) -> (State, u64) {
        let config = cluster.config(0);
        match &self.view {
            Some(view) => (State::from_view(&config, View::clone(view)), self.past.len() as u64 + 1),
            None => (State::new(&config), 1),
        }
    }

    /// The newest entry that a member wrote at an index.
    pub fn entry(&self, member: Slot, index: u64) -> Option<raftpb::Entry> {
        self.logs.lock().get(&member)?.get(&index).cloned()
    }

    /// The entries that were committed before the run.
    pub fn past(&self) -> impl Iterator<Item = &raftpb::Entry> {
        self.past.values()
    }

    /// The state after applying `log`.
    pub fn replay(&self, cluster: &Cluster, log: &Log) -> State {
        let (mut state, from) = self.first_state(cluster);
        for (_, entry) in log.range(from..) {
            state.apply(entry, &mut Vec::new());
        }
        state
    }

    /// Adds the revisions above `initial` that were compacted before a checker saw them. Without their keys, too many
    /// writes with an unknown outcome could have created them.
    pub fn add_unseen_revisions(
        &self,
        cluster: &Cluster,
        initial: i64,
        made: &mut Arc<super::RevisionRecords>,
    ) {
        let newest = made.keys().next_back().map_or(initial, |newest| *newest);
        let has_gap = (initial + 1..newest).any(|revision| !made.contains_key(&revision));
        let Some(log) = has_gap.then(|| self.log(cluster)).flatten() else { return };
        let (mut state, from) = self.first_state(cluster);
        for (_, entry) in log.range(from..) {
            let mut changes = Vec::new();
            state.apply(entry, &mut changes);
            let revision = state.store.keyspace().revision();
            if revision > initial && !changes.is_empty() {
                Arc::make_mut(made)
                    .entry(revision)
                    .or_insert_with(|| changes.into_iter().map(|change| change.record).collect());
            }
        }
    }

    /// Compares the members' states with a replay of `log`, which they must have applied. Only one member is compared,
    /// so [`same_everywhere`] must have passed.
    pub fn differs(&self, cluster: &Cluster, log: &Log) -> Option<String> {
        let view = self.replay(cluster, log).view();
        let applied = log.len() as u64;
        let mut updates = cluster.updates();
        let (slot, update) = updates.find(|(_, update)| update.raft_status.applied == applied)?;
        let parts = ViewText::of(&view).differs(&ViewText::of(&update.view))?;
        let name = format!("m{}", slot + 1);
        let what = difference((&update.view, &name), (&view, "the log")).unwrap_or(parts);
        Some(format!(
            "the state of {name} does not follow from its log: after {applied} entries they differ in {what}"
        ))
    }
}

/// Compares the states of all members with the same applied index, learners and compactions included.
pub fn same_everywhere(cluster: &Cluster) -> Option<String> {
    let mut first: Option<(String, Arc<StateUpdate>, ViewText)> = None;
    for (slot, update) in cluster.updates() {
        let (name, applied, shown) =
            (format!("m{}", slot + 1), update.raft_status.applied, ViewText::of(&update.view));
        match &first {
            None => first = Some((name, update, shown)),
            Some((one, before, first)) if before.raft_status.applied == applied => {
                if let Some(parts) = first.differs(&shown) {
                    let what = difference((&before.view, one), (&update.view, &name)).unwrap_or(parts);
                    return Some(format!("{one} and {name} differ after {applied} entries in {what}"));
                }
            }
            Some(_) => {}
        }
    }
    None
}

observer! {
    impl Observer for WrittenLogs (&mut self, world) {
        Appending { member, name, bytes } if is_log(name) => { self.appending(member, bytes) }
        Booting { member } => { self.booting(member, world) }
    }
}

/// Characters to show before a difference.
const CONTEXT: usize = 40;

/// All parts of a view, as text.
struct ViewText([(&'static str, String); 6]);

impl ViewText {
    fn of(view: &View) -> ViewText {
        let keyspace = &view.keyspace;
        let keys = format!(
            "revision {} compacted {} hash {:?}",
            keyspace.revision(),
            keyspace.compact_revision(),
            keyspace.hash_kv(0)
        );
        ViewText([
            ("keys", keys),
            ("leases", format!("{:?}", view.leases.iter().collect::<Vec<_>>())),
            ("users and roles", format!("{:?}", view.auth)),
            ("members", format!("{:?} {:?}", view.members, view.removed)),
            ("alarms", format!("{:?}", view.alarms)),
            ("versions", format!("{:?} {:?}", view.cluster_version, view.downgrade)),
        ])
    }

    /// The first part that differs, with both texts around the difference.
    fn differs(&self, other: &ViewText) -> Option<String> {
        let ((what, ours), (_, theirs)) = self.0.iter().zip(&other.0).find(|(one, other)| one != other)?;
        let alike = ours.chars().zip(theirs.chars()).take_while(|(one, other)| one == other).count();
        let part = |text: &str| {
            text.chars().skip(alike.saturating_sub(CONTEXT)).take(3 * CONTEXT).collect::<String>()
        };
        Some(format!("{what} (\"{}\", and not \"{}\")", part(theirs), part(ours)))
    }
}
