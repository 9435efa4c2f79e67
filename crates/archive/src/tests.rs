//! Archives that are damaged, forked or wrong. The simulator covers those that members write.
mod scale;

use crate::{
    ChainId, ChainName, EntryFile, Error, Link, Memory, Packing, Timed, chains,
    restore::{Notice, Request, Restored, Target, restore},
    retention::{Policy, expired_of_owner},
    verify::verify,
};
use detcd_core::{
    ClusterId, MemberId, SeededBugs,
    checkpoint::{LoadedState, Replay},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, Metadata, PutRequest},
    raftpb::Entry,
};
use futures_util::FutureExt as _;

fn done<T>(future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    std::iter::repeat_with(|| future.as_mut().now_or_never()).flatten().next().unwrap()
}

/// A member that uploads. Entry N has the time 1000 N.
#[derive(Clone)]
struct Uploader {
    store: Memory,
    chain: ChainName,
    replay: Replay,
    link: Link,
    lease_ttl_min: i64,
}

impl Uploader {
    /// Begins a chain with a full copy after one put.
    fn new(store: &Memory, salt: u32) -> Uploader {
        let chain = ChainName { cluster: ClusterId(1), id: ChainId { time: 0, salt } };
        let replay = Replay::new(LoadedState::empty(&Metadata::default()));
        let mut uploader =
            Uploader { store: store.clone(), chain, replay, link: Link::default(), lease_ttl_min: 0 };
        uploader.apply(put("first"));
        uploader.copy();
        uploader
    }

    fn apply(&mut self, request: InternalRaftRequest) -> Timed {
        let index = self.replay.log_position().index + 1;
        let entry = Entry { index, term: 2, data: Some(request.encode_to_vec().into()), ..Entry::default() };
        self.replay.configure(self.lease_ttl_min, Vec::new());
        self.replay.apply(&entry, &mut Vec::new()).unwrap();
        self.link = self.link.after([&entry].into_iter());
        Timed { entry, time: 1000 * index, is_late: false }
    }

    fn upload(&mut self, requests: Vec<InternalRaftRequest>) -> String {
        let before = self.link;
        let entries = requests.into_iter().map(|request| self.apply(request)).collect();
        let file = EntryFile {
            member: MemberId(1),
            before,
            entries,
            revision: self.replay.revision(),
            lease_ttl_min: self.lease_ttl_min,
            learner_limits: Vec::new(),
            bytes_since_copy: 0,
        };
        let name = self.chain.file(file.name());
        self.store.objects().insert(name.clone(), file.encode(self.chain));
        name
    }

    /// Uploads a put of each key in one file, and returns its name.
    fn file(&mut self, keys: &str) -> String {
        self.upload(keys.split(' ').map(put).collect())
    }

    /// Uploads a full copy, and returns the names of its objects.
    fn copy(&self) -> Vec<String> {
        let position = self.replay.log_position();
        let (state, by) = ((self.replay.view(), position), (MemberId(1), self.lease_ttl_min));
        let objects: Vec<_> =
            Packing::new(self.chain, state, 1000 * position.index, self.link, by, 8192).collect();
        self.store.objects().extend(objects.clone());
        objects.into_iter().map(|(name, _)| name).collect()
    }
}

fn put(key: &str) -> InternalRaftRequest {
    let put = PutRequest { key: key.to_owned().into(), ..PutRequest::default() };
    InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() }
}

fn grant(id: i64, ttl: i64) -> InternalRaftRequest {
    InternalRaftRequest { lease_grant: Some(LeaseGrantRequest { id, ttl }), ..InternalRaftRequest::default() }
}

fn restored(store: &Memory, target: Target) -> Result<Restored, Error> {
    done(restore(store, Request { target, ..Request::default() }, &mut Vec::new()))
}

fn index(store: &Memory, target: Target) -> Result<u64, Error> {
    restored(store, target).map(|state| state.point.index)
}

fn problems(store: &Memory) -> Vec<String> {
    let mut chain = done(chains(store, None)).unwrap().remove(0);
    done(chain.list_files(store, 0, None)).unwrap();
    done(verify(store, &chain, &mut Vec::new())).unwrap().problems
}

/// The text and the last good entry of a broken archive.
fn broken(result: Result<u64, Error>) -> (String, u64) {
    let Err(Error::Broken { why, last: Some(last) }) = result else { panic!("{result:?}") };
    (why, last.index)
}

#[test]
fn a_restore_stops_at_its_target() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    uploader.upload(vec![put("a"), grant(1, 9), put("b")]);
    uploader.copy();
    uploader.file("c d");
    let targets =
        [Target::Newest, Target::Time(2999), Target::Time(5000), Target::Revision(3), Target::Entry(5)];
    assert_eq!(targets.map(|target| index(&store, target)), [6, 2, 5, 3, 5].map(Ok));
    for outside in [Target::Time(999), Target::Revision(1), Target::Revision(7), Target::Entry(7)] {
        assert_eq!(index(&store, outside), Err(Error::Outside), "{outside:?}");
    }
    assert_eq!(restored(&store, Target::Time(6001)).unwrap().notices, [Notice::Ends]);
    assert_eq!(problems(&store), [""; 0]);
}

