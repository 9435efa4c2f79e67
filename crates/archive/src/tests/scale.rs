//! Archives with thousands of objects, and long sequences of restores.
use super::{Uploader, done};
use crate::{
    Answer, ChainId, ChainName, FileName, Listing, Memory, Object, Point, Store, StoreError, all_chains,
    audit::{Audit, Fault},
    restore::{Request, Target, restore},
    retention::Removal,
};
use bytes::Bytes;
use detcd_core::{ClusterId, Rng};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Counts deletions, and listings in pages of S3.
#[derive(Default)]
struct Bucket {
    memory: Memory,
    locked: BTreeSet<String>,
    /// An object that is gone when it is read. If it is also locked, listings go on showing it.
    vanishing: String,
    requests: AtomicUsize,
}

impl Store for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        self.memory.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        if name == self.vanishing {
            done(self.delete(name)).ok();
            return Box::pin(async { Err(StoreError::NotFound) });
        }
        self.memory.get(name)
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        let objects = self.memory.listed(listing);
        self.requests.fetch_add(objects.len().div_ceil(1000).max(1), Relaxed);
        Box::pin(async { Ok(objects.into_iter().rev().collect()) })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.requests.fetch_add(1, Relaxed);
        if self.locked.contains(name) {
            return Box::pin(async { Err(StoreError::Failed("locked".into())) });
        }
        self.memory.delete(name)
    }
}

impl Bucket {
    fn add(&self, names: impl IntoIterator<Item = String>) {
        self.memory.objects().extend(names.into_iter().map(|name| (name, Bytes::new())));
    }
}

fn chain(cluster: u64, time: u64) -> ChainName {
    ChainName { cluster: ClusterId(cluster), id: ChainId { time, salt: 0 } }
}

fn point(index: u64) -> Point {
    Point { index, revision: index as i64 + 1, time: 1000 * index }
}

fn file(chain: ChainName, index: u64) -> String {
    chain.file(FileName { last: point(index), first: index })
}

#[test]
fn a_restore_of_an_old_moment_lists_only_nearby_files() {
    let bucket = Bucket::default();
    let mut uploader = Uploader::new(&bucket.memory, 0);
    (0..1010).for_each(|_| drop(uploader.file("a")));
    bucket.add((1012..20_000).map(|index| file(uploader.chain, index)));
    for (target, index, pages) in
        [(Target::Entry(5), 5, 4), (Target::Time(1_001_000), 1001, 6), (Target::Revision(1003), 1002, 6)]
    {
        let state =
            done(restore(&bucket, Request { target, ..Request::default() }, &mut Vec::new())).unwrap();
        assert_eq!(
            (state.point.index, state.notices, bucket.requests.swap(0, Relaxed)),
            (index, vec![], pages)
        );
    }
}

#[test]
fn chains_with_only_entry_files_are_found_across_pages() {
    let (bucket, sizes) = (Bucket::default(), [1000, 999, 1, 1, 5000, 1001, 2]);
    let names = Vec::from_iter((0..7).map(|number| chain(1 << (number / 3 * 4), number)));
    for (&name, size) in names.iter().zip(sizes) {
        bucket.add((1..=size).map(|index| file(name, index)));
    }
    bucket.add((0..1500).map(|number| format!("log/1/foreign{number}")));
    let found = done(all_chains(&bucket, None)).unwrap();
    assert_eq!(Vec::from_iter(found.iter().map(|chain| chain.name)), names);
    assert_eq!(bucket.requests.into_inner(), 7);
}

#[test]
fn a_listing_since_a_time_has_each_file_from_the_preceding_copy_on() {
    let (bucket, name) = (Bucket::default(), chain(1, 0));
    bucket.add((1..=15_000).map(|index| file(name, index)));
    bucket.add((1..15_000).step_by(500).map(|index| name.manifest(point(index))));
    for (since, first, pages) in [(0, 1, 15), (14_500_999, 14_001, 2), (u64::MAX, 14_501, 1)] {
        let mut chain = done(all_chains(&bucket, None)).unwrap().remove(0);
        bucket.requests.store(0, Relaxed);
        done(chain.list_since(&bucket, since)).unwrap();
        assert!(chain.files.iter().map(|file| file.first).eq(first..=15_000));
        assert_eq!(bucket.requests.load(Relaxed), pages);
    }
}

#[test]
fn a_removal_deletes_everything_around_a_long_run_of_locked_files() {
    for locked in [1..=3000, 1..=2990, 1..=100, 50..=2000, 500..=3000] {
        let name = chain(1, 0);
        let bucket = Bucket { locked: locked.map(|index| file(name, index)).collect(), ..Bucket::default() };
        bucket.add(
            (1..=3000).map(|index| file(name, index)).chain((0..3).map(|part| name.part(point(1), part))),
        );
        let listed = done(all_chains(&bucket, None)).unwrap().remove(0);
        let mut removal = done(Removal::of_chain(&bucket, listed)).unwrap();
        while done(removal.step(&bucket)) {}
        assert!(bucket.memory.objects().keys().filter(|name| name.ends_with(".gz")).eq(&bucket.locked));
        assert_eq!(removal.left, bucket.locked.len() as u64);
        assert!(bucket.requests.into_inner() < removal.deleted as usize + 200);
    }
}

/// Each restored cluster writes up to a million revisions per second. It may archive under any ID and expire its
/// predecessors.
#[test]
fn revisions_never_repeat_over_a_sequence_of_restores() {
    for seed in 0..20 {
        let (bucket, mut rng) = (Bucket::default(), Rng::from_seed(seed));
        let mut original = Uploader::new(&bucket.memory, 0);
        original.file("a b c");
        let (objects, mut now, mut seen) = (bucket.memory.objects().clone(), 5000, 5);
        for _ in 0..12 {
            let target = Target::Entry(1 + rng.below(4));
            let request = Request { target, now, chain: Some(original.chain.id), ..Request::default() };
            let bound = done(restore(&bucket, request, &mut Vec::new())).unwrap().highest_revision;
            let revision = bound + 1_000_000_000;
            assert!(revision > seen, "seed {seed}: {revision} after {seen}");
            let (name, start) = (chain(1 + rng.below(3), now), Point { index: 2, revision, time: now });
            let traces =
                [name.manifest(start), name.part(start, 0), name.file(FileName { last: start, first: 2 })];
            if let Some(trace) = traces.get(rng.below(6) as usize) {
                if rng.below(2) == 0 {
                    bucket.memory.objects().clone_from(&objects);
                }
                bucket.add([trace.clone()]);
            }
            let lifetime = 1 << rng.below(32);
            (now, seen) = (now + lifetime, revision + 999 * lifetime as i64);
        }
    }
}

#[test]
fn a_file_that_is_deleted_during_an_audit_is_a_hole_unless_it_stays_listed() {
    let first_fault = |stays_listed: bool| {
        let mut bucket = Bucket::default();
        let mut uploader = Uploader::new(&bucket.memory, 0);
        uploader.file("a");
        bucket.vanishing = uploader.file("b");
        bucket.locked.extend(stays_listed.then(|| bucket.vanishing.clone()));
        let mut audit = Audit::new(uploader.chain, u64::MAX, Default::default());
        (0..20).find_map(|_| done(audit.run(&bucket, point(1), 3)).unwrap().fault)
    };
    assert_eq!(first_fault(false), Some(Fault::Hole(2)));
    assert!(matches!(first_fault(true), Some(Fault::Damaged(_))));
}
