//! Installs a received snapshot as a checkpoint: verifies every page, renames and fsyncs the files, and notifies the
//! core. The checkpoint becomes valid when the core records it in the WAL.
use super::{ReceivedSnapshot, ReceivedSnapshots, temporary_path};
use crate::{
    Disk, Level, Runtime,
    storage::{checkpoint_files as files, checkpoint_writer::CheckpointWriter, image::Image},
    sync::{latest_state::LatestState, mailbox::Mailbox},
};
use bytes::Bytes;
use detcd_core::{
    Input, Line, MemoryBudget, View,
    checkpoint::{LoadedState, LogPosition, snap},
    replica::RestoredState,
    store::HeapUsage,
};
use detcd_proto::raftpb::SnapshotMetadata;
use std::io;

/// The core's decision about a received snapshot.
pub enum SnapshotDecision {
    Install { transfer_id: u64, snapshot: Box<SnapshotMetadata> },
    Discard { transfer_id: u64 },
}

pub struct SnapshotInstaller<R: Runtime> {
    pub rt: R,
    pub decisions: Mailbox<SnapshotDecision>,
    pub inbox: Mailbox<Input>,
    pub received_snapshots: ReceivedSnapshots,
    /// Writes, renames and fsyncs the checkpoint's files.
    pub writer: CheckpointWriter<R>,
    pub latest_state: LatestState,
}

impl<R: Runtime> SnapshotInstaller<R> {
    pub async fn run(self) {
        let mut batch = Vec::new();
        while self.decisions.recv_batch(&mut batch, 1).await {
            for decision in batch.drain(..) {
                match decision {
                    SnapshotDecision::Install { transfer_id, snapshot } => {
                        self.install(transfer_id, *snapshot).await
                    }
                    SnapshotDecision::Discard { transfer_id } => self.discard(transfer_id).await,
                }
            }
        }
    }

    async fn install(&self, transfer_id: u64, snapshot: SnapshotMetadata) {
        let Some(received) = self.received_snapshots.take(transfer_id) else {
            return self
                .inbox
                .push_completion(Input::CheckpointStaged { draft: transfer_id, restored: None });
        };
        let index = snapshot.index;
        self.writer.meters.snapshots_applying.add(1);
        let prepared = self.stage_checkpoint(transfer_id, &received, snapshot).await;
        self.writer.meters.snapshots_applying.sub(1);
        let result = match &prepared {
            // The member is stopping. The next startup removes checkpoint files that the WAL does not record.
            Ok(None) => return,
            Ok(Some(_)) => Ok(()),
            Err(reason) => {
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to apply snapshot")
                        .with("incoming-snapshot-index", index)
                        .with_text("error", reason),
                );
                Err(format!("failed to process raft message ({reason})"))
            }
        };
        self.remove_temp_file(transfer_id).await;
        let failed = Input::CheckpointStaged { draft: transfer_id, restored: None };
        // Notify the core before acking: the entries that the peer sends next must arrive after the snapshot.
        self.inbox.push_completion(prepared.ok().flatten().unwrap_or(failed));
        received.ack.send(result).await;
    }

    /// Returns the input for the core, or None if the member stopped meanwhile.
    async fn stage_checkpoint(
        &self,
        transfer_id: u64,
        received: &ReceivedSnapshot,
        snapshot: SnapshotMetadata,
    ) -> Result<Option<Input>, String> {
        let (excess, LoadedState { view, log_position, .. }) = self.load(transfer_id, received).await?;
        if (log_position.index, log_position.term) > (snapshot.index, snapshot.term) {
            return Err(format!("it holds what led to index {} and more", snapshot.index));
        }
        let SnapshotMetadata { conf_state, index, term } = snapshot;
        let snapshot_position = LogPosition { index, term, conf_state };
        if let (Some(heap), Some(budget)) = (excess, self.writer.config.memory)
            && (!fits_after_restart(heap, budget) || log_position != snapshot_position)
        {
            return Err(budget.over_limit_message(heap, &view));
        }
        let saved = if log_position == snapshot_position {
            self.move_into_place(transfer_id, received, &view, &snapshot_position)
                .await
                .map(|()| Some(received.bytes))
        } else {
            // A snapshot from etcd may lack the matching log position or membership. Rewrite the file with both.
            let image = self.writer.write(view.clone(), &snapshot_position).await;
            image.map(|image| image.map(|image| image.checksums.image_len()))
        };
        match saved {
            Ok(_) if excess.is_some() => {
                Ok(Some(Input::CheckpointTooLarge { draft: transfer_id, revision: view.keyspace.revision() }))
            }
            Ok(bytes) => Ok(bytes.map(|bytes| {
                let restored = Some(Box::new(RestoredState { view, log_position: snapshot_position, bytes }));
                Input::CheckpointStaged { draft: transfer_id, restored }
            })),
            Err(error) => {
                // Remove the partial files: the disk may be full, and the next attempt needs the space.
                self.writer.remove_failed(&snapshot_position).await;
                Err(error.to_string())
            }
        }
    }

    async fn load(
        &self,
        transfer_id: u64,
        received: &ReceivedSnapshot,
    ) -> Result<(Option<HeapUsage>, LoadedState), String> {
        let (name, checksums) = (temporary_path(transfer_id), received.checksums.clone());
        let current_heap = self.latest_state.latest().view.heap_usage();
        let memory = self.writer.config.memory.map(|budget| {
            budget.loading_bytes_max().saturating_sub(current_heap.index_bytes + current_heap.value_bytes)
        });
        let loaded = async {
            Image::open(&self.rt, &name, checksums)
                .await?
                .load(received.bytes, &self.writer.config, memory)
                .await
        };
        loaded.await.map_err(|reason| reason.to_string())
    }

    /// Renames the received file, which is already fsynced, into place, and writes its checksum and `.snap` files.
    async fn move_into_place(
        &self,
        transfer_id: u64,
        received: &ReceivedSnapshot,
        view: &View,
        log_position: &LogPosition,
    ) -> io::Result<()> {
        let disk = self.rt.disk();
        let (from, to) = (temporary_path(transfer_id), files::image_path(log_position.index));
        disk.rename(&from, &to).await?;
        self.writer
            .save(&files::checksums_path(log_position.index), Bytes::from(received.checksums.encode()))
            .await?;
        let snap_file = snap::encode(&snap::message(view, log_position));
        self.writer.save(&files::snap(log_position.term, log_position.index), Bytes::from(snap_file)).await?;
        disk.sync_dir(files::SNAP_DIR).await
    }

    /// Deletes a snapshot that the core does not need. The peer gets the same ack as for an installed snapshot.
    async fn discard(&self, transfer_id: u64) {
        if let Some(received) = self.received_snapshots.take(transfer_id) {
            self.remove_temp_file(transfer_id).await;
            received.ack.send(Ok(())).await;
        }
    }

    async fn remove_temp_file(&self, transfer_id: u64) {
        // Ignore errors: the file may have been renamed, and the next startup removes leftovers.
        self.rt.disk().remove(&temporary_path(transfer_id)).await.ok();
    }
}

/// Whether a new process can load a state of this size. Loading sorts the records, in at most two thirds of the memory of
/// their trees.
fn fits_after_restart(heap: HeapUsage, budget: MemoryBudget) -> bool {
    let bytes = heap.index_bytes + heap.value_bytes;
    bytes <= budget.state && bytes + heap.tree_bytes / 3 * 2 <= budget.loading_bytes_max()
}
