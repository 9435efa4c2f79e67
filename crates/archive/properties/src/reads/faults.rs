//! Fails single calls of the object store and of the scratch file. A reader must report the failure as transient, and
//! never mistake it for damage.
use super::{
    Archive,
    history::{CLUSTER, History, LEASE_TTL_MIN},
    scans,
};
use bytes::Bytes;
use detcd_archive::{
    Answer, Error, Listing, Memory, Object, Owner, Point, Scratch, Store, StoreError, changes,
    restore::{Request, restore},
    retention::{Policy, expired},
    takeover::survey,
};
use detcd_core::{MemoryBudget, SeededBugs};
use detcd_proto::Message as _;
use detcd_runtime_sim::Rng;
use detcd_testkit::{at_once, property::same, shared::Shared};
use std::{
    collections::BTreeMap,
    future::ready,
    io::{self, Write},
};

const INJECTED: &str = "an injected fault";

#[derive(Default)]
struct Calls {
    counts: BTreeMap<&'static str, u64>,
    /// A method, and the number of its call that fails.
    failing: Option<(&'static str, u64)>,
}

impl Calls {
    fn fails(&mut self, method: &'static str) -> bool {
        let count = self.counts.entry(method).or_default();
        *count += 1;
        self.failing == Some((method, *count))
    }
}

#[derive(Default)]
pub struct FaultyStore {
    pub memory: Memory,
    /// Objects that are listed, and gone when they are read.
    pub vanished: Vec<String>,
    /// Objects that cannot be deleted.
    pub locked: Vec<String>,
    calls: Shared<Calls>,
}

impl From<Memory> for FaultyStore {
    fn from(memory: Memory) -> FaultyStore {
        FaultyStore { memory, ..FaultyStore::default() }
    }
}

impl Store for FaultyStore {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        self.memory.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        if self.calls.lock().fails("get") {
            Box::pin(ready(Err(StoreError::Failed(INJECTED.into()))))
        } else if self.vanished.iter().any(|vanished| vanished == name) {
            Box::pin(ready(Err(StoreError::NotFound)))
        } else {
            self.memory.get(name)
        }
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        Box::pin(ready(match self.calls.lock().fails("list") {
            true => Err(StoreError::Failed(INJECTED.into())),
            false => Ok(self.memory.listed(listing).into_iter().rev().collect()),
        }))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        if self.locked.iter().any(|locked| locked == name) {
            return Box::pin(ready(Err(StoreError::Failed(INJECTED.into()))));
        }
        self.memory.delete(name)
    }
}

pub struct FaultyScratch {
    written: Vec<u8>,
    sealed_bytes: usize,
    memory: MemoryBudget,
    calls: Shared<Calls>,
}

impl FaultyStore {
    /// A scratch file that a replay spills to after a few values.
    pub fn scratch(&self) -> FaultyScratch {
        let memory = MemoryBudget { hot: 400, ..MemoryBudget::from_limit(1 << 30) };
        FaultyScratch { written: Vec::new(), sealed_bytes: 0, memory, calls: self.calls.clone() }
    }
}

