//! Responses to reads, for serializable reads of the same range. A write through this proxy removes the
//! responses that it changes. Writes that go past it, and changes of permissions, count when a response has
//! reached its maximum age.
use bytes::Bytes;
use detcd_core::{KeyRange, key::End};
use detcd_proto::{
    Message,
    etcdserverpb::{RangeRequest, RangeResponse},
};
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::{Duration, Instant},
};

use super::caller::Caller;

/// Maximum number of responses, as in etcd.
const ENTRIES_MAX: usize = 2048;
/// Maximum size of all responses with their callers and requests, and of one, in bytes.
const BYTES_MAX: usize = 64 << 20;
const ENTRY_BYTES_MAX: usize = 1 << 20;
const AGE_MAX: Duration = Duration::from_secs(5);
/// Number of writes that are remembered, since an older response can arrive after them.
const WRITES_MAX: usize = 64;
/// A write of longer keys is remembered as one of all keys.
const WRITTEN_BYTES_MAX: usize = 4096;

/// The caller and the encoded request. Callers share no responses, because their permissions differ.
type Key = (Caller, Bytes);

#[derive(Default)]
pub struct Cache {
    entries: HashMap<Key, Entry>,
    /// Entries by their last use.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    /// The size of all entries.
    bytes: usize,
    compacted: i64,
    /// The latest writes with their revisions.
    writes: VecDeque<(KeyRange, i64)>,
    /// The revision of the last write that was forgotten.
    forgotten: i64,
}

struct Entry {
    response: RangeResponse,
    /// `None` if the request names a revision: writes do not change the response.
    range: Option<KeyRange>,
    used: u64,
    added: Instant,
    bytes: usize,
}

#[derive(Debug, PartialEq)]
pub enum Lookup {
    Response(RangeResponse),
    /// The requested revision was compacted.
    Compacted,
    Nothing,
}

/// The key of a request. It ignores `serializable`, so that linearizable responses serve serializable reads too.
fn key(caller: &Caller, request: &RangeRequest) -> Key {
    (caller.clone(), RangeRequest { serializable: true, ..request.clone() }.encode_to_vec().into())
}

impl Cache {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn get(&mut self, caller: &Caller, request: &RangeRequest) -> Lookup {
        if request.revision > 0 && request.revision < self.compacted {
            return Lookup::Compacted;
        }
        let key = key(caller, request);
        let entry = self.entries.get_mut(&key).filter(|entry| entry.added.elapsed() < AGE_MAX);
        let Some(entry) = entry else { return Lookup::Nothing };
        self.by_use.remove(&entry.used);
        self.uses += 1;
        entry.used = self.uses;
        self.by_use.insert(self.uses, key);
        Lookup::Response(entry.response.clone())
    }

    pub fn add(&mut self, caller: &Caller, request: &RangeRequest, response: &RangeResponse) {
        let revision = response.header.map_or(0, |header| header.revision);
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let is_current = request.revision > 0 || self.is_current(&range, revision);
        let key = key(caller, request);
        // Small pairs take more memory than their encoding.
        let kvs = response.encoded_len() + size_of_val(&response.kvs[..]);
        let bytes = key.0.len() + key.1.len() + range.start.len() + end_len(&range) + kvs;
        if !is_current || bytes > ENTRY_BYTES_MAX {
            return;
        }
        self.remove(&key);
        while (self.entries.len() == ENTRIES_MAX || self.bytes + bytes > BYTES_MAX)
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(&oldest);
        }
        self.uses += 1;
        self.bytes += bytes;
        self.by_use.insert(self.uses, key.clone());
        let (response, range) = (response.clone(), (request.revision <= 0).then_some(range));
        self.entries.insert(key, Entry { response, range, used: self.uses, added: Instant::now(), bytes });
    }

    /// Whether no known write has changed the range after this revision.
    fn is_current(&self, range: &KeyRange, revision: i64) -> bool {
        let is_newer = |(written, at): &(KeyRange, i64)| *at > revision && overlap(written, range);
        revision >= self.forgotten && !self.writes.iter().any(is_newer)
    }

    fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.by_use.remove(&entry.used);
            self.bytes -= entry.bytes;
        }
    }

    /// Removes the responses that a write changes. `revision`: that of the write; `None` if its outcome is unknown.
    pub fn written(&mut self, range: KeyRange, revision: Option<i64>) {
        let (by_use, bytes) = (&mut self.by_use, &mut self.bytes);
        self.entries.retain(|_, entry| {
            let is_changed = entry.range.as_ref().is_some_and(|cached| overlap(cached, &range));
            if is_changed {
                by_use.remove(&entry.used);
                *bytes -= entry.bytes;
            }
            !is_changed
        });
        if let Some(revision) = revision {
            let range = match range.start.len() + end_len(&range) {
                0..=WRITTEN_BYTES_MAX => copied(&range),
                _ => KeyRange::all(),
            };
            self.writes.push_back((range, revision));
            if self.writes.len() > WRITES_MAX
                && let Some((_, revision)) = self.writes.pop_front()
            {
                self.forgotten = self.forgotten.max(revision);
            }
        }
    }

    pub fn compacted(&mut self, revision: i64) {
        self.compacted = self.compacted.max(revision);
    }
}

