//! The Snapshot RPC: streams the whole state as one bbolt file.
use super::run_in_time_slices;
use crate::{Level, Node, Runtime};
use bytes::{Buf, Bytes};
use detcd_core::{
    ClientError, Line, Moment,
    checkpoint::{Image, ImagePlanner},
    seeded,
};
use detcd_proto::etcdserverpb::SnapshotResponse;
use sha2::{Digest, Sha256};

// Not in `Limits`: simulated inputs fall on both sides.
/// The maximum size of the `blob` of one `SnapshotResponse`. For a message above 32 KiB, grpc-go clears a buffer of 1 MiB.
const BLOB_BYTES_MAX: usize = 28 * 1024;

/// The remaining responses of a Snapshot call. They all reflect the state at the time of the call.
pub struct SnapshotResponses<R: Runtime> {
    node: Node<R>,
    started_at: Moment,
    image: Image,
    /// The size of the snapshot file.
    total_bytes: u64,
    remaining_bytes: u64,
    buffer: Bytes,
    digest: Option<Sha256>,
    version: String,
}

impl<R: Runtime> Node<R> {
    /// Starts streaming a snapshot of this member's state. Works without a leader, and on learners.
    pub async fn snapshot(&self) -> Result<SnapshotResponses<R>, ClientError> {
        seeded!(
            self.require_admin().await?,
            self.config().bugs,
            SnapshotForAnyUser = self.require_authenticated().await?
        );
        let started_at = self.inner.rt.now();
        let update = self.latest();
        let version = update.view.storage_version().unwrap_or_default().to_string();
        let mut planning = Some(ImagePlanner::new(update.view.clone(), &update.log_position));
        let rows = self.config().limits.pool.layout_step;
        let step = move || planning.take_if(|planning| !planning.step(rows)).map(ImagePlanner::finish);
        let image = run_in_time_slices(self, step).await?;
        let total_bytes = image.len();
        self.inner.rt.log(
            Level::Info,
            Line::new("sending database snapshot to client")
                .with("total-bytes", total_bytes)
                .with_text("storage-version", &version),
        );
        Ok(SnapshotResponses {
            node: self.clone(),
            started_at,
            image,
            total_bytes,
            remaining_bytes: total_bytes,
            buffer: Bytes::new(),
            digest: Some(Sha256::new()),
            version,
        })
    }
}

impl<R: Runtime> SnapshotResponses<R> {
    /// The next chunk of the file. The last response carries the file's SHA-256 digest. May block on the disk.
    pub fn next_piece(&mut self) -> Option<SnapshotResponse> {
        let digest = self.digest.as_mut()?;
        if self.buffer.is_empty() {
            let bytes = (self.node.config().limits.reads.slice_bytes / 4)
                .next_multiple_of(BLOB_BYTES_MAX)
                .max(BLOB_BYTES_MAX);
            let mut pages = Vec::with_capacity(bytes + BLOB_BYTES_MAX);
            self.image.write_next(bytes, &mut pages);
            self.buffer = pages.into();
        }
        let piece = |blob, remaining_bytes, version: &str| {
            let version = version.to_string();
            Some(SnapshotResponse { header: None, remaining_bytes, blob, version })
        };
        if !self.buffer.is_empty() {
            let blob = self.buffer.copy_to_bytes(BLOB_BYTES_MAX.min(self.buffer.len()));
            digest.update(&blob);
            self.remaining_bytes -= blob.len() as u64;
            return piece(blob, self.remaining_bytes, &self.version);
        }
        let rt = &self.node.inner.rt;
        rt.log(
            Level::Info,
            Line::new("sending database sha256 checksum to client").with("total-bytes", self.total_bytes),
        );
        let took = rt.now() - self.started_at;
        self.node.inner.meters.client_snapshot_duration.observe(took);
        rt.log(
            Level::Info,
            Line::new("successfully sent database snapshot to client")
                .with("total-bytes", self.total_bytes)
                .with("took-ms", took.as_millis()),
        );
        // Not simulated: a missing digest; the first line of this function has checked it.
        let checksum = self.digest.take()?.finalize();
        piece(Bytes::copy_from_slice(&checksum), 0, &self.version)
    }
}
