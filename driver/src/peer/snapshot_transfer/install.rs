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
    Input, Line, View,
    checkpoint::{Loaded, LogPosition, snap},
    replica::Restored,
    store::Heap,
};
use detcd_proto::raftpb::SnapshotMetadata;
use std::io;

/// The core's decision about a received snapshot.
pub enum Decision {
    Install { number: u64, snapshot: Box<SnapshotMetadata> },
    Discard { number: u64 },
}

pub struct Installer<R: Runtime> {
    pub rt: R,
    pub work: Mailbox<Decision>,
    pub inbox: Mailbox<Input>,
    pub received_snapshots: ReceivedSnapshots,
    /// Writes, renames and fsyncs the checkpoint's files.
    pub writer: CheckpointWriter<R>,
    pub latest_state: LatestState,
}

impl<R: Runtime> Installer<R> {
    pub async fn run(self) {
        let mut batch = Vec::new();
        while self.work.recv_batch(&mut batch, 1).await {
            for decision in batch.drain(..) {
                match decision {
                    Decision::Install { number, snapshot } => self.install(number, *snapshot).await,
                    Decision::Discard { number } => self.discard(number).await,
                }
            }
        }
    }

    async fn install(&self, number: u64, snapshot: SnapshotMetadata) {
        let Some(received) = self.received_snapshots.take(number) else {
            return self.inbox.push_completion(Input::CheckpointStaged { draft: number, restored: None });
        };
        let index = snapshot.index;
        self.writer.meters.snapshots_applying.add(1);
        let prepared = self.prepare(number, &received, snapshot).await;
        self.writer.meters.snapshots_applying.sub(1);
        let result = match &prepared {
            // The member is stopping. The next startup removes checkpoint files that the WAL does not record.
            Ok(None) => return,
            Ok(Some(_)) => Ok(()),
            Err(why) => {
                self.rt.log(
                    Level::Warn,
                    Line::new("failed to apply snapshot")
                        .with("incoming-snapshot-index", index)
                        .text("error", why),
                );
                Err(format!("failed to process raft message ({why})"))
            }
        };
        self.remove(number).await;
        let failed = Input::CheckpointStaged { draft: number, restored: None };
        // Notify the core before acking: the entries that the peer sends next must arrive after the snapshot.
        self.inbox.push_completion(prepared.ok().flatten().unwrap_or(failed));
        received.ack.send(result).await;
    }

    /// Returns the input for the core, or None if the member stopped meanwhile.
    async fn prepare(
        &self,
        number: u64,
        received: &ReceivedSnapshot,
        snapshot: SnapshotMetadata,
    ) -> Result<Option<Input>, String> {
        let (excess, Loaded { view, log_position, .. }) = self.load(number, received).await?;
        if (log_position.index, log_position.term) > (snapshot.index, snapshot.term) {
            return Err(format!("it holds what led to index {} and more", snapshot.index));
        }
        let SnapshotMetadata { conf_state, index, term } = snapshot;
        let wanted = LogPosition { index, term, conf_state };
        if let (Some(heap), Some(budget)) = (excess, self.writer.config.memory)
            && (heap.index + heap.values > budget.state || log_position != wanted)
        {
            return Err(budget.refusal(heap, &view));
        }
        let saved = if log_position == wanted {
            self.adopt(number, received, &view, &wanted).await.map(|()| Some(received.bytes))
        } else {
            // A snapshot from etcd may lack the matching log position or membership. Rewrite the file with both.
            let image = self.writer.write(view.clone(), &wanted).await;
            image.map(|image| image.map(|image| image.sums.image_len()))
        };
        match saved {
            Ok(_) if excess.is_some() => {
                Ok(Some(Input::CheckpointTooLarge { draft: number, revision: view.keyspace.revision() }))
            }
            Ok(bytes) => Ok(bytes.map(|bytes| {
                let restored = Some(Box::new(Restored { view, log_position: wanted, bytes }));
                Input::CheckpointStaged { draft: number, restored }
            })),
            Err(error) => {
                // Remove the partial files: the disk may be full, and the next attempt needs the space.
                self.writer.remove_failed(&wanted).await;
                Err(error.to_string())
            }
        }
    }

    async fn load(&self, number: u64, received: &ReceivedSnapshot) -> Result<(Option<Heap>, Loaded), String> {
        let (name, sums) = (temporary_path(number), received.sums.clone());
        let present = self.latest_state.latest().view.heap();
        let memory = self
            .writer
            .config
            .memory
            .map(|budget| budget.for_loading().saturating_sub(present.index + present.values));
        let loaded = async {
            Image::open(&self.rt, &name, sums).await?.load(received.bytes, &self.writer.config, memory).await
        };
        loaded.await.map_err(|why| why.to_string())
    }

    /// Renames the received file, which is already fsynced, into place, and writes its checksum and `.snap` files.
    async fn adopt(
        &self,
        number: u64,
        received: &ReceivedSnapshot,
        view: &View,
        log_position: &LogPosition,
    ) -> io::Result<()> {
        let disk = self.rt.disk();
        let (from, to) = (temporary_path(number), files::image(log_position.index));
        disk.rename(&from, &to).await?;
        self.writer.save(&files::sums(log_position.index), Bytes::from(received.sums.encode())).await?;
        let small = snap::encode(&snap::message(view, log_position));
        self.writer.save(&files::snap(log_position.term, log_position.index), Bytes::from(small)).await?;
        disk.sync_dir(files::FOLDER).await
    }

    /// Deletes a snapshot that the core does not need. The peer gets the same ack as for an installed snapshot.
    async fn discard(&self, number: u64) {
        if let Some(received) = self.received_snapshots.take(number) {
            self.remove(number).await;
            received.ack.send(Ok(())).await;
        }
    }

    async fn remove(&self, number: u64) {
        // Ignore errors: the file may have been renamed, and the next startup removes leftovers.
        self.rt.disk().remove(&temporary_path(number)).await.ok();
    }
}
