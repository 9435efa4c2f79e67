//! Backend files of many pages: the memory and the reads that loading takes, and the image that is written from them.
use super::{
    super::{Context, procedure::FEATURES, server::files},
    bolt::{Buckets, File, check_separators},
    history::{History, JOINED, revision},
};
use bytes::Bytes;
use detcd_core::{
    SeededBugs,
    checkpoint::{Image, LoadedState, Loader},
    store::{HeapUsage, Record},
};
use detcd_proto::{Message as _, authpb::Role, leasepb::Lease, mvccpb::KeyValue};
use detcd_runtime_sim::{Rng, file_system::MemoryFileSystem};
use detcd_testkit::property::same;
use std::path::Path;

const KEYS: usize = 30;
/// Values of this length stay in an mmapped file even if small values do not.
const LARGE_VALUE_BYTES: usize = 2048;
const READ_BYTES_MAX: usize = 16 << 10;
/// Unused space at the end of a file. It enlarges the loader's Bloom filter, so that estimates can be checked tightly.
const PREALLOCATED_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug)]
struct Shape {
    key_len: usize,
    value_lens: [usize; 2],
    /// The rows of each key. The third is a tombstone if another row follows.
    rows: usize,
    leases: i64,
    maps_small_values: bool,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let rng = &mut context.rng;
    let shape = Shape {
        key_len: *rng.pick(&[4, 19, 20, 300, 300, 300]),
        value_lens: [*rng.pick(&[0, 100, LARGE_VALUE_BYTES - 1]), *rng.pick(&[100, LARGE_VALUE_BYTES])],
        rows: 1 + rng.index(5),
        leases: *rng.pick(&[0, 10]),
        maps_small_values: rng.coin(),
    };
    shape.check(context).map_err(|why| format!("{shape:?}: {why}"))
}

impl Shape {
    fn check(self, context: &mut Context) -> Result<(), String> {
        let (stored, last) = self.buckets(&mut context.rng);
        let file = Bytes::from(File::write(&stored, &mut context.rng).bytes);
        let (copied, mapped) = (self.load(&file, false, None)?.0, self.load(&file, true, None)?.0);
        let keyspace = &mapped.view.keyspace;
        same(
            "the revision and the pending compactions",
            (keyspace.revision(), keyspace.pending_compactions()),
            (last, 0),
        )?;
        let mut records = keyspace.surviving_records(0);
        ensure!(
            records.all(|(_, it)| it.is_cold() == self.stays_in_file(&it)),
            "a value is in the wrong place"
        );
        self.check_shared_keys(&copied, &mapped)?;
        let maps = context.rng.coin();
        let loaded = if maps { &mapped } else { &copied };
        self.check_limit(&file, maps, loaded.view.heap_usage(), &mut context.rng)?;
        self.check_image(loaded, &stored, context)
    }

    /// The rows of a file, and its revision.
    fn buckets(self, rng: &mut Rng) -> (Buckets, i64) {
        let (mut buckets, mut main) = (History::draw(JOINED, rng).checkpoint(JOINED), 1);
        let has_huge_value = self.rows == 1 && rng.coin();
        for (row, key) in (0..self.rows).flat_map(|row| (0..KEYS).map(move |key| (row, key))) {
            main += 1;
            let mut pair =
                KeyValue { key: format!("{key:0len$}", len = self.key_len).into(), ..KeyValue::default() };
            let is_tombstone = row == 2 && self.rows > 3;
            if !is_tombstone {
                let len = if has_huge_value && key == 0 { 1 << 20 } else { self.value_lens[key % 2] };
                (pair.value, pair.lease) = (vec![main as u8; len].into(), self.leases);
                (pair.mod_revision, pair.version) = (main, row as i64 % 3 + 1);
                pair.create_revision = main - (pair.version - 1) * KEYS as i64;
            }
            buckets.put("key", revision(main, 0, if is_tombstone { "t" } else { "" }), pair.encode_to_vec());
        }
        for id in 1..=self.leases {
            buckets.put("lease", id.to_be_bytes(), Lease { id, ttl: 60, remaining_ttl: 0 }.encode_to_vec());
        }
        // Keys of nearly a page make a deep tree from few rows.
        for name in (b'a'..).take(*rng.pick(&[0, 0, 5, 11])).map(|letter| vec![letter; 4_000]) {
            buckets.put(
                "authRoles",
                name.clone(),
                Role { name: name.into(), ..Role::default() }.encode_to_vec(),
            );
        }
        if self.rows == 1 {
            // Older versions of etcd compact the last tombstone away, and the revision must not fall (etcd issue 17780).
            main += 2;
            buckets.put("meta", "scheduledCompactRev", revision(main, 0, ""));
            buckets.put("meta", "finishedCompactRev", revision(main, 0, ""));
        }
        (buckets, main)
    }

