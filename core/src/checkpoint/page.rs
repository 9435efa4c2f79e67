//! The layout of bbolt's pages: little-endian, offsets relative to the element that holds them.
#![deny(clippy::indexing_slicing)]
use alloc::vec::Vec;

// Not in `Limits` (6 constants): part of a format, or a unit.
/// The size of written pages, in bytes. Files with other page sizes can be read.
pub const PAGE_BYTES: usize = 4096;
/// The header of a page: id u64, flags u16, count u16, overflow pages u32.
pub const PAGE_HEADER_BYTES: usize = 16;
/// The size of an element header in a leaf or branch page, in bytes.
pub const ELEMENT_BYTES: usize = 16;
/// The size of a meta page's fields, without the page header, in bytes.
pub const META_BODY_BYTES: usize = 64;
/// The size of a bucket header (root page id and sequence), in bytes.
pub const BUCKET_HEADER_BYTES: usize = 16;
/// A bucket whose only page would be no longer than this is stored inline.
pub const INLINE_BYTES_MAX: usize = PAGE_BYTES / 4;

// Not in `Limits` (4 constants): part of a format, or a unit.
pub const BRANCH_FLAG: u16 = 0x01;
pub const LEAF_FLAG: u16 = 0x02;
const META_FLAG: u16 = 0x04;
/// Flag of a leaf's element: the value is a bucket.
pub const BUCKET_FLAG: u32 = 0x01;

// Not in `Limits` (3 constants): part of a format, or a unit.
const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
/// The freelist page id that means "not stored": readers find the free pages by a scan.
const NO_FREELIST: u64 = u64::MAX;

#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub id: u64,
    pub flags: u16,
    pub count: u16,
    pub overflow: u32,
}

impl Header {
    pub fn read(page: &[u8]) -> Option<Header> {
        // Not simulated: an inline bucket that ends within its page header, after the id.
        Some(Header {
            id: u64_at(page, 0)?,
            flags: u16_at(page, 8)?,
            count: u16_at(page, 10)?,
            overflow: u32_at(page, 12)?,
        })
    }

    pub fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&self.flags.to_le_bytes());
        out.extend_from_slice(&self.count.to_le_bytes());
        out.extend_from_slice(&self.overflow.to_le_bytes());
    }
}

/// A bbolt meta page, which points to the root bucket.
#[derive(Clone, Copy, Debug)]
pub struct Meta {
    pub page_size: u32,
    /// The page of the root bucket.
    pub root: u64,
    /// The number of pages, used or free.
    pub high_water: u64,
    pub transaction_id: u64,
}

impl Meta {
    /// Writes meta page 0 or 1 in full, including its header.
    pub fn write(self, page: u64, out: &mut Vec<u8>) {
        let start = out.len();
        Header { id: page, flags: META_FLAG, count: 0, overflow: 0 }.write(out);
        let meta = out.len();
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&self.page_size.to_le_bytes());
        out.extend_from_slice(&0u32.to_le_bytes());
        for number in [self.root, 0, NO_FREELIST, self.high_water, self.transaction_id] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let checksum = fnv1a(out.get(meta..).expect("just written"));
        out.extend_from_slice(&checksum.to_le_bytes());
        out.resize(start + PAGE_BYTES, 0);
    }

    /// Parses a meta page. Returns `None` if it is truncated, or its magic, version or checksum is wrong.
    pub fn read(page: &[u8]) -> Option<Meta> {
        let meta = page.get(PAGE_HEADER_BYTES..PAGE_HEADER_BYTES + META_BODY_BYTES)?;
        // Not simulated: a field outside `meta`, whose length is fixed.
        let (body, checksum) = meta.split_at_checked(META_BODY_BYTES - 8)?;
        let is_valid =
            u32_at(meta, 0)? == MAGIC && u32_at(meta, 4)? == VERSION && u64_at(checksum, 0)? == fnv1a(body);
        is_valid.then_some(Meta {
            page_size: u32_at(meta, 8)?,
            root: u64_at(meta, 16)?,
            high_water: u64_at(meta, 40)?,
            transaction_id: u64_at(meta, 48)?,
        })
    }
}

