//! Generates the data directory of a stopped etcd, perhaps with a flaw.
use super::{
    super::{
        procedure::{DATA_DIR, FEATURES},
        server::files,
    },
    bolt::File,
    history::{History, JOINED, empty_field, v2},
};
use detcd_core::{
    ClusterId,
    checkpoint::{Checksummer, snap},
    wal::Writer,
};
use detcd_proto::{
    etcdserverpb::Metadata,
    raftpb::{EntryType, HardState},
    walpb,
};
use detcd_runtime_sim::{
    Rng,
    file_system::{Features, MemoryFileSystem},
    founder,
};
use detcd_testkit::origin::try_load;
use std::path::Path;

pub const CLUSTER: ClusterId = ClusterId(7);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    None,
    /// The member has just joined, and knows of no commit.
    NothingCommitted,
    /// The backend is older than the last snapshot, whose image is beside it.
    Stale {
        has_checksums: bool,
        is_intact: bool,
    },
    EmptyBackend,
    TruncatedBackend,
    NoIndex,
    CorruptWal,
    /// The WAL is damaged after its header, and before its last write.
    CorruptRecord,
    LostTail,
    ForeignWal,
    /// The last committed entry cannot be applied.
    UnknownEntry,
    NoFlock,
}

/// The shape of a data directory. The numbers are log indexes.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub flaw: Flaw,
    pub snapshot: u64,
    pub backend: u64,
    pub commit: u64,
    pub last: u64,
    /// The WAL begins after the snapshot.
    pub is_purged: bool,
    pub is_snap_intact: bool,
    pub has_v2_keys: bool,
}

pub struct Source {
    pub shape: Shape,
    pub history: History,
    pub hard_state: HardState,
    pub system: MemoryFileSystem,
}

impl Shape {
    fn draw(rng: &mut Rng) -> Shape {
        use Flaw::{
            CorruptWal, EmptyBackend, ForeignWal, LostTail, NoFlock, NoIndex, NothingCommitted,
            TruncatedBackend,
        };
        let flaw = match rng.below(10) {
            0..3 => Flaw::None,
            3..5 => Flaw::Stale { has_checksums: rng.coin(), is_intact: rng.coin() },
            5..7 => Flaw::UnknownEntry,
            _ => *rng.pick(&[
                NothingCommitted,
                EmptyBackend,
                TruncatedBackend,
                NoIndex,
                CorruptWal,
                Flaw::CorruptRecord,
                LostTail,
                ForeignWal,
                NoFlock,
            ]),
        };
        let mut index = JOINED;
        let [snapshot, backend, commit, last] = [(); 4].map(|()| {
            index += rng.pick(&[0, 1, 5, 9]);
            index
        });
        let shape = Shape {
            flaw,
            snapshot,
            backend,
            commit,
            last,
            is_purged: rng.permille(400),
            is_snap_intact: rng.permille(700),
            has_v2_keys: rng.permille(100),
        };
        match flaw {
            NothingCommitted => {
                Shape { snapshot: 0, backend: 0, commit: 0, last: 1, is_purged: false, ..shape }
            }
            Flaw::Stale { .. } => Shape {
                snapshot: backend + 1,
                backend: snapshot,
                commit: commit + 1,
                last: last + 1,
                ..shape
            },
            Flaw::UnknownEntry => Shape { commit: commit + 1, last: last + 1, ..shape },
            LostTail => Shape { commit: last + 1, ..shape },
            _ => shape,
        }
    }

    /// The index of the newest readable state.
    pub fn base(&self) -> u64 {
        match self.flaw {
            Flaw::Stale { is_intact: true, .. } => self.snapshot,
            Flaw::EmptyBackend | Flaw::NoIndex => 0,
            _ => self.backend,
        }
    }
}