    fn stays_in_file(self, record: &Record) -> bool {
        self.maps_small_values || record.value_len() >= LARGE_VALUE_BYTES
    }

    /// Also returns the loader's estimate if that exceeds `limit`. Sequential reads must grow, and others must not.
    fn load(
        self,
        file: &Bytes,
        maps: bool,
        limit: Option<u64>,
    ) -> Result<(LoadedState, Option<HeapUsage>), String> {
        let loader = Loader::new(file.len() as u64 + PREALLOCATED_BYTES, SeededBugs::NONE);
        let mut loader = loader.with_read_bytes_max(READ_BYTES_MAX).with_memory_limit(limit);
        if maps {
            loader = loader.with_image(file.clone().into(), self.maps_small_values);
        }
        let (mut last, mut total) = (0..0, 0);
        while let Some((offset, len)) = loader.next_read() {
            let read = offset as usize..offset as usize + len;
            let grows = (READ_BYTES_MAX.min(last.len() + 1)..=READ_BYTES_MAX).contains(&len);
            ensure!(read.start != last.end || grows, "the read of {read:?} follows {last:?}");
            loader.feed(&file[read.start..read.end.min(file.len())]).map_err(|damage| damage.to_string())?;
            (last, total) = (read, total + len);
        }
        ensure!(total <= 5 * file.len(), "{total} bytes are read from a file of {}", file.len());
        let estimate = loader.heap_if_over_limit();
        Ok((loader.finish().map_err(|damage| damage.to_string())?, estimate))
    }

    /// The mmapped versions of a long key hold it at most twice, and a key with one version pays nothing for that.
    fn check_shared_keys(self, copied: &LoadedState, mapped: &LoadedState) -> Result<(), String> {
        let [unshared, shared] = [copied, mapped].map(|state| state.view.heap_usage().index_bytes as usize);
        let later_rows = mapped.view.keyspace.surviving_records(2 * KEYS);
        let repeats = later_rows.filter(|(_, record)| record.is_cold() && !record.is_tombstone()).count();
        let savings = if self.key_len > 100 { repeats * self.key_len } else { 0 };
        let pointers = 40 * KEYS * (self.rows - 1);
        ensure!(
            shared + savings <= unshared + pointers + 100,
            "the index takes {shared} bytes, and {unshared} without an mmap"
        );
        Ok(())
    }

    /// A sufficient limit changes nothing. Beyond the limit, the loader keeps no record and reports the true need.
    fn check_limit(self, file: &Bytes, maps: bool, actual: HeapUsage, rng: &mut Rng) -> Result<(), String> {
        let need = actual.index_bytes + actual.value_bytes;
        let (loaded, estimate) = self.load(file, maps, Some(need * 5 / 4))?;
        same("the usage within the limit", (loaded.view.heap_usage(), estimate), (actual, None))?;
        let (loaded, estimate) = self.load(file, maps, Some(need * rng.below(10) / 10))?;
        let estimate = estimate.ok_or("the state exceeds the memory limit unnoticed")?;
        let parts = |heap: HeapUsage| {
            [heap.index_bytes, heap.value_bytes, heap.tombstone_bytes, heap.delete_all_bytes]
        };
        let mut pairs = parts(estimate).into_iter().zip(parts(actual));
        ensure!(
            pairs.all(|(it, actual)| it.abs_diff(actual) <= actual / 20),
            "{actual:?} is estimated as {estimate:?}"
        );
        same("the records beyond the limit", loaded.view.keyspace.record_count(), 0)
    }

    fn check_image(
        self,
        loaded: &LoadedState,
        stored: &Buckets,
        context: &mut Context,
    ) -> Result<(), String> {
        let plan = || Image::new(loaded.view.clone(), &loaded.log_position);
        let (mut image, mut bytes) = (plan(), Vec::new());
        while image.write_next(10_000, &mut bytes) {}
        let bytes = Bytes::from(bytes);
        Buckets::read(&bytes)?.require(stored)?;
        check_separators(&bytes)?;

        let system = MemoryFileSystem::new(FEATURES);
        let (fs, path, checksums) = (files(&system), Path::new("db"), Path::new("db.sums"));
        fs.write_image_with_checksums(path, checksums, plan())?;
        let writes = system.calls().into_iter().filter(|call| *call == "OpenFile::append").count();
        context.count(if writes > 2 { "large-backend: several chunks" } else { "large-backend: one chunk" });
        ensure!(system.content(path).is_ok_and(|file| file == bytes), "the file differs from the image");
        fs.verify_checksums(path, checksums)
    }
}
