//! Reads a checkpoint's image. With checksums, each block is verified before any of it is used.
//!
//! An mmapped image is fully verified up front. Otherwise the image is read once, block by block.
use crate::{Disk, File, Runtime, sync::mailbox::Mailbox};
use bytes::{Bytes, BytesMut};
use detcd_core::{
    Config,
    checkpoint::{Damage, Loaded, Loader, Sums},
    store::{Heap, MappedFile},
};
use std::{fmt, io};

pub enum Unusable {
    /// The disk failed; a later attempt may succeed.
    Unreadable(io::Error),
    Damaged(String),
    /// The state exceeds the memory limit.
    TooLarge(String),
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unusable::Unreadable(error) => error.fmt(f),
            Unusable::Damaged(why) | Unusable::TooLarge(why) => f.write_str(why),
        }
    }
}

impl From<io::Error> for Unusable {
    fn from(error: io::Error) -> Unusable {
        Unusable::Unreadable(error)
    }
}

impl From<Damage> for Unusable {
    fn from(damage: Damage) -> Unusable {
        Unusable::Damaged(damage.to_string())
    }
}

pub struct Image<F> {
    file: F,
    sums: Option<Sums>,
    /// For each block, whether it was verified.
    is_sound: Vec<bool>,
    /// The last block read, and its number.
    last: Option<(usize, Bytes)>,
    /// An mmap of the whole file, used only for loading. Values get a separate mapping, so that the pages touched by
    /// loading do not stay resident.
    pages: Option<Bytes>,
}

impl<F: File> Image<F> {
    pub fn new(file: F, sums: Option<Sums>) -> Image<F> {
        let blocks = sums.as_ref().map_or(0, Sums::blocks);
        Image { file, sums, is_sound: vec![false; blocks], last: None, pages: None }
    }

    /// Opens an immutable image file, and mmaps it if possible.
    pub async fn open<R: Runtime>(rt: &R, name: &str, sums: Sums) -> Result<Image<F>, Unusable>
    where
        R::Disk: Disk<File = F>,
    {
        let mut file = rt.disk().open(name).await?;
        let pages = file.map().await.ok();
        if pages.is_some() {
            verify(rt, name, &sums).await?;
        }
        Ok(Image { pages, ..Image::new(file, Some(sums)) })
    }

    /// Like [`Image::open`], for a file without checksums.
    pub async fn without_sums(mut file: F) -> Image<F> {
        Image { pages: file.map().await.ok(), ..Image::new(file, None) }
    }

    /// Reads `length` bytes at `offset`. A short read happens only at the end of the file.
    async fn read_at(&mut self, offset: u64, length: usize) -> Result<Bytes, Unusable> {
        if self.sums.is_none() {
            return Ok(self.file.read_at(offset, length).await?);
        }
        let mut read = BytesMut::new();
        while read.len() < length {
            let at = offset + read.len() as u64;
            let (block, skipped) = (at / Sums::BLOCK as u64, at % Sums::BLOCK as u64);
            let bytes = self.block(usize::try_from(block).unwrap_or(usize::MAX)).await?;
            let skipped = usize::try_from(skipped).map_or(bytes.len(), |skipped| skipped.min(bytes.len()));
            let part = bytes.slice(skipped..bytes.len().min(skipped + length - read.len()));
            if part.len() == length || part.is_empty() {
                return Ok(if part.is_empty() { read.freeze() } else { part });
            }
            read.reserve(length - read.len());
            read.extend_from_slice(&part);
        }
        Ok(read.freeze())
    }

    /// Loads the state, and verifies every block. If the state needs more than `memory` bytes, returns it without its
    /// keys, together with the heap size that it would need.
    pub async fn load(
        mut self,
        bytes: u64,
        config: &Config,
        memory: Option<u64>,
    ) -> Result<(Option<Heap>, Loaded), Unusable> {
        let mut loader =
            Loader::new(bytes, config.bugs).within(memory).with_reads(config.limits.checkpoint_read_bytes);
        if let Some(pages) = self.pages.take()
            && let Some(values) = map(&mut self.file, config).await
        {
            let mut loader = loader.with_image(values, config.has_small_values_cold(bytes));
            loader.give_all(&pages)?;
            drop(pages);
            return Ok((loader.excess(), loader.finish()?));
        }
        while let Some((offset, length)) = loader.wants() {
            let bytes = self.read_at(offset, length).await?;
            loader.give(&bytes)?;
        }
        let loaded = (loader.excess(), loader.finish()?);
        self.finish().await?;
        Ok(loaded)
    }

    /// Verifies the blocks that loading did not need.
    async fn finish(mut self) -> Result<(), Unusable> {
        for block in 0..self.is_sound.len() {
            if !self.is_sound.get(block).is_some_and(|is_sound| *is_sound) {
                self.block(block).await?;
            }
        }
        Ok(())
    }

    async fn block(&mut self, block: usize) -> Result<Bytes, Unusable> {
        if let Some((last, bytes)) = &self.last
            && *last == block
        {
            return Ok(bytes.clone());
        }
        let Some(sums) = self.sums.as_ref().filter(|sums| block < sums.blocks()) else {
            return Ok(Bytes::new());
        };
        let (offset, length) = sums.place(block);
        let bytes = self.file.read_at(offset, length).await?;
        if !sums.is_sound(block, &bytes) {
            return Err(wrong_checksum(offset));
        }
        if let Some(is_sound) = self.is_sound.get_mut(block) {
            *is_sound = true;
        }
        self.last = Some((block, bytes.clone()));
        Ok(bytes)
    }
}

/// Verifies a whole image on two threads.
async fn verify<R: Runtime>(rt: &R, name: &str, sums: &Sums) -> Result<(), Unusable> {
    let (middle, end) = (sums.blocks() / 2, sums.blocks());
    let verified = Mailbox::bounded(1);
    let (mut first, mut second) = (rt.disk().open(name).await?, rt.disk().open(name).await?);
    let (theirs, result) = (sums.clone(), verified.clone());
    rt.spawn_pinned("image-reader", async move {
        result.push_completion(verify_blocks(&mut second, &theirs, middle..end).await);
    });
    verify_blocks(&mut first, sums, 0..middle).await?;
    let mut results = Vec::new();
    verified.recv_batch(&mut results, 1).await;
    results.into_iter().collect()
}

/// Verifies blocks with `read` rather than through the mmap, so that a disk failure is an ordinary error.
async fn verify_blocks(
    file: &mut impl File,
    sums: &Sums,
    blocks: impl Iterator<Item = usize> + Send,
) -> Result<(), Unusable> {
    for block in blocks {
        let (offset, length) = sums.place(block);
        if !sums.is_sound(block, &file.read_at(offset, length).await?) {
            return Err(wrong_checksum(offset));
        }
    }
    Ok(())
}

fn wrong_checksum(offset: u64) -> Unusable {
    Unusable::Damaged(format!("wrong checksum of the block at byte {offset}"))
}

/// Mmaps a file that holds the values of cold records; `None` if the mmap fails.
pub async fn map(file: &mut impl File, config: &Config) -> Option<MappedFile> {
    let mut mapped = MappedFile::from(file.map().await.ok()?);
    // If the file does not fit in memory, readahead around each value would evict many other values from the page
    // cache.
    if config.memory.is_some()
        && let Ok(at_random) = file.map_for_random_reads().await
    {
        mapped.at_random = at_random;
    }
    Some(mapped)
}
