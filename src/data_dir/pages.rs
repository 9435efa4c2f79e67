//! Commits to a backend file without a running member.
use bytes::Bytes;
use detcd_backend::{Backend, PageFile};
use detcd_core::{SeededBugs, checkpoint::PositionSink};
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

/// Makes an empty commit, which stores the checksums of all pages.
pub fn add_page_checksums(path: &Path) -> io::Result<()> {
    let file = Box::new(BlockingPages(File::options().read(true).write(true).open(path)?));
    let commit = async {
        let mut backend = Backend::open(file, None, &mut PositionSink::default(), SeededBugs::NONE).await?;
        backend.begin(|_| false).await?.commit().await.map(drop)
    };
    commit.now_or_never().expect("no call waits")
}

struct BlockingPages(File);

impl PageFile for BlockingPages {
    fn size(&mut self) -> BoxFuture<'_, io::Result<u64>> {
        ready(self.0.metadata().map(|metadata| metadata.len())).boxed()
    }

    fn read_at(&mut self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        async move {
            let mut buffer = vec![0; self.size().await?.saturating_sub(offset).min(len as u64) as usize];
            self.0.read_exact_at(&mut buffer, offset).map(|()| buffer.into())
        }
        .boxed()
    }

    fn write_at(&mut self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        ready(self.0.write_all_at(&bytes, offset)).boxed()
    }

    fn truncate(&mut self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        ready(self.0.set_len(len)).boxed()
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        ready(self.0.sync_all()).boxed()
    }
}
