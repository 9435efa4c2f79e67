//! Read-only mmap of files, with SIGBUS handling.
//!
//! Reading a page raises SIGBUS if the disk fails or the file was truncated. The faulting thread never resumes, so it
//! cannot return or write bad data. Another thread logs the file's name and exits the process.
#![expect(unsafe_code, reason = "mapped memory and signal handlers have no safe interface")]
use crate::process::log::fatal;
use bytes::Bytes;
use detcd_driver::Fault;
use std::{
    cell::Cell,
    ffi::{c_int, c_void},
    fs::File,
    io::{self, PipeReader, PipeWriter, Read as _},
    mem::{self, MaybeUninit},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    ptr, slice,
    sync::{
        Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// Maximum number of mmapped files. Readers of old views keep mappings alive, and start-up maps every WAL segment. When
/// all slots are in use, values are not relocated.
const MAPPINGS_MAX: usize = 1024;
/// Seconds to wait for a SIGBUS to be logged before exiting anyway. The faulting thread may hold a lock that logging
/// needs.
const LOG_TIMEOUT_SECS: u32 = 10;
/// Without this advice, Linux marks each page as recently used when it unmaps it, which takes longer than the rest.
const FAST_UNMAP: c_int = libc::MADV_RANDOM;

/// The address range of an mmapped file; `end` is 0 in a free slot. The signal handler reads slots without a lock, so
/// `start` is stored before `end`, and loaded after it.
struct MappingSlot {
    start: AtomicUsize,
    end: AtomicUsize,
}

static SLOTS: [MappingSlot; MAPPINGS_MAX] =
    [const { MappingSlot { start: AtomicUsize::new(0), end: AtomicUsize::new(0) } }; MAPPINGS_MAX];
/// The path of the file in each of `SLOTS`. This mutex also serializes the allocation of slots.
static PATHS: Mutex<[Option<PathBuf>; MAPPINGS_MAX]> = Mutex::new([const { None }; MAPPINGS_MAX]);
static HANDLER: OnceLock<Handler> = OnceLock::new();

struct Handler {
    /// The previously installed SIGBUS handler. Faults outside the mmapped files are forwarded to it.
    previous: libc::sigaction,
    /// The signal handler writes the index of the faulting slot to this pipe.
    fault_pipe: PipeWriter,
}

struct Mapping {
    slot: usize,
    address: *const u8,
    len: usize,
}

// SAFETY: the mapping is read-only, so any thread may access it.
unsafe impl Send for Mapping {}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `address` and `len` describe a mapping that lives until drop, and callers read only bytes
        // that are in the file and do not change.
        unsafe { slice::from_raw_parts(self.address, self.len) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // Clear the slot first: the kernel can reuse the address range as soon as it is unmapped.
        SLOTS[self.slot].end.store(0, Ordering::Release);
        paths()[self.slot] = None;
        let (address, len) = (self.address.expose_provenance(), self.len);
        // SAFETY: the range is mapped until the second call, and no reference to the memory is left.
        let unmap = move || unsafe {
            libc::madvise(ptr::with_exposed_provenance_mut(address), len, FAST_UNMAP);
            libc::munmap(ptr::with_exposed_provenance_mut(address), len)
        };
        // `munmap` is slow for a large file, especially if it frees an unlinked file's blocks, and the caller may be
        // the consensus thread.
        if thread::Builder::new().name("unmap".to_string()).spawn(unmap).is_err() {
            unmap();
        }
    }
}

fn paths() -> MutexGuard<'static, [Option<PathBuf>; MAPPINGS_MAX]> {
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Evicts the pages of all mmapped files from the resident set. They stay in the page cache.
pub fn release_mapped_pages() {
    advise_all(libc::MADV_DONTNEED);
}

/// Shortens the exit of a process that has touched gigabytes of mmapped files.
pub fn prepare_exit() {
    advise_all(FAST_UNMAP);
}

fn advise_all(advice: c_int) {
    // Holding this lock keeps the ranges mapped: `Mapping::drop` takes it between clearing its slot and unmapping.
    let _paths = paths();
    for slot in &SLOTS {
        let end = slot.end.load(Ordering::Acquire);
        if end > 0 {
            let start = slot.start.load(Ordering::Acquire);
            // SAFETY: the range is a live, read-only mapping of a file, so its content stays the same.
            unsafe { libc::madvise(ptr::with_exposed_provenance_mut(start), end - start, advice) };
        }
    }
}

/// Maps a whole file, which must not change afterwards.
///
/// Errors: `Unsupported` if the caller should read the file into memory instead; OS errors.
pub fn map(file: &File, path: &Path) -> io::Result<Bytes> {
    map_with_advice(file, path, file_len(file)?, libc::MADV_NORMAL)
}

pub fn file_len(file: &File) -> io::Result<usize> {
    usize::try_from(file.metadata()?.len()).map_err(|_| io::ErrorKind::Unsupported.into())
}

/// Like [`map`], with an `madvise` hint for the access pattern.
pub fn map_with_advice(file: &File, path: &Path, len: usize, advice: c_int) -> io::Result<Bytes> {
    if detcd_platform::is_on_network_file_system(file)? {
        return Err(io::ErrorKind::Unsupported.into());
    }
    if len == 0 {
        return Ok(Bytes::new());
    }
    let mut paths = paths();
    let slot = paths.iter().position(Option::is_none).ok_or(io::ErrorKind::Unsupported)?;
    install_sigbus_handler()?;
    // SAFETY: the kernel chooses the address, so no other memory is affected.
    let address =
        unsafe { libc::mmap(ptr::null_mut(), len, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the range is mapped, and the advice changes no content. It is only a hint, so errors are ignored.
    unsafe { libc::madvise(address, len, advice) };
    paths[slot] = Some(path.to_path_buf());
    SLOTS[slot].start.store(address.addr(), Ordering::Release);
    SLOTS[slot].end.store(address.addr() + len, Ordering::Release);
    drop(paths);
    Ok(Bytes::from_owner(Mapping { slot, address: address.cast_const().cast(), len }))
}

/// Whether all pages of these bytes are in the page cache, by `mincore(2)`. False if that fails.
pub fn is_resident(mapped: &[u8]) -> bool {
    const PAGES_PER_CALL: usize = 64;
    // SAFETY: `sysconf` has no preconditions.
    let page_size = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("pages have a size");
    let end = mapped.as_ptr_range().end.addr();
    (mapped.as_ptr().addr() / page_size * page_size..end).step_by(PAGES_PER_CALL * page_size).all(|start| {
        let (len, mut states) = ((end - start).min(PAGES_PER_CALL * page_size), [1u8; PAGES_PER_CALL]);
        // SAFETY: `mincore` reads no memory, and writes one byte for each of at most `PAGES_PER_CALL` pages.
        let failed =
            unsafe { libc::mincore(ptr::without_provenance_mut(start), len, states.as_mut_ptr().cast()) };
        failed == 0 && states.iter().all(|state| state & 1 == 1)
    })
}

/// Whether this thread has had a major page fault since its previous call. Outside Linux, the count is process-wide.
pub fn had_major_fault() -> bool {
    thread_local! {
        static FAULTS: Cell<u64> = const { Cell::new(0) };
    }
    let faults = detcd_platform::major_faults();
    FAULTS.replace(faults) != faults
}

/// Updates the path of a renamed file's mappings, so that a SIGBUS report names the right file.
pub fn record_rename(from: &Path, to: &Path) {
    for path in paths().iter_mut().flatten().filter(|path| *path == from) {
        *path = to.to_path_buf();
    }
}

/// Installs the SIGBUS handler and starts the reporting thread, once. The caller must hold the `PATHS` lock.
fn install_sigbus_handler() -> io::Result<()> {
    if HANDLER.get().is_some() {
        return Ok(());
    }
    let (reader, fault_pipe) = io::pipe()?;
    thread::Builder::new().name("mapped-files".to_string()).spawn(move || report_fault(reader))?;
    let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) = on_bus_error;
    // SAFETY: zeros are a valid `sigaction`: an empty mask and no flags.
    let [mut action, mut previous]: [libc::sigaction; 2] = unsafe { MaybeUninit::zeroed().assume_init() };
    action.sa_sigaction = handler as libc::sighandler_t;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
    // SAFETY: the structures are valid during the calls. The previous handler is saved first, because `on_bus_error`
    // needs it.
    unsafe {
        if libc::sigaction(libc::SIGBUS, ptr::null(), &raw mut previous) == -1 {
            return Err(io::Error::last_os_error());
        }
        HANDLER.get_or_init(|| Handler { previous, fault_pipe });
        if libc::sigaction(libc::SIGBUS, &raw const action, ptr::null_mut()) == -1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

fn report_fault(mut faults: PipeReader) {
    let mut slot = [0; 2];
    if faults.read_exact(&mut slot).is_ok() {
        let path = paths()[usize::from(u16::from_ne_bytes(slot))].take().unwrap_or_default();
        fatal(&Fault(format!("reading {}: a part of the file is gone or cannot be read", path.display())));
    }
}

/// The SIGBUS handler. It runs on the faulting thread and must be async-signal-safe: no allocation, no locks.
extern "C" fn on_bus_error(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    let Some(handler) = HANDLER.get() else { return };
    // SAFETY: the kernel passes a valid `siginfo_t`.
    let address = unsafe { (*info).si_addr() }.addr();
    let contains = |slot: &MappingSlot| {
        let end = slot.end.load(Ordering::Acquire);
        (slot.start.load(Ordering::Acquire)..end).contains(&address)
    };
    let Some(slot) = SLOTS.iter().position(contains) else {
        // SAFETY: the arguments come unchanged from the kernel.
        return unsafe { forward_signal(&handler.previous, signal, info, context) };
    };
    let slot = slot as u16;
    // SAFETY: these functions are async-signal-safe, and the pipe is never closed.
    unsafe {
        libc::write(handler.fault_pipe.as_raw_fd(), (&raw const slot).cast(), size_of::<u16>());
        let mut seconds_left = LOG_TIMEOUT_SECS;
        while seconds_left > 0 {
            // Another signal can interrupt the sleep.
            seconds_left = libc::sleep(seconds_left);
        }
        libc::_exit(1);
    }
}

/// Forwards a signal to the previously installed handler.
unsafe fn forward_signal(
    previous: &libc::sigaction,
    signal: c_int,
    info: *mut libc::siginfo_t,
    context: *mut c_void,
) {
    match previous.sa_sigaction {
        // Restore the previous disposition: the faulting instruction runs again, and the signal kills the process.
        // SAFETY: `previous` is valid, and `sigaction` is async-signal-safe.
        libc::SIG_DFL | libc::SIG_IGN => unsafe {
            libc::sigaction(signal, previous, ptr::null_mut());
        },
        handler if previous.sa_flags & libc::SA_SIGINFO != 0 => {
            type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);
            // SAFETY: with `SA_SIGINFO`, the handler takes these three arguments.
            let handler = unsafe { mem::transmute::<libc::sighandler_t, Handler>(handler) };
            handler(signal, info, context);
        }
        handler => {
            // SAFETY: without `SA_SIGINFO`, the handler takes only the signal number.
            let handler = unsafe { mem::transmute::<libc::sighandler_t, extern "C" fn(c_int)>(handler) };
            handler(signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_file_stays_readable_after_it_is_prepared_for_the_exit() {
        let dir = detcd_test_cluster::TempDir::new("mmap");
        let path = dir.path().join("db");
        std::fs::write(&path, "rows").unwrap();
        let mapped = map(&File::open(&path).unwrap(), &path).unwrap();
        let is_advised = || {
            let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
            let mut lines = maps.split_once(path.to_str().unwrap()).unwrap().1.lines();
            lines.find(|line| line.starts_with("VmFlags:")).unwrap().contains(" rr")
        };
        assert!(!is_advised());
        prepare_exit();
        assert!(is_advised() && mapped == "rows");
    }

    #[test]
    fn a_page_is_resident_once_it_was_touched() {
        const LEN: usize = 8 << 20;
        let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: the kernel chooses the addresses, and they stay mapped.
        let pages = unsafe {
            let address = libc::mmap(ptr::null_mut(), LEN, access, flags, -1, 0);
            assert_ne!(address, libc::MAP_FAILED);
            slice::from_raw_parts_mut(address.cast::<u8>(), LEN)
        };
        assert!(!is_resident(&pages[5..9]));
        pages[..LEN / 4].fill(1);
        assert!(is_resident(&pages[5..9]) && is_resident(&pages[5..LEN / 4]));
        assert!(!is_resident(&pages[5..]));
    }
}
