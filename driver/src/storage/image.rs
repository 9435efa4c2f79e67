//! Reads a checkpoint's image. With checksums, each block is verified before any of it is used.
//!
//! An mmapped image is fully verified up front. Otherwise the image is read once, block by block.
use crate::{Disk, File, Runtime, sync::mailbox::Mailbox};
use bytes::{Bytes, BytesMut};
use detcd_core::{
    Config,
    checkpoint::{Checksums, Damage, LoadedState, Loader},
    store::{HeapUsage, MappedFile},
};
use std::{fmt, io};

pub enum ImageError {
    /// The disk failed; a later attempt may succeed.
    Unreadable(io::Error),
    Damaged(String),
    /// The state exceeds the memory limit.
    TooLarge(String),
}

impl fmt::Display for ImageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImageError::Unreadable(error) => error.fmt(f),
            ImageError::Damaged(reason) | ImageError::TooLarge(reason) => f.write_str(reason),
        }
    }
}

impl From<io::Error> for ImageError {
    fn from(error: io::Error) -> ImageError {
        ImageError::Unreadable(error)
    }
}

impl From<Damage> for ImageError {
    fn from(damage: Damage) -> ImageError {
        ImageError::Damaged(damage.to_string())
    }
}

pub struct Image<F> {
    file: F,
    checksums: Option<Checksums>,
    /// For each block, whether it was verified.
    is_verified: Vec<bool>,
    /// The last block read, and its number.
    cached_block: Option<(usize, Bytes)>,
    /// An mmap of the whole file, used only for loading. Values get a separate mapping, so that the pages touched by
    /// loading do not stay resident.
    pages: Option<Bytes>,
}

impl<F: File> Image<F> {
    pub fn new(file: F, checksums: Option<Checksums>) -> Image<F> {
        let blocks = checksums.as_ref().map_or(0, Checksums::blocks);
        Image { file, checksums, is_verified: vec![false; blocks], cached_block: None, pages: None }
    }

    /// Opens an immutable image file, and mmaps it if possible.
    pub async fn open<R: Runtime>(rt: &R, name: &str, checksums: Checksums) -> Result<Image<F>, ImageError>
    where
        R::Disk: Disk<File = F>,
    {
        let mut file = rt.disk().open(name).await?;
        let pages = file.mmap().await.ok();
        if pages.is_some() {
            verify(rt, name, &checksums).await?;
        }
        Ok(Image { pages, ..Image::new(file, Some(checksums)) })
    }

    /// Like [`Image::open`], for a file without checksums.
    pub async fn without_checksums(mut file: F) -> Image<F> {
        Image { pages: file.mmap().await.ok(), ..Image::new(file, None) }
    }

    /// Reads `length` bytes at `offset`. A short read happens only at the end of the file.
    async fn read_at(&mut self, offset: u64, length: usize) -> Result<Bytes, ImageError> {
        if self.checksums.is_none() {
            return Ok(self.file.read_at(offset, length).await?);
        }
        let mut read = BytesMut::new();
        while read.len() < length {
            let at = offset + read.len() as u64;
            let (block, skipped) = (at / Checksums::BLOCK_BYTES as u64, at % Checksums::BLOCK_BYTES as u64);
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
    ) -> Result<(Option<HeapUsage>, LoadedState), ImageError> {
        let mut loader = Loader::new(bytes, config.bugs)
            .with_memory_limit(memory)
            .with_read_bytes_max(config.limits.checkpoint_read_bytes);
        if let Some(pages) = self.pages.take()
            && let Some(values) = mmap_cold_values(&mut self.file, config).await
        {
            let mut loader = loader.with_image(values, config.keeps_small_values_on_disk(bytes));
            loader.feed_all(&pages)?;
            drop(pages);
            return Ok((loader.heap_if_over_limit(), loader.finish()?));
        }
        while let Some((offset, length)) = loader.next_read() {
            let bytes = self.read_at(offset, length).await?;
            loader.feed(&bytes)?;
        }
        let loaded = (loader.heap_if_over_limit(), loader.finish()?);
        self.verify_remaining_blocks().await?;
        Ok(loaded)
    }

    /// Verifies the blocks that loading did not need.
    async fn verify_remaining_blocks(mut self) -> Result<(), ImageError> {
        for block in 0..self.is_verified.len() {
            if !self.is_verified.get(block).is_some_and(|is_verified| *is_verified) {
                self.block(block).await?;
            }
        }
        Ok(())
    }

    async fn block(&mut self, block: usize) -> Result<Bytes, ImageError> {
        if let Some((last, bytes)) = &self.cached_block
            && *last == block
        {
            return Ok(bytes.clone());
        }
        let Some(checksums) = self.checksums.as_ref().filter(|checksums| block < checksums.blocks()) else {
            return Ok(Bytes::new());
        };
        let (offset, length) = checksums.block_extent(block);
        let bytes = self.file.read_at(offset, length).await?;
        if !checksums.is_block_valid(block, &bytes) {
            return Err(wrong_checksum(offset));
        }
        if let Some(is_verified) = self.is_verified.get_mut(block) {
            *is_verified = true;
        }
        self.cached_block = Some((block, bytes.clone()));
        Ok(bytes)
    }
}

/// Verifies a whole image on two threads.
async fn verify<R: Runtime>(rt: &R, name: &str, checksums: &Checksums) -> Result<(), ImageError> {
    let (middle, end) = (checksums.blocks() / 2, checksums.blocks());
    let verified = Mailbox::bounded(1);
    let (mut first, mut second) = (rt.disk().open(name).await?, rt.disk().open(name).await?);
    let (thread_checksums, result) = (checksums.clone(), verified.clone());
    rt.spawn_pinned("image-reader", async move {
        result.push_completion(verify_blocks(&mut second, &thread_checksums, middle..end).await);
    });
    verify_blocks(&mut first, checksums, 0..middle).await?;
    let mut results = Vec::new();
    verified.recv_batch(&mut results, 1).await;
    results.into_iter().collect()
}

/// Verifies blocks with `read` rather than through the mmap, so that a disk failure is an ordinary error.
async fn verify_blocks(
    file: &mut impl File,
    checksums: &Checksums,
    blocks: impl Iterator<Item = usize> + Send,
) -> Result<(), ImageError> {
    for block in blocks {
        let (offset, length) = checksums.block_extent(block);
        if !checksums.is_block_valid(block, &file.read_at(offset, length).await?) {
            return Err(wrong_checksum(offset));
        }
    }
    Ok(())
}

fn wrong_checksum(offset: u64) -> ImageError {
    ImageError::Damaged(format!("wrong checksum of the block at byte {offset}"))
}

/// Mmaps a file that holds the values of cold records; `None` if the mmap fails.
pub async fn mmap_cold_values(file: &mut impl File, config: &Config) -> Option<MappedFile> {
    let mut mapped = MappedFile::from(file.mmap().await.ok()?);
    // If the file does not fit in memory, readahead around each value would evict many other values from the page
    // cache.
    if config.memory.is_some()
        && let Ok(at_random) = file.mmap_for_random_reads().await
    {
        mapped.random_access = at_random;
    }
    Some(mapped)
}