/// The elements of a leaf or branch page.
pub struct Elements<'a> {
    page: &'a [u8],
    count: usize,
    is_leaf: bool,
}

pub enum Element<'a> {
    Child {
        key: &'a [u8],
        page: u64,
    },
    /// `value_at`: the offset of `value` in the page.
    Pair {
        key: &'a [u8],
        value: &'a [u8],
        value_offset: usize,
    },
    Bucket {
        key: &'a [u8],
        value: &'a [u8],
    },
}

impl<'a> Elements<'a> {
    /// `page` includes the header and all overflow pages.
    pub fn parse(page: &'a [u8]) -> Result<Elements<'a>, &'static str> {
        let header = Header::read(page).ok_or("a page that is cut off")?;
        let is_leaf = match header.flags {
            LEAF_FLAG => true,
            BRANCH_FLAG => false,
            _ => return Err("neither leaf nor branch"),
        };
        let elements = Elements { page, count: header.count.into(), is_leaf };
        // The entries' total size must fit in the page. Otherwise overlapping entries could expand a small page into a
        // lot of data.
        // Not simulated: a short page, which `Header::read` has rejected, and a size that overflows a 64-bit `usize`.
        let mut left = page.len().checked_sub(PAGE_HEADER_BYTES).ok_or("a page that is cut off")?;
        for at in 0..elements.count {
            let (key, value) = elements.sizes(at).ok_or("more entries than fit")?;
            let size = (ELEMENT_BYTES + key).checked_add(value).ok_or("an entry longer than its page")?;
            left = left.checked_sub(size).ok_or("entries longer than their page")?;
        }
        Ok(elements)
    }

    #[expect(clippy::len_without_is_empty, reason = "only bounds a loop")]
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_branch(&self) -> bool {
        !self.is_leaf
    }

    fn element_offset(&self, at: usize) -> usize {
        PAGE_HEADER_BYTES + at * ELEMENT_BYTES
    }

    fn sizes(&self, at: usize) -> Option<(usize, usize)> {
        let element_offset = self.element_offset(at);
        let (key_at, value_offset) = if self.is_leaf { (8, Some(12)) } else { (4, None) };
        let size = |at: usize| u32_at(self.page, element_offset + at).map(|size| size as usize);
        Some((size(key_at)?, value_offset.map_or(Some(0), size)?))
    }

    pub fn get(&self, at: usize) -> Result<Element<'a>, &'static str> {
        self.read(at).ok_or("an entry outside of its page")
    }

    fn read(&self, at: usize) -> Option<Element<'a>> {
        let element_offset = self.element_offset(at);
        // Not simulated: an element header outside the page, which `parse` rejects, and overflows of a 64-bit `usize`.
        let (key_len, value_len) = self.sizes(at)?;
        let key_offset =
            u32_at(self.page, if self.is_leaf { element_offset + 4 } else { element_offset })? as usize;
        let start = element_offset.checked_add(key_offset)?;
        let end = start.checked_add(key_len)?;
        let key = self.page.get(start..end)?;
        if !self.is_leaf {
            return Some(Element::Child { key, page: u64_at(self.page, element_offset + 8)? });
        }
        let value = self.page.get(end..end.checked_add(value_len)?)?;
        let is_bucket = u32_at(self.page, element_offset)? & BUCKET_FLAG != 0;
        Some(if is_bucket {
            Element::Bucket { key, value }
        } else {
            Element::Pair { key, value, value_offset: end }
        })
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    // Not simulated: an offset past the end; `Header::read` has read the bytes before it.
    bytes.get(at..)?.first_chunk().map(|bytes| u16::from_le_bytes(*bytes))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

pub fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    // Not simulated: an offset past the end of `bytes`.
    bytes.get(at..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |checksum, byte| {
        (checksum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
