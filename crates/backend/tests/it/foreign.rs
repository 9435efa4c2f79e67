//! Files that etcd, a tool or a released version has written.
use crate::{
    commits::{commit, settle},
    disk::Disk,
    for_seeds,
    judge::{load, newest_meta, read},
    pick,
};
use detcd_core::checkpoint::page::{Meta, PAGE_BYTES, u64_at};

const FILES: [&[u8]; 5] = [
    include_bytes!("../../../../core/tests/data/bolt/3.4.23.db"),
    include_bytes!("../../../../core/tests/data/bolt/3.5.1.db"),
    include_bytes!("../../../../core/tests/data/bolt/3.7.1.db"),
    include_bytes!("../../../../core/tests/data/formats/866624a/snapshot.db"),
    include_bytes!("../../../../core/tests/data/formats/c40028cb/member/snap/0000000000000052.snap.db"),
];

#[test]
fn a_file_is_adopted_in_place_with_a_power_loss_at_any_call() {
    for_seeds(2, |rng| {
        for file in FILES {
            let (mut model, mut calls) = (read(file), 0);
            let (disk, mut backend) = loop {
                let disk = Disk::with(file);
                disk.state().calls_left = Some(calls);
                let is_complete = disk.open().is_ok();
                (disk.state().calls_left, calls) = (None, calls + 1);
                disk.lose_power(rng);
                assert!(read(&disk.file()) == model);
                let backend = disk.open().unwrap();
                assert!(load(&disk.file()).unwrap() == model);
                if is_complete {
                    break (disk, backend);
                }
            };
            for _ in 0..5 {
                commit(&mut backend, &mut model, &[], rng).unwrap();
                assert!(read(&disk.file()) == model);
            }
        }
    });
}

#[test]
fn a_damaged_file_stays_unchanged_or_becomes_valid() {
    for_seeds(400, |rng| {
        let mut file = pick(rng, &FILES).to_vec();
        let at = rng.below((file.len() / PAGE_BYTES) as u64) as usize * PAGE_BYTES + rng.below(64) as usize;
        file[at] ^= 1 << rng.below(8);
        let disk = Disk::with(&file);
        match disk.open() {
            Ok(_) => assert!(load(&disk.file()).unwrap() == read(&disk.file())),
            Err(_) => assert!(disk.file() == file),
        }
    });
}

#[test]
fn a_lowered_count_hides_no_rows() {
    for original in FILES {
        let rows = read(original);
        // A page's count follows its ID and its flags.
        for at in (10..original.len())
            .step_by(PAGE_BYTES)
            .filter(|at| u64_at(original, at - 10) == Some((at / PAGE_BYTES) as u64) && original[*at] > 1)
        {
            let mut file = original.to_vec();
            file[at] -= 1;
            assert!(load(&file).ok().is_none_or(|found| found == rows));
        }
    }
}

#[test]
fn the_only_valid_meta_page_is_replaced_last() {
    for (transaction_id, calls) in (0..60).flat_map(|calls| [(8, calls), (9, calls)]) {
        let mut file = Vec::new();
        Meta { transaction_id, ..newest_meta(FILES[2]).1 }.write(0, &mut file);
        let disk = Disk::with(&[&file, &[0; PAGE_BYTES][..], &FILES[2][2 * PAGE_BYTES..]].concat());
        disk.state().calls_left = Some(calls);
        drop(disk.open());
        assert!(read(&disk.with_last_write_destroyed()) == read(FILES[2]));
    }
}

#[test]
fn checksums_outlast_a_commit_that_changes_no_row() {
    let disk = Disk::with(FILES[2]);
    settle(&mut disk.open().unwrap());
    let (mut file, mut page) = (disk.file(), Vec::new());
    let transaction_id = newest_meta(&file).1.transaction_id + 1;
    let meta = Meta { transaction_id, ..newest_meta(&file).1 };
    meta.write(transaction_id % 2, &mut page);
    file[transaction_id as usize % 2 * PAGE_BYTES..][..PAGE_BYTES].copy_from_slice(&page);
    assert!(load(&file).unwrap() == read(FILES[2]));

    file[meta.root as usize * PAGE_BYTES + PAGE_BYTES / 2] ^= 1;
    assert!(Disk::with(&file).open().is_err_and(|error| error.to_string().contains("wrong checksum")));
}