impl Source {
    pub fn draw(rng: &mut Rng) -> Result<Source, String> {
        let mut shape = Shape::draw(rng);
        let mut history = History::draw(shape.last, rng);
        if shape.flaw == Flaw::NoIndex && history.model(shape.backend).revision == 1 {
            shape.flaw = Flaw::None;
        }
        if shape.flaw == Flaw::UnknownEntry {
            let (entry, (kind, data)) = (&mut history.entries[shape.commit as usize - 1], unknown_entry(rng));
            (entry.r#type, entry.data) = (kind.into(), Some(data.into()));
        }
        // A torn write can lose the hard state of the last entries.
        let term = history.term(*rng.pick(&[shape.commit.clamp(1, shape.last), shape.last]));
        // etcd does not fsync a new commit index, so the backend can be ahead of it.
        let lags = shape.flaw == Flaw::None && shape.commit == shape.backend;
        let hard_state = HardState {
            term,
            vote: founder(1).id.0,
            commit: if lags { shape.snapshot } else { shape.commit },
        };
        let system = MemoryFileSystem::new(Features { flock: shape.flaw != Flaw::NoFlock, ..FEATURES });
        let source = Source { shape, history, hard_state, system };
        source.write_wal()?;
        source.write_backend(rng)?;
        if shape.snapshot > 0 {
            source.write_snapshot(rng)?;
        }
        source.system.sync_all();
        Ok(source)
    }

    pub fn write(&self, dir: &str, name: &str, bytes: &[u8]) -> Result<(), String> {
        let (fs, dir) = (files(&self.system), Path::new(DATA_DIR).join("member").join(dir));
        fs.create_dir_all(&dir).and_then(|()| fs.write(&dir.join(name), bytes))
    }

    fn write_wal(&self) -> Result<(), String> {
        let (Shape { flaw, snapshot: index, is_purged, .. }, history) = (self.shape, &self.history);
        let node_id = founder(0).id.0 + u64::from(flaw == Flaw::ForeignWal);
        let mut writer = Writer::create(&Metadata { node_id, cluster_id: CLUSTER.0 }, u64::MAX);
        let (before, after) = history.entries.split_at(index as usize);
        writer.save(if is_purged { &[] } else { before }, None);
        let conf_state = Some(history.clusters[index as usize].conf_state());
        writer.mark_checkpoint(&walpb::Snapshot { index, term: history.term(index), conf_state });
        let mut bytes = writer.take_write().expect("something was written").1.to_vec();
        match flaw {
            Flaw::CorruptWal => bytes[8..40].fill(0xff),
            Flaw::CorruptRecord => bytes.iter_mut().rev().take(16).for_each(|byte| *byte = 0xff),
            _ => {}
        }
        writer.save(after, Some(&self.hard_state));
        let (segment, last_write) = writer.take_write().expect("something was written");
        bytes.extend_from_slice(&last_write);
        self.write("wal", &segment.file_name(), &bytes)
    }

    fn write_backend(&self, rng: &mut Rng) -> Result<(), String> {
        let mut rows = self.history.backend(self.shape.backend, rng);
        if self.shape.flaw == Flaw::NoIndex {
            rows.remove_meta(&["consistent_index"]);
        }
        let mut bytes = File::write(&rows, rng).bytes;
        match self.shape.flaw {
            Flaw::EmptyBackend => bytes.clear(),
            Flaw::TruncatedBackend => bytes.truncate(1 + rng.index(bytes.len() - 1)),
            _ => {}
        }
        self.write("snap", snap::BACKEND_FILE, &bytes)
    }

    fn write_snapshot(&self, rng: &mut Rng) -> Result<(), String> {
        let Shape { flaw, snapshot: index, is_snap_intact, has_v2_keys, .. } = self.shape;
        let mut image = File::write(&self.history.checkpoint(index), rng).bytes;
        let state = try_load(&image)?;
        let mut message = snap::message(&state.view, &state.log_position);
        if has_v2_keys {
            let store = String::from_utf8_lossy(message.data.as_deref().unwrap_or_default());
            message.data = Some(store.replace(r#""Children":{}"#, r#""Children":{"key":{}}"#).into());
        }
        let mut bytes = snap::encode(&message);
        bytes[100] ^= u8::from(!is_snap_intact);
        self.write("snap", &snap::file_name(self.history.term(index), index), &bytes)?;
        let (has_checksums, is_intact) = match flaw {
            Flaw::Stale { has_checksums, is_intact } => (has_checksums, is_intact),
            // A checkpoint from before a rollback to etcd is not newer than the backend, and must be ignored.
            // It is the fallback for an unreadable backend, which gives the same files only if the WAL has the commit index.
            Flaw::None if rng.coin() => (true, rng.coin() && self.hard_state.commit == self.shape.commit),
            _ => return Ok(()),
        };
        let mut checksummer = Checksummer::default();
        checksummer.feed(&image);
        let mut checksums = checksummer.finish().encode().to_vec();
        match rng.below(4) {
            _ if is_intact => {}
            // Only the checksums cover the padding of a meta page.
            0 if has_checksums => image[100] ^= 1,
            1 if has_checksums => image.push(0),
            2 if has_checksums => checksums[0] ^= 1,
            _ => image.truncate(image.len() - 1),
        }
        if has_checksums {
            self.write("snap", &snap::checksums_name(index), &checksums)?;
        }
        self.write("snap", &snap::image_name(index), &image)
    }
}

/// An entry of a newer etcd, or a malformed entry. Skipping it could lose data.
fn unknown_entry(rng: &mut Rng) -> (EntryType, Vec<u8>) {
    let attributes = format!("/0/members/{:x}/attributes", founder(0).id.0);
    let requests = [
        empty_field(*rng.pick(&[12, 999, 1014, 1108, 1205, 1303])),
        empty_field(100),
        vec![0xff],
        v2("PUT", "/0/version", rng.pick::<&str>(&["3", "9.0.0"])),
        v2(
            "PUT",
            rng.pick::<&str>(&["/0/members/1", "/0/members/x/attributes", "/0/members/1/attributes"]),
            "{}",
        ),
        v2("PUT", &attributes, "{"),
        v2("DELETE", &attributes, "{}"),
    ];
    match rng.below(10) {
        0 => (EntryType::EntryConfChange, vec![0xff]),
        1 => (EntryType::EntryConfChangeV2, Vec::new()),
        _ => (EntryType::EntryNormal, rng.pick(&requests).clone()),
    }
}
