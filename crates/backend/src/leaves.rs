//! Walks a bucket in key order, and rewrites the leaves that a pass concerns. Neighbours are packed anew together.
use crate::{
    PlacedRow, RowId, Transaction,
    branches::{Child, Node},
    damage,
    node::{self, Content, Link, Row, row_bytes},
};
use bytes::Bytes;
use detcd_core::checkpoint::page::{ELEMENT_BYTES, PAGE_HEADER_BYTES};
use futures_util::{FutureExt, future::BoxFuture};
use std::{io, mem};

/// A leaf grows into overflow pages until padding is at most 1/`PADDING_DIVISOR` of it.
const PADDING_DIVISOR: usize = 16;
/// A nearly empty leaf is merged with a neighbour of up to this many pages.
const MERGED_PAGES_MAX: u32 = 8;

#[derive(Clone, Debug)]
pub struct Edit {
    pub key: Bytes,
    /// `None` deletes the row, if it exists.
    pub value: Option<Bytes>,
}

pub struct Pass<'a> {
    /// The edits that are not applied yet.
    pub edits: &'a [Edit],
    /// Nodes beyond this page move to lower holes.
    pub end: u32,
    /// The pass stops once the transaction has written this much.
    pub written_bytes_max: u64,
    /// It also stops after reading this much of leaves, which its rows keep in memory.
    pub read_bytes_left: u64,
    pub placed: Vec<PlacedRow>,
}

impl Pass<'_> {
    pub fn new(edits: &[Edit], written_bytes_max: u64) -> Pass<'_> {
        Pass { edits, read_bytes_left: u64::MAX, end: u32::MAX, written_bytes_max, placed: Vec::new() }
    }
}

/// The new children of a branch, and the rows that follow them.
#[derive(Default)]
struct Output {
    nodes: Vec<Node>,
    rows: Vec<Row>,
    row_bytes: usize,
}

impl Output {
    fn add_rows(&mut self, rows: Vec<Row>) {
        self.row_bytes += rows.iter().map(row_bytes).sum::<usize>();
        self.rows.extend(rows);
    }
}

