//! Compares the memory estimate used for admission control with the bytes actually allocated. This is a separate test
//! binary because it replaces the global allocator.
#![allow(unsafe_code, reason = "allocators have no safe interface")]
#![cfg(test)]
use bytes::Bytes;
use detcd_core::{
    ClusterId, Config, Limits, Member, MemberId, MemoryBudget, Moment, SeededBugs, Span,
    checkpoint::{Image, Loader, LogPosition},
    lease::Deadlines,
    state::State,
    store::{Change, Holder, Packer, Relocating},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{DeleteRangeRequest, InternalRaftRequest, LeaseRevokeRequest},
    raftpb::Entry,
};
use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

thread_local! {
    /// The bytes currently allocated by this thread, and their peak.
    static COUNT: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

fn count(bytes: i64) {
    let (used, peak) = COUNT.get();
    COUNT.set((used + bytes, peak.max(used + bytes)));
}

struct Counting;

// SAFETY: every call is forwarded unchanged to the `System` allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().next_multiple_of(8) as i64);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(-(layout.size().next_multiple_of(8) as i64));
        // SAFETY: the caller passes memory that `alloc` got from `System` with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const PUTS: u32 = 12_000;

#[derive(Clone, Copy, Debug)]
struct Shape {
    key_len: usize,
    /// The number of versions of each key.
    versions: u32,
    leases: u32,
    is_scattered: bool,
}

/// Allocates a buffer that stands for a file, and so is excluded from the heap count. Drop it only after the workload
/// has been measured.
fn file(len: usize) -> Vec<u8> {
    let before = COUNT.get();
    let file = Vec::with_capacity(len);
    COUNT.set(before);
    file
}

fn checkpoint(state: &mut State) -> Bytes {
    let mut packer = Packer::new(true).sharing_keys_with(state.store.keyspace().clone());
    let mut image = Image::new(state.view(), &LogPosition::default());
    let mut file = file(image.len() as usize);
    while image.next_packed(1 << 20, &mut file, Some(&mut packer)) {}
    let file = Bytes::from(file);
    state.store.relocate(
        Holder::Checkpoint,
        packer.finish(file.clone().into()),
        Relocating { visits: 0, keeps_live: false },
    );
    state.store.relocate_step(Holder::Checkpoint, usize::MAX, 0);
    file
}

fn apply(state: &mut State, request: InternalRaftRequest) -> Vec<Change> {
    let (entry, mut changes) =
        (Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() }, Vec::new());
    state.apply(&entry, &mut changes).outcome.unwrap();
    changes
}

fn peak_of<T>(work: impl FnOnce() -> T) -> i64 {
    COUNT.set((COUNT.get().0, COUNT.get().0));
    drop(work());
    COUNT.get().1
}

/// Measures one workload, and adds each inaccurate estimate to `failures`. Returns the heap bytes of the idle state.
fn check(shape: Shape, wrong: &mut Vec<String>) -> i64 {
    let me = Member {
        id: MemberId(1),
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let (mut state, mut files) = (State::new(&Config::new(me, ClusterId(1), Vec::new())), Vec::new());
    COUNT.set((0, 0));
    for put in 0..PUTS {
        let number = put % (PUTS / shape.versions);
        let key = number.wrapping_mul(if shape.is_scattered { 2_654_435_761 } else { 1 });
        let key = format!("{key:08x}{}", "-".repeat(shape.key_len - 8));
        let lease = number.checked_rem(shape.leases).map_or(0, |lease| i64::MAX - i64::from(lease));
        if lease != 0 {
            state.leases.grant(lease, 3600);
            state.leases.attach(lease, key.as_bytes());
        }
        state.store.begin().put(key.as_bytes(), &[7; 150], lease);
        if (put + 1) % (PUTS / 4) == 0 {
            files.push(checkpoint(&mut state));
        }
    }
    let leases = state.leases.iter().map(|(id, lease)| (*id, lease.ttl));
    let _deadlines = Deadlines::promote(
        Limits::default(),
        Moment(0),
        leases,
        Span::ZERO,
        Span::secs(300),
        SeededBugs::NONE,
    );
    let (heap, at_rest) = (state.view().heap(), COUNT.get().0);
    let mut judge = |what: &str, counted: i64, estimate: u64, least: i64| {
        // Tolerate 10% above the estimate: the memory limit has 25% headroom.
        let percent = 100 * counted / estimate as i64;
        if !(least..=110).contains(&percent) {
            wrong.push(format!("{what} takes {percent} % of the estimate: {shape:?}"));
        }
    };
    judge("the state", at_rest, heap.index, 70);
    let (alone, with_peers) = (MemoryBudget::need(heap, false), MemoryBudget::need(heap, true));
    let load = |memory| {
        let image = files.last().unwrap();
        let mut loader = Loader::new(image.len() as u64, SeededBugs::NONE)
            .with_image(image.clone().into(), true)
            .within(memory);
        loader.give_all(image).unwrap();
        (loader.excess(), loader.finish().unwrap())
    };
    let installing = peak_of(|| load(None));
    judge("a snapshot beside it", installing, with_peers, 50);
    judge("a start", installing - at_rest, alone, 25);
    let loaded = (load(None), COUNT.get().0 - at_rest).1;
    judge("a state that is only counted", loaded, load(Some(0)).0.unwrap().index, 40);
    judge("counting it", peak_of(|| load(Some(0))) - at_rest, heap.index / 3, 0);
    judge("a checkpoint", peak_of(|| files.push(checkpoint(&mut state))), alone, 30);
    let mut request = InternalRaftRequest::default();
    match shape.leases {
        1 => request.lease_revoke = Some(LeaseRevokeRequest { id: i64::MAX }),
        _ => {
            request.delete_range =
                Some(DeleteRangeRequest { key: "0".into(), range_end: "z".into(), prev_kv: false })
        }
    }
    judge("deleting it", peak_of(|| (state.view(), apply(&mut state, request))), alone, 60);
    state.store.compact(state.revision()).unwrap();
    judge("compacting it", peak_of(|| (state.view(), while !state.store.compact_step(32) {})), alone, 30);
    judge("the next checkpoint", peak_of(|| files.push(checkpoint(&mut state))), alone, 0);
    at_rest
}

#[test]
fn the_estimate_covers_what_the_allocator_counts() {
    let mut wrong = Vec::new();
    for key_len in [8, 60, 400] {
        for versions in [1, 2, 7, 200] {
            for (leases, is_scattered) in [(0, false), (0, true), (1, true), (50, false), (PUTS, true)] {
                let at_rest = check(Shape { key_len, versions, leases, is_scattered }, &mut wrong);
                assert!(
                    versions < 200 || leases > 0 || at_rest < 66 * i64::from(PUTS),
                    "a revision takes {at_rest}/{PUTS}"
                );
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