fn end_len(range: &KeyRange) -> usize {
    match &range.end {
        End::Single | End::Open => 0,
        End::Before(end) => end.len(),
    }
}

/// The same range without the buffer of the request that named it.
fn copied(range: &KeyRange) -> KeyRange {
    let end = match &range.end {
        End::Before(end) => End::Before(Bytes::copy_from_slice(end)),
        other => other.clone(),
    };
    KeyRange { start: Bytes::copy_from_slice(&range.start), end }
}

fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    let reaches = |range: &KeyRange, key: &[u8]| match &range.end {
        End::Single => key <= &range.start[..],
        End::Open => true,
        End::Before(end) => key < &end[..],
    };
    reaches(one, &other.start) && reaches(other, &one.start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::{etcdserverpb::ResponseHeader, mvccpb::KeyValue};

    fn request(key: &'static str, end: &'static str, revision: i64) -> RangeRequest {
        let [key, range_end] = [key, end].map(|text| Bytes::from_static(text.as_bytes()));
        RangeRequest { key, range_end, revision, ..RangeRequest::default() }
    }

    fn response(revision: i64) -> RangeResponse {
        let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        RangeResponse { header, ..RangeResponse::default() }
    }

    fn single(key: &'static str) -> KeyRange {
        KeyRange::single(Bytes::from_static(key.as_bytes()))
    }

    #[test]
    fn a_write_removes_the_responses_that_it_changes() {
        let (mut cache, caller) = (Cache::default(), Caller::default());
        let all = [("a", "", 0), ("a", "c", 0), ("b", "\0", 0), ("c", "", 0), ("a", "", 3)];
        let all = all.map(|(key, end, revision)| request(key, end, revision));
        all.iter().for_each(|request| cache.add(&caller, request, &response(5)));
        cache.written(single("b"), Some(6));
        let left = all.each_ref().map(|request| cache.get(&caller, request) != Lookup::Nothing);
        assert_eq!(left, [true, false, false, true, true]);
        cache.compacted(4);
        assert_eq!(cache.get(&caller, &all[4]), Lookup::Compacted);
        assert_eq!((cache.len(), cache.by_use.len()), (3, 3));
    }

    #[test]
    fn a_response_from_before_a_write_is_not_kept() {
        let (mut cache, caller) = (Cache::default(), Caller::default());
        cache.written(single("a"), Some(7));
        cache.add(&caller, &request("a", "", 0), &response(6));
        assert_eq!(cache.len(), 0);
        cache.add(&caller, &request("a", "", 0), &response(7));
        cache.add(&caller, &request("b", "", 0), &response(6));
        assert_eq!(cache.len(), 2);
        for revision in 8..100 {
            cache.written(single("z"), Some(revision));
        }
        cache.add(&caller, &request("c", "", 0), &response(9));
        assert_eq!(cache.len(), 2, "the writes after it are not all known");
    }

    #[test]
    fn the_response_that_was_not_used_for_the_longest_time_makes_room() {
        let (mut cache, caller) = (Cache::default(), Caller::default());
        let numbered =
            |number: usize| RangeRequest { key: number.to_string().into(), ..RangeRequest::default() };
        for number in 0..ENTRIES_MAX {
            cache.add(&caller, &numbered(number), &response(1));
        }
        cache.get(&caller, &numbered(0));
        cache.add(&caller, &numbered(ENTRIES_MAX), &response(1));
        assert_eq!((cache.len(), cache.by_use.len()), (ENTRIES_MAX, ENTRIES_MAX));
        assert!(cache.get(&caller, &numbered(0)) != Lookup::Nothing);
        assert_eq!(cache.get(&caller, &numbered(1)), Lookup::Nothing);
    }

    #[test]
    fn size_and_age_are_limited() {
        let (mut cache, caller) = (Cache::default(), Caller::default());
        let pair = KeyValue { value: vec![0; ENTRY_BYTES_MAX / 2].into(), ..KeyValue::default() };
        let large = RangeResponse { kvs: vec![pair], ..response(1) };
        let numbered =
            |number: usize| RangeRequest { key: number.to_string().into(), ..RangeRequest::default() };
        for number in 0..200 {
            cache.add(&caller, &numbered(number), &large);
        }
        assert_eq!((cache.len(), cache.by_use.len()), (127, 127));
        assert!(cache.get(&caller, &numbered(199)) != Lookup::Nothing);
        let mut metadata = tonic::metadata::MetadataMap::new();
        metadata.insert("token", "t".repeat(ENTRY_BYTES_MAX).parse().unwrap());
        let talkative = Caller::of(&metadata);
        cache.add(&talkative, &numbered(0), &response(1));
        assert_eq!(cache.get(&talkative, &numbered(0)), Lookup::Nothing, "tokens count");
        cache.entries.values_mut().for_each(|entry| entry.added -= AGE_MAX);
        assert_eq!(cache.get(&caller, &numbered(199)), Lookup::Nothing);
        cache.written(KeyRange::all(), None);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
        cache.written(KeyRange::single(vec![0; WRITTEN_BYTES_MAX + 1].into()), Some(9));
        assert_eq!(cache.writes.back(), Some(&(KeyRange::all(), 9)));
    }
}
