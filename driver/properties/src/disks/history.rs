//! A generated log of puts and membership changes, with its WAL and the state after each entry.
use super::{
    bench::MEMBER,
    data::{self, Writes},
};
use detcd_core::{
    Config, Member, View,
    checkpoint::LogPosition,
    state::{State, bootstrap_entries},
    wal::{LearnerLimit, SegmentName, Writer},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::Metadata,
    raftpb::{
        ConfChange,
        ConfChangeType::{self, *},
        ConfState, Entry, EntryType, HardState,
    },
    walpb,
};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::property::{Stage, same};
use std::collections::BTreeMap;

pub const LAST: u64 = 14;
pub const VALUE_BYTES: usize = 100;

pub struct History {
    pub config: Config,
    pub founders: u64,
    pub is_restored: bool,
    entries: Vec<Entry>,
    /// By index, from the last bootstrap entry on.
    pub states: BTreeMap<u64, (View, LogPosition)>,
}

/// The WAL of a member that has committed a prefix of a history.
#[derive(Debug)]
pub struct Extent {
    pub first: u64,
    pub last: u64,
    /// The indexes of its checkpoints, ascending. An index after `last` is that of a leader's snapshot.
    pub marks: Vec<u64>,
}

impl History {
    /// With `is_unruly`, the member may be removed, and learners beyond the limit are proposed.
    pub fn generate(founders: usize, is_unruly: bool, rng: &mut Rng) -> History {
        let (config, is_restored) = (Stage::config(MEMBER, founders), rng.coin());
        let (mut entries, mut state) = (bootstrap_entries(&config.bootstrap), State::new(&config));
        for entry in &entries {
            state.apply(entry, &mut Vec::new());
        }
        if is_restored {
            state = State::from_view(&config, Writes::generate(1, VALUE_BYTES).restore(founders).view);
        }
        let mut states = BTreeMap::new();
        for index in founders as u64..=LAST {
            if index > founders as u64 {
                let members = state.view().members;
                let (old, new) = (rng.pick(&members[..]).clone(), founder(index as usize));
                let has_other_voter = members.iter().any(|member| !member.is_learner && member.id != old.id);
                let entry = match rng.below(if is_unruly { 7 } else { 20 }) {
                    0 => change(ConfChangeAddNode, new),
                    1 if is_unruly || members.iter().all(|member| !member.is_learner) => {
                        change(ConfChangeAddLearnerNode, Member { is_learner: true, ..new })
                    }
                    2 | 3 if has_other_voter && (is_unruly || old.id != config.me.id) => {
                        change(ConfChangeRemoveNode, old)
                    }
                    _ => data::entry(&data::put(index as usize, VALUE_BYTES)),
                };
                entries.push(Entry { index, term: 2, ..entry });
                state.apply(&entries[index as usize - 1], &mut Vec::new());
            }
            let view = state.view();
            let [voters, learners] = [false, true].map(|is_learner| {
                view.members
                    .iter()
                    .filter(|member| member.is_learner == is_learner)
                    .map(|member| member.id.0)
                    .collect()
            });
            let conf_state = ConfState { voters, learners, ..ConfState::default() };
            states.insert(
                index,
                (view, LogPosition { index, term: entries[index as usize - 1].term, conf_state }),
            );
        }
        History { config, founders: founders as u64, is_restored, entries, states }
    }

    pub fn view(&self, index: u64) -> &View {
        &self.states[&index].0
    }

    pub fn voters(&self, index: u64) -> &[u64] {
        &self.states[&index].1.conf_state.voters
    }

    /// Draws checkpoints and a purge, and writes the WAL.
    pub fn wal(&self, rng: &mut Rng) -> (Extent, BTreeMap<SegmentName, Vec<u8>>) {
        let (me, last) = (self.config.me.id.0, rng.between(self.founders, LAST - 2));
        let mut marks = Vec::from_iter(
            (self.founders..=last)
                .filter(|index| rng.below(3) == 0 || self.is_restored && *index == self.founders),
        );
        let purges_upto = if marks.is_empty() || rng.coin() { 0 } else { *rng.pick(&marks) };
        marks.extend((self.voters(last + 1).len() > 1 && rng.below(3) == 0).then_some(last + 1));
        let mut writer = Writer::create(&Metadata { node_id: me, cluster_id: self.config.cluster_id.0 }, 600);
        let (mut segments, mut first, mut saved) = (BTreeMap::<_, Vec<u8>>::new(), 1, 0);
        for (&index, (_, position)) in
            self.states.iter().filter(|(index, _)| **index <= last || marks.contains(index))
        {
            let LogPosition { term, conf_state, .. } = position.clone();
            let state =
                HardState { term, vote: if term > 1 || self.is_restored { me } else { 0 }, commit: index };
            writer.save(&self.entries[saved..index.min(last) as usize], Some(&state));
            saved = index as usize;
            if !conf_state.learners.is_empty() {
                writer.set_learner_limit(LearnerLimit { upto: index, max: self.config.max_learners as u64 });
            }
            if marks.contains(&index) {
                writer.mark_checkpoint(&walpb::Snapshot { index, term, conf_state: Some(conf_state) });
            }
            let (name, bytes) = writer.take_write().expect("a hard state was saved");
            if name.seq > 0 && index <= purges_upto && !segments.contains_key(&name) {
                (segments, first) = (BTreeMap::new(), index);
            }
            segments.entry(name).or_default().extend_from_slice(&bytes);
        }
        marks.retain(|index| *index >= first);
        (Extent { first, last, marks }, segments)
    }

    /// Compares a member's state with the state after entry `index`.
    pub fn check(&self, index: u64, view: &View, position: &LogPosition) -> Result<(), String> {
        let summary = |view: &View, voters: &[u64]| {
            (
                view.keyspace.revision(),
                Vec::from_iter(view.members.iter().map(|member| member.id)),
                voters.to_vec(),
            )
        };
        same(
            "revision, members and voters",
            summary(view, &position.conf_state.voters),
            summary(self.view(index), self.voters(index)),
        )
    }
}

impl Extent {
    pub fn commit(&self) -> u64 {
        self.marks.iter().copied().fold(self.last, u64::max)
    }
}

pub fn change(kind: ConfChangeType, member: Member) -> Entry {
    let addition = bootstrap_entries(&[member]).remove(0).data.unwrap_or_default();
    let change =
        ConfChange { r#type: kind as i32, ..ConfChange::decode(addition).expect("it was just encoded") };
    Entry {
        r#type: EntryType::EntryConfChange as i32,
        data: Some(change.encode_to_vec().into()),
        ..Entry::default()
    }
}
