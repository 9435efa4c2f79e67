//! Transactions against a map, with failures at any call.
use crate::{
    disk::Disk,
    for_seeds,
    judge::{Buckets, load, newest_meta, read},
    now, pick,
};
use bytes::Bytes;
use detcd_backend::{Backend, Edit, KEY_BUCKET, PlacedRow};
use detcd_core::{Rng, checkpoint::page::PAGE_BYTES};
use std::{collections::BTreeMap, io};

/// Commits random edits, and applies them to `model` even if that fails. Long keys make deep trees.
pub fn commit(
    backend: &mut Backend,
    model: &mut Buckets,
    pinned: &[u64],
    rng: &mut Rng,
) -> io::Result<Vec<PlacedRow>> {
    let mut transaction = now(backend.begin(|range| pinned.iter().any(|at| range.contains(at))))?;
    for _ in 0..rng.below(4) {
        let (bucket, key_len) = pick(rng, &[(KEY_BUCKET, 17), (b"lease", 8), (b"authUsers", 900)]);
        let (first, step) = (rng.below(260).saturating_sub(60), pick(rng, &[1, 1, 2, 30]));
        let (count, puts_in_ten) = (pick(rng, &[1, 5, 60, 200]), pick(rng, &[0, 0, 1, 5, 10, 10]));
        let value_len_max = if count < 60 { 40_000 } else { pick(rng, &[1, 100, 5_000]) };
        let edits = Vec::from_iter((first..200).step_by(step).take(count).map(|number| {
            Edit {
                key: format!("{number:03}______").bytes().chain(std::iter::repeat(0)).take(key_len).collect(),
                value: (rng.below(10) < puts_in_ten)
                    .then(|| vec![rng.u64() as u8; rng.below(value_len_max) as usize].into()),
            }
        }));
        let rows = model.0.entry(bucket.to_vec()).or_default();
        for Edit { key, value } in edits.clone() {
            rows.remove(&key);
            rows.extend(value.map(|value| (key, value)));
        }
        // The commit has to notice the failure.
        now(transaction.edit(bucket, &edits)).ok();
    }
    now(transaction.shrink(pick(rng, &[0, 0, 20_000, u64::MAX]))).ok();
    now(transaction.commit())
}

/// Shrinks the file until a commit has nothing to do.
pub fn settle(backend: &mut Backend) {
    for _ in 0..200 {
        let (before, mut transaction) =
            (backend.transaction_id(), now(backend.begin(|_| false)).expect("the disk works"));
        now(transaction.shrink(200_000)).and_then(|()| now(transaction.commit())).expect("the disk works");
        if backend.transaction_id() == before {
            return;
        }
    }
    panic!("an idle backend goes on writing");
}

#[test]
fn a_failed_commit_leaves_the_old_rows_or_the_new() {
    for_seeds(20, |rng| {
        let ((disk, mut backend), mut model) = (Disk::create(), Buckets::default());
        for _ in 0..40 {
            let old = model.clone();
            disk.state().recovers = rng.below(2) == 0;
            disk.state().calls_left = pick(rng, &[None, Some(15), Some(60)]).map(|calls| rng.below(calls));
            let is_committed = commit(&mut backend, &mut model, &[], rng).is_ok();
            disk.state().calls_left = None;
            if rng.below(3) == 0 {
                if rng.below(2) == 0 {
                    // The process is killed, and the next one may not get far.
                    disk.state().calls_left = Some(rng.below(25));
                    drop(disk.open());
                    disk.state().calls_left = None;
                }
                disk.lose_power(rng);
                read(&disk.file());
                backend = disk.open().unwrap();
            }
            // This takes back a meta page whose write has failed.
            drop(now(backend.begin(|_| false)).unwrap());
            let found = read(&disk.file());
            assert!(found == model || !is_committed && found == old);
            model = found;
        }
        settle(&mut backend);
        assert!(load(&disk.file()).unwrap() == model);
        assert_eq!(backend.used_bytes(), disk.open().unwrap().used_bytes(), "pages have leaked");
    });
}

