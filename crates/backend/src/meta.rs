//! The two meta pages. Behind bbolt's fields, in the same sector, follows a stamp: the link to the root page, and a CRC
//! of fields and link. bbolt writes zeros there, so a flipped bit cannot pass for another program's commit.
use crate::{Backend, PageFile, damage, node::Link};
use detcd_core::{
    checkpoint::{
        BackendPosition, Damage, PositionReader,
        page::{META_BODY_BYTES, Meta, PAGE_HEADER_BYTES},
    },
    crc32c,
};
use std::{io, ops::RangeInclusive};

pub const META_PAGES: u32 = 2;
/// Up to 64 KiB, the largest memory page of etcd's platforms. A full page then has far fewer than `u16::MAX` rows.
const PAGE_SIZES_LOG2: RangeInclusive<u32> = 9..=16;
const STAMP_AT: usize = PAGE_HEADER_BYTES + META_BODY_BYTES;
const CRC_AT: usize = STAMP_AT + Link::BYTES;
const STAMP_END: usize = CRC_AT + 4;

#[derive(Clone, Copy)]
pub struct MetaPage {
    pub fields: Meta,
    /// `None` after another program's commit.
    pub(crate) root: Option<Link>,
}

/// The last program that has changed a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// This writer, so the pages have checksums.
    Own,
    /// None since the file was written in one piece, as a snapshot is.
    Image,
    /// bbolt.
    Foreign,
}

impl MetaPage {
    pub fn origin(self) -> Origin {
        match self.root {
            Some(_) => Origin::Own,
            None if self.fields.transaction_id < META_PAGES.into() => Origin::Image,
            None => Origin::Foreign,
        }
    }
}

/// The log position of a commit. The inner error means that damage hides it.
pub async fn read_position(
    file: &mut dyn PageFile,
    newest: MetaPage,
) -> io::Result<Result<BackendPosition, Damage>> {
    let mut reader = PositionReader::new(file.size().await?).at_meta_page(newest.fields);
    while let Ok(walk) = &mut reader
        && let Some((offset, len)) = walk.next_read()
    {
        let fed = walk.feed(&file.read_at(offset, len).await?);
        reader = fed.and(reader);
    }
    Ok(reader.and_then(PositionReader::finish))
}

fn crc(page: &[u8]) -> [u8; 4] {
    crc32c::checksum(&page[PAGE_HEADER_BYTES..CRC_AT]).to_le_bytes()
}

fn decode(page: &[u8]) -> Option<MetaPage> {
    let (fields, stamp) = (Meta::read(page)?, page.get(STAMP_AT..STAMP_END)?);
    let is_foreign = stamp.iter().all(|byte| *byte == 0);
    let is_valid = PAGE_SIZES_LOG2.into_iter().any(|log2| fields.page_size == 1 << log2)
        && fields.transaction_id < u64::MAX / 2
        && (is_foreign || page[CRC_AT..STAMP_END] == crc(page));
    let root = if is_foreign { None } else { Some(Link::decode(fields.root, stamp).ok()?) };
    is_valid.then_some(MetaPage { fields, root })
}

/// The newest valid meta page, which [`Backend::open`] would load. The parity of its transaction ID is its page.
pub async fn read_newest(file: &mut dyn PageFile) -> io::Result<MetaPage> {
    let (first, mut second) = (decode(&file.read_at(0, STAMP_END).await?), None);
    for size in PAGE_SIZES_LOG2.map(|log2| 1 << log2) {
        if second.is_none() && first.is_none_or(|first| first.fields.page_size == size) {
            second = decode(&file.read_at(size.into(), STAMP_END).await?)
                .filter(|meta| meta.fields.page_size == size);
        }
    }
    let id = |meta: Option<MetaPage>| meta.map(|meta| meta.fields.transaction_id);
    let (page, newest, older) = if id(second) > id(first) { (1, second, first) } else { (0, first, second) };
    let MetaPage { mut fields, root } = newest.ok_or_else(|| damage(0)("no sound page of metadata"))?;
    // A tool that merely opens the file commits a free list. Any change to a row would have moved the root.
    let unchanged = older.filter(|older| {
        (older.fields.root, older.fields.transaction_id + 1) == (fields.root, fields.transaction_id)
    });
    // bbolt's copy of a file has the higher ID in page 0, whatever its parity.
    fields.transaction_id += (fields.transaction_id + page) % 2;
    Ok(MetaPage { fields, root: root.or_else(|| unchanged?.root) })
}

impl Backend {
    /// The applied index in the file, if it can be read.
    pub async fn committed_index(&mut self) -> Option<u64> {
        let newest = read_newest(&mut *self.file).await.ok()?;
        Some(read_position(&mut *self.file, newest).await.ok()?.ok()?.index)
    }

    /// Whether another program has written to the file, as `cp` does without replacing it.
    pub async fn is_overwritten(&mut self) -> io::Result<bool> {
        let MetaPage { fields, root } = match read_newest(&mut *self.file).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(true),
            newest => newest?,
        };
        Ok(match fields.transaction_id.abs_diff(self.transaction_id) {
            0 => root != self.root,
            // A failed fsync may have kept or dropped a meta page.
            1 if self.doubtful_meta_pages > 0 => false,
            // Damage to the newest meta page lowers the ID, too.
            1 => decode(&self.file.read_at(self.offset((self.transaction_id % 2) as u32), STAMP_END).await?)
                .is_some(),
            _ => true,
        })
    }

    /// Makes sure that no meta page refers to a free page.
    pub(crate) async fn settle_meta_pages(&mut self) -> io::Result<()> {
        if self.doubtful_meta_pages == META_PAGES {
            // A killed process can leave its commit in the page cache.
            self.file.sync().await?;
        }
        while self.doubtful_meta_pages > 0 {
            self.write_meta(self.root_page, self.root).await?;
        }
        Ok(())
    }

    /// Replaces the older meta page, and fsyncs. The pages that `root_page` leads to must be durable.
    pub(crate) async fn write_meta(&mut self, root_page: u64, stamp: Option<Link>) -> io::Result<()> {
        let (transaction_id, high_water) = (self.transaction_id + 1, self.free_list.end());
        let (id, mut page) = ((transaction_id % 2) as u32, Vec::new());
        Meta {
            page_size: self.page_bytes as u32,
            root: root_page,
            high_water: high_water.into(),
            transaction_id,
        }
        .write(id.into(), &mut page);
        if let Some(link) = stamp {
            page.truncate(STAMP_AT);
            link.encode(&mut page);
            page.extend(crc(&page));
        }
        page.resize(self.page_bytes, 0);
        self.doubtful_meta_pages = self.doubtful_meta_pages.max(1);
        self.file.write_at(self.offset(id), page.into()).await?;
        self.file.sync().await?;
        self.doubtful_meta_pages -= 1;
        (self.root_page, self.root) = (root_page, stamp);
        (self.transaction_id, self.high_waters[id as usize]) = (transaction_id, high_water);
        Ok(())
    }
}
