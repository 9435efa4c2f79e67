//! Makes the data directories with which a restored or imported cluster begins.
//!
//! Backend files, logs and snapshots come from the functions that `etcdutl` calls, in the same order, so a run starts
//! with the same bytes that users start with.
mod etcd;
mod past;
pub mod plan;

pub use etcd::StoppedEtcd;

use self::past::{DISKS, PastLog};
use crate::origin::plan::{Origin, Past};
use detcd_core::{
    ClusterId, Config, KeyRange, Member, MemberId, SeededBugs, View,
    checkpoint::{
        Image, LoadedState, Loader, LogPosition, MemberFiles, import_etcd_member, new_cluster, snap,
    },
    state::bootstrap_entries,
    wal::{Reader, ReplayedWal, Writer},
};
use detcd_jepsen_like::history::{KeyValue, Outcome, Request, messages};
use detcd_proto::{
    etcdserverpb::Metadata,
    raftpb::{ConfState, Entry, HardState, Snapshot},
    walpb,
};
use detcd_runtime_sim::{Concern, Rng, Slot, World};

/// The initial data of a cluster.
pub struct InitialData {
    /// Names and contents of the files of each founder.
    disks: Vec<Vec<(String, Vec<u8>)>>,
    /// Committed entries, from index 1.
    pub entries: Vec<Entry>,
    /// The state after `entries`, if these do not determine it.
    pub view: Option<View>,
    /// The state that every member has at least reached.
    pub initial: InitialStore,
    /// Earlier requests that some members have not applied, with their outcomes.
    pub pending: Vec<(Request, Outcome)>,
}

/// The store before the first operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialStore {
    pub revision: i64,
    /// Everything below was compacted; 0 if nothing was.
    pub compacted: i64,
    pub pairs: Vec<KeyValue>,
}

impl Default for InitialStore {
    fn default() -> InitialStore {
        InitialStore { revision: 1, compacted: 0, pairs: Vec::new() }
    }
}

impl InitialData {
    /// The disks of `founders` and the state on them; None for a new cluster.
    pub fn of(origin: Origin, founders: &[Member], config: &Config) -> Option<InitialData> {
        match origin {
            Origin::New => None,
            Origin::Restored { past, skip } => Some(restored(past, skip, founders, config)),
            Origin::Imported { past } => Some(imported(past, founders, config)),
        }
    }

    /// The backend file of a restored snapshot. Its content is not in the log.
    pub fn backend(&self) -> Option<&[u8]> {
        let files = self.disks.first().filter(|_| self.view.is_some())?;
        let (_, file) = files.iter().find(|(path, _)| path.ends_with(snap::BACKEND_FILE))?;
        Some(file)
    }

    /// Writes durable files to the founders' disks.
    pub fn write(&self, world: &mut World) {
        for (slot, files) in self.disks.iter().enumerate() {
            write(world, slot, files);
        }
    }
}

fn write(world: &mut World, slot: Slot, files: &[(String, Vec<u8>)]) {
    let disk = world.disk_mut(slot);
    for (name, bytes) in files {
        let file = disk.open(name);
        disk.append(file, bytes.clone().into());
        disk.appended(file);
        disk.sync(file);
    }
    for folder in [snap::SNAP_DIR, "member/wal", "member", ""] {
        disk.sync_dir(folder);
    }
}

pub fn directory(founding: MemberFiles) -> Vec<(String, Vec<u8>)> {
    let MemberFiles { view, log_position, segment: (segment, log), snap: (name, snap_file), .. } = founding;
    vec![
        (format!("{}/{}", snap::SNAP_DIR, snap::BACKEND_FILE), image(view, &log_position)),
        (format!("{}/{name}", snap::SNAP_DIR), snap_file),
        (format!("member/wal/{}", segment.file_name()), log.to_vec()),
    ]
}

pub fn image(view: View, log_position: &LogPosition) -> Vec<u8> {
    let (mut image, mut bytes) = (Image::new(view, log_position), Vec::new());
    while image.write_next(1 << 20, &mut bytes) {}
    bytes
}

/// Reads a backend file or a checkpoint.
pub fn try_load(file: &[u8]) -> Result<LoadedState, String> {
    let mut loader = Loader::new(file.len() as u64, SeededBugs::NONE);
    while let Some((offset, len)) = loader.next_read() {
        let rest = file.get(offset as usize..).unwrap_or_default();
        loader.feed(&rest[..len.min(rest.len())]).map_err(|damage| damage.to_string())?;
    }
    loader.finish().map_err(|damage| damage.to_string())
}

fn load(file: &[u8]) -> LoadedState {
    try_load(file).expect("a file of our own")
}

fn conf_state(members: &[Member]) -> ConfState {
    let mut voters: Vec<u64> = members.iter().map(|member| member.id.0).collect();
    voters.sort_unstable();
    ConfState { voters, ..ConfState::default() }
}

pub fn initial(view: &View) -> InitialStore {
    let pairs = view.keyspace.range(&KeyRange::all(), 0).map(|record| messages::key_value(record.to_kv()));
    InitialStore {
        revision: view.keyspace.revision(),
        compacted: view.keyspace.compact_revision(),
        pairs: pairs.collect(),
    }
}

