//! Random numbers, with one generator per concern: a new consumer of one concern does not shift the draws of another.
use crate::{choices, slot::Slot, transcript::StableHasher};
use serde::{Deserialize, Serialize};
use std::{fmt, panic::Location};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// The order in which ready tasks run.
    Schedule = 1,
    Links,
    Disk,
    Clocks,
    /// Random seeds that members ask for at boot.
    Entropy,
    Workload,
    Faults,
    /// Cluster size, settings, workload mix.
    Plan,
    /// The choices of machines and links.
    World,
}

/// A random number generator. Seeds keep their meaning as long as its methods draw in the same way. Every draw can be
/// recorded or replayed; see [`choices`].
#[derive(Debug)]
pub struct Rng {
    rng: detcd_core::Rng,
    /// This generator's index in the thread's recorded choices, if it is registered there.
    recorded: Option<usize>,
    /// The number of calls of [`choices::branch`] that this generator has caught up with.
    branches: u64,
}

impl Rng {
    pub fn new(seed: u64, concern: Concern) -> Rng {
        Rng::split(seed, concern, 0)
    }

    /// One of several generators for the same concern, such as one per client.
    pub fn split(seed: u64, concern: Concern, number: u64) -> Rng {
        let rng = detcd_core::Rng::from_seed(mix(seed ^ mix((concern as u64) << 32 ^ number)));
        Rng { rng, recorded: choices::register(concern as u8, number, seed), branches: 0 }
    }

    /// One of several generators for the same concern, identified by a unique name.
    pub fn named(seed: u64, concern: Concern, name: &str) -> Rng {
        Rng::split(seed, concern, StableHasher::of(name.as_bytes()))
    }

    /// Reseeds this generator if the run has branched since its last draw.
    fn follow_branch(&mut self, generator: usize) {
        if let Some(seed) = choices::reseed(generator, &mut self.branches) {
            self.rng = detcd_core::Rng::from_seed(seed);
        }
    }

    #[track_caller]
    pub fn u64(&mut self) -> u64 {
        match self.recorded {
            None => self.rng.u64(),
            Some(generator) => {
                self.follow_branch(generator);
                let rng = &mut self.rng;
                choices::choose(generator, 0, Location::caller(), || rng.u64())
            }
        }
    }

    /// A number in `0..n`; 0 when `n` is 0.
    #[inline]
    #[track_caller]
    pub fn below(&mut self, n: u64) -> u64 {
        match self.recorded {
            // Draws even if there is only one alternative: a bound that changes must not shift later draws.
            None => self.rng.below(n),
            Some(generator) => self.choose_below(generator, n),
        }
    }

    /// Kept out of `below`, so that `below` can be inlined: most runs record no choices.
    #[cold]
    #[track_caller]
    fn choose_below(&mut self, generator: usize, n: u64) -> u64 {
        self.follow_branch(generator);
        let rng = &mut self.rng;
        choices::choose(generator, n.max(1), Location::caller(), || rng.below(n))
    }

    /// An index in `0..n`.
    #[track_caller]
    pub fn index(&mut self, n: usize) -> usize {
        self.below(n as u64) as usize
    }

    /// A number in `low..=high`.
    #[track_caller]
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// True `n` times in a thousand.
    #[track_caller]
    pub fn permille(&mut self, n: u64) -> bool {
        self.below(1000) < n
    }

    #[track_caller]
    pub fn coin(&mut self) -> bool {
        self.below(2) == 1
    }

    /// # Panics
    /// If the slice is empty.
    #[track_caller]
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.index(from.len())]
    }

    /// Draws an index in proportion to its weight; 0 if all weights are zero.
    #[track_caller]
    pub fn weighted(&mut self, weights: &[u64]) -> usize {
        let mut at = self.below(weights.iter().sum());
        for (i, &weight) in weights.iter().enumerate() {
            if at < weight {
                return i;
            }
            at -= weight;
        }
        0
    }

    pub fn shuffled<T>(&mut self, mut all: Vec<T>) -> Vec<T> {
        for i in (1..all.len()).rev() {
            all.swap(i, self.index(i + 1));
        }
        all
    }

    /// A subset of `0..n` with `k` members, ascending.
    #[track_caller]
    pub fn subset(&mut self, n: usize, k: usize) -> Vec<usize> {
        let mut all: Vec<usize> = (0..n).collect();
        while all.len() > k {
            all.remove(self.index(all.len()));
        }
        all
    }
}

