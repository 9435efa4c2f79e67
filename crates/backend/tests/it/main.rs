//! Seeded tests on a disk that tears, loses and reorders writes. The core's bbolt reader judges each file.
mod bbolt;
mod commits;
mod disk;
mod foreign;
mod judge;
mod sweeps;

use detcd_core::Rng;
use futures_util::FutureExt;

/// The disk's calls never wait.
fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("nothing waits")
}

/// `BACKEND_SEEDS` replaces `count`.
#[allow(clippy::disallowed_methods, reason = "chooses only how many seeds run")]
fn for_seeds(count: u64, test: impl Fn(&mut Rng)) {
    for seed in
        0..std::env::var("BACKEND_SEEDS").map_or(count, |count| count.parse().expect("a number of seeds"))
    {
        println!("seed {seed}");
        test(&mut Rng::from_seed(seed));
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
