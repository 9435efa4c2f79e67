//! Checkpoints and spills between writes and compactions. Addresses show where each value and each key ends up.
use super::{
    fixture::{Fixture, IN_ONE_STEP},
    state::{is_part_of, metered, spill_file},
};
use bytes::Bytes;
use detcd_core::{
    KeyRange,
    store::{
        ColdRecords, Keyspace, Record, RelocationOptions,
        RelocationTarget::{self, Checkpoint, Spill},
    },
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Context, same};
use std::collections::BTreeSet;

const LARGE_VALUE_BYTES: usize = 2_048;

pub fn play(Context { rng, bugs, .. }: &mut Context) -> Result<(), String> {
    let mut fixture = Fixture::new(*bugs, *rng.pick(&[19, 20, 127, 600, 600]))?;
    let (keys, mut files) = (*rng.pick(&[1, 4, 40]), Vec::new());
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
            compact(&mut fixture, rng.below(8) as i64)?;
        }
        if rng.permille(150) {
            fixture.pair.restart(rng.coin().then_some(false))?;
        }
        let target = *rng.pick(&[Checkpoint, Checkpoint, Spill]);
        let file = relocate(&mut fixture, target, keys, rng)?;
        ensure!(
            target == Spill || files.iter().all(Bytes::is_unique),
            "an old file stays mapped after a checkpoint"
        );
        files.push(file);
    }
    if rng.coin() {
        fixture.pair.restart(Some(true))?;
        check_estimate(fixture.keyspace(), fixture.key_len)?;
    }
    compact(&mut fixture, 0)?;
    // After a checkpoint that is not mmapped, a page of records must not pin the old files.
    let (is_tiny, cold) = (fixture.keyspace().bytes_total() <= 4_096, cold_count(fixture.keyspace()));
    fixture.pair.state.store.relocate(Checkpoint, ColdRecords::default(), IN_ONE_STEP);
    same("the cold records", cold_count(fixture.keyspace()), if is_tiny { 0 } else { cold })?;
    ensure!(!is_tiny || files.iter().all(Bytes::is_unique), "a tiny keyspace pins a file");
    fixture.pair.finish()
}

fn records(keyspace: &Keyspace) -> impl Iterator<Item = &Record> {
    keyspace.stored_changes_from((0, 0))
}

fn cold_count(keyspace: &Keyspace) -> usize {
    keyspace.record_count() - keyspace.hot_records().count()
}

fn key_copies<'a>(records: impl Iterator<Item = &'a Record>) -> usize {
    BTreeSet::from_iter(records.map(|record| record.key().as_ptr())).len()
}

/// The headers of removed cold records stay allocated, so they must be counted.
fn compact(fixture: &mut Fixture, kept: i64) -> Result<(), String> {
    let before = fixture.keyspace().clone();
    fixture.compact(kept)?;
    fixture.finish_compaction();
    let removed = cold_count(&before) - cold_count(fixture.keyspace());
    let bytes = (fixture.keyspace().removed_header_bytes() - before.removed_header_bytes()) as usize;
    ensure!(
        (10 * removed..=(fixture.key_len + 64) * removed).contains(&bytes),
        "{removed} removed headers count as {bytes} bytes"
    );
    Ok(())
}

