//! The shared keys to which the headers of a block refer.
//!
//! A pointer for each record would be a quarter of a long history's memory. So neighbouring blocks that repeat each
//! other's keys have one pool of pointers. Only a block with a superseded record joins a pool: a compaction replaces
//! such a block, so none keeps the keys of the others alive for good.
use super::header::{HEADERS_PER_BLOCK, SharedKey};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};

// Not in `Limits`: it follows from the width of an index.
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
}

/// Collects the shared keys of up to [`POOL_BLOCKS`] consecutive blocks.
#[derive(Default)]
pub(super) struct KeyPool {
    keys: Vec<SharedKey>,
    /// By a key's address, which only tells equal keys: its position, and the last block that has it.
    known: BTreeMap<usize, (u16, u16)>,
    /// Each block's positions, and whether one of its keys occurs again.
    blocks: Vec<(Box<[u16]>, bool)>,
}

impl KeyPool {
    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    pub fn add_block(&mut self, keys: &[SharedKey]) {
        let block = self.blocks.len();
        self.blocks.push(Default::default());
        let position = |key: &SharedKey| {
            let first_use = (self.keys.len() as u16, block as u16);
            let (position, last_block) = self.known.entry(key.heap_ptr().addr()).or_insert(first_use);
            if usize::from(*position) == self.keys.len() {
                self.keys.push(key.clone());
            } else {
                self.blocks[usize::from(core::mem::replace(last_block, block as u16))].1 = true;
            }
            *position
        };
        self.blocks[block].0 = keys.iter().map(position).collect();
    }

    pub fn into_tables(self) -> impl Iterator<Item = KeyTable> {
        let superseded = self.blocks.iter().filter(|(_, is_superseded)| *is_superseded);
        let uses = superseded.map(|(positions, _)| positions.len()).sum::<usize>().max(1);
        let share = (self.keys.len() * usize::from(POINTER_BYTES) + uses / 2) / uses;
        let reference_bytes = POSITION_BYTES + share.min(POINTER_BYTES.into()) as u8;
        let pool = Arc::new(self.keys.into_boxed_slice());
        self.blocks.into_iter().map(move |(positions, is_superseded)| {
            if is_superseded && reference_bytes < POINTER_BYTES {
                return KeyTable::Pooled { pool: pool.clone(), positions, reference_bytes };
            }
            KeyTable::Own(positions.iter().map(|position| pool[usize::from(*position)].clone()).collect())
        })
    }
}

/// A low estimate of the bytes that pools save, for rows that are only counted.
#[derive(Debug, Default)]
pub(super) struct PoolSavings {
    in_full_pools: u64,
    records: usize,
    /// The checksums of the shared keys since the last full pool, and how often a key occurred again.
    checksums: BTreeSet<u32>,
    repeats: u64,
}

impl PoolSavings {
    pub fn bytes(&self) -> u64 {
        // The last use of each key may be outside of the pool.
        let saved = self.repeats * u64::from(POINTER_BYTES - POSITION_BYTES);
        self.in_full_pools + saved.saturating_sub(self.checksums.len() as u64 * u64::from(POINTER_BYTES))
    }

    pub fn add_cold_record(&mut self, shared_key_checksum: Option<u32>) {
        self.repeats += u64::from(shared_key_checksum.is_some_and(|it| !self.checksums.insert(it)));
        self.records += 1;
        // Not simulated: enough cold records to fill a pool.
        if self.records == POOL_BLOCKS * HEADERS_PER_BLOCK {
            *self = PoolSavings { in_full_pools: self.bytes(), ..PoolSavings::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn tables(blocks: impl IntoIterator<Item = Box<[SharedKey]>>) -> impl Iterator<Item = KeyTable> {
        let mut pool = KeyPool::default();
        blocks.into_iter().for_each(|keys| pool.add_block(&keys));
        pool.into_tables()
    }

    proptest! {
        #[test]
        fn tables_have_their_keys_and_pool_only_superseded_ones(
            blocks in (1..300usize).prop_flat_map(|keys| prop::collection::vec(prop::collection::vec(0..keys, 0..=HEADERS_PER_BLOCK), 0..12)),
        ) {
            let keys = Vec::from_iter((0..300usize).map(|it| SharedKey::from_header_and_slice((), &it.to_le_bytes())));
            let lists = blocks.iter().map(|block| block.iter().map(|key| keys[*key].clone()).collect());
            for (at, table) in tables(lists).enumerate() {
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
        blocks
            .iter()
            .flatten()
            .for_each(|key| estimate.add_cold_record(Some(crate::crc32c::checksum(&key.slice))));
        let bytes = Vec::from_iter(tables(blocks).map(|table| table.reference_bytes()));
        assert_eq!((bytes[0], bytes[POOL_BLOCKS - 1]), (2, POINTER_BYTES));
        let saved =
            bytes.iter().map(|bytes| u64::from(POINTER_BYTES - bytes) * HEADERS_PER_BLOCK as u64).sum();
        assert!((saved / 10 * 9..=saved).contains(&estimate.bytes()), "{} of {saved}", estimate.bytes());
    }
}
