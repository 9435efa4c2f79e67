//! Measures the writer alone: fills a file, and overwrites random keys, with a commit every 2 MB and a compaction every
//! 60 MB. Then it deletes every other key.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a benchmark on a real file")]
use bytes::Bytes;
use detcd_backend::{Backend, Edit, KEY_BUCKET, PageFile, RowId, Sweep};
use detcd_core::Rng;
use detcd_proto::{Message, mvccpb::KeyValue};
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use std::{
    error::Error,
    fs::File,
    io, mem,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

const USAGE: &str = "usage: overwrite NEW_FILE DATA_MB VALUE_BYTES_MIN VALUE_BYTES_MAX HOT_KEYS (0 for all)";
const COMMIT_BYTES: u64 = 2_000_000;
const COMPACTION_BYTES: u64 = 60_000_000;
const STEP_BYTES: u64 = 4 << 20;

static WRITTEN_BYTES: AtomicU64 = AtomicU64::new(0);
static PEAK_BYTES: AtomicU64 = AtomicU64::new(0);

struct CountedFile(File);

impl PageFile for CountedFile {
    fn size(&mut self) -> BoxFuture<'_, io::Result<u64>> {
        ready(self.0.metadata().map(|metadata| metadata.len())).boxed()
    }

    fn read_at(&mut self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        let mut bytes = vec![0; len];
        ready(self.0.read_exact_at(&mut bytes, offset).map(|()| bytes.into())).boxed()
    }

    fn write_at(&mut self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        WRITTEN_BYTES.fetch_add(bytes.len() as u64, Relaxed);
        PEAK_BYTES.fetch_max(offset + bytes.len() as u64, Relaxed);
        ready(self.0.write_all_at(&bytes, offset)).boxed()
    }

    fn truncate(&mut self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        ready(self.0.set_len(len)).boxed()
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        ready(self.0.sync_data()).boxed()
    }
}

#[derive(Clone, Copy, Default)]
struct Key {
    create_revision: i64,
    version: i64,
    /// Its newest row, and the size of that.
    row: Option<(RowId, u32)>,
}

struct Store {
    backend: Backend,
    sweep: Sweep,
    keys: Vec<Key>,
    revision: i64,
    compacted: i64,
    uncommitted: Vec<Edit>,
    dead: Vec<(RowId, u32)>,
    /// The size of all encoded pairs so far.
    bytes: u64,
}

impl Store {
    /// Puts a value of `len` bytes, or deletes.
    async fn write(&mut self, number: u64, len: Option<u64>) -> io::Result<()> {
        self.revision += 1;
        let row = RowId { revision: self.revision, sub_revision: 0, is_tombstone: len.is_none() };
        let key = &mut self.keys[number as usize];
        let mut pair = KeyValue { key: format!("{number:08}").into(), ..KeyValue::default() };
        if let Some(len) = len {
            key.create_revision = if key.version == 0 { row.revision } else { key.create_revision };
            key.version += 1;
            (pair.create_revision, pair.mod_revision, pair.version) =
                (key.create_revision, row.revision, key.version);
            pair.value = vec![number as u8; len as usize].into();
        }
        let value = Bytes::from(pair.encode_to_vec());
        self.dead.extend(key.row.replace((row, value.len() as u32)));
        self.dead.extend(key.row.take_if(|_| row.is_tombstone));
        let commits = self.bytes / COMMIT_BYTES;
        self.bytes += value.len() as u64;
        self.uncommitted.push(Edit { key: row.key(), value: Some(value) });
        if self.bytes / COMMIT_BYTES > commits { self.commit(0).await.map(drop) } else { Ok(()) }
    }

