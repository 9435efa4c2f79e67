//! One file in memory, with a page cache.
use crate::judge::Buckets;
use bytes::Bytes;
use detcd_backend::{Backend, PageFile};
use detcd_core::Rng;
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
};

const SECTOR_BYTES: usize = 512;

#[derive(Clone, Default)]
pub struct Disk(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub cached: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
    /// All calls fail after this many more.
    pub calls_left: Option<u64>,
    /// Only the first of them fails.
    pub recovers: bool,
    pub capacity: Option<usize>,
    pub read_bytes: usize,
    pub written_bytes: usize,
}

enum Change {
    Write(usize, Bytes),
    Truncate(usize),
}

impl Change {
    fn apply(&self, file: &mut Vec<u8>) {
        let end = match self {
            Change::Write(at, bytes) => file.len().max(at + bytes.len()),
            Change::Truncate(len) => *len,
        };
        file.truncate(end);
        file.append(&mut vec![0; end - file.len()]);
        if let Change::Write(at, bytes) = self {
            file[*at..][..bytes.len()].copy_from_slice(bytes);
        }
    }
}

impl State {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.cached);
        self.unsynced.push(change);
    }
}

impl Disk {
    pub fn with(file: &[u8]) -> Disk {
        Disk(Arc::new(Mutex::new(State {
            cached: file.to_vec(),
            durable: file.to_vec(),
            ..State::default()
        })))
    }

    pub fn create() -> (Disk, Backend) {
        let disk = Disk::default();
        (disk.clone(), crate::now(Backend::create(Box::new(disk))).expect("the file is empty"))
    }

    pub fn open(&self) -> io::Result<Backend> {
        crate::now(async {
            let mut backend = Backend::open(
                Box::new(self.clone()),
                None,
                &mut Buckets::default(),
                detcd_core::SeededBugs::NONE,
            )
            .await?;
            backend.begin(|_| false).await?.commit().await?;
            Ok(backend)
        })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }

    pub fn file(&self) -> Vec<u8> {
        self.state().cached.clone()
    }

    /// The file after a power loss that destroys the place of the last write, and keeps no other unsynced change.
    pub fn with_last_write_destroyed(&self) -> Vec<u8> {
        let state = self.state();
        let mut file = state.durable.clone();
        if let Some(Change::Write(at, bytes)) = state.unsynced.last() {
            Change::Write(*at, vec![0; bytes.len()].into()).apply(&mut file);
        }
        file
    }

    /// Keeps any of the sectors that were not fsynced.
    pub fn lose_power(&self, rng: &mut Rng) {
        let (state, tenths) = (&mut *self.state(), crate::pick(rng, &[1, 5, 9]));
        let sectors = state.unsynced.drain(..).flat_map(|change| match change {
            Change::Write(at, bytes) => {
                let sectors = (at..).step_by(SECTOR_BYTES).zip(bytes.chunks(SECTOR_BYTES));
                sectors.map(|(at, sector)| Change::Write(at, bytes.slice_ref(sector))).collect()
            }
            Change::Truncate(_) => vec![change],
        });
        sectors.filter(|_| rng.below(10) < tenths).for_each(|sector| sector.apply(&mut state.durable));
        state.cached.clone_from(&state.durable);
    }

    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> BoxFuture<'_, io::Result<T>> {
        let mut state = self.state();
        let result =
            if state.calls_left == Some(0) { Err(io::Error::other("EIO")) } else { call(&mut state) };
        state.calls_left =
            state.calls_left.and_then(|left| left.checked_sub(1).or((!state.recovers).then_some(0)));
        ready(result).boxed()
    }
}

impl PageFile for Disk {
    fn size(&mut self) -> BoxFuture<'_, io::Result<u64>> {
        self.call(|state| Ok(state.cached.len() as u64))
    }

    fn read_at(&mut self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        self.call(|state| {
            state.read_bytes += len;
            let rest = state.cached.get(offset as usize..).unwrap_or_default();
            Ok(Bytes::copy_from_slice(rest.get(..len).unwrap_or(rest)))
        })
    }

    fn write_at(&mut self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.call(|state| {
            let len = state.capacity.unwrap_or(usize::MAX).saturating_sub(offset as usize).min(bytes.len());
            state.written_bytes += len;
            if len > 0 {
                state.change(Change::Write(offset as usize, bytes.slice(..len)));
            }
            if len == bytes.len() { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
        })
    }

    fn truncate(&mut self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        self.call(|state| {
            state.change(Change::Truncate(len as usize));
            Ok(())
        })
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        // After a failed fsync, Linux keeps the pages in its cache and never writes them.
        let mut state = self.state();
        if state.calls_left == Some(0) && state.recovers {
            state.unsynced.clear();
        }
        drop(state);
        self.call(|state| {
            state.unsynced.drain(..).for_each(|change| change.apply(&mut state.durable));
            Ok(())
        })
    }
}