impl Write for FaultyScratch {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.calls.lock().fails("write") {
            Err(io::Error::other(INJECTED))
        } else {
            self.written.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Scratch for FaultyScratch {
    fn seal(&mut self) -> io::Result<Bytes> {
        self.sealed_bytes += self.written.len();
        if self.calls.lock().fails("seal") { Err(io::Error::other(INJECTED)) } else { self.written.seal() }
    }

    fn memory(&self) -> Option<MemoryBudget> {
        Some(self.memory)
    }
}

/// Replays all of the first chain.
fn longest_restore(archive: &Archive) -> Request {
    let history = &archive.histories[0];
    Request { chain: Some(history.name.id), copy: Some(history.start().index), ..Request::default() }
}

/// Fails a random call of each method that each reader uses. These readers need the result of every call.
pub fn check(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let (store, history) = (&archive.store, &archive.histories[0]);
    let vanished = Vec::from_iter(history.copies.keys().max().map(|copy| history.name.manifest(*copy)));
    let damaged = FaultyStore {
        memory: store.memory.clone(),
        vanished,
        locked: Vec::new(),
        calls: store.calls.clone(),
    };
    let newest = Request { copy: None, ..longest_restore(archive) };
    let policy = Policy { keep: 1, copy_interval: 1, bugs: SeededBugs::NONE };
    let everything = changes::Request { cluster: None, chain: None, prefix: Vec::new(), times: 0..=u64::MAX };
    for reader in ["a takeover", "retention", *rng.pick(&["restore", "a fallback", "verify", "changes"])] {
        let run = |failing| {
            *store.calls.lock() = Calls { failing, ..Calls::default() };
            let error = match reader {
                "a takeover" => at_once(survey(store, CLUSTER, None)).err(),
                "retention" => at_once(expired(store, (history.name, Owner(0)), u64::MAX, policy)).err(),
                "restore" => at_once(restore(store, longest_restore(archive), &mut store.scratch())).err(),
                "a fallback" => at_once(restore(&damaged, newest, &mut store.scratch())).err(),
                "verify" => scans::verified(store, history).err(),
                _ => scans::found(store, &everything, usize::MAX).err(),
            };
            (error, store.calls.with(std::mem::take).counts)
        };
        for (method, calls) in run(None).1 {
            let number = rng.between(1, calls);
            let (error, _) = run(Some((method, number)));
            ensure!(
                matches!(&error, Some(Error::Io(why)) if why.contains(INJECTED)),
                "{method} number {number} fails, and the error of {reader} is {error:?}"
            );
        }
    }
    Ok(())
}

/// A state that outgrows the memory limit is refused, in a full copy or in a replay, with a limit that suffices.
pub fn check_memory_limit(archive: &Archive, rng: &mut Rng) -> Result<(), String> {
    let (history, mut request) = (&archive.histories[0], longest_restore(archive));
    let mut tight = MemoryBudget { state: 0, hot: 0, ..MemoryBudget::from_limit(1 << 30) };
    let mut last = history.end();
    if rng.coin() {
        last = history.copies.keys().copied().max().unwrap_or_default();
        (tight.limit, request.copy) = (0, None);
        request.target = detcd_archive::restore::Target::Entry(last.index);
    }
    if history.step(last.index).view.keyspace.is_empty() {
        return Ok(());
    }
    let within = |memory| {
        at_once(restore(&archive.store, request, &mut FaultyScratch { memory, ..archive.store.scratch() }))
            .err()
    };
    let Some(Error::Io(why)) = within(tight) else { return Err(format!("a restore ignores {tight:?}")) };
    let advised_mib = why.split(' ').find_map(|word| word.parse::<u64>().ok()).unwrap_or(0);
    ensure!(
        within(MemoryBudget::from_limit(advised_mib << 20)).is_none(),
        "this advice does not help: {why}"
    );
    Ok(())
}

/// Readers fetch no chain that ends before their period, and spill no values that fit the heap.
pub fn check_work(archive: &Archive) -> Result<(), String> {
    let store = &archive.copy().store;
    let calls = |method| store.calls.lock().counts.get(method).copied().unwrap_or(0);
    let future =
        changes::Request { cluster: None, chain: None, prefix: Vec::new(), times: 1 << 40..=u64::MAX };
    same(
        "changes and downloads after the end",
        (scans::found(store, &future, 1), calls("get")),
        (Ok(Vec::new()), 0),
    )?;
    let mut roomy = FaultyScratch { memory: MemoryBudget::from_limit(1 << 30), ..store.scratch() };
    let error = at_once(restore(store, longest_restore(archive), &mut roomy)).err();
    same("the error and the scratch files of a small restore", (error, calls("seal")), (None, 1))?;
    let (history, mut tight) = (&archive.histories[0], store.scratch());
    at_once(restore(store, longest_restore(archive), &mut tight)).map_err(|error| error.to_string())?;
    let changes = history.steps().iter().flat_map(|step| &step.changes);
    let written: usize = changes.map(|change| change.record.to_kv().encoded_len()).sum();
    let spilled = tight.sealed_bytes - roomy.sealed_bytes;
    ensure!(spilled <= written, "a restore spills {spilled} bytes for records of {written} bytes");
    Ok(())
}

/// Verify recognizes an equal full copy by its digest and does not load it, also if the digest takes several steps.
pub fn check_verify_work(history: &History, rng: &mut Rng) -> Result<(), String> {
    let (store, start) = (FaultyStore::default(), history.start());
    let mut view = history.step(start.index).view.clone();
    let mut keys = detcd_core::store::Store::from_keyspace(view.keyspace, SeededBugs::NONE);
    keys.begin().put(b"large", &vec![0; if rng.permille(40) { 1 << 20 } else { 1 }], 0);
    view.keyspace = keys.keyspace().clone();
    for time in [1, 2] {
        store.memory.objects().extend(history.full_copy(
            Point { time, ..start },
            view.clone(),
            LEASE_TTL_MIN,
        ));
    }
    let compared = scans::verified(&store, history).map(|verified| verified.copies_compared);
    same("the compared and the loaded copies", (compared, store.calls.lock().counts["seal"]), (Ok(1), 1))
}
