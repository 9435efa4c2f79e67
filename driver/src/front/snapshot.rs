//! The Snapshot RPC: streams the whole state as one bbolt file.
use super::in_slices;
use crate::{Level, Node, Runtime};
use bytes::{Buf, Bytes};
use detcd_core::{
    ClientError, Line, Moment, SeededBug,
    checkpoint::{Image, Planning},
};
use detcd_proto::etcdserverpb::SnapshotResponse;
use sha2::{Digest, Sha256};

/// The maximum size of the `blob` of one `SnapshotResponse`.
const BLOB_MAX: usize = 32 * 1024;
/// How many bytes of the bbolt file are generated at a time.
const WRITE_BYTES: usize = 8 * BLOB_MAX;

/// The remaining responses of a Snapshot call. They all reflect the state at the time of the call.
pub struct SnapshotPieces<R: Runtime> {
    node: Node<R>,
    begun: Moment,
    image: Image,
    /// The size of the snapshot file.
    total: u64,
    remaining: u64,
    written: Bytes,
    digest: Option<Sha256>,
    version: String,
}

impl<R: Runtime> Node<R> {
    /// Starts streaming a snapshot of this member's state. Works without a leader, and on learners.
    pub async fn snapshot(&self) -> Result<SnapshotPieces<R>, ClientError> {
        if self.config().bugs.has(SeededBug::SnapshotForAnyUser) {
            self.require_known().await?;
        } else {
            self.require_admin().await?;
        }
        let begun = self.inner.rt.now();
        let update = self.latest();
        let version = update.view.storage_version().unwrap_or_default().to_string();
        let mut planning = Some(Planning::new(update.view.clone(), &update.log_position));
        let rows = self.config().limits.layout_step;
        let step = move || planning.take_if(|planning| !planning.step(rows)).map(Planning::finish);
        let image = in_slices(self, step).await?;
        let total = image.len();
        self.inner.rt.log(
            Level::Info,
            Line::new("sending database snapshot to client")
                .with("total-bytes", total)
                .text("storage-version", &version),
        );
        Ok(SnapshotPieces {
            node: self.clone(),
            begun,
            image,
            total,
            remaining: total,
            written: Bytes::new(),
            digest: Some(Sha256::new()),
            version,
        })
    }
}

impl<R: Runtime> SnapshotPieces<R> {
    /// The next chunk of the file. The last response carries the file's SHA-256 digest. May block on the disk.
    pub fn next_piece(&mut self) -> Option<SnapshotResponse> {
        let digest = self.digest.as_mut()?;
        if self.written.is_empty() {
            let mut pages = Vec::new();
            self.image.next(WRITE_BYTES, &mut pages);
            self.written = pages.into();
        }
        let piece = |blob, remaining_bytes, version: &str| {
            let version = version.to_string();
            Some(SnapshotResponse { header: None, remaining_bytes, blob, version })
        };
        if !self.written.is_empty() {
            let blob = self.written.copy_to_bytes(BLOB_MAX.min(self.written.len()));
            digest.update(&blob);
            self.remaining -= blob.len() as u64;
            return piece(blob, self.remaining, &self.version);
        }
        let rt = &self.node.inner.rt;
        rt.log(
            Level::Info,
            Line::new("sending database sha256 checksum to client").with("total-bytes", self.total),
        );
        let took = rt.now() - self.begun;
        self.node.inner.meters.snapshot.observe(took);
        rt.log(
            Level::Info,
            Line::new("successfully sent database snapshot to client")
                .with("total-bytes", self.total)
                .with("took-ms", took.as_millis()),
        );
        let sum = self.digest.take()?.finalize();
        piece(Bytes::copy_from_slice(&sum), 0, &self.version)
    }
}
