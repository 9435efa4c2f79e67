//! Test helpers that write and load checkpoints in memory.
use super::{Damage, Image, LoadedState, Loader, LogPosition, PageWalker, RowSink, View};
use crate::SeededBugs;
use alloc::vec::Vec;

pub fn image(view: &View, log_position: &LogPosition) -> Vec<u8> {
    let mut image = Image::new(view.clone(), log_position);
    let mut file = Vec::new();
    while image.write_next(10_000, &mut file) {}
    assert_eq!(file.len() as u64, image.len(), "the length is known before writing");
    file
}

pub fn walk<S: RowSink>(mut walk: PageWalker<S>, file: &[u8]) -> Result<PageWalker<S>, Damage> {
    while let Some((offset, len)) = walk.next_read() {
        let rest = file.get(offset as usize..).unwrap_or_default();
        walk.feed(&rest[..len.min(rest.len())])?;
    }
    Ok(walk)
}

pub fn load(file: &[u8]) -> Result<LoadedState, Damage> {
    walk(Loader::new(file.len() as u64, SeededBugs::NONE), file)?.finish()
}
