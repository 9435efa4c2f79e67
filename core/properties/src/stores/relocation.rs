//! Rows are added, moved and removed between writes and compactions. Addresses show where each value and key ends up.
use super::{fixture::Fixture, state::metered};
use bytes::Bytes;
use detcd_core::{
    KeyRange,
    store::{Keyspace, Record, RecordRef, RowMap},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Context, same};
use std::collections::{BTreeMap, BTreeSet};

const LARGE_VALUE_BYTES: usize = 2_048;

pub fn play(Context { rng, bugs, .. }: &mut Context) -> Result<(), String> {
    let mut fixture = Fixture::new(*bugs, *rng.pick(&[19, 20, 127, 600, 600]))?;
    let (keys, mut file) = (
        *rng.pick(&[1, 4, 40]),
        RowFile {
            packs_small_values: rng.permille(700),
            keeps_live_on_heap: rng.coin(),
            ..RowFile::default()
        },
    );
    fixture.has_collisions = rng.permille(300);
    // Keys that never change make live records the majority.
    fixture.write(keys..keys + *rng.pick(&[0, 0, 0, 80]), |it, key| it.put(key, 1))?;
    for _ in 0..3 {
        let first = rng.index(keys);
        let delete_permille = *rng.pick(&[0, 0, 400]);
        for _ in 0..2 + 60 / keys {
            fixture.write((first..keys).chain(0..first), |it, key| match rng.permille(delete_permille) {
                true => it.delete(key, 1),
                false if rng.permille(100) => it.put(key, LARGE_VALUE_BYTES - 1 + rng.index(3)),
                false => it.put(key, rng.index(20)),
            })?;
        }
        if rng.permille(300) {
            fixture.compact(rng.below(8) as i64)?;
            fixture.finish_compaction();
        }
        file.commit(&mut fixture, keys, rng)?;
    }
    if rng.coin() {
        fixture.pair.restart(Some(true))?;
        check_estimate(fixture.keyspace(), fixture.key_len)?;
    }

    fixture.pair.finish()
}

fn records(keyspace: &Keyspace) -> impl Iterator<Item = RecordRef<'_>> {
    keyspace.stored_changes_from((0, 0))
}

fn key_copies<'a>(records: impl Iterator<Item = RecordRef<'a>>) -> usize {
    BTreeSet::from_iter(records.map(|record| record.key().as_ptr())).len()
}

#[derive(Default)]
struct RowFile {
    bytes: Vec<u8>,
    offsets: BTreeMap<(i64, i64), usize>,
    map: RowMap,
    packs_small_values: bool,
    keeps_live_on_heap: bool,
}

impl RowFile {
    fn commit(&mut self, fixture: &mut Fixture, keys: usize, rng: &mut Rng) -> Result<(), String> {
        let (before, mut old_offsets, moved_permille) =
            (fixture.keyspace().clone(), std::mem::take(&mut self.offsets), *rng.pick(&[0, 20, 500]));
        let (mut moves, mut read) = (Vec::new(), None);
        for record in records(&before) {
            let old = old_offsets.remove(&record.revision());
            let offset = old.filter(|_| !rng.permille(moved_permille)).unwrap_or_else(|| {
                let offset = self.bytes.len();
                if let Some(old) = old.filter(|_| record.is_cold() && record.value_len() > 0) {
                    self.bytes[old] ^= 1;
                    read = Some((record.to_kv().value, old as u64));
                }
                record.write_backend_value(&mut self.bytes);
                moves.push((record.revision(), Some(offset as u64)));
                offset
            });
            self.offsets.insert(record.revision(), offset);
        }
        moves.extend(old_offsets.into_keys().map(|revision| (revision, None)));
        let file = Bytes::from(self.bytes.clone());
        let (mut moves, mut cold) = (rng.shuffled(moves), detcd_core::store::ColdRecords::default());
        let (step, bytes_max) = (*rng.pick(&[1, 7, 40]), *rng.pick(&[1, 2_000, u64::MAX]));
        let mut updates = 0;
        while cold.len() + moves.len() > 0 {
            if cold.len() == 0 {
                updates += 1;
                cold = self.map.update(
                    &mut moves,
                    bytes_max,
                    &before,
                    detcd_core::store::BlockPacker::new(self.packs_small_values)
                        .sharing_keys_with(fixture.keyspace().clone()),
                    file.clone().into(),
                );
                // An old block is never split.
                ensure!(
                    cold.len() as u64 <= bytes_max / 16 + 257,
                    "{} records fit {bytes_max} bytes",
                    cold.len()
                );
            }
            if rng.permille(3 * step as u64) {
                fixture.write([rng.index(keys)], |it, key| it.put(key, 1))?;
            }
            let (_, work) =
                metered(|| fixture.pair.state.store.relocate(&mut cold, step, self.keeps_live_on_heap));
            ensure!(
                (!self.packs_small_values || work.records as usize <= 3 * step + 16) && work.bytes == 0,
                "a relocation step of {step} does {work:?}"
            );
        }
        self.check(before, fixture, keys, updates)?;
        if let Some((_value, offset)) = read {
            ensure!(self.map.pinned_rows()(offset..offset + 1), "the row of a response may be overwritten");
        }
        same("whether rows are pinned without a reader", self.map.pinned_rows()(0..u64::MAX), false)
    }

