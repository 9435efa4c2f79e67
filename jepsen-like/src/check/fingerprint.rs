//! 128-bit hashes that stand for larger values. A collision has a chance of one in 2^128, which the checkers ignore.

use std::hash::{Hash, Hasher};

/// Hashes words in two 64-bit lanes, which are multiplied by different odd constants and folded.
pub(super) fn hash_words(words: impl IntoIterator<Item = u64>) -> u128 {
    let mut mixer = Mixer::new(0);
    words.into_iter().for_each(|word| mixer.word(word));
    mixer.sum()
}

/// The fingerprint of the value `of`, combined with the fingerprint `beside`.
pub(super) fn fingerprint(beside: u128, of: &impl Hash) -> u128 {
    let mut mixer = Mixer::new(beside);
    of.hash(&mut mixer);
    mixer.sum()
}

struct Mixer {
    low: u64,
    high: u64,
}

impl Mixer {
    fn new(beside: u128) -> Self {
        Self {
            low: 0x243f_6a88_85a3_08d3 ^ beside as u64,
            high: 0x1319_8a2e_0370_7344 ^ (beside >> 64) as u64,
        }
    }

    fn word(&mut self, word: u64) {
        self.low = fold(self.low ^ word, 0x9e37_79b9_7f4a_7c15);
        self.high = fold(self.high ^ word.rotate_left(32), 0xd6e8_feb8_6659_fd93);
    }

    fn sum(&self) -> u128 {
        u128::from(fold(self.low, 0xff51_afd7_ed55_8ccd)) << 64
            | u128::from(fold(self.high, 0xc4ce_b9fe_1a85_ec53))
    }
}

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        let mut chunks = bytes.chunks_exact(8);
        for chunk in &mut chunks {
            self.word(u64::from_le_bytes(chunk.try_into().expect("chunks are of this size")));
        }
        let rest = chunks.remainder();
        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            self.word(u64::from_le_bytes(word) ^ (rest.len() as u64) << 60);
        }
    }

    fn write_u64(&mut self, word: u64) {
        self.word(word);
    }

    fn write_usize(&mut self, word: usize) {
        self.word(word as u64);
    }

    fn finish(&self) -> u64 {
        self.sum() as u64
    }
}

fn fold(word: u64, by: u64) -> u64 {
    // The constant added keeps a zero word from staying zero.
    let product = u128::from(word.wrapping_add(0xa409_3822_299f_31d0)) * u128::from(by);
    (product as u64) ^ (product >> 64) as u64
}
