//! A valid archive of a cluster that never idles: a full copy a day, and one entry in each entry file.
use bytes::Bytes;
use detcd_archive::{ChainId, ChainName, EntryFile, FileName, Link, Packing, Point, Timed};
use detcd_core::{
    ClusterId, MemberId,
    checkpoint::{LoadedState, Replay},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{CompactionRequest, InternalRaftRequest, Metadata, PutRequest},
    raftpb::Entry,
};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// One file for each interval of 5 s plus its upload.
pub const FILES_PER_DAY: u64 = 17_234;
/// Kubernetes compacts every five minutes.
const ENTRIES_PER_COMPACTION: u64 = 60;
const KEYS: u64 = 100;
const PART_BYTES: usize = 8 << 20;
/// The size that listings report for an entry file.
const TYPICAL_FILE_BYTES: usize = 120;

pub enum Content {
    Stored(Bytes),
    /// The file of the entry with this index. Most files are never read, so they are encoded on demand.
    Entry(u64),
}

impl Content {
    pub fn size(&self) -> usize {
        if let Content::Stored(bytes) = self { bytes.len() } else { TYPICAL_FILE_BYTES }
    }
}

pub struct History {
    chain: ChainName,
    /// Sorted by name.
    pub objects: Vec<(String, Content)>,
}

fn revision(index: u64) -> i64 {
    (1 + index - index / ENTRIES_PER_COMPACTION) as i64
}

fn entry(index: u64) -> Entry {
    let mut request = InternalRaftRequest::default();
    if index.is_multiple_of(ENTRIES_PER_COMPACTION) {
        request.compaction = Some(CompactionRequest { revision: revision(index), physical: false });
    } else {
        let (key, value) = (format!("/app/{}", index % KEYS).into(), index.to_string().into());
        request.put = Some(PutRequest { key, value, ..PutRequest::default() });
    }
    Entry { index, term: 2, data: Some(request.encode_to_vec().into()), ..Entry::default() }
}

fn link(index: u64) -> Link {
    Link::default().after([entry(index)].iter())
}

impl History {
    pub fn generate(days: u64, end_ms: u64) -> Result<History, String> {
        let chain =
            ChainName { cluster: ClusterId(1), id: ChainId { time: end_ms - days * DAY_MS, salt: 1 } };
        let mut history = History { chain, objects: Vec::new() };
        let mut replay = Replay::new(LoadedState::empty(&Metadata::default()));
        for index in 1..=days * FILES_PER_DAY {
            replay.apply(&entry(index), &mut Vec::new())?;
            if index % FILES_PER_DAY == 1 {
                let (state, time) = ((replay.view(), replay.log_position()), history.point(index).time);
                let copy = Packing::new(chain, state, time, link(index), (MemberId(1), 0), PART_BYTES);
                history.objects.extend(copy.map(|(name, bytes)| (name, Content::Stored(bytes))));
            }
            let next = FileName { first: index + 1, last: history.point(index + 1) };
            history.objects.push((chain.file(next), Content::Entry(next.first)));
        }
        history.objects.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(history)
    }

    pub fn point(&self, index: u64) -> Point {
        Point {
            index,
            revision: revision(index),
            time: self.chain.id.time + (index - 1) * DAY_MS / FILES_PER_DAY,
        }
    }

    pub fn get(&self, name: &str) -> Option<Bytes> {
        let at = self.objects.binary_search_by(|(known, _)| known.as_str().cmp(name)).ok()?;
        let index = match &self.objects[at].1 {
            Content::Stored(bytes) => return Some(bytes.clone()),
            Content::Entry(index) => *index,
        };
        let file = EntryFile {
            member: MemberId(1),
            before: link(index - 1),
            entries: vec![Timed { entry: entry(index), time: self.point(index).time, is_late: false }],
            revision: revision(index),
            lease_ttl_min: 0,
            learner_limits: Vec::new(),
            bytes_since_copy: 0,
        };
        Some(file.encode(self.chain))
    }
}
