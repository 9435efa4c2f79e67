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
    store::{BlockPacker, Change},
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
    static ALLOCATED_AND_PEAK_BYTES: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

fn track_allocation(bytes: i64) {
    let (used, peak) = ALLOCATED_AND_PEAK_BYTES.get();
    ALLOCATED_AND_PEAK_BYTES.set((used + bytes, peak.max(used + bytes)));
}

struct CountingAllocator;

// SAFETY: every call is forwarded unchanged to the `System` allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        track_allocation(layout.size().next_multiple_of(8) as i64);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        track_allocation(-(layout.size().next_multiple_of(8) as i64));
        // SAFETY: the caller passes memory that `alloc` got from `System` with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const PUT_COUNT: u32 = 12_000;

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
    let before = ALLOCATED_AND_PEAK_BYTES.get();
    let file = Vec::with_capacity(len);
    ALLOCATED_AND_PEAK_BYTES.set(before);
    file
}

fn write_checkpoint(state: &mut State) -> Bytes {
    let mut image = Image::new(state.view(), &LogPosition::default());
    let mut file = file(image.len() as usize);
    let image_len = image.len() as usize;
    while image.write_next(1 << 20, &mut file) {}
    drop(image);
    // All rows move, in slices. Those of a member take a far smaller share of its memory limit.
    let slice = state.store.keyspace().record_count().div_ceil(4);
    for first in (0..4).map(|nth| nth * slice) {
        let (keyspace, mut rows) = (state.store.keyspace(), self::file(image_len));
        let mut packer = BlockPacker::new(true).sharing_keys_with(keyspace.clone());
        for record in keyspace.stored_changes_from((0, 0)).skip(first).take(slice) {
            let start = rows.len();
            record.write_backend_value(&mut rows);
            packer.add(&record, &rows[start..], start as u64);
        }
        // Freeing the rows would count, although their allocation did not.
        state.store.relocate(&mut packer.finish(Bytes::from_static(rows.leak()).into()), usize::MAX, false);
    }
    Bytes::from(file)
}

fn apply(state: &mut State, request: InternalRaftRequest) -> Vec<Change> {
    let (entry, mut changes) =
        (Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() }, Vec::new());
    state.apply(&entry, &mut changes).outcome.unwrap();
    changes
}

fn peak_bytes_during<T>(work: impl FnOnce() -> T) -> i64 {
    ALLOCATED_AND_PEAK_BYTES.set((ALLOCATED_AND_PEAK_BYTES.get().0, ALLOCATED_AND_PEAK_BYTES.get().0));
    drop(work());
    ALLOCATED_AND_PEAK_BYTES.get().1
}

/// Measures one workload, and adds each inaccurate estimate to `failures`. Returns the heap bytes of the idle state.
fn check_estimates(shape: Shape, failures: &mut Vec<String>) -> i64 {
    let me = Member {
        id: MemberId(1),
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let (mut state, mut files) = (State::new(&Config::new(me, ClusterId(1), Vec::new())), Vec::new());
    ALLOCATED_AND_PEAK_BYTES.set((0, 0));
    for put in 0..PUT_COUNT {
        let number = put % (PUT_COUNT / shape.versions);
        let key = number.wrapping_mul(if shape.is_scattered { 2_654_435_761 } else { 1 });
        let key = format!("{key:08x}{}", "-".repeat(shape.key_len - 8));
        let lease = number.checked_rem(shape.leases).map_or(0, |lease| i64::MAX - i64::from(lease));
        if lease != 0 {
            state.leases.grant(lease, 3600);
            state.leases.attach(lease, key.as_bytes());
        }
        state.store.begin().put(key.as_bytes(), &[7; 150], lease);
        if (put + 1) % (PUT_COUNT / 4) == 0 {
            files.push(write_checkpoint(&mut state));
        }
    }
    let leases = state.leases.iter().map(|(id, lease)| (*id, lease.ttl));
    let _deadlines = Deadlines::for_new_leader(
        Limits::default(),
        Moment(0),
        leases,
        Span::ZERO,
        Span::secs(300),
        SeededBugs::NONE,
    );
    let (heap, idle_bytes) = (state.view().heap_usage(), ALLOCATED_AND_PEAK_BYTES.get().0);
    let mut check_estimate = |what: &str, counted: i64, estimate: u64, percent_min: i64| {
        // Tolerate 10% above the estimate: the memory limit has 25% headroom.
        let percent = 100 * counted / estimate as i64;
        if !(percent_min..=110).contains(&percent) {
            failures.push(format!("{what} takes {percent} % of the estimate: {shape:?}"));
        }
    };
    check_estimate("the state", idle_bytes, heap.index_bytes, 70);
    let peak_estimate = MemoryBudget::peak_state_bytes(heap);
    let load = |memory| {
        let image = files.last().unwrap();
        let mut loader = Loader::new(image.len() as u64, SeededBugs::NONE)
            .with_image(image.clone().into(), true)
            .with_memory_limit(memory);
        loader.feed_all(image).unwrap();
        (loader.heap_if_over_limit(), loader.finish().unwrap())
    };
    let install_peak_bytes = peak_bytes_during(|| load(None));
    check_estimate("a start", install_peak_bytes - idle_bytes, peak_estimate, 25);
    let loaded = (load(None), ALLOCATED_AND_PEAK_BYTES.get().0 - idle_bytes).1;
    check_estimate("a state that is only counted", loaded, load(Some(0)).0.unwrap().index_bytes, 40);
    // The filter of keys grows with the file, as the plan of a snapshot does.
    let counting_bytes = (heap.index_bytes / 3).max(heap.snapshot_bytes / 4 * 5);
    check_estimate("counting it", peak_bytes_during(|| load(Some(0))) - idle_bytes, counting_bytes, 0);
    check_estimate(
        "a checkpoint",
        peak_bytes_during(|| files.push(write_checkpoint(&mut state))),
        peak_estimate,
        30,
    );
    let mut request = InternalRaftRequest::default();
    match shape.leases {
        1 => request.lease_revoke = Some(LeaseRevokeRequest { id: i64::MAX }),
        _ => {
            request.delete_range =
                Some(DeleteRangeRequest { key: "0".into(), range_end: "z".into(), prev_kv: false })
        }
    }
    check_estimate(
        "deleting it",
        peak_bytes_during(|| (state.view(), apply(&mut state, request))),
        peak_estimate,
        60,
    );
    state.store.compact(state.revision()).unwrap();
    check_estimate(
        "compacting it",
        peak_bytes_during(|| (state.view(), while !state.store.compact_step(32) {})),
        peak_estimate,
        30,
    );
    check_estimate(
        "the next checkpoint",
        peak_bytes_during(|| files.push(write_checkpoint(&mut state))),
        peak_estimate,
        0,
    );
    idle_bytes
}

#[test]
fn the_estimate_covers_what_the_allocator_counts() {
    let mut failures = Vec::new();
    for key_len in [8, 60, 400] {
        for versions in [1, 2, 7, 200] {
            for (leases, is_scattered) in
                [(0, false), (0, true), (1, true), (50, false), (PUT_COUNT / 128, true), (PUT_COUNT, true)]
            {
                let idle_bytes =
                    check_estimates(Shape { key_len, versions, leases, is_scattered }, &mut failures);
                assert!(
                    versions < 200 || leases > 0 || idle_bytes < 33 * i64::from(PUT_COUNT),
                    "a revision takes {idle_bytes}/{PUT_COUNT}"
                );
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
