//! Block checksums of a checkpoint image. They are stored in a sidecar file, because bbolt's pages have no checksums.
//!
//! [`Checksums::is_block_valid`] verifies a block as it is read.
//!
//! | bytes | field, integers little-endian |
//! |---|---|
//! | 8 | `detcdsum` |
//! | 4 | version, 1 |
//! | 4 | block size in bytes |
//! | 8 | length of the image in bytes |
//! | 4 each | CRC-32C of each block; the last block may be shorter |
//! | 4 | CRC-32C of all preceding bytes |
#![deny(clippy::indexing_slicing)]
use crate::crc32c;
use alloc::vec::Vec;

const MAGIC: &[u8; 8] = b"detcdsum";
const VERSION: u32 = 1;
const HEAD: usize = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sums {
    len: u64,
    blocks: Vec<u32>,
}

impl Sums {
    /// The size of each block but the last, in bytes.
    pub const BLOCK: usize = 1 << 20;

    /// The length of the image, in bytes.
    pub fn image_len(&self) -> u64 {
        self.len
    }

    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Offset and length of a block.
    pub fn place(&self, block: usize) -> (u64, usize) {
        let offset = block as u64 * Self::BLOCK as u64;
        let left = self.len.saturating_sub(offset).min(Self::BLOCK as u64);
        (offset, usize::try_from(left).expect("a block fits into memory"))
    }

    /// Whether `bytes` match the block's length and checksum.
    pub fn is_sound(&self, block: usize, bytes: &[u8]) -> bool {
        bytes.len() == self.place(block).1 && self.blocks.get(block) == Some(&crc32c::of(bytes))
    }

    /// The checksums of the first `blocks` blocks, which must be complete.
    pub fn of_first(&self, blocks: usize) -> Sums {
        Sums {
            len: self.place(blocks).0.min(self.len),
            blocks: self.blocks.iter().take(blocks).copied().collect(),
        }
    }

    /// Identifies the image, or the prefix of it, that these checksums cover.
    pub fn beginning(&self) -> Beginning {
        let sums = self.blocks.iter().fold(0, |digest, sum| crc32c::chain(digest, &sum.to_le_bytes()));
        Beginning { bytes: self.len, digest: sums }
    }

    /// The number of complete leading blocks that are equal in both images.
    pub fn common_blocks(&self, other: &Sums) -> usize {
        let whole = |sums: &Sums| usize::try_from(sums.len / Self::BLOCK as u64).unwrap_or(usize::MAX);
        let pairs = self.blocks.iter().zip(&other.blocks).take(whole(self).min(whole(other)));
        pairs.take_while(|(ours, theirs)| ours == theirs).count()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD + 4 * self.blocks.len() + 4);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&(Self::BLOCK as u32).to_le_bytes());
        out.extend_from_slice(&self.len.to_le_bytes());
        for sum in &self.blocks {
            out.extend_from_slice(&sum.to_le_bytes());
        }
        out.extend_from_slice(&crc32c::of(&out).to_le_bytes());
        out
    }

    /// Parses a checksum file. Returns `None` if it is corrupt or has another version.
    pub fn decode(file: &[u8]) -> Option<Sums> {
        let (summed, sum) = file.split_last_chunk::<4>()?;
        let (head, blocks) = summed.split_first_chunk::<HEAD>()?;
        let rest = head.strip_prefix(MAGIC)?;
        let (version, rest) = rest.split_first_chunk::<4>()?;
        let (block, len) = rest.split_first_chunk::<4>()?;
        let len = u64::from_le_bytes(len.try_into().ok()?);
        let (chunks, []) = blocks.as_chunks::<4>() else { return None };
        let is_sound = u32::from_le_bytes(*sum) == crc32c::of(summed)
            && u32::from_le_bytes(*version) == VERSION
            && u32::from_le_bytes(*block) as usize == Self::BLOCK
            && chunks.len() as u64 == len.div_ceil(Self::BLOCK as u64);
        is_sound.then(|| Sums { len, blocks: chunks.iter().map(|sum| u32::from_le_bytes(*sum)).collect() })
    }
}