    fn check(&self, before: Keyspace, fixture: &Fixture, keys: usize, updates: usize) -> Result<(), String> {
        let (after, is_large) =
            (fixture.keyspace(), |record: &Record| record.value_len() >= LARGE_VALUE_BYTES);
        for (old, new) in records(&before).zip(records(after)) {
            ensure!(
                old == new && new.is_cold() == (old.is_cold() || self.packs_small_values || is_large(&old)),
                "{old:?} is not relocated correctly"
            );
            let by_key = after.get(old.key(), old.mod_revision()).unwrap_or(new.clone());
            ensure!(
                new.is_readable_in(&self.bytes) && by_key.is_readable_in(&self.bytes),
                "{old:?} is at its old place"
            );
            let is_live = |keyspace: &Keyspace| keyspace.current(old.key()) == Some(&old);
            if is_live(after) == is_live(&before) {
                same(
                    "whether a read finds a cold value",
                    by_key.is_cold(),
                    new.is_cold() && !(is_live(after) && self.keeps_live_on_heap && !is_large(&old)),
                )?;
            }
        }
        // A key that is created again is looked up only where most records are not live.
        let version_min = if before.record_count() > 2 * before.len() { 1 } else { 2 };
        let packed = records(&before)
            .zip(records(after))
            .filter(|(old, new)| !old.is_cold() && new.is_cold() && new.version() >= version_min);
        let end = fixture.key(keys);
        let copies = key_copies(packed.map(|(_, new)| new).filter(|new| new.key() < &end[..]));
        // A slice finds a shared key at the previous revision. A deletion or a value on the heap can break that chain.
        let breaks = records(after).take(before.record_count()).filter(|record| {
            updates > 1 && record.key() < &end[..] && (record.is_tombstone() || !record.is_cold())
        });
        let breaks = breaks.count();
        ensure!(
            fixture.key_len <= 20 || fixture.has_collisions || copies <= 2 * keys + breaks,
            "{updates} updates add {copies} copies of {keys} keys"
        );
        if fixture.has_collisions { Ok(()) } else { check_key_chains(after) }
    }
}

/// Once two revisions share a key, the next update shares it too, whichever commit takes it.
fn check_key_chains(keyspace: &Keyspace) -> Result<(), String> {
    let mut by_key = Vec::from_iter(records(keyspace));
    by_key.sort_by(|a, b| a.key().cmp(b.key()));
    for chain in by_key
        .windows(3)
        .filter(|chain| chain.iter().all(|it| it.is_cold() && it.version() > 1 && it.key() == chain[0].key()))
    {
        let [first, second, third] = [0, 1, 2].map(|at| chain[at].key().as_ptr());
        ensure!(first != second || second == third, "{:?} copies a shared key", chain[2].revision());
    }
    Ok(())
}

/// The allocations of the keys bound the estimate for a keyspace that was just loaded.
fn check_estimate(keyspace: &Keyspace, key_len: usize) -> Result<(), String> {
    let heap = keyspace.heap_usage();
    let leased = keyspace.range(&KeyRange::all(), 0).filter(|record| record.lease() != 0).count();
    let live_copies = key_copies(records(keyspace).filter(|record| keyspace.current(record.key()).is_some()));
    let bytes_min = (live_copies + leased) * key_len + 12 * keyspace.record_count() + 25 * keyspace.len();
    let bytes_max = (key_copies(records(keyspace)) + leased) * (key_len + 100)
        + keyspace.record_count() * (137 + key_len / 6);
    let tombstones = records(keyspace).filter(|record| record.is_tombstone()).count();
    ensure!(
        (bytes_min..=bytes_max).contains(&(heap.index_bytes as usize))
            && (tombstones * key_len..=tombstones * (key_len + 100))
                .contains(&(heap.tombstone_bytes as usize)),
        "{bytes_min} to {bytes_max} bytes of headers and trees with {tombstones} tombstones are counted as {heap:?}"
    );
    Ok(())
}
