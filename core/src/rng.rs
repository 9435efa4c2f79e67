//! The only source of randomness in a replica, seeded once at boot.
//!
//! Range sampling is implemented here because a library's algorithm may change between versions, which would change the
//! meaning of every recorded seed.
use crate::time::Span;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng};

#[derive(Clone, Debug)]
pub struct Rng(ChaCha8Rng);

impl Rng {
    pub fn from_seed(seed: u64) -> Rng {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        Rng(ChaCha8Rng::from_seed(bytes))
    }

    /// The seed, and the number of 32-bit words drawn from it.
    pub fn position(&self) -> ([u8; 32], u64) {
        (self.0.get_seed(), self.0.get_word_pos() as u64)
    }

    /// Resumes the generator at a saved [`Rng::position`].
    pub fn from_position(seed: [u8; 32], words_drawn: u64) -> Rng {
        let mut rng = ChaCha8Rng::from_seed(seed);
        rng.set_word_pos(u128::from(words_drawn));
        Rng(rng)
    }

    pub fn u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A random number in `0..n`, or 0 if `n` is 0. Uses multiply-and-shift, whose bias is below n / 2^64.
    #[inline]
    pub fn below(&mut self, n: u64) -> u64 {
        ((u128::from(self.u64()) * u128::from(n)) >> 64) as u64
    }

    /// A random duration in `low..low + width`.
    pub fn span(&mut self, low: Span, width: Span) -> Span {
        low + Span(self.below(width.0))
    }
}
