//! Has the backend's writer stage a received snapshot, and tells the core and the sender. The snapshot becomes valid
//! when the core records it in the WAL.
use super::{ReceivedSnapshot, ReceivedSnapshots, temporary_path};
use crate::{
    Disk, Level, Runtime,
    budget::Budgets,
    observe::meters::Meters,
    storage::backend_writer::{BackendCommand, Staging},
    storage::wal_writer::is_disk_full,
    sync::{latch::Latch, latest_state::LatestState, mailbox::Mailbox},
};
use detcd_core::{Input, Line, MemoryBudget};
use detcd_proto::raftpb::SnapshotMetadata;
use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};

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
    pub backend: Mailbox<BackendCommand>,
    pub meters: Arc<Meters>,
    pub budgets: Arc<Budgets>,
    pub memory: Option<MemoryBudget>,
    pub stopping: Latch,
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
        // Not simulated: a transfer without a received snapshot, and a stop while the snapshot is staged.
        let Some(received) = self.received_snapshots.take(transfer_id) else {
            return self
                .inbox
                .push_completion(Input::CheckpointStaged { draft: transfer_id, restored: None });
        };
        let index = snapshot.index;
        self.meters.snapshots_applying.add(1);
        let prepared = self.stage_checkpoint(transfer_id, &received, snapshot).await;
        self.meters.snapshots_applying.sub(1);
        let result = match &prepared {
            // The member is stopping. The next startup removes checkpoint files that the WAL does not record.
            Ok(None) => return,
            Ok(Some(_)) => Ok(()),
            Err(reason) => {
                self.budgets.is_snapshot_refused.fetch_or(is_disk_full(reason), Relaxed);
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
        received.ack.send(result);
    }

    /// Returns the input for the core, or None if the member stopped meanwhile.
    async fn stage_checkpoint(
        &self,
        transfer_id: u64,
        received: &ReceivedSnapshot,
        snapshot: SnapshotMetadata,
    ) -> io::Result<Option<Input>> {
        let heap = self.latest_state.latest().view.heap_usage();
        let (result, mut results) = (Mailbox::bounded(1), Vec::new());
        self.backend.push_completion(BackendCommand::Stage(Box::new(Staging {
            draft: transfer_id,
            path: temporary_path(transfer_id),
            checksums: received.checksums.clone(),
            position: snapshot.into(),
            memory: self
                .memory
                .map(|budget| budget.loading_bytes_max().saturating_sub(heap.index_bytes + heap.value_bytes)),
            result: result.clone(),
        })));
        self.stopping.run_until_open(result.recv_batch(&mut results, 1)).await;
        results.pop().transpose()
    }

    /// Deletes a snapshot that the core does not need. The peer gets the same ack as for an installed snapshot.
    async fn discard(&self, transfer_id: u64) {
        self.budgets.is_snapshot_refused.store(false, Relaxed);
        // Not simulated: a transfer without a received snapshot.
        if let Some(received) = self.received_snapshots.take(transfer_id) {
            self.remove_temp_file(transfer_id).await;
            received.ack.send(Ok(()));
        }
    }

    async fn remove_temp_file(&self, transfer_id: u64) {
        // Ignore errors: the file may have been renamed, and the next startup removes leftovers.
        self.rt.disk().remove(&temporary_path(transfer_id)).await.ok();
    }
}