#[test]
fn readers_and_the_older_meta_page_keep_their_rows() {
    for_seeds(8, |rng| {
        let ((disk, mut backend), mut model) = (Disk::create(), Buckets::default());
        let (mut places, mut reader, mut pinned) = (BTreeMap::new(), None, Vec::new());
        for _ in 0..30 {
            let (old, old_id) = (model.clone(), backend.transaction_id());
            let placed = commit(&mut backend, &mut model, &pinned, rng).unwrap();
            places.extend(
                placed
                    .into_iter()
                    .map(|row| (row.row.key(), row.value.start as usize..row.value.end as usize)),
            );
            // This writes to free pages, and does not commit.
            let large = [Edit { key: "k".into(), value: Some(vec![1; 3_000].into()) }];
            let mut discarded =
                now(backend.begin(|range| pinned.iter().any(|at| range.contains(at)))).unwrap();
            (0..9).for_each(|name| now(discarded.edit(&[name], &large)).unwrap());
            drop(discarded);

            let mut file = disk.file();
            let newest = (
                backend.transaction_id(),
                places.clone(),
                model.0.get(KEY_BUCKET).cloned().unwrap_or_default(),
            );
            for (_, places, rows) in reader.iter().chain([&newest]) {
                assert!(
                    rows.iter().all(|(key, value): (&Bytes, &Bytes)| file[places[key].clone()] == value[..])
                );
            }
            if newest.0 > old_id {
                let (at, _) = newest_meta(&file);
                file[at..][..PAGE_BYTES].fill(0);
                assert!(load(&file).unwrap() == old);
            }
            if rng.below(5) == 0 {
                reader = reader.is_none().then_some(newest);
                pinned = Vec::from_iter(
                    reader
                        .iter()
                        .flat_map(|(_, places, rows)| rows.keys().map(|key| places[key].start as u64)),
                );
            }
        }
    });
}

#[test]
fn flipped_lost_and_misdirected_writes_never_give_other_rows() {
    for_seeds(5, |rng| {
        let ((disk, mut backend), mut model) = (Disk::create(), Buckets::default());
        let [earlier, file] = [(); 2].map(|()| {
            (0..6).for_each(|_| drop(commit(&mut backend, &mut model, &[], rng).unwrap()));
            settle(&mut backend);
            disk.file()
        });
        let mut refusals = 0;
        for _ in 0..60 {
            let (mut damaged, pages) = (file.clone(), (file.len() / PAGE_BYTES) as u64);
            let [at, from] = [(); 2].map(|()| rng.below(pages) as usize * PAGE_BYTES);
            match (rng.below(3), earlier.get(at..at + PAGE_BYTES)) {
                (0, Some(page)) => damaged[at..][..PAGE_BYTES].copy_from_slice(page),
                (1, _) => damaged.copy_within(from..from + PAGE_BYTES, at),
                _ => damaged[at + rng.below(PAGE_BYTES as u64) as usize] ^= 1 << rng.below(8),
            }
            if rng.below(2) == 0 {
                // Nor does a damaged stamp turn the checksums off.
                damaged[newest_meta(&file).0 + rng.below(100) as usize] ^= 1 << rng.below(8);
            }
            match load(&damaged) {
                // Without the newest meta page, an earlier one counts if its rows are intact.
                Ok(found) => assert!(found == model || at < 2 * PAGE_BYTES && found == read(&earlier)),
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                    refusals += 1;
                }
            }
        }
        assert!(refusals > 0);
    });
}

