//! Replays a chain from a full copy on, entry by entry.
//!
//! Files of two uploaders can overlap. Each file must link to the entries before it, so two histories are never mixed.
use crate::{Chain, EntryFile, Error, FileName, Link, Manifest, Point, Scratch, Store, Timed, scratch};
use bytes::Bytes;
use detcd_core::{SeededBugs, checkpoint::Replay, seeded, store::Change};
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest, raftpb::Entry};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use std::{collections::VecDeque, mem};

// Not in `Limits`: a scenario exceeds the real value.
/// Files that are fetched at the same time. A day has 17,280 of them.
const FILES_AHEAD: usize = 16;

pub struct Walk<'a> {
    chain: &'a Chain,
    pub manifest: Manifest,
    pub replay: Replay,
    pub scratch: &'a mut dyn Scratch,
    /// The time of the last entry, or of the full copy.
    time: u64,
    /// The link before `trail`, which has the last entry with data and those behind it. Few entries need a digest.
    link: Link,
    trail: Vec<Entry>,
    /// The object that the last entries came from, and its revision after them.
    source: (String, i64),
    entries: VecDeque<Timed>,
    /// The files that have not been taken from `fetched`.
    unread: &'a [FileName],
    fetched: BoxStream<'a, Result<Bytes, Error>>,
    /// Files that were passed over as missing or damaged.
    pub skipped: Vec<Error>,
    /// The highest shortest lease of any object so far.
    pub lease_ttl_min: i64,
    bugs: SeededBugs,
}

impl<'a> Walk<'a> {
    /// Loads a full copy. The chain's files must be listed from its index on.
    pub async fn begin(
        store: &'a dyn Store,
        chain: &'a Chain,
        copy: Point,
        scratch: &'a mut dyn Scratch,
        bugs: SeededBugs,
    ) -> Result<Walk<'a>, Error> {
        let manifest = Manifest::get(store, chain.name, copy).await?;
        let replay = Replay::new(manifest.load(store, chain.name, scratch).await?);
        let unread = chain.files_behind(copy.index);
        let get = move |at: usize| async move {
            let name = chain.name.file(unread[at]);
            store.get(&name).await.map_err(|error| Error::of_get(&name, error))
        };
        Ok(Walk {
            chain,
            replay,
            scratch,
            time: copy.time,
            link: manifest.link(),
            trail: Vec::new(),
            source: (chain.name.manifest(copy), copy.revision),
            entries: VecDeque::new(),
            unread,
            fetched: stream::iter(0..unread.len()).map(get).buffered(FILES_AHEAD).boxed(),
            skipped: Vec::new(),
            lease_ttl_min: manifest.lease_ttl_min,
            manifest,
            bugs,
        })
    }

    pub fn point(&self) -> Point {
        Point { index: self.replay.log_position().index, revision: self.replay.revision(), time: self.time }
    }

    pub fn link(&self) -> Link {
        self.link.after(self.trail.iter())
    }

    fn broken(&self, why: String) -> Error {
        Error::Broken { why, last: Some(self.point()) }
    }

    /// The time of the next entry and whether it is late; None at the end of the chain.
    pub async fn peek(&mut self) -> Result<Option<(u64, bool)>, Error> {
        while self.entries.is_empty() {
            if !self.read_file().await? {
                return Ok(None);
            }
        }
        Ok(self.entries.front().map(|timed| (timed.time, timed.is_late)))
    }

    /// Applies the entry that [`Walk::peek`] has found, and replaces `changes` with its changes.
    pub fn apply(&mut self, changes: &mut Vec<Change>) -> Result<Timed, Error> {
        changes.clear();
        let timed = self.entries.pop_front().expect("an entry was found");
        let emptied =
            seeded!(None, self.bugs, ArchiveRestoresNoLeases = self.seeded_without_grant(&timed.entry));
        self.replay
            .apply(emptied.as_ref().unwrap_or(&timed.entry), changes)
            .map_err(|why| self.broken(why))?;
        scratch::spill_if_due(&mut self.replay, self.scratch)?;
        self.time = self.time.max(timed.time);
        if Link::begins_at(&timed.entry) {
            self.trail.clear();
        }
        self.trail.push(timed.entry.clone());
        assert!(!self.trail.get(1).is_some_and(Link::begins_at), "the trail does not grow with the chain");
        Ok(timed)
    }

    /// With `SeededBug::ArchiveRestoresNoLeases`, the empty entry that stands for a grant.
    fn seeded_without_grant(&self, entry: &Entry) -> Option<Entry> {
        let data = entry.data.clone()?;
        InternalRaftRequest::decode(data).ok()?.lease_grant.map(|_| Entry { data: None, ..entry.clone() })
    }

    /// The text for a file whose uploader had another revision after it than the replay has; None within a file.
    pub fn wrong_revision(&self) -> Option<String> {
        let ((name, theirs), ours) = (&self.source, self.replay.revision());
        (self.entries.is_empty() && *theirs != ours).then(|| {
            format!("the member that wrote {name} had revision {theirs}, and the entries give {ours}")
        })
    }

    /// False at the end of the chain.
    async fn read_file(&mut self) -> Result<bool, Error> {
        let index = self.point().index;
        let continues = |file: &FileName| file.first <= index + 1 && file.last.index > index;
        let skipped_before = self.skipped.len();
        while self.unread.iter().any(continues)
            || self.unread.first().is_some_and(|file| file.last.index == index)
        {
            let (Some((&name, rest)), Some(packed)) = (self.unread.split_first(), self.fetched.next().await)
            else {
                // Not simulated: no next file; `unread` is not empty here, and `fetched` has an item per file.
                break;
            };
            self.unread = rest;
            match packed.and_then(|packed| EntryFile::decode(self.chain.name, name, &packed)) {
                // A later file fills the hole before this one, and has its entries too.
                Ok(_) if name.first > index + 1 => {}
                Ok(file) => {
                    self.take(file, index)?;
                    if !self.entries.is_empty() {
                        return Ok(true);
                    }
                }
                Err(error @ Error::Broken { .. }) => self.skipped.push(error),
                Err(error) => return Err(error),
            }
        }
        if self.chain.end().index == index {
            return Ok(false);
        }
        let why = match self.skipped.split_off(skipped_before).pop() {
            Some(error) => error.to_string(),
            None => {
                let copies = self.chain.copies.iter().map(|copy| copy.index + 1);
                let firsts = self.unread.iter().map(|file| file.first).chain(copies);
                let next = firsts.filter(|first| *first > index + 1).min().unwrap_or(index + 2);
                format!("entries {} to {} are missing in chain {}", index + 1, next - 1, self.chain.name.id)
            }
        };
        Err(self.broken(why))
    }

    fn take(&mut self, mut file: EntryFile, index: u64) -> Result<(), Error> {
        let name = self.chain.name.file(file.name());
        if file.link_at(index).contradicts(self.link()) {
            let why = format!("{} and {name} are of different histories at entry {index}", self.source.0);
            return Err(self.broken(why));
        }
        self.entries = mem::take(&mut file.entries).into();
        self.entries.retain(|timed| timed.entry.index > index);
        if !self.entries.is_empty() {
            self.replay.configure(file.lease_ttl_min, file.learner_limits);
            self.lease_ttl_min = self.lease_ttl_min.max(file.lease_ttl_min);
            self.source = (name, file.revision);
        }
        Ok(())
    }
}