#[test]
fn no_flipped_bit_gives_another_state_unnoticed() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    uploader.file("a b");
    let state = |store: &Memory| {
        restored(store, Target::Newest)
            .map(|state| crate::full_copy::digest_of(state.view, &state.log_position))
    };
    let (sound, objects) = (state(&store).unwrap(), store.objects().clone());
    let mut refused = 0;
    for (name, bytes) in objects {
        for at in 0..bytes.len() {
            let (damaged, mut flipped) = (store.copy(), bytes.to_vec());
            flipped[at] ^= 1 << (at % 8);
            damaged.objects().insert(name.clone(), flipped.into());
            match state(&damaged) {
                Ok(digest) => assert_eq!(digest, sound, "byte {at} of {name}"),
                Err(error) => {
                    assert!(matches!(error, Error::Broken { .. }), "{error}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 500, "{refused}");
}

#[test]
fn a_missing_or_cut_file_is_named_with_the_last_state_before_it() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    let names = ["a", "b c", "d"].map(|keys| uploader.file(keys));
    store.objects().get_mut(&names[1]).unwrap().truncate(30);
    let (why, last) = broken(index(&store, Target::Newest));
    assert!(why.starts_with(&format!("{} is damaged", names[1])) && last == 2, "{why}");
    assert_eq!(problems(&store), [why]);
    store.objects().remove(&names[1]);
    let (why, last) = broken(index(&store, Target::Time(3500)));
    assert!(why.starts_with("entries 3 to 4 are missing") && last == 2, "{why}");
    assert_eq!(index(&store, Target::Entry(2)), Ok(2));
    uploader.copy();
    uploader.file("e");
    assert_eq!((index(&store, Target::Newest), problems(&store)), (Ok(6), vec![why]));
}

#[test]
fn other_objects_make_up_for_a_damaged_one() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    let mut second = uploader.clone();
    let file = uploader.file("a");
    second.file("a b");
    let copy = second.copy();
    store.objects().insert(file, "damaged".into());
    store.objects().remove(&copy[0]);
    let state = restored(&store, Target::Newest).unwrap();
    assert_eq!((state.point.index, state.copy.index, state.notices.len()), (3, 1, 2));
    assert_eq!(problems(&store).len(), 2);
}

#[test]
fn two_histories_in_one_chain_are_never_mixed() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    let mut clone = uploader.clone();
    let names = [uploader.file("a"), clone.file("x y")];
    assert!(matches!(index(&store, Target::Newest), Err(Error::Forked { .. })));
    let why = format!("{} and {} are of different histories at entry 2", names[0], names[1]);
    assert_eq!(problems(&store), [why]);
}

#[test]
fn a_full_copy_of_a_diverging_member_is_found_and_can_be_avoided() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    let mut diverging = uploader.clone();
    uploader.file("a");
    diverging.apply(put("x"));
    diverging.link = uploader.link;
    diverging.copy();
    assert!(
        problems(&store).concat().contains("differs in its keys from the replay of the full copy at entry 1")
    );
    let request = Request { copy: Some(1), ..Request::default() };
    let state = done(restore(&store, request, &mut Vec::new())).unwrap();
    assert!(state.view.keyspace.current(b"a").is_some());
}

#[test]
fn members_with_different_shortest_leases_verify() {
    let store = Memory::default();
    let mut uploader = Uploader::new(&store, 0);
    let mut slower = Uploader { lease_ttl_min: 5, ..uploader.clone() };
    uploader.upload(vec![grant(1, 1)]);
    slower.apply(grant(1, 1));
    slower.copy();
    assert_eq!(problems(&store), [""; 0]);
    slower.upload(vec![grant(2, 1)]);
    assert_eq!(restored(&store, Target::Newest).unwrap().view.leases.get(2).unwrap().ttl, 5);
}

#[test]
fn a_later_format_is_refused_by_name() {
    let store = Memory::default();
    let manifest = Uploader::new(&store, 0).copy().pop().unwrap();
    store.objects().insert(manifest, r#"{"format":2}"#.into());
    assert!(index(&store, Target::Newest).unwrap_err().to_string().contains("has format 2"));
}

#[test]
fn retention_keeps_what_the_limit_needs_two_copies_and_other_objects() {
    let store = Memory::default();
    store.objects().insert("full/1/notes.txt".into(), "".into());
    let mut ended = Uploader::new(&store, 1);
    ended.file("old");
    let mut uploader = Uploader::new(&store, 2);
    for _ in 0..4 {
        uploader.file("a b");
        uploader.copy();
    }
    let left = |now, keep| {
        let policy = Policy { keep, copy_interval: 2000, bugs: SeededBugs::NONE };
        for mut removal in
            done(expired_of_owner(&store, done(chains(&store, None)).unwrap(), now, policy)).unwrap()
        {
            while done(removal.step(&store)) {}
        }
        let chains = done(chains(&store, None)).unwrap();
        let files = store.objects().keys().filter(|name| name.starts_with("log/")).count();
        (chains.iter().flat_map(|chain| &chain.copies).map(|copy| copy.index).collect::<Vec<_>>(), files)
    };
    assert_eq!(left(9000, 6001), (vec![1, 1, 3, 5, 7, 9], 5));
    assert_eq!(left(1 << 60, 8001), (vec![1, 1, 3, 5, 7, 9], 5), "the clock has jumped");
    assert_eq!(left(9000, 3000), (vec![5, 7, 9], 2));
    assert_eq!(index(&store, Target::Time(6000)), Ok(6));
    assert_eq!(left(20_000, 1), (vec![7, 9], 1));
    assert!(store.objects().contains_key("full/1/notes.txt"));
}
