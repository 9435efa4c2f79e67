//! A generated chain: its entries, the state after each, and the objects that hold them.
use bytes::Bytes;
use detcd_archive::{ChainId, ChainName, EntryFile, FileName, Link, Memory, Packing, Point, Timed};
use detcd_core::{
    ClusterId, MemberId, View,
    checkpoint::LogPosition,
    state::{State, bootstrap_entries},
    store::Change,
    wal::LearnerLimit,
};
use detcd_core_properties::state::entries;
use detcd_proto::{
    etcdserverpb::{
        CompactionRequest, InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
        RequestHeader,
    },
    raftpb::{ConfChangeType, ConfState, Entry},
};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::property::Stage;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub const CLUSTER: ClusterId = ClusterId(0xc1);
pub const LEASE_TTL_MIN: i64 = 2;
pub const ENTRIES: u64 = 20;

#[derive(Clone)]
pub struct History {
    pub name: ChainName,
    steps: Arc<Vec<Step>>,
    /// One entry per file and one page per part: more objects than a reader prefetches.
    has_tiny_objects: bool,
    /// The listed full copies and entry files, and whether each is intact.
    pub copies: BTreeMap<Point, bool>,
    pub files: BTreeMap<FileName, bool>,
}

/// An entry and its result.
pub struct Step {
    pub timed: Timed,
    pub point: Point,
    pub view: View,
    pub link: Link,
    pub changes: Vec<Change>,
    pub revoked: Option<i64>,
}

impl History {
    /// A chain with a higher `number` is later.
    pub fn draw(rng: &mut Rng, number: u64) -> History {
        History::draw_after(rng, number, &[])
    }

    /// A clone that shares the entries before `index`, and has no objects yet.
    pub fn fork(&self, rng: &mut Rng, index: u64) -> History {
        let clone = History::draw_after(rng, 0, &self.steps[..index as usize - 1]);
        History { name: self.name, copies: BTreeMap::new(), ..clone }
    }

    fn draw_after(rng: &mut Rng, number: u64, shared: &[Step]) -> History {
        let config = detcd_core::Config { max_learners: 0, ..Stage::config(0, 1) };
        let (mut state, mut steps) = (State::new(&config), Vec::new());
        let (mut time, mut link) = (number * 100, Link::default());
        let name = ChainName { cluster: CLUSTER, id: ChainId { time, salt: rng.below(1 << 32) as u32 } };
        let copies = BTreeSet::from([rng.between(2, 4), rng.between(7, 12), rng.between(10, ENTRIES)]);
        for index in 1..=ENTRIES {
            let request = request(rng, index, state.revision());
            let original = shared.get(index as usize - 1).map(|step| &step.timed);
            let entry = match (index, rng.below(10)) {
                // Only requests have IDs that differ between the branches.
                _ if !shared.is_empty() => {
                    original.map_or_else(|| entries::of_request(index, &request), |timed| timed.entry.clone())
                }
                (1, _) => bootstrap_entries(&[founder(0)]).remove(0),
                (3.., 0) => Entry { index, term: entries::TERM, ..Entry::default() },
                // Only the uploader's limit of learners makes a replay reject it.
                (3.., 1) => {
                    entries::of_change(index, ConfChangeType::ConfChangeAddLearnerNode, founder(1), false)
                }
                _ => entries::of_request(index, &request),
            };
            let mut changes = Vec::new();
            state.apply(&entry, &mut changes);
            state.store.compact_step(usize::MAX);
            time += rng.below(3) + u64::from(copies.contains(&index));
            time = original.map_or(time, |timed| timed.time);
            link = link.after([&entry].into_iter());
            steps.push(Step {
                timed: Timed { entry, time, is_late: rng.permille(300) },
                point: Point { index, revision: state.revision(), time },
                view: state.view(),
                link,
                changes,
                revoked: request.lease_revoke.map(|revoke| revoke.id),
            });
        }
        let copies = copies.into_iter().map(|index| (steps[index as usize - 1].point, true)).collect();
        History {
            name,
            steps: Arc::new(steps),
            has_tiny_objects: rng.permille(60),
            copies,
            files: BTreeMap::new(),
        }
    }

    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub fn step(&self, index: u64) -> &Step {
        &self.steps[index as usize - 1]
    }