/// The kinds of choices that the world makes. Saved failures depend on the order: append new kinds.
#[derive(Clone, Copy)]
pub(crate) enum Choice {
    Entropy,
    Secret,
    AppendTime,
    SyncTime,
    AppendFault,
    SyncFault,
    LostWrites,
    PacketTime,
    CallTime,
    MessageLoss,
    Repetition,
    Reordering,
    ResponseLoss,
    StreamReset,
    HalfOpen,
}

/// A generator for each kind of choice and each machine or link, so that a new choice shifts no choice elsewhere.
pub(crate) struct Generators {
    seed: u64,
    machines: usize,
    used: Vec<Option<Box<Rng>>>,
}

impl Generators {
    pub fn new(seed: u64, machines: usize) -> Generators {
        Generators { seed, machines, used: Vec::new() }
    }

    pub fn machine(&mut self, choice: Choice, member: Slot) -> &mut Rng {
        self.link(choice, member, member)
    }

    pub fn link(&mut self, choice: Choice, from: Slot, to: Slot) -> &mut Rng {
        let index = (choice as usize * self.machines + from) * self.machines + to;
        if index >= self.used.len() {
            self.used.resize_with(index + 1, || None);
        }
        let number = (choice as usize) << 16 | from << 8 | to;
        self.used[index].get_or_insert_with(|| Box::new(Rng::split(self.seed, Concern::World, number as u64)))
    }
}

/// A distribution of latencies, in nanoseconds: uniform above a floor, with a long tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    pub floor_ns: u64,
    pub spread_ns: u64,
    pub tail_permille: u64,
    pub tail_ns: u64,
}

impl Latency {
    pub const fn new(floor_us: u64, spread_us: u64, tail_permille: u64, tail_us: u64) -> Latency {
        Latency {
            floor_ns: floor_us * 1000,
            spread_ns: spread_us * 1000,
            tail_permille,
            tail_ns: tail_us * 1000,
        }
    }

    #[track_caller]
    pub fn draw(&self, rng: &mut Rng) -> u64 {
        let body = self.floor_ns + rng.below(self.spread_ns);
        if rng.permille(self.tail_permille) {
            // The square of a uniform draw: most of the tail is short, some of it very long.
            let part = rng.below(1 << 16);
            body + (self.tail_ns >> 16).saturating_mul(part).saturating_mul(part) / (1 << 16)
        } else {
            body
        }
    }
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |ns: u64| ns as f64 / 1e6;
        write!(f, "{} to {} ms", ms(self.floor_ns), ms(self.floor_ns + self.spread_ns))?;
        if self.tail_permille > 0 {
            write!(f, " ({} in 1000 up to {} ms more)", self.tail_permille, ms(self.tail_ns))?;
        }
        Ok(())
    }
}

/// The finaliser of splitmix64: every bit of the result depends on all of `x`.
pub const fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concerns_of_one_seed_draw_different_numbers() {
        let mut links = Rng::new(7, Concern::Links);
        let mut disk = Rng::new(7, Concern::Disk);
        let mut again = Rng::new(7, Concern::Links);
        let first: Vec<u64> = (0..8).map(|_| links.u64()).collect();
        assert_ne!(first, (0..8).map(|_| disk.u64()).collect::<Vec<_>>());
        assert_eq!(first, (0..8).map(|_| again.u64()).collect::<Vec<_>>());
    }

    #[test]
    fn draws_stay_within_their_bounds() {
        let mut rng = Rng::new(1, Concern::Plan);
        let tail = Latency::new(100, 50, 500, 10_000);
        let mut longest = 0;
        for _ in 0..10_000 {
            assert!((3..=5).contains(&rng.between(3, 5)));
            assert!(rng.weighted(&[0, 5, 0]) == 1);
            let ns = tail.draw(&mut rng);
            assert!((100_000..100_000 + 50_000 + 10_000_000).contains(&ns));
            longest = longest.max(ns);
        }
        assert!(longest > 5_000_000, "the tail is never reached");
        let some = rng.subset(5, 2);
        assert!(some.len() == 2 && some[0] < some[1] && some[1] < 5);
    }
}