    /// Returns whether it wrote anything.
    async fn commit(&mut self, shrink_bytes: u64) -> io::Result<bool> {
        let revision = |revision| (revision > 0).then(|| RowId { revision, ..RowId::default() }.key());
        let meta = [
            ("consistent_index", Some(self.revision.to_be_bytes().to_vec().into())),
            ("finishedCompactRev", revision(self.sweep.finished_revision())),
            ("scheduledCompactRev", revision(self.compacted)),
        ];
        let (before, mut transaction) = (self.backend.transaction_id(), self.backend.begin(None));
        transaction.edit(KEY_BUCKET, &mem::take(&mut self.uncommitted)).await?;
        transaction.edit(b"meta", &meta.map(|(key, value)| Edit { key: key.into(), value })).await?;
        let step = self.sweep.step(&mut transaction, STEP_BYTES).await?;
        transaction.shrink(shrink_bytes).await?;
        transaction.commit().await?;
        self.sweep.confirm(step);
        Ok(self.backend.transaction_id() > before)
    }

    async fn compact(&mut self) -> io::Result<()> {
        self.compacted = self.revision;
        self.dead.drain(..).for_each(|(row, bytes)| self.sweep.add_dead(row, bytes));
        self.sweep.end_compaction(self.revision);
        while self.commit(0).await? {}
        Ok(())
    }

    fn live_bytes(&self) -> u64 {
        self.keys.iter().filter_map(|key| key.row).map(|(_, bytes)| u64::from(bytes)).sum()
    }
}

async fn run(file: File, [megabytes, len_min, len_max, hot_keys]: [u64; 4]) -> io::Result<()> {
    let (count, mut rng) = (megabytes * 1_000_000 / len_min.midpoint(len_max), Rng::from_seed(1));
    let len = |rng: &mut Rng| Some(len_min + rng.below(len_max - len_min + 1));
    let mut store = Store {
        backend: Backend::create(Box::new(CountedFile(file.try_clone()?))).await?,
        sweep: Sweep::default(),
        keys: vec![Key::default(); count as usize],
        revision: 1,
        compacted: 0,
        uncommitted: Vec::new(),
        dead: Vec::new(),
        bytes: 0,
    };
    for number in 0..count {
        store.write(number, len(&mut rng)).await?;
    }
    let (keys, round_bytes) =
        if hot_keys == 0 { (count, store.bytes) } else { (hot_keys.min(count), 5 * COMPACTION_BYTES) };
    let ratio = |bytes: u64, to: u64| bytes as f64 / to as f64;
    for round in ["warm-up", "overwrites"] {
        let start = store.bytes;
        WRITTEN_BYTES.store(0, Relaxed);
        while store.bytes < start + round_bytes {
            let end = store.bytes + COMPACTION_BYTES;
            while store.bytes < end {
                store.write(rng.below(keys), len(&mut rng)).await?;
            }
            store.compact().await?;
        }
        let written = ratio(WRITTEN_BYTES.load(Relaxed), store.bytes - start);
        let peak = ratio(PEAK_BYTES.load(Relaxed), store.live_bytes());
        println!("{round}: {written:.2} bytes written per byte, peak file {peak:.2} times the data");
    }
    for number in (1..count).step_by(2) {
        store.write(number, None).await?;
    }
    // A compaction keeps a tombstone at its own revision.
    store.write(0, len(&mut rng)).await?;
    store.compact().await?;
    while store.commit(STEP_BYTES).await? {}
    println!("half deleted: file {:.2} times the data", ratio(file.metadata()?.len(), store.live_bytes()));
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().ok_or(USAGE)?;
    let numbers: Option<Vec<u64>> = arguments.map(|argument| argument.parse().ok()).collect();
    let numbers: Option<[u64; 4]> = numbers.and_then(|numbers| numbers.try_into().ok());
    let numbers = numbers
        .filter(|&[megabytes, min, max, _]| (1..=max).contains(&min) && max <= megabytes * 1_000_000)
        .ok_or(USAGE)?;
    Ok(run(File::create_new(path)?, numbers).now_or_never().expect("the file's calls block")?)
}