    pub fn position(index: u64) -> LogPosition {
        let conf_state = ConfState { voters: vec![founder(0).id.0], ..ConfState::default() };
        LogPosition { index, term: entries::TERM, conf_state }
    }

    pub fn upload(&mut self, store: &Memory, rng: &mut Rng) {
        for copy in self.copies.keys() {
            store.objects().extend(self.full_copy(*copy, self.step(copy.index).view.clone(), LEASE_TTL_MIN));
        }
        self.upload_files(store, rng);
    }

    /// Uploads all entries. The files of a second call overlap those of the first.
    pub fn upload_files(&mut self, store: &Memory, rng: &mut Rng) {
        let mut first = self.start().index + 1;
        while first <= ENTRIES {
            let file =
                self.file(first, (first + rng.below(if self.has_tiny_objects { 1 } else { 6 })).min(ENTRIES));
            first = file.name().last.index + 1;
            self.files.insert(file.name(), true);
            store.objects().insert(self.name.file(file.name()), file.encode(self.name));
        }
    }

    pub fn full_copy(&self, copy: Point, view: View, lease_ttl_min: i64) -> Packing {
        let (state, link) = ((view, &History::position(copy.index)), self.step(copy.index).link);
        let part_bytes = if self.has_tiny_objects { 4 << 10 } else { 16 << 10 };
        Packing::new(self.name, state, copy.time, link, (MemberId(1), lease_ttl_min), part_bytes)
    }

    pub fn file(&self, first: u64, last: u64) -> EntryFile {
        EntryFile {
            member: MemberId(1),
            before: self.step(first - 1).link,
            entries: (first..=last).map(|index| self.step(index).timed.clone()).collect(),
            revision: self.step(last).point.revision,
            lease_ttl_min: LEASE_TTL_MIN,
            learner_limits: vec![LearnerLimit { upto: u64::MAX, max: 0 }],
            bytes_since_copy: last,
        }
    }

    pub fn start(&self) -> Point {
        self.copies.keys().next().copied().unwrap_or_default()
    }

    pub fn end(&self) -> Point {
        self.copies.keys().copied().chain(self.files.keys().map(|file| file.last)).max().unwrap_or_default()
    }

    /// The last index up to which files hold every entry after `index`.
    pub fn reach(&self, mut index: u64, needs_intact: bool) -> u64 {
        let files = || self.files.iter().filter(|(_, is_intact)| **is_intact || !needs_intact);
        while files().any(|(file, _)| (file.first..=file.last.index).contains(&(index + 1))) {
            index += 1;
        }
        index
    }

    /// The entries that can be replayed from the intact full copies from `first` on.
    pub fn replayable(&self, first: Point) -> BTreeSet<u64> {
        let intact = self.copies.range(first..).filter(|(_, is_intact)| **is_intact);
        intact.flat_map(|(copy, _)| copy.index + 1..=self.reach(copy.index, true)).collect()
    }

    /// Whether a reader can find damage, from the first listed full copy on.
    pub fn is_damaged(&self) -> bool {
        let start = self.start().index;
        self.copies.values().any(|is_intact| !is_intact)
            || self.files.iter().any(|(file, is_intact)| !is_intact && file.last.index > start)
            || self.reach(start, true) < self.end().index
    }
}

pub fn user(index: u64) -> String {
    format!("user{index}")
}

fn request(rng: &mut Rng, index: u64, revision: i64) -> InternalRaftRequest {
    let header = RequestHeader { id: rng.below(1 << 40), username: user(index), auth_revision: 0 };
    let mut request = InternalRaftRequest { header: Some(header), ..Default::default() };
    match if index == 2 { 0 } else { rng.below(10) } {
        0 => request.lease_grant = Some(LeaseGrantRequest { id: 1, ttl: 1 }),
        1 => request.lease_revoke = Some(LeaseRevokeRequest { id: 1 }),
        2 => request.compaction = Some(CompactionRequest { revision, physical: false }),
        _ => {
            let (key, value) =
                (Bytes::from(*rng.pick(&["a", "ab", "b"])), vec![index as u8; rng.index(200)].into());
            request.put = Some(PutRequest { key, value, lease: rng.below(2) as i64, ..Default::default() });
        }
    }
    request
}