/// Returns the new file.
fn relocate(
    fixture: &mut Fixture,
    target: RelocationTarget,
    keys: usize,
    rng: &mut Rng,
) -> Result<Bytes, String> {
    let (before, packs_small_values) = (fixture.keyspace().clone(), target == Spill || rng.permille(700));
    let (packer, file) =
        if target == Spill { spill_file(&before) } else { fixture.checkpoint_file(packs_small_values) };
    let is_large = |record: &Record| record.value_len() >= LARGE_VALUE_BYTES;
    let moves = |record: &Record| {
        if record.is_cold() { target == Checkpoint } else { packs_small_values || is_large(record) }
    };
    let file = Bytes::from(file);
    let cold = packer.finish(file.clone().into());
    // bbolt stores a small bucket inline, and such rows are not mmapped.
    if target == Checkpoint && cold.is_empty() && before.bytes_total() <= 1_024 {
        fixture.pair.state.store.relocate(target, cold, IN_ONE_STEP);
        return Ok(file);
    }
    same("the records in a file", cold.len(), records(&before).filter(|record| moves(record)).count())?;
    let (keeps_live_on_heap, spare_visits, step) = (rng.coin(), *rng.pick(&[0, 200]), *rng.pick(&[1, 7, 40]));
    fixture.pair.state.store.relocate(
        target,
        cold,
        RelocationOptions { visits: before.relocation_visits() + spare_visits, keeps_live_on_heap },
    );
    while fixture.pair.state.store.is_relocating(target) {
        let added = usize::from(rng.permille(3 * step as u64));
        (0..added).try_for_each(|_| fixture.write([rng.index(keys)], |it, key| it.put(key, 1)))?;
        let (_, work) = metered(|| fixture.pair.state.store.relocate_step(target, step, added));
        ensure!(
            work.records as usize <= 2 * step + 16 && work.bytes == 0,
            "a relocation step of {step} does {work:?}"
        );
    }
    let after = fixture.keyspace();
    let is_in_file = |record: &Record| is_part_of(record.unverified_value(), &file);
    for (old, new) in records(&before).zip(records(after)) {
        ensure!(
            old == new && new.is_cold() == (old.is_cold() || moves(old)),
            "{old:?} is not relocated correctly"
        );
        ensure!(is_in_file(new) == (moves(old) && old.value_len() > 0), "{old:?} is in the wrong file");
    }
    let is_sparse = 10 * after.history_entry_count(&KeyRange::all()) < before.record_count();
    for old in before
        .range(&KeyRange::all(), 0)
        .filter(|old| !old.is_cold() && packs_small_values && target == Checkpoint)
    {
        let Some(new) = after.get(old.key(), 0).filter(|new| new.revision() == old.revision()) else {
            continue;
        };
        same("whether a live value is cold", new.is_cold(), is_large(old) || !keeps_live_on_heap)?;
        ensure!(
            !is_sparse || spare_visits == 0 || new.key().as_ptr() != old.key().as_ptr(),
            "a live record pins a page of freed records"
        );
    }
    // A key that is created again is looked up only where most records are not live.
    let version_min = if before.record_count() > 2 * before.len() { 1 } else { 2 };
    let packed = records(&before)
        .zip(records(after))
        .filter(|(old, new)| !old.is_cold() && new.is_cold() && new.version() >= version_min);
    let end = fixture.key(keys);
    let copies = key_copies(packed.map(|(_, new)| new).filter(|new| new.key() < &end[..]));
    ensure!(
        fixture.key_len <= 20 || fixture.has_collisions || copies <= 2 * keys,
        "a file adds {copies} copies of {keys} keys"
    );
    Ok(file)
}

/// The allocations of the keys bound the estimate for a keyspace that was just loaded.
fn check_estimate(keyspace: &Keyspace, key_len: usize) -> Result<(), String> {
    let heap = keyspace.heap_usage();
    let leased = keyspace.range(&KeyRange::all(), 0).filter(|record| record.lease() != 0).count();
    let live_copies = key_copies(records(keyspace).filter(|record| keyspace.get(record.key(), 0).is_some()));
    let bytes_min = (live_copies + leased) * key_len + 12 * keyspace.record_count();
    let bytes_max = (key_copies(records(keyspace)) + leased) * (key_len + 100)
        + keyspace.record_count() * (80 + key_len / 6);
    let tombstones = records(keyspace).filter(|record| record.is_tombstone()).count();
    ensure!(
        (bytes_min..=bytes_max).contains(&((heap.index_bytes - heap.tree_bytes) as usize))
            && (tombstones * key_len..=tombstones * (key_len + 100))
                .contains(&(heap.tombstone_bytes as usize)),
        "{bytes_min} to {bytes_max} bytes of headers with {tombstones} tombstones are counted as {heap:?}"
    );
    Ok(())
}
