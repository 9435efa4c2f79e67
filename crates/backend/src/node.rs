//! Encodes bbolt's nodes. A node that points to pages ends with a [`Link`] to each, where bbolt expects padding.
use bytes::{Buf, BufMut, Bytes};
use detcd_core::{
    checkpoint::page::{
        BRANCH_FLAG, BUCKET_FLAG, ELEMENT_BYTES, Element, Elements, Header, LEAF_FLAG, PAGE_HEADER_BYTES,
        u64_at,
    },
    crc32c,
};
use std::collections::BTreeMap;

pub type Decoded<T> = Result<T, &'static str>;
/// A key and its value.
pub type Row = (Bytes, Bytes);

/// Consecutive pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    pub first: u32,
    pub len: u32,
}

impl Extent {
    pub fn end(self) -> u32 {
        self.first.saturating_add(self.len)
    }
}

/// A parent's knowledge of a node. With the checksum outside the node, lost and misdirected writes show too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub extent: Extent,
    checksum: u32,
    /// `None` for a branch.
    rows: Option<u16>,
    /// The end of the subtree's last node in the file.
    pub subtree_end: u32,
    /// Lets a transaction that deletes all rows of a leaf drop it unread.
    keys_checksum: u32,
}

impl Link {
    pub const BYTES: usize = 20;

    pub fn to_leaf(extent: Extent, page: &[u8], rows: &[Row]) -> Link {
        Link {
            extent,
            checksum: crc32c::checksum(page),
            rows: Some(rows.len() as u16),
            subtree_end: extent.end(),
            keys_checksum: keys_checksum(rows.iter().map(|(key, _)| key)),
        }
    }

    /// Whether this is a leaf with exactly these keys.
    pub fn has_keys<'a>(self, keys: impl ExactSizeIterator<Item = &'a Bytes>) -> bool {
        self.rows.map(usize::from) == Some(keys.len()) && keys_checksum(keys) == self.keys_checksum
    }

    pub fn is_branch(self) -> bool {
        self.rows.is_none()
    }

    pub fn matches(self, page: &[u8]) -> bool {
        crc32c::checksum(page) == self.checksum
    }

    pub fn encode(self, out: &mut impl BufMut) {
        for number in [
            self.extent.len,
            self.checksum,
            self.rows.map_or(u32::MAX, u32::from),
            self.subtree_end,
            self.keys_checksum,
        ] {
            out.put_u32_le(number);
        }
    }

    /// bbolt's part of the parent has the page's ID.
    pub fn decode(page: u64, bytes: &[u8]) -> Decoded<Link> {
        let mut bytes = bytes.get(..Link::BYTES).ok_or("a link that is cut off")?;
        let [len, checksum, rows, subtree_end, keys_checksum] = [(); 5].map(|()| bytes.get_u32_le());
        Ok(Link {
            extent: Extent { first: page_id(page)?, len },
            checksum,
            rows: rows.try_into().ok(),
            keys_checksum,
            subtree_end,
        })
    }
}

fn keys_checksum<'a>(keys: impl Iterator<Item = &'a Bytes>) -> u32 {
    keys.fold(0, |sum, key| crc32c::chain(sum.wrapping_add(key.len() as u32), key))
}

pub fn page_id(page: u64) -> Decoded<u32> {
    page.try_into().map_err(|_| "a page that cannot be there")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bucket {
    pub root: Link,
    /// bbolt's counter, which etcd does not use.
    pub sequence: u64,
}

impl Bucket {
    pub fn header(self) -> Bytes {
        [u64::from(self.root.extent.first).to_le_bytes(), self.sequence.to_le_bytes()].concat().into()
    }
}

/// The content of a new node. It has at most `u16::MAX` elements.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    Leaf(&'a [Row]),
    /// Each row has a child's first key, and no value.
    Branch(&'a [Row], &'a [Link]),
    /// Each row has a bucket's name and header.
    Buckets(&'a [Row], &'a [Link]),
}

pub fn row_bytes((key, value): &Row) -> usize {
    ELEMENT_BYTES + key.len() + value.len()
}

impl<'a> Content<'a> {
    fn parts(self) -> (&'a [Row], &'a [Link]) {
        match self {
            Content::Leaf(rows) => (rows, &[]),
            Content::Branch(rows, links) | Content::Buckets(rows, links) => (rows, links),
        }
    }

    /// The size without padding.
    pub fn bytes(self) -> usize {
        let (rows, links) = self.parts();
        PAGE_HEADER_BYTES + rows.iter().map(row_bytes).sum::<usize>() + links.len() * Link::BYTES
    }