/// The prefix of an image that the receiver of a snapshot already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beginning {
    pub bytes: u64,
    /// A checksum over the block checksums, to verify that sender and receiver have the same prefix.
    pub digest: u32,
}

/// Computes the block checksums of an image that is fed sequentially, in chunks of any size.
#[derive(Clone, Debug, Default)]
pub struct Summing {
    len: u64,
    blocks: Vec<u32>,
    /// The running checksum of the current block.
    sum: u32,
    filled: usize,
}

impl Summing {
    pub fn feed(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len() as u64;
        while let Some((piece, rest)) = bytes.split_at_checked((Sums::BLOCK - self.filled).min(bytes.len()))
            && !piece.is_empty()
        {
            self.sum = crc32c::chain(self.sum, piece);
            self.filled += piece.len();
            if self.filled == Sums::BLOCK {
                self.blocks.push(core::mem::take(&mut self.sum));
                self.filled = 0;
            }
            bytes = rest;
        }
    }

    pub fn fed(&self) -> u64 {
        self.len
    }

    /// Rewinds to `len` bytes. Returns false unless `len` is the current length or an earlier block boundary.
    pub fn back_to(&mut self, len: u64) -> bool {
        if len == self.len {
            return true;
        }
        let (blocks, rest) = (len / Sums::BLOCK as u64, len % Sums::BLOCK as u64);
        if len > self.len || rest > 0 {
            return false;
        }
        self.blocks.truncate(usize::try_from(blocks).expect("there are more"));
        (self.len, self.sum, self.filled) = (len, 0, 0);
        true
    }

    pub fn finish(mut self) -> Sums {
        if self.filled > 0 {
            self.blocks.push(self.sum);
        }
        Sums { len: self.len, blocks: self.blocks }
    }
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_summed_however_they_are_fed() {
        let bytes: Vec<u8> = (0..2 * Sums::BLOCK + 5).map(|at| (at % 251) as u8).collect();
        let mut whole = Summing::default();
        whole.feed(&bytes);
        let sums = whole.finish();
        let mut pieces = Summing::default();
        bytes.chunks(4096 * 100 + 1).for_each(|piece| pieces.feed(piece));
        assert_eq!(pieces.finish(), sums);
        assert_eq!((sums.blocks(), sums.image_len()), (3, bytes.len() as u64));
        for block in 0..3 {
            let (offset, len) = sums.place(block);
            let at = offset as usize;
            assert!(sums.is_sound(block, &bytes[at..at + len]));
            let mut flipped = bytes[at..at + len].to_vec();
            flipped[len / 2] ^= 1;
            assert!(!sums.is_sound(block, &flipped) && !sums.is_sound(block, &bytes[at..at + len - 1]));
        }
        let mut again = Summing::default();
        again.feed(&bytes);
        assert!(
            !again.back_to(5) && !again.back_to(bytes.len() as u64 + 1) && again.back_to(bytes.len() as u64)
        );
        assert!(again.back_to(Sums::BLOCK as u64));
        again.feed(&bytes[Sums::BLOCK..]);
        assert_eq!(again.clone().finish(), sums);
        assert_eq!(sums.common_blocks(&sums), 2, "the last is not whole");
        again.back_to(Sums::BLOCK as u64);
        let first = sums.of_first(1);
        assert_eq!(again.clone().finish(), first);
        assert_eq!(first.beginning().bytes, Sums::BLOCK as u64);
        assert!(first.beginning().digest != sums.beginning().digest);
        again.feed(&[0; Sums::BLOCK]);
        assert_eq!(
            (sums.common_blocks(&again.clone().finish()), again.finish().common_blocks(&sums)),
            (1, 1)
        );
        let empty = Summing::default().finish();
        assert_eq!((empty.beginning(), sums.of_first(0).beginning()), Default::default());
        for sums in [sums, empty] {
            let mut file = sums.encode();
            assert_eq!(Sums::decode(&file), Some(sums));
            for at in 0..file.len() {
                file[at] ^= 4;
                assert_eq!(Sums::decode(&file), None, "byte {at}");
                file[at] ^= 4;
            }
            assert_eq!(Sums::decode(&file[..file.len() - 1]), None);
        }
        assert_eq!(Sums::decode(&[0; 100]), None);
    }
}
