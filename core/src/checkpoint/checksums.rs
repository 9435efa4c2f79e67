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
// Not in `Limits` (2 constants): part of a format, or a unit.
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checksums {
    len: u64,
    blocks: Vec<u32>,
}

impl Checksums {
    // Not in `Limits`: part of a format, or a unit.
    /// The size of each block but the last, in bytes.
    pub const BLOCK_BYTES: usize = 1 << 20;

    /// The length of the image, in bytes.
    pub fn image_len(&self) -> u64 {
        self.len
    }

    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Offset and length of a block.
    pub fn block_extent(&self, block: usize) -> (u64, usize) {
        let offset = block as u64 * Self::BLOCK_BYTES as u64;
        let left = self.len.saturating_sub(offset).min(Self::BLOCK_BYTES as u64);
        (offset, usize::try_from(left).expect("a block fits into memory"))
    }

    /// Whether `bytes` match the block's length and checksum.
    pub fn is_block_valid(&self, block: usize, bytes: &[u8]) -> bool {
        bytes.len() == self.block_extent(block).1 && self.blocks.get(block) == Some(&crc32c::checksum(bytes))
    }

    /// Identifies the image, or the prefix of it, that these checksums cover.
    pub fn image_prefix(&self) -> ImagePrefix {
        let checksums =
            self.blocks.iter().fold(0, |digest, checksum| crc32c::chain(digest, &checksum.to_le_bytes()));
        ImagePrefix { bytes: self.len, digest: checksums }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + 4 * self.blocks.len() + 4);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&(Self::BLOCK_BYTES as u32).to_le_bytes());
        out.extend_from_slice(&self.len.to_le_bytes());
        for checksum in &self.blocks {
            out.extend_from_slice(&checksum.to_le_bytes());
        }
        out.extend_from_slice(&crc32c::checksum(&out).to_le_bytes());
        out
    }

    /// Parses a checksum file. Returns `None` if it is corrupt or has another version.
    pub fn decode(file: &[u8]) -> Option<Checksums> {
        let (body, checksum) = file.split_last_chunk::<4>()?;
        let (header, blocks) = body.split_first_chunk::<HEADER_BYTES>()?;
        let rest = header.strip_prefix(MAGIC)?;
        // Not simulated: a header too short for these three fields; its size is fixed.
        let (version, rest) = rest.split_first_chunk::<4>()?;
        let (block, len) = rest.split_first_chunk::<4>()?;
        let len = u64::from_le_bytes(len.try_into().ok()?);
        let (chunks, []) = blocks.as_chunks::<4>() else { return None };
        let is_sound = u32::from_le_bytes(*checksum) == crc32c::checksum(body)
            && u32::from_le_bytes(*version) == VERSION
            && u32::from_le_bytes(*block) as usize == Self::BLOCK_BYTES
            && chunks.len() as u64 == len.div_ceil(Self::BLOCK_BYTES as u64);
        is_sound.then(|| Checksums {
            len,
            blocks: chunks.iter().map(|checksum| u32::from_le_bytes(*checksum)).collect(),
        })
    }
}

/// The prefix of an image that the receiver of a snapshot already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImagePrefix {
    pub bytes: u64,
    /// A checksum over the block checksums, to verify that sender and receiver have the same prefix.
    pub digest: u32,
}

/// Computes the block checksums of an image that is fed sequentially, in chunks of any size.
#[derive(Clone, Debug, Default)]
pub struct Checksummer {
    len: u64,
    blocks: Vec<u32>,
    /// The running checksum of the current block.
    checksum: u32,
    bytes_in_block: usize,
}

impl Checksummer {
    pub fn feed(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len() as u64;
        while let Some((chunk, rest)) =
            bytes.split_at_checked((Checksums::BLOCK_BYTES - self.bytes_in_block).min(bytes.len()))
            && !chunk.is_empty()
        {
            self.checksum = crc32c::chain(self.checksum, chunk);
            self.bytes_in_block += chunk.len();
            if self.bytes_in_block == Checksums::BLOCK_BYTES {
                self.blocks.push(core::mem::take(&mut self.checksum));
                self.bytes_in_block = 0;
            }
            bytes = rest;
        }
    }

    pub fn bytes_fed(&self) -> u64 {
        self.len
    }

    /// Rewinds to `len` bytes. Returns false unless `len` is the current length or an earlier block boundary.
    pub fn rewind_to(&mut self, len: u64) -> bool {
        if len == self.len {
            return true;
        }
        let (blocks, rest) = (len / Checksums::BLOCK_BYTES as u64, len % Checksums::BLOCK_BYTES as u64);
        if len > self.len || rest > 0 {
            return false;
        }
        self.blocks.truncate(usize::try_from(blocks).expect("there are more"));
        (self.len, self.checksum, self.bytes_in_block) = (len, 0, 0);
        true
    }

    pub fn finish(mut self) -> Checksums {
        if self.bytes_in_block > 0 {
            self.blocks.push(self.checksum);
        }
        Checksums { len: self.len, blocks: self.blocks }
    }
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use super::*;

    #[test]
    fn checksums_do_not_depend_on_chunk_sizes() {
        let bytes: Vec<u8> = (0..2 * Checksums::BLOCK_BYTES + 5).map(|at| (at % 251) as u8).collect();
        let mut whole = Checksummer::default();
        whole.feed(&bytes);
        let checksums = whole.finish();
        let mut pieces = Checksummer::default();
        bytes.chunks(4096 * 100 + 1).for_each(|chunk| pieces.feed(chunk));
        assert_eq!(pieces.finish(), checksums);
        assert_eq!((checksums.blocks(), checksums.image_len()), (3, bytes.len() as u64));
        for block in 0..3 {
            let (offset, len) = checksums.block_extent(block);
            let at = offset as usize;
            assert!(checksums.is_block_valid(block, &bytes[at..at + len]));
            let mut flipped = bytes[at..at + len].to_vec();
            flipped[len / 2] ^= 1;
            assert!(
                !checksums.is_block_valid(block, &flipped)
                    && !checksums.is_block_valid(block, &bytes[at..at + len - 1])
            );
        }
        let mut rewound = Checksummer::default();
        rewound.feed(&bytes);
        assert!(
            !rewound.rewind_to(5)
                && !rewound.rewind_to(bytes.len() as u64 + 1)
                && rewound.rewind_to(bytes.len() as u64)
        );
        assert!(rewound.rewind_to(Checksums::BLOCK_BYTES as u64));
        rewound.feed(&bytes[Checksums::BLOCK_BYTES..]);
        assert_eq!(rewound.clone().finish(), checksums);
        rewound.rewind_to(Checksums::BLOCK_BYTES as u64);
        let first = rewound.finish();
        assert_eq!(first.blocks, checksums.blocks[..1]);
        assert_eq!(first.image_prefix().bytes, Checksums::BLOCK_BYTES as u64);
        assert!(first.image_prefix().digest != checksums.image_prefix().digest);
        let empty = Checksummer::default().finish();
        assert_eq!(empty.image_prefix(), ImagePrefix::default());
        for checksums in [checksums, empty] {
            let mut file = checksums.encode();
            assert_eq!(Checksums::decode(&file), Some(checksums));
            for at in 0..file.len() {
                file[at] ^= 4;
                assert_eq!(Checksums::decode(&file), None, "byte {at}");
                file[at] ^= 4;
            }
            assert_eq!(Checksums::decode(&file[..file.len() - 1]), None);
        }
        assert_eq!(Checksums::decode(&[0; 100]), None);
    }
}