fn restored(past: Past, skip: Option<i64>, founders: &[Member], config: &Config) -> InitialData {
    let others: Vec<Member> = (0..past.members)
        .map(|number| {
            let peer_urls = vec![format!("http://old{number}:2380")];
            Member {
                id: MemberId::for_initial_member(&peer_urls, "old"),
                name: format!("old{number}"),
                peer_urls,
                client_urls: vec![format!("http://old{number}:2379")],
                is_learner: false,
            }
        })
        .collect();
    let past_log = past.draw_log(&others, config);
    let view = past_log.state_at(past_log.last_index(), config).view();
    let (index, conf_state) = (past_log.last_index(), conf_state(&others));
    let snapshot = image(view.clone(), &LogPosition { index, term: past_log.term_at(index), conf_state });

    let members: Vec<Member> =
        founders.iter().map(|member| Member { client_urls: Vec::new(), ..member.clone() }).collect();
    let founding = |me: &Member| {
        new_cluster(load(&snapshot), members.clone(), me.id, skip).expect("there are revisions left to skip")
    };
    // The tool changes only these parts.
    let founded = founding(&founders[0]).view;
    let View { members: named, removed, keyspace, .. } = founded;
    let mut initial = initial(&view);
    if let Some(skip) = skip {
        initial.revision += skip;
        initial.compacted = initial.revision;
    }
    InitialData {
        disks: founders.iter().map(|me| directory(founding(me))).collect(),
        entries: bootstrap_entries(&members),
        view: Some(View { members: named, removed, keyspace, ..view }),
        initial,
        pending: Vec::new(),
    }
}

/// Imports the directories of members that stopped at different positions of the log.
fn imported(past: Past, founders: &[Member], config: &Config) -> InitialData {
    let past_log = past.draw_log(founders, config);
    let rng = &mut Rng::split(past.seed, Concern::Workload, DISKS);
    let last = past_log.last_index();
    // By this index every founder has published itself.
    let first = founders.len() as u64 * 2 + 1;
    let committed = last - rng.below(4).min(last - first);
    let full = rng.subset(founders.len(), founders.len() / 2 + 1);
    let leader = founders[full[0]].id;
    let (mut disks, mut least) = (Vec::new(), committed);
    for (slot, me) in founders.iter().enumerate() {
        let is_full = full.contains(&slot);
        let end = if is_full { rng.between(committed, last) } else { rng.between(first, last) };
        let commit = rng.between(first, committed.min(end));
        let backend_index = rng.between(first, commit);
        let snap_index = if rng.coin() { rng.between(first, backend_index) } else { 0 };
        // A majority has voted in the last term, so it cannot have a second leader.
        let (term, vote) =
            if is_full { (past_log.term_at(last), leader.0) } else { (past_log.term_at(end), 0) };
        let stopped = StoppedMember {
            backend_index,
            snap_index,
            end,
            hard_state: HardState { term, vote, commit },
            is_cut: rng.coin(),
        };
        disks.push(directory(stopped.import(me, founders, &past_log, config)));
        least = least.min(commit);
    }
    let pending = past_log.asked.iter().filter(|(index, ..)| *index > least);
    let pending = pending.map(|(index, request, outcome)| {
        // The end of the log may or may not be committed later.
        let unknown = || Outcome::Unknown("asked for before the run".into());
        (request.clone(), if *index > committed { unknown() } else { outcome.clone() })
    });
    InitialData {
        disks,
        initial: initial(&past_log.state_at(least, config).view()),
        pending: pending.collect(),
        entries: past_log.entries[..committed as usize].to_vec(),
        view: None,
    }
}

/// The data directory of a stopped etcd.
struct StoppedMember {
    /// The index of the backend file.
    backend_index: u64,
    /// The index of the last snapshot file; 0 for none.
    snap_index: u64,
    /// The last index of the log.
    end: u64,
    hard_state: HardState,
    /// The log begins after the snapshot file's index.
    is_cut: bool,
}

impl StoppedMember {
    fn import(self, me: &Member, founders: &[Member], past_log: &PastLog, config: &Config) -> MemberFiles {
        let log_position =
            |index| LogPosition { index, term: past_log.term_at(index), conf_state: conf_state(founders) };
        let view = |index| past_log.state_at(index, config).view();
        let backend = image(view(self.backend_index), &log_position(self.backend_index));
        let snapshot: Option<Snapshot> = (self.snap_index > 0).then(|| {
            let file = snap::encode(&snap::message(&view(self.snap_index), &log_position(self.snap_index)));
            snap::decode(&file).expect("a file of our own")
        });
        import_etcd_member(load(&backend), &self.log(me, founders, past_log), snapshot.as_ref())
            .expect("a directory without a flaw")
    }

    fn log(&self, me: &Member, founders: &[Member], past_log: &PastLog) -> ReplayedWal {
        let cluster = ClusterId::from_members(founders.iter().map(|member| member.id));
        let metadata = Metadata { node_id: me.id.0, cluster_id: cluster.0 };
        let mut writer = Writer::create(&metadata, u64::MAX);
        let mark = walpb::Snapshot {
            index: self.snap_index,
            term: past_log.term_at(self.snap_index),
            conf_state: Some(conf_state(founders)),
        };
        let from = if self.is_cut && self.snap_index > 0 { self.snap_index } else { 0 };
        if from > 0 {
            writer.mark_checkpoint(&mark);
        }
        writer.save(&past_log.entries[from as usize..self.end as usize], Some(&self.hard_state));
        if from == 0 && self.snap_index > 0 {
            writer.mark_checkpoint(&mark);
        }
        let (segment, bytes) = writer.take_write().expect("something was written");
        let mut reader = Reader::new(SeededBugs::NONE);
        reader.read_segment(segment, &bytes, true).expect("a segment of our own");
        reader.finish().expect("a log of our own")
    }
}

/// The data directory of a single-member cluster that is restored from this state.
pub fn restored_alone(view: View, position: &LogPosition, me: Member) -> Vec<(String, Vec<u8>)> {
    let (snapshot, id) = (load(&image(view, position)), me.id);
    directory(new_cluster(snapshot, vec![me], id, None).expect("no revisions are skipped"))
}