#[test]
fn a_transaction_that_fills_the_disk_returns_its_space() {
    let (disk, mut backend) = Disk::create();
    let (file, mut transaction) = (disk.file(), now(backend.begin(|_| false)).expect("the disk works"));
    disk.state().capacity = Some(100_000);
    now(transaction.edit(b"lease", &[Edit { key: "k".into(), value: Some(vec![1; 200_000].into()) }]))
        .unwrap();
    assert_eq!(now(transaction.commit()).unwrap_err().kind(), io::ErrorKind::StorageFull);
    now(backend.trim());
    assert!(disk.file() == file);
}

#[test]
fn opening_after_a_kill_never_endangers_a_commit() {
    let put = |backend: &mut Backend, value: &'static str| {
        let mut transaction = now(backend.begin(|_| false))?;
        now(transaction.edit(b"lease", &[Edit { key: "k".into(), value: Some(value.into()) }]))?;
        now(transaction.commit())
    };
    for (commit_calls, open_calls) in (0..8).flat_map(|one| (0..14).map(move |other| (one, other))) {
        let (disk, mut backend) = Disk::create();
        put(&mut backend, "acknowledged").unwrap();
        let old = read(&disk.file());
        disk.state().calls_left = Some(commit_calls);
        put(&mut backend, "interrupted").ok();
        let new = read(&disk.file());
        disk.state().calls_left = Some(open_calls);
        let (is_open, file) = (disk.open().is_ok(), disk.with_last_write_destroyed());
        assert!([&old, &new].contains(&&read(&file)));
        for at in [0, PAGE_BYTES].into_iter().filter(|_| is_open) {
            let mut file = file.clone();
            file[at..][..PAGE_BYTES].fill(0);
            assert!(read(&file) == new, "a meta page refers to free pages");
        }
    }
}

#[test]
fn keys_that_bbolt_refuses_and_unsorted_edits_change_nothing() {
    let (disk, mut backend) = Disk::create();
    let file = disk.file();
    for keys in [vec![vec![]], vec![vec![1; 32_769]], vec![vec![2], vec![1]], vec![vec![1], vec![1]]] {
        let edits =
            Vec::from_iter(keys.into_iter().map(|key| Edit { key: key.into(), value: Some(Bytes::new()) }));
        let mut transaction = now(backend.begin(|_| false)).expect("the disk works");
        assert_eq!(now(transaction.edit(b"lease", &edits)).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        assert!(now(transaction.commit()).is_err() && disk.file() == file);
    }
    assert!(now(Backend::create(Box::new(disk.clone()))).is_err() && disk.file() == file);
}

#[test]
fn a_copy_of_a_neighbouring_commit_counts_as_an_overwrite_and_damage_does_not() {
    let commit = |backend: &mut Backend, bucket: &[u8]| {
        let mut transaction = now(backend.begin(|_| false)).unwrap();
        now(transaction.edit(bucket, &[])).unwrap();
        now(transaction.commit()).unwrap();
    };
    let ((disk, mut backend), (other_disk, mut other)) = (Disk::create(), Disk::create());
    commit(&mut backend, b"own");
    let mut damaged = disk.file();
    damaged[backend.transaction_id() as usize % 2 * 4096 + 40] ^= 1;
    disk.state().cached = damaged;
    assert!(!now(backend.is_overwritten()).unwrap());
    for bucket in [b"a", b"b", b"c", b"d"] {
        disk.state().cached = other_disk.file();
        assert!(now(backend.is_overwritten()).unwrap(), "transaction {}", other.transaction_id());
        commit(&mut other, bucket);
    }
}

#[test]
fn a_transaction_reuses_the_pages_of_its_own_copies() {
    let (disk, mut backend) = Disk::create();
    let mut transaction = now(backend.begin(|_| false)).unwrap();
    for key in 0..200 {
        let edit = Edit { key: vec![key].into(), value: Some(vec![key; 1_000].into()) };
        now(transaction.edit(b"rows", &[edit])).unwrap();
    }
    now(transaction.commit()).unwrap();
    assert!(disk.file().len() < 300_000, "{}", disk.file().len());
}
