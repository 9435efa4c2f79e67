//! The images of checkpoints that are mapped into memory because large values are parts of them.
//!
//! The system drops pages and reads them again, and the disk may have damaged them since the first time.
//! Their checksums show that before such a value gets into another checkpoint, whose checksums would be right.
use crate::{File, image::verify_blocks};
use bytes::Bytes;
use detcd_core::{checkpoint::Sums, store::Keyspace};
use std::{
    collections::BTreeSet,
    mem,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, Weak},
};

pub struct MappedFiles<F>(Arc<Mutex<Vec<Mapped<F>>>>);

struct Mapped<F> {
    name: String,
    /// Stays open until `prune`: the last to close a removed file waits until its space is free, and the core
    /// must not wait.
    file: F,
    sums: Sums,
    addresses: Range<usize>,
    /// Lives as long as any part of the file.
    parts: Weak<()>,
}

struct Owner {
    bytes: Bytes,
    _parts: Arc<()>,
}

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<F> Clone for MappedFiles<F> {
    fn clone(&self) -> Self {
        MappedFiles(self.0.clone())
    }
}

impl<F> Default for MappedFiles<F> {
    fn default() -> Self {
        MappedFiles(Arc::default())
    }
}

impl<F: File> MappedFiles<F> {
    /// Maps an image that will not change any more. None if that is impossible.
    pub async fn map(&self, name: &str, mut file: F, sums: Sums) -> Option<Bytes> {
        let bytes = file.map().await.ok()?;
        let start = bytes.as_ptr().addr();
        let addresses = start..start + bytes.len();
        let parts = Arc::new(());
        let mapped = Mapped { name: name.to_string(), file, sums, addresses, parts: Arc::downgrade(&parts) };
        self.lock().push(mapped);
        Some(Bytes::from_owner(Owner { bytes, _parts: parts }))
    }

    /// Notes that a file has a new name.
    pub fn renamed(&self, from: &str, to: &str) {
        for mapped in self.lock().iter_mut().filter(|mapped| mapped.name == from) {
            mapped.name = to.to_string();
        }
    }

    pub fn uses(&self, name: &str) -> bool {
        self.lock().iter().any(|mapped| mapped.name == name && mapped.is_used())
    }

    /// Closes the files that are no longer in use, which frees the space of removed ones.
    pub fn prune(&self) {
        self.lock().retain(Mapped::is_used);
    }

    /// Verifies the blocks that values of this keyspace are parts of. One task at a time may call this. An
    /// error names the file that is damaged or cannot be read.
    pub async fn verify(&self, keyspace: &Keyspace) -> Result<(), String> {
        let mut files = mem::take(&mut *self.lock());
        let mut verified = Ok(());
        // The addresses of a file that is no longer in use can belong to other memory by now.
        for Mapped { name, file, sums, addresses, .. } in files.iter_mut().filter(|mapped| mapped.is_used()) {
            let blocks = blocks_in_use(addresses, keyspace).into_iter();
            if let Err(why) = verify_blocks(file, sums, blocks).await {
                verified = Err(format!("{name}: {why}"));
                break;
            }
        }
        self.lock().append(&mut files);
        verified
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Mapped<F>>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

impl<F> Mapped<F> {
    fn is_used(&self) -> bool {
        self.parts.strong_count() > 0
    }
}

/// The blocks that large values of this keyspace are parts of. `addresses`: those of the mapped file.
fn blocks_in_use(addresses: &Range<usize>, keyspace: &Keyspace) -> BTreeSet<usize> {
    let mut blocks = BTreeSet::new();
    for (_, record) in keyspace.surviving(0).filter(|(_, record)| record.has_large_value()) {
        let value = record.unverified_value();
        let start = value.as_ptr().addr();
        if addresses.contains(&start) {
            let offset = start - addresses.start;
            blocks.extend(offset / Sums::BLOCK..=(offset + value.len() - 1) / Sums::BLOCK);
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::{checkpoint::Summing, store::Store};
    use std::{
        io,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    /// One block cannot be read any more.
    struct Worn {
        bytes: Bytes,
        block: usize,
    }

    impl File for Worn {
        async fn len(&mut self) -> io::Result<u64> {
            Ok(self.bytes.len() as u64)
        }
        async fn read_at(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
            let start = offset as usize;
            if start / Sums::BLOCK == self.block {
                return Err(io::Error::other("input/output error"));
            }
            Ok(self.bytes.slice(start..start + len))
        }
        async fn append(&mut self, _: Bytes) -> io::Result<()> {
            Ok(())
        }
        async fn truncate(&mut self, _: u64) -> io::Result<()> {
            Ok(())
        }
        async fn sync(&mut self) -> io::Result<()> {
            Ok(())
        }
        async fn map(&mut self) -> io::Result<Bytes> {
            Ok(self.bytes.clone())
        }
    }

    fn now<T>(future: impl Future<Output = T>) -> T {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => done,
            Poll::Pending => panic!("nothing waits here"),
        }
    }

    #[test]
    fn only_blocks_with_values_are_verified() {
        let bytes = Bytes::from(vec![7; 3 * Sums::BLOCK]);
        let mut summing = Summing::default();
        summing.feed(&bytes);
        let sums = summing.finish();
        for (block, is_needed) in [(0, false), (1, true), (2, true)] {
            let files = MappedFiles::default();
            let image = now(files.map("image", Worn { bytes: bytes.clone(), block }, sums.clone())).unwrap();
            let value = image.slice(2 * Sums::BLOCK - 1..2 * Sums::BLOCK + 4000);
            let mut store = Store::default();
            store.begin().put_shared(b"key", &value, 0);
            drop((image, value));
            let verified = now(files.verify(store.keyspace()));
            let expected = if is_needed { Err("image: input/output error".to_string()) } else { Ok(()) };
            assert_eq!(verified, expected, "block {block}");

            files.prune();
            assert!(files.uses("image"));
            drop(store);
            assert!(!files.uses("image"));
        }
    }

    #[test]
    fn a_value_at_the_former_address_of_a_file_is_no_part_of_it() {
        let memory = Bytes::from(vec![7; Sums::BLOCK]);
        let mut summing = Summing::default();
        summing.feed(&memory);
        let files = MappedFiles::default();
        drop(now(files.map("image", Worn { bytes: memory.clone(), block: 0 }, summing.finish())));
        let mut store = Store::default();
        store.begin().put_shared(b"key", &memory.slice(..4000), 0);
        assert_eq!(now(files.verify(store.keyspace())), Ok(()));
    }
}
