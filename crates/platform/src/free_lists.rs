//! Per-thread free lists in front of the allocator, so that the block that was freed last is used first.
//!
//! mimalloc hands out all other free blocks of a page before it reuses one, and returns a block to the thread that
//! allocated it. So most allocations of a request miss the CPU cache. A block that was just freed is still cached.
#![allow(unsafe_code, reason = "allocators have no safe interface")]
use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    ptr,
};

/// Block sizes are rounded up to a multiple of this, as the inner allocator does anyway.
const SIZE_CLASS_STEP: usize = 16;
const BLOCK_BYTES_MAX: usize = 1024;
/// The capacity of one free list: enough for the tree nodes that a batch of puts replaces. A thread's lists total at
/// most 4 MiB.
const LIST_BYTES_MAX: usize = 64 << 10;
/// The alignment of all blocks in the lists.
const ALIGNMENT: usize = 8;

/// A stack of blocks of one size. The first word of each block points to the next.
struct FreeList {
    top: Cell<*mut u8>,
    /// The list's remaining capacity in bytes. Zero on a thread that has not called [`FreeLists::reset`].
    bytes_left: Cell<usize>,
}

/// Drains a thread's free lists when the thread exits.
struct ThreadExitGuard(Cell<Option<&'static dyn GlobalAlloc>>);

thread_local! {
    // `LISTS` has no destructor, so that it stays usable while the thread exits.
    static LISTS: [FreeList; BLOCK_BYTES_MAX / SIZE_CLASS_STEP] =
        const { [const { FreeList { top: Cell::new(ptr::null_mut()), bytes_left: Cell::new(0) } }; _] };
    static EXIT_GUARD: ThreadExitGuard = const { ThreadExitGuard(Cell::new(None)) };
}

impl Drop for ThreadExitGuard {
    fn drop(&mut self) {
        self.0.get().inspect(|allocator| drain_lists(*allocator, 0));
    }
}

/// Wraps an allocator with per-thread LIFO free lists for small blocks.
pub struct FreeLists<A>(A);

impl<A: GlobalAlloc> FreeLists<A> {
    /// # Safety
    /// No thread may use two instances, because they would share its thread-local lists.
    pub const unsafe fn new(allocator: A) -> FreeLists<A> {
        FreeLists(allocator)
    }

    /// Returns this thread's cached blocks to the inner allocator. The first call enables the thread's lists. Call it
    /// periodically so that an idle thread retains no memory.
    pub fn reset(&'static self) {
        EXIT_GUARD.with(|guard| guard.0.set(Some(&self.0)));
        drain_lists(&self.0, LIST_BYTES_MAX);
    }
}

fn drain_lists(allocator: &dyn GlobalAlloc, bytes_left: usize) {
    for size in (SIZE_CLASS_STEP..=BLOCK_BYTES_MAX).step_by(SIZE_CLASS_STEP) {
        let layout = Layout::from_size_align(size, ALIGNMENT).expect("the size is small");
        while let Some(block) = with_list(size, |list| list.pop(size)) {
            // SAFETY: a block in a list is unused, and was allocated with this layout.
            unsafe { allocator.dealloc(block, layout) };
        }
        with_list(size, |list| list.bytes_left.set(bytes_left));
    }
}

#[inline]
fn with_list<T>(size: usize, action: impl FnOnce(&FreeList) -> T) -> T {
    LISTS.with(|lists| action(&lists[size / SIZE_CLASS_STEP - 1]))
}

/// Rounds a layout up to its size class; `None` if its size or alignment fits no free list.
#[inline]
fn size_class_layout(layout: Layout) -> Option<Layout> {
    let is_small = (1..=BLOCK_BYTES_MAX).contains(&layout.size()) && layout.align() <= ALIGNMENT;
    is_small
        .then(|| Layout::from_size_align(layout.size().next_multiple_of(SIZE_CLASS_STEP), ALIGNMENT).ok())?
}

impl FreeList {
    #[inline]
    fn pop(&self, size: usize) -> Option<*mut u8> {
        let block = Some(self.top.get()).filter(|block| !block.is_null())?;
        // SAFETY: `push` wrote the next pointer into the block's first word, and the list owns the block.
        self.top.set(unsafe { block.cast::<*mut u8>().read() });
        self.bytes_left.set(self.bytes_left.get() + size);
        Some(block)
    }

    /// Pushes a freed block. Returns false if the list is full.
    ///
    /// # Safety
    /// `block` is unused, and was allocated with this list's `size` and [`ALIGNMENT`].
    #[inline]
    unsafe fn push(&self, block: *mut u8, size: usize) -> bool {
        let Some(bytes_left) = self.bytes_left.get().checked_sub(size) else { return false };
        // SAFETY: the block has room for a pointer, and is aligned for it.
        unsafe { block.cast::<*mut u8>().write(self.top.replace(block)) };
        self.bytes_left.set(bytes_left);
        true
    }
}

// SAFETY: the inner allocator sees the same layout in every call for a block, which is at least as large and as aligned
// as the caller's. A block is in at most one list, and only between its `dealloc` and its next `alloc`.
unsafe impl<A: GlobalAlloc> GlobalAlloc for FreeLists<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = size_class_layout(layout);
        let reused = block.and_then(|block| with_list(block.size(), |list| list.pop(block.size())));
        // SAFETY: the caller guarantees a non-zero size, and rounding only enlarges the layout.
        reused.unwrap_or_else(|| unsafe { self.0.alloc(block.unwrap_or(layout)) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees a non-zero size, and rounding only enlarges the layout.
        unsafe { self.0.alloc_zeroed(size_class_layout(layout).unwrap_or(layout)) }
    }

    #[inline]
    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        let block = size_class_layout(layout);
        // SAFETY: the caller gives the block up, and it was allocated with this layout.
        let try_cache =
            |block: Layout| with_list(block.size(), |list| unsafe { list.push(memory, block.size()) });
        if !block.is_some_and(try_cache) {
            // SAFETY: the inner allocator allocated the block with this same rounded layout.
            unsafe { self.0.dealloc(memory, block.unwrap_or(layout)) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size is valid with this alignment.
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (size_class_layout(layout), size_class_layout(new)) {
            // SAFETY: neither layout is rounded, so the caller's guarantees hold for the inner allocator.
            (None, None) => unsafe { self.0.realloc(memory, layout, size) },
            (old, new) if old == new => memory,
            // SAFETY: two live blocks do not overlap, and both have at least the bytes that are copied.
            _ => unsafe {
                let moved = self.alloc(new);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(memory, moved, layout.size().min(size));
                    self.dealloc(memory, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::Rng;
    use std::{alloc::System, collections::BTreeMap, slice, sync::Mutex, thread};

    /// A test allocator that asserts that each block is freed with the layout it was allocated with.
    struct LayoutCheckingAllocator(Mutex<BTreeMap<usize, Layout>>);

    // SAFETY: all calls are forwarded to `System`.
    unsafe impl GlobalAlloc for LayoutCheckingAllocator {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
            let block = unsafe { System.alloc(layout) };
            self.0.lock().unwrap().insert(block.addr(), layout);
            block
        }

        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            assert_eq!(self.0.lock().unwrap().remove(&block.addr()), Some(layout));
            // SAFETY: `System` allocated the block with this layout.
            unsafe { System.dealloc(block, layout) }
        }
    }

    fn live_blocks(lists: &FreeLists<LayoutCheckingAllocator>) -> usize {
        lists.0.0.lock().unwrap().len()
    }

    #[test]
    fn a_list_is_a_bounded_stack_that_only_a_registered_thread_uses() {
        static LISTS: FreeLists<LayoutCheckingAllocator> =
            FreeLists(LayoutCheckingAllocator(Mutex::new(BTreeMap::new())));
        let layout = Layout::new::<[u8; 1020]>();
        // SAFETY: each block is freed once, with its layout.
        let churn = move || unsafe {
            let all: Vec<_> = (0..1000).map(|_| LISTS.alloc(layout)).collect();
            all.iter().for_each(|block| LISTS.dealloc(*block, layout));
            all
        };
        let run = move || {
            churn();
            assert_eq!(live_blocks(&LISTS), 0);
            LISTS.reset();
            let (first, second) = (churn(), churn());
            assert_eq!(live_blocks(&LISTS), 64);
            assert!(first[..64].iter().rev().eq(&second[..64]));
            LISTS.reset();
            assert_eq!(live_blocks(&LISTS), 0);
            churn();
        };
        thread::spawn(run).join().unwrap();
        assert_eq!(live_blocks(&LISTS), 0, "the thread's exit frees its lists");
    }

    #[test]
    fn random_calls_keep_contents_and_layouts() {
        static LISTS: FreeLists<LayoutCheckingAllocator> =
            FreeLists(LayoutCheckingAllocator(Mutex::new(BTreeMap::new())));
        LISTS.reset();
        let (mut rng, mut live) = (Rng::from_seed(1), Vec::<(*mut u8, Layout, u8)>::new());
        for step in 0..20_000 {
            let size = 1 + rng.below(if step % 2 == 0 { 40 } else { 1200 }) as usize;
            let mut layout = Layout::from_size_align(size, 1 << rng.below(6)).unwrap();
            let old = (rng.below(200) < live.len() as u64).then(|| live.swap_remove(step % live.len()));
            // SAFETY: each block is used within its layout, and only while it is allocated.
            unsafe {
                let is_filled_with =
                    |block, len, byte| slice::from_raw_parts::<u8>(block, len).iter().all(|at| *at == byte);
                let block = match (old, rng.below(3)) {
                    (Some((block, old_layout, byte)), 0) => {
                        layout = Layout::from_size_align(size, old_layout.align()).unwrap();
                        let block = LISTS.realloc(block, old_layout, size);
                        assert!(is_filled_with(block, size.min(old_layout.size()), byte));
                        block
                    }
                    (Some((block, old_layout, byte)), _) => {
                        assert!(is_filled_with(block, old_layout.size(), byte));
                        LISTS.dealloc(block, old_layout);
                        continue;
                    }
                    (None, 0) => Some(LISTS.alloc_zeroed(layout))
                        .filter(|block| is_filled_with(*block, size, 0))
                        .unwrap(),
                    (None, _) => LISTS.alloc(layout),
                };
                assert_eq!(block.addr() % layout.align(), 0);
                block.write_bytes(step as u8, size);
                live.push((block, layout, step as u8));
            }
        }
        LISTS.reset();
        assert_eq!(live_blocks(&LISTS), live.len());
    }
}