impl Transaction<'_> {
    /// Returns the nodes that replace `children`, whose keys are below `bound`.
    pub(crate) fn rewrite_nodes<'a>(
        &'a mut self,
        children: Vec<Child>,
        bound: Option<&'a Bytes>,
        pass: &'a mut Pass<'_>,
    ) -> BoxFuture<'a, io::Result<Vec<Node>>> {
        async move {
            let mut out = Output::default();
            for (at, child) in children.iter().enumerate() {
                let bound = children.get(at + 1).map(|(key, _)| key).or(bound);
                let count = pass.edits.partition_point(|edit| bound.is_none_or(|bound| edit.key < bound));
                let has_work =
                    count > 0 || child.1.subtree_end > pass.end || self.should_merge(&out, child.1);
                let is_spent = pass.read_bytes_left == 0
                    || self.written_bytes + out.row_bytes as u64 >= pass.written_bytes_max;
                if !has_work || is_spent {
                    self.keep(child.clone(), &mut out, pass).await?;
                } else if child.1.is_branch() {
                    out.nodes.extend(self.rewrite_branch(child, bound, pass).await?);
                } else {
                    self.rewrite_leaf(child, count, &mut out, pass).await?;
                }
            }
            self.pack(&mut out, pass).await?;
            Ok(out.nodes)
        }
        .boxed()
    }

    async fn rewrite_branch(
        &mut self,
        branch: &Child,
        bound: Option<&Bytes>,
        pass: &mut Pass<'_>,
    ) -> io::Result<Option<Node>> {
        let (children, before) =
            (self.read_branch(branch.1).await?, (self.replaced.len(), self.written_bytes));
        let nodes = self.rewrite_nodes(children, bound, pass).await?;
        if before == (self.replaced.len(), self.written_bytes) && !self.should_move(branch.1, pass.end) {
            return Ok(Some(Node::Stored(branch.clone())));
        }
        self.replaced.push(branch.1.extent);
        Ok((!nodes.is_empty()).then_some(Node::Unwritten(nodes)))
    }

    /// Applies the next `count` edits.
    async fn rewrite_leaf(
        &mut self,
        leaf: &Child,
        count: usize,
        out: &mut Output,
        pass: &mut Pass<'_>,
    ) -> io::Result<()> {
        let (link, (edits, later_edits)) = (leaf.1, pass.edits.split_at(count));
        pass.edits = later_edits;
        if edits.iter().all(|edit| edit.value.is_none())
            && count > 0
            && link.has_keys(edits.iter().map(|edit| &edit.key))
        {
            self.replaced.push(link.extent);
            return Ok(());
        }
        let (is_merged, is_moved) = (self.should_merge(out, link), self.should_move(link, pass.end));
        if count == 0 && !is_merged && !is_moved {
            return self.keep(leaf.clone(), out, pass).await;
        }
        pass.read_bytes_left = pass.read_bytes_left.saturating_sub(self.backend.offset(link.extent.len));
        let old = node::decode_leaf(&self.read(link).await?).map_err(damage(link.extent.first))?;
        if is_moved {
            // As one node, which is known to fit a lower hole.
            self.replaced.push(link.extent);
            return self.write_leaf(&old, out, pass).await;
        }
        let mut rows = merge(&old, edits);
        let is_kept = match rows.get(old.len()) {
            Some(next) => !old.is_empty() && self.is_full(Content::Leaf(&old).bytes(), next),
            None => true,
        };
        if is_kept && !is_merged && rows.starts_with(&old) {
            // The key of a bucket's root is known only now.
            let key = old.first().map_or(&leaf.0, |(key, _)| key);
            self.keep((Bytes::copy_from_slice(key), link), out, pass).await?;
            rows.drain(..old.len());
        } else {
            self.replaced.push(link.extent);
        }
        out.add_rows(rows);
        Ok(())
    }

    fn should_merge(&self, out: &Output, next: Link) -> bool {
        (1..self.backend.page_bytes / 2).contains(&out.row_bytes) && next.extent.len <= MERGED_PAGES_MAX
    }

    /// Whether a leaf of `bytes` should end before the row `next`.
    fn is_full(&self, bytes: usize, next: &Row) -> bool {
        let padding = bytes.next_multiple_of(self.backend.page_bytes) - bytes;
        row_bytes(next) > padding && padding <= bytes / PADDING_DIVISOR
    }

    async fn keep(&mut self, child: Child, out: &mut Output, pass: &mut Pass<'_>) -> io::Result<()> {
        self.pack(out, pass).await?;
        out.nodes.push(Node::Stored(child));
        Ok(())
    }

    /// Writes the waiting rows as leaves.
    async fn pack(&mut self, out: &mut Output, pass: &mut Pass<'_>) -> io::Result<()> {
        let (rows, mut first, mut bytes) = (mem::take(&mut out.rows), 0, PAGE_HEADER_BYTES);
        for (at, row) in rows.iter().enumerate() {
            (bytes, out.row_bytes) = (bytes + row_bytes(row), out.row_bytes - row_bytes(row));
            // A small rest stays in the leaf, or every insertion into a full leaf would make a leaf of one row.
            let may_split = out.row_bytes >= self.backend.page_bytes / 2;
            if rows.get(at + 1).is_none_or(|next| may_split && self.is_full(bytes, next)) {
                self.write_leaf(&rows[first..=at], out, pass).await?;
                (first, bytes) = (at + 1, PAGE_HEADER_BYTES);
            }
        }
        Ok(())
    }

    async fn write_leaf(&mut self, rows: &[Row], out: &mut Output, pass: &mut Pass<'_>) -> io::Result<()> {
        let Some((first_key, _)) = rows.first() else { return Ok(()) };
        let link = self.write(Content::Leaf(rows)).await?;
        // A slice would keep the whole old leaf on the heap until the pass ends.
        out.nodes.push(Node::Stored((Bytes::copy_from_slice(first_key), link)));
        let mut end =
            self.backend.offset(link.extent.first) + (PAGE_HEADER_BYTES + rows.len() * ELEMENT_BYTES) as u64;
        for (key, value) in rows {
            end += (key.len() + value.len()) as u64;
            pass.placed.extend(
                RowId::from_key(key).map(|row| PlacedRow { row, value: end - value.len() as u64..end }),
            );
        }
        Ok(())
    }
}

fn merge(mut old: &[Row], edits: &[Edit]) -> Vec<Row> {
    let mut rows = Vec::with_capacity(old.len() + edits.len());
    for Edit { key, value } in edits {
        let (before, after) = match old.binary_search_by(|(old_key, _)| old_key.cmp(key)) {
            Ok(at) => (at, at + 1),
            Err(at) => (at, at),
        };
        rows.extend_from_slice(&old[..before]);
        rows.extend(value.iter().map(|value| (key.clone(), value.clone())));
        old = &old[after..];
    }
    rows.extend_from_slice(old);
    rows
}
