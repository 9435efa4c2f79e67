//! The shared keys to which the headers of a block refer.
//!
//! A pointer for each record would be a quarter of a long history's memory. So neighbouring blocks that repeat each
//! other's keys have one pool of pointers. Only a block with a superseded record joins a pool: a compaction replaces
//! such a block, so none keeps the keys of the others alive for good.
use super::header::{HEADERS_PER_BLOCK, SharedKey};
use crate::crc32c;
use alloc::{boxed::Box, sync::Arc, vec, vec::Vec};

/// The number of blocks that may have one pool. A `u16` numbers all their keys.
pub(super) const POOL_BLOCKS: usize = (1 << u16::BITS) / HEADERS_PER_BLOCK;
pub(super) const POINTER_BYTES: u8 = size_of::<SharedKey>() as u8;
const POSITION_BYTES: u8 = size_of::<u16>() as u8;

#[derive(Clone)]
pub(super) enum KeyTable {
    Own(Box<[SharedKey]>),
    /// `reference_bytes` is a position and its share of the pool.
    Pooled {
        pool: Arc<Box<[SharedKey]>>,
        positions: Box<[u16]>,
        reference_bytes: u8,
    },
}

impl KeyTable {
    #[inline]
    pub fn get(&self, nth: u8) -> &SharedKey {
        match self {
            KeyTable::Own(keys) => &keys[usize::from(nth)],
            KeyTable::Pooled { pool, positions, .. } => &pool[usize::from(positions[usize::from(nth)])],
        }
    }

    /// The memory that each entry takes, without its key.
    pub fn reference_bytes(&self) -> u8 {
        match self {
            KeyTable::Own(_) => POINTER_BYTES,
            KeyTable::Pooled { reference_bytes, .. } => *reference_bytes,
        }
    }

    /// Makes the tables for the keys of up to [`POOL_BLOCKS`] consecutive blocks.
    pub fn of_blocks(blocks: Vec<Box<[SharedKey]>>) -> impl Iterator<Item = KeyTable> {
        // Addresses only tell equal keys. The order of the pool has no effect.
        let mut uses = Vec::with_capacity(blocks.iter().map(|keys| keys.len()).sum());
        for (block, keys) in blocks.iter().enumerate() {
            uses.extend(keys.iter().zip(0u8..).map(|(key, nth)| (key.heap_ptr(), block as u16, nth)));
        }
        uses.sort_unstable();
        let mut positions = vec![Box::<[u16]>::default(); blocks.len()];
        for (&(key, block, _), &(next, ..)) in uses.iter().zip(uses.iter().skip(1)) {
            let block = usize::from(block);
            if key == next && positions[block].is_empty() {
                positions[block] = vec![0; blocks[block].len()].into();
            }
        }
        uses.retain(|(_, block, _)| !positions[usize::from(*block)].is_empty());
        let mut pool = Vec::new();
        for same_key in uses.chunk_by(|a, b| a.0 == b.0) {
            for &(_, block, nth) in same_key {
                positions[usize::from(block)][usize::from(nth)] = pool.len() as u16;
            }
            pool.push(blocks[usize::from(same_key[0].1)][usize::from(same_key[0].2)].clone());
        }
        let share = (pool.len() * usize::from(POINTER_BYTES) + uses.len() / 2) / uses.len().max(1);
        let (pool, reference_bytes) = (Arc::new(pool.into_boxed_slice()), POSITION_BYTES + share as u8);
        blocks.into_iter().zip(positions).map(move |(keys, positions)| {
            if positions.is_empty() || reference_bytes >= POINTER_BYTES {
                return KeyTable::Own(keys);
            }
            KeyTable::Pooled { pool: pool.clone(), positions, reference_bytes }
        })
    }
}

/// A low estimate of the bytes that pools save, for rows that are only counted.
#[derive(Debug, Default)]
pub(super) struct PoolSavings {
    in_full_pools: u64,
    in_last_pool: u64,
    /// The checksums of the shared keys since the last full pool.
    checksums: Vec<u32>,
    records: usize,
}

impl PoolSavings {
    pub fn bytes(&self) -> u64 {
        self.in_full_pools + self.in_last_pool
    }

    pub fn add_cold_record(&mut self, shared_key: Option<&[u8]>) {
        self.checksums.extend(shared_key.map(crc32c::checksum));
        self.records += 1;
        let is_full = self.records.is_multiple_of(POOL_BLOCKS * HEADERS_PER_BLOCK);
        // The estimate may lag by a sixteenth of the records, so that the sorting stays cheap.
        if is_full || self.records.is_multiple_of((self.records.next_power_of_two() / 32).max(1)) {
            self.checksums.sort();
            let keys = self.checksums.chunk_by(|a, b| a == b).count() as u64;
            // The last use of each key may be outside of the pool.
            let saved = (self.checksums.len() as u64 - keys) * u64::from(POINTER_BYTES - POSITION_BYTES);
            self.in_last_pool = saved.saturating_sub(keys * u64::from(POINTER_BYTES));
        }
        if is_full {
            self.in_full_pools += core::mem::take(&mut self.in_last_pool);
            self.checksums.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn tables_have_their_keys_and_pool_only_superseded_ones(
            blocks in (1..300usize).prop_flat_map(|keys| prop::collection::vec(prop::collection::vec(0..keys, 0..=HEADERS_PER_BLOCK), 0..12)),
        ) {
            let keys = Vec::from_iter((0..300usize).map(|it| SharedKey::from_header_and_slice((), &it.to_le_bytes())));
            let lists = blocks.iter().map(|block| block.iter().map(|key| keys[*key].clone()).collect());
            for (at, table) in KeyTable::of_blocks(lists.collect()).enumerate() {
                for (key, nth) in blocks[at].iter().zip(0..) {
                    prop_assert_eq!(&table.get(nth).slice, &key.to_le_bytes());
                }
                let uses = blocks[at..].concat();
                let is_superseded = (0..blocks[at].len()).any(|nth| uses[nth + 1..].contains(&uses[nth]));
                prop_assert!(is_superseded || matches!(table, KeyTable::Own(_)));
            }
        }
    }

    #[test]
    fn a_full_pool_of_few_keys_takes_two_bytes_each_and_saves_no_less_than_estimated() {
        let keys =
            Vec::from_iter((0..1000u64).map(|it| SharedKey::from_header_and_slice((), &it.to_le_bytes())));
        let (mut uses, mut estimate) = (keys.iter().cycle(), PoolSavings::default());
        let blocks = Vec::from_iter(
            (0..POOL_BLOCKS).map(|_| Box::from_iter(uses.by_ref().take(HEADERS_PER_BLOCK).cloned())),
        );
        blocks.iter().flatten().for_each(|key| estimate.add_cold_record(Some(&key.slice)));
        let bytes = Vec::from_iter(KeyTable::of_blocks(blocks).map(|table| table.reference_bytes()));
        assert_eq!((bytes[0], bytes[POOL_BLOCKS - 1]), (2, POINTER_BYTES));
        let saved =
            bytes.iter().map(|bytes| u64::from(POINTER_BYTES - bytes) * HEADERS_PER_BLOCK as u64).sum();
        assert!((saved / 10 * 9..=saved).contains(&estimate.bytes()), "{} of {saved}", estimate.bytes());
    }
}