    pub fn encode(self, extent: Extent, page_bytes: usize, out: &mut Vec<u8>) -> Link {
        let ((rows, links), start, is_branch) =
            (self.parts(), out.len(), matches!(self, Content::Branch(..)));
        let count = u16::try_from(rows.len()).expect("a node has at most 65,535 elements");
        let flags = if is_branch { BRANCH_FLAG } else { LEAF_FLAG };
        Header { id: extent.first.into(), flags, count, overflow: extent.len - 1 }.write(out);
        // From an element to its key.
        let mut distance = rows.len() * ELEMENT_BYTES;
        for (at, (key, value)) in rows.iter().enumerate() {
            let [offset, key_len, value_len] = [distance, key.len(), value.len()].map(|len| len as u32);
            let element = match self {
                Content::Leaf(_) => [0, offset, key_len, value_len],
                Content::Buckets(..) => [BUCKET_FLAG, offset, key_len, value_len],
                Content::Branch(..) => [offset, key_len, links[at].extent.first, 0],
            };
            element.into_iter().for_each(|number| out.put_u32_le(number));
            distance = distance + key.len() + value.len() - ELEMENT_BYTES;
        }
        for (key, value) in rows {
            out.extend_from_slice(key);
            out.extend_from_slice(value);
        }
        out.resize(start + extent.len as usize * page_bytes - links.len() * Link::BYTES, 0);
        links.iter().for_each(|link| link.encode(out));
        let subtree_end = links.iter().map(|link| link.subtree_end).fold(extent.end(), u32::max);
        Link {
            subtree_end,
            rows: (!is_branch).then_some(count),
            ..Link::to_leaf(extent, &out[start..], rows)
        }
    }
}

pub fn elements(page: &[u8]) -> Decoded<Vec<Element<'_>>> {
    let elements = Elements::parse(page)?;
    let elements: Vec<_> = (0..elements.len()).map(|at| elements.get(at)).collect::<Decoded<_>>()?;
    // The first key follows the last element. Without this check, a damaged count would hide rows.
    if let Some(Element::Child { key, .. } | Element::Pair { key, .. } | Element::Bucket { key, .. }) =
        elements.first()
        && key.as_ptr().addr() - page.as_ptr().addr() != PAGE_HEADER_BYTES + elements.len() * ELEMENT_BYTES
    {
        return Err("a wrong number of entries");
    }
    Ok(elements)
}

/// A key, its value, and the value's offset in the leaf.
pub type StoredRow<'a> = (&'a [u8], &'a [u8], usize);

pub fn rows(page: &[u8]) -> Decoded<Vec<StoredRow<'_>>> {
    let row = |element| match element {
        Element::Pair { key, value, value_offset } => Ok((key, value, value_offset)),
        Element::Child { .. } | Element::Bucket { .. } => Err("a leaf with more than rows in it"),
    };
    elements(page)?.into_iter().map(row).collect()
}

pub fn decode_leaf(page: &Bytes) -> Decoded<Vec<Row>> {
    Ok(rows(page)?.iter().map(|(key, value, _)| (page.slice_ref(key), page.slice_ref(value))).collect())
}

/// Each element with the bytes of its link.
fn linked_elements(page: &[u8]) -> Decoded<impl Iterator<Item = (Element<'_>, &[u8])>> {
    let elements = elements(page)?;
    let start = page.len().checked_sub(elements.len() * Link::BYTES).ok_or("a link that is cut off")?;
    Ok(elements.into_iter().zip(page[start..].chunks(Link::BYTES)))
}

pub fn decode_branch(bytes: &Bytes) -> Decoded<Vec<(Bytes, Link)>> {
    let child = |(element, link)| match element {
        Element::Child { key, page } => Ok((bytes.slice_ref(key), Link::decode(page, link)?)),
        Element::Pair { .. } | Element::Bucket { .. } => Err("a leaf in the place of a branch"),
    };
    linked_elements(bytes)?.map(child).collect()
}

/// The root page and the sequence in a bucket's header.
pub fn decode_bucket_header(value: &[u8]) -> Decoded<(u64, u64)> {
    u64_at(value, 0).zip(u64_at(value, 8)).ok_or("a bucket that is cut off")
}

pub fn decode_buckets(page: &[u8]) -> Decoded<BTreeMap<Bytes, Bucket>> {
    let bucket = |(element, link)| {
        let Element::Bucket { key, value } = element else { return Err("a pair outside of every bucket") };
        let (root, sequence) = decode_bucket_header(value)?;
        Ok((Bytes::copy_from_slice(key), Bucket { root: Link::decode(root, link)?, sequence }))
    };
    linked_elements(page)?.map(bucket).collect()
}
