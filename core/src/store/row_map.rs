//! Follows the rows of cold records through a file that changes.
//!
//! When a row moves or goes, its block is retired, and a new block takes over its other records. The rows of a retired
//! block must stay in the file until the last view, event or response has let go of the block.

use super::{
    BlockPacker, ColdRecords, Keyspace, MappedFile, Record, cold::ColdBlock, header::HEADERS_PER_BLOCK,
};
use crate::{checkpoint::page::PAGE_BYTES, seeded};
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::ops::Range;

/// The revision of a row, and the new file offset of its value. `None` if the row was removed.
pub type RowMove = ((i64, i64), Option<u64>);

#[derive(Default)]
pub struct RowMap {
    /// The current blocks by their first revisions. Their ranges of revisions do not overlap.
    blocks: BTreeMap<(i64, i64), Arc<ColdBlock>>,
    retired: Vec<Arc<ColdBlock>>,
}

impl RowMap {
    /// The map of the file from which `keyspace` was just loaded.
    pub fn of_loaded(keyspace: &Keyspace) -> RowMap {
        let positions = keyspace.change_log.slice_starts().filter_map(Record::block_position);
        let blocks = positions
            .filter(|(_, _, index)| *index == 0)
            .map(|(block, ..)| (block.revision(0), block.clone()));
        RowMap { blocks: blocks.collect(), retired: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub fn records(&self) -> ColdRecords {
        ColdRecords::of(self.blocks.values().cloned())
    }

    /// Tells whether a row that a retired block still refers to may begin in a range of the file.
    pub fn pinned_rows(&mut self) -> impl Fn(Range<u64>) -> bool + use<> {
        self.drop_unused_blocks();
        let (mut pages, page_of) = (Vec::new(), |offset| offset / PAGE_BYTES as u64);
        for block in &self.retired {
            for page in (0..block.len()).map(|index| page_of(block.row_offset(index))) {
                if pages.last() != Some(&page) {
                    pages.push(page);
                }
            }
        }
        pages.sort_unstable();
        move |range| {
            pages
                .get(pages.partition_point(|page| *page < page_of(range.start)))
                .is_some_and(|page| *page <= page_of(range.end - 1))
        }
    }

    /// Returns the records that must replace those in the store. Of several moves of a row, the last counts. A row
    /// without a block gets one if `keyspace` has its record.
    ///
    /// Old and new records share the heap for a while. So this stops at about `bytes_max` of them, and leaves the other moves.
    pub fn update(
        &mut self,
        moves: &mut Vec<RowMove>,
        bytes_max: u64,
        keyspace: &Keyspace,
        mut packer: BlockPacker,
        file: MappedFile,
    ) -> ColdRecords {
        self.drop_unused_blocks();
        moves.reverse();
        moves.sort_by_key(|(revision, _)| *revision);
        moves.dedup_by_key(|(revision, _)| *revision);
        let (mut rest, mut next_block) = (&moves[..], None);
        while let Some(&(first, _)) = rest.first().filter(|_| packer.bytes < bytes_max) {
            let old = self.take_block_at(first);
            if old.as_ref().is_none_or(|old| Some(old.revision(0)) != next_block) {
                packer.finish_block();
            }
            next_block = self.blocks.range(first..).next().map(|(revision, _)| *revision);
            let group =
                &rest[..rest.partition_point(|(revision, _)| next_block.is_none_or(|end| *revision < end))];
            rest = &rest[repack(old.as_deref(), group, keyspace, &mut packer, bytes_max)..];
            self.retired.extend(old);
        }
        moves.drain(..moves.len() - rest.len());
        moves.shrink_to_fit();
        let cold = packer.finish(file);
        self.blocks.extend(cold.blocks.iter().map(|block| (block.revision(0), block.clone())));
        cold
    }

    fn drop_unused_blocks(&mut self) {
        self.retired.retain_mut(|block| Arc::get_mut(block).is_none());
    }

    /// The block that covers `revision`, or a small block before it: rare writes should not get a block each.
    fn take_block_at(&mut self, revision: (i64, i64)) -> Option<Arc<ColdBlock>> {
        let (&first, _) = self.blocks.range(..=revision).next_back().filter(|(_, block)| {
            revision <= block.revision(block.len() - 1) || usize::from(block.len()) < HEADERS_PER_BLOCK / 2
        })?;
        self.blocks.remove(&first)
    }
}

/// Packs the records of `old` and `moves` in the order of their revisions. Returns the number of moves that it has made.
fn repack(
    old: Option<&ColdBlock>,
    moves: &[RowMove],
    keyspace: &Keyspace,
    packer: &mut BlockPacker,
    bytes_max: u64,
) -> usize {
    let mut old = old
        .into_iter()
        .flat_map(|block| (0..block.len()).map(move |index| (block.revision(index), block, index)))
        .peekable();
    let (mut records, mut row) = (keyspace.stored_changes_from(moves[0].0), Vec::new());
    for (made, &(revision, offset)) in moves.iter().enumerate() {
        if packer.bytes >= bytes_max && old.peek().is_none() {
            return made;
        }
        while let Some((_, block, index)) = old.next_if(|(known, ..)| *known < revision) {
            packer.add_cold(block, index, block.row_offset(index));
        }
        match (old.next_if(|(known, ..)| *known == revision), offset) {
            (_, None) => {}
            (Some((_, block, index)), Some(offset)) => packer.add_cold(
                block,
                index,
                seeded!(offset, keyspace.bugs, ColdPlacesKept = block.row_offset(index)),
            ),
            (None, Some(offset)) => {
                // New rows are consecutive, so most need no search.
                let record = records.next().filter(|record| record.revision() == revision).or_else(|| {
                    records = keyspace.stored_changes_from(revision);
                    records.next().filter(|record| record.revision() == revision)
                });
                if let Some(record) = record.filter(|record| !record.is_packed_without_file()) {
                    row.clear();
                    record.write_backend_value(&mut row);
                    packer.add(&record, &row, offset);
                }
            }
        }
    }
    old.for_each(|(_, block, index)| packer.add_cold(block, index, block.row_offset(index)));
    moves.len()
}
