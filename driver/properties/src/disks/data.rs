//! Numbered puts, and the images and data directories that hold them.
use bytes::Bytes;
use detcd_core::{
    View,
    checkpoint::{Checksummer, Checksums, Image, LogPosition, MemberFiles, new_cluster, snap},
    state::State,
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, PutRequest},
    raftpb::Entry,
};
use detcd_runtime_sim::founder;
use detcd_testkit::{origin::try_load, property::Stage, wal::FOLDER};
use std::collections::BTreeMap;

pub const BACKEND: &str = "member/snap/db";

pub type Files = BTreeMap<String, Vec<u8>>;

/// Acknowledged puts by revision.
#[derive(Clone, Default)]
pub struct Writes(pub BTreeMap<i64, PutRequest>);

impl Writes {
    /// The first puts of a new cluster.
    pub fn generate(count: usize, value_bytes: usize) -> Writes {
        Writes((2..).zip((0..count).map(|number| put(number, value_bytes))).collect())
    }

    pub fn check(&self, view: &View) -> Result<(), String> {
        for (&revision, put) in &self.0 {
            let record = (revision <= view.keyspace.revision())
                .then(|| view.keyspace.get(&put.key, revision))
                .flatten();
            ensure!(
                record.is_some_and(|record| record.value() == put.value),
                "the acknowledged put of revision {revision} is lost"
            );
        }
        Ok(())
    }

    /// The first member of a cluster that was restored with these puts.
    pub fn restore(&self, members: usize) -> MemberFiles {
        let mut state = State::new(&Stage::config(0, members));
        for (put, index) in self.0.values().zip(1..) {
            state.apply(&Entry { term: 1, index, ..entry(put) }, &mut Vec::new());
        }
        let loaded = try_load(&image(&state.view(), &LogPosition::default())).expect("a new image loads");
        new_cluster(loaded, (0..members).map(founder).collect(), founder(0).id, None)
            .expect("no revision is skipped")
    }
}

/// A data directory, and the puts that it must hold.
#[derive(Clone, Default)]
pub struct Directory {
    pub files: Files,
    pub writes: Writes,
}

impl Directory {
    /// As `etcdutl snapshot restore` leaves it.
    pub fn restored(members: usize) -> Directory {
        Directory::restored_with(Writes::generate(3, 100), members)
    }

    pub fn restored_with(writes: Writes, members: usize) -> Directory {
        let MemberFiles { view, log_position, segment, snap: (name, snap) } = writes.restore(members);
        let files = Files::from([
            (BACKEND.to_owned(), image(&view, &log_position).to_vec()),
            (format!("{}/{name}", snap::SNAP_DIR), snap),
            (format!("{FOLDER}/{}", segment.0), segment.1.to_vec()),
        ]);
        Directory { files, writes }
    }

    /// The paths with this suffix, oldest first.
    pub fn paths(&self, suffix: &str) -> Vec<String> {
        self.files.keys().filter(|path| path.ends_with(suffix)).cloned().collect()
    }
}

pub fn put(number: usize, value_bytes: usize) -> PutRequest {
    let value = format!("{number:4}").repeat(value_bytes / 4);
    PutRequest { key: format!("k{}", number % 5).into(), value: value.into(), ..Default::default() }
}

pub fn entry(put: &PutRequest) -> Entry {
    let request = InternalRaftRequest { put: Some(put.clone()), ..Default::default() };
    Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() }
}

pub fn image_path(index: u64) -> String {
    format!("{}/{}", snap::SNAP_DIR, snap::image_name(index))
}

pub fn with_checksums(path: &str, image: Vec<u8>) -> [(String, Vec<u8>); 2] {
    let sums = checksums(&image).encode();
    [(path.to_owned(), image), (format!("{path}.sums"), sums)]
}

pub fn image(view: &View, position: &LogPosition) -> Bytes {
    let (mut image, mut bytes, mut chunk) = (Image::new(view.clone(), position), Vec::new(), Vec::new());
    while image.write_next(1 << 16, &mut chunk) {
        bytes.append(&mut chunk);
    }
    bytes.into()
}

pub fn checksums(bytes: &[u8]) -> Checksums {
    let mut checksummer = Checksummer::default();
    checksummer.feed(bytes);
    checksummer.finish()
}
