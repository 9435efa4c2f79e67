//! Go's bbolt and the backend take turns at one file.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "runs a program on a real file")]
#![allow(dead_code, clippy::unwrap_used, reason = "without the feature, the test is only linted")]
use crate::{
    commits::commit,
    disk::Disk,
    for_seeds,
    judge::{Buckets, load},
    pick,
};
use detcd_core::crc32c;
use std::{fs, process::Command};

const PROGRAM: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/bbolt-judge");
const FILE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/bbolt-judge.db");

fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn checksum(buckets: &Buckets) -> u32 {
    buckets.0.iter().fold(0, |sum, (name, rows)| {
        rows.iter()
            .fold(crc32c::chain(sum, name), |sum, (key, value)| crc32c::chain(crc32c::chain(sum, key), value))
    })
}

#[cfg_attr(feature = "bbolt", test)]
fn bbolt_checks_reads_and_changes_the_file_after_each_power_loss() {
    run(Command::new("go")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/judge"))
        .args(["build", "-o", PROGRAM]));
    for_seeds(20, |rng| {
        let (page_size, mut model, mut file) =
            (pick(rng, &["1024", "4096", "4096", "65536"]), Buckets::default(), Vec::new());
        for _ in 0..5 {
            fs::write(FILE, file).unwrap();
            let sums = run(Command::new(PROGRAM).args([FILE, page_size, &rng.below(1 << 30).to_string()]));
            let (disk, before) = (Disk::with(&fs::read(FILE).unwrap()), checksum(&model));
            model = load(&disk.file()).unwrap();
            assert_eq!(sums, format!("{before} {}\n", checksum(&model)));

            let (mut backend, mut old) = (disk.open().unwrap(), model.clone());
            disk.state().calls_left = Some(rng.below(400));
            while commit(&mut backend, &mut model, &[], rng).is_ok() {
                old = model.clone();
            }
            disk.lose_power(rng);
            file = disk.file();
            if load(&file).unwrap() != model {
                model = old;
            }
        }
    });
}
