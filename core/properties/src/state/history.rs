//! Reads of past changes: by revision and by key, as watchers catch up, and as hashes.
use super::{Draw, Pair, same};
use detcd_core::{
    KeyRange,
    store::{KeyspaceHasher, RecordRef},
};
use detcd_testkit::reference::responses;

pub fn check(pair: &Pair, draw: &mut Draw<'_>) -> Result<(), String> {
    let (keyspace, model, (key, end)) = (pair.state.store.keyspace(), &pair.model, draw.interval());
    let from = if draw.rng.coin() { model.compacted } else { draw.revision().max(model.compacted) };
    let mut rows = Vec::from_iter(
        model.rows().filter(|((main, _), _)| *main >= from).map(|(at, row)| (row.pair.key.to_vec(), at)),
    );
    let is_visible = |record: &RecordRef<'_>| keyspace.is_visible(record);
    same("the changes", &positions(keyspace.changes(from)), &rows)?;
    same(
        "the stored changes",
        &positions(keyspace.stored_changes_from((from, 0)).filter(is_visible)),
        &rows,
    )?;
    let range = KeyRange::new(key, end);
    rows.retain(|(key, _)| range.contains(key));
    rows.sort_unstable();
    same(
        format_args!("the versions in {range:?}"),
        positions(keyspace.versions_from(&range, from).1.filter(is_visible)),
        rows,
    )?;
    same("whether no key is live", keyspace.is_empty_at(0), keyspace.is_empty())?;
    check_hash(pair, draw)
}

fn positions<'a>(records: impl Iterator<Item = RecordRef<'a>>) -> Vec<(Vec<u8>, (i64, i64))> {
    records.map(|record| (record.key().to_vec(), record.revision())).collect()
}

/// The newest compactions since the start have their own hashes, however far their removal has progressed.
fn check_hash(pair: &Pair, draw: &mut Draw<'_>) -> Result<(), String> {
    let (keyspace, hashes_max) = (pair.state.store.keyspace(), pair.config.limits.store.compaction_hashes);
    ensure!(keyspace.compaction_hashes().len() <= hashes_max, "the hashes of compactions pile up");
    let (mut model, newest_first) = (pair.model.clone(), || pair.model.compactions.keys().rev().copied());
    let forgotten = newest_first().nth(hashes_max).unwrap_or(-1).max(pair.forgotten_compaction);
    model.compactions.retain(|bound, _| *bound > forgotten);
    let at = newest_first().nth(draw.rng.index(2 * hashes_max)).unwrap_or_else(|| draw.revision());
    let found = KeyspaceHasher::new(keyspace.clone(), at)
        .map(|mut hasher| (0..=keyspace.record_count()).find_map(|_| hasher.step(1 + draw.rng.index(20))));
    same(format_args!("the hash at {at}"), found, responses::hash_kv(&model, at).map(Some))
}
