//! A file of committed entries: one protobuf message, packed with gzip.
use crate::{ChainName, Error, FORMAT, FileName, Link, Point, Store, gzip};
use bytes::Bytes;
use detcd_core::{MemberId, wal::LearnerLimit};
use detcd_proto::raftpb::Entry;
use prost::Message;

/// An entry, and when it reached the member that uploaded it.
#[derive(Clone, Debug, PartialEq)]
pub struct Timed {
    pub entry: Entry,
    pub time: u64,
    /// The member read the entry from its disk at `time`, when it started. The entry was written some time before.
    pub is_late: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct EntryFile {
    pub member: MemberId,
    /// The link at the entry before the first.
    pub before: Link,
    /// At least one, without gaps. Times never fall.
    pub entries: Vec<Timed>,
    /// The member's revision after the last entry.
    pub revision: i64,
    /// The member's settings on which the effect of an entry depends.
    pub lease_ttl_min: i64,
    pub learner_limits: Vec<LearnerLimit>,
    /// The bytes of entries since the last full copy, with this file.
    pub bytes_since_copy: u64,
}

#[derive(Message)]
struct Stored {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(uint64, tag = "2")]
    cluster: u64,
    #[prost(uint64, tag = "3")]
    member: u64,
    #[prost(bytes = "vec", tag = "4")]
    before: Vec<u8>,
    #[prost(int64, tag = "5")]
    revision: i64,
    #[prost(int64, tag = "6")]
    lease_ttl_min: i64,
    #[prost(message, repeated, tag = "7")]
    learner_limits: Vec<LearnerLimit>,
    #[prost(uint64, tag = "8")]
    bytes_since_copy: u64,
    #[prost(message, repeated, tag = "9")]
    batches: Vec<Batch>,
}

/// Entries with the same time.
#[derive(Message)]
struct Batch {
    #[prost(uint64, tag = "1")]
    time: u64,
    #[prost(bool, tag = "2")]
    is_late: bool,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<Entry>,
}

impl EntryFile {
    /// Panics without entries.
    pub fn name(&self) -> FileName {
        let (first, last) = (&self.entries[0], &self.entries[self.entries.len() - 1]);
        let last = Point { index: last.entry.index, revision: self.revision, time: last.time };
        FileName { last, first: first.entry.index }
    }

    /// The link at this index, which is that of an entry here or of the one before the first.
    pub fn link_at(&self, index: u64) -> Link {
        let count = self.entries.partition_point(|timed| timed.entry.index <= index);
        self.before.after(self.entries[..count].iter().map(|timed| &timed.entry))
    }

    pub fn encode(self, chain: ChainName) -> Bytes {
        let mut batches: Vec<Batch> = Vec::new();
        for Timed { entry, time, is_late } in self.entries {
            match batches.last_mut().filter(|batch| (batch.time, batch.is_late) == (time, is_late)) {
                Some(batch) => batch.entries.push(entry),
                None => batches.push(Batch { time, is_late, entries: vec![entry] }),
            }
        }
        let stored = Stored {
            format: FORMAT,
            cluster: chain.cluster.0,
            member: self.member.0,
            before: self.before.bytes().to_vec(),
            revision: self.revision,
            lease_ttl_min: self.lease_ttl_min,
            learner_limits: self.learner_limits,
            bytes_since_copy: self.bytes_since_copy,
            batches,
        };
        gzip::pack(&stored.encode_to_vec())
    }

    pub(crate) async fn get(store: &dyn Store, chain: ChainName, file: FileName) -> Result<EntryFile, Error> {
        let name = chain.file(file);
        EntryFile::decode(chain, file, &store.get(&name).await.map_err(|error| Error::of_get(&name, error))?)
    }

    /// Fails if the content is not what the name says.
    pub fn decode(chain: ChainName, name: FileName, packed: &[u8]) -> Result<EntryFile, Error> {
        let damaged = |why: &str| Error::damaged(&chain.file(name), why);
        let bytes = gzip::unpack(packed).map_err(|why| damaged(&why))?;
        let stored = Stored::decode(Bytes::from(bytes)).map_err(|why| damaged(&why.to_string()))?;
        if stored.format > FORMAT {
            return Err(Error::of_format(&chain.file(name), stored.format));
        }
        let timed = |Batch { time, is_late, entries }| {
            entries.into_iter().map(move |entry| Timed { entry, time, is_late })
        };
        let file = EntryFile {
            member: MemberId(stored.member),
            before: Link::from_bytes(&stored.before).ok_or_else(|| damaged("its link is none"))?,
            entries: stored.batches.into_iter().flat_map(timed).collect(),
            revision: stored.revision,
            lease_ttl_min: stored.lease_ttl_min,
            learner_limits: stored.learner_limits,
            bytes_since_copy: stored.bytes_since_copy,
        };
        let indexes = file.entries.iter().map(|timed| timed.entry.index);
        if stored.cluster != chain.cluster.0
            || !indexes.eq(name.first..=name.last.index)
            || file.name() != name
        {
            return Err(damaged("it does not hold what its name says"));
        }
        Ok(file)
    }
}
