//! Replays the WAL's segments at startup, and repairs its tail.
use crate::{
    Disk, Fault, File, Level, Runtime,
    storage::{
        checkpoint_files as files,
        recovery_errors::{self, io_fault},
        wal_writer::{OpenSegment, segment_path},
    },
};
use bytes::Bytes;
use detcd_core::{
    Config, Line,
    checkpoint::LogPosition,
    wal::{self, Reader, ReplayedWal, SegmentName},
};
use detcd_proto::{raftpb::HardState, walpb};

/// The files of a replayed WAL.
pub struct WalFiles<'a, F> {
    pub segments: &'a [SegmentName],
    /// The replay skipped the entries before this index.
    pub from: u64,
    /// The last segment, its bytes, and whether an earlier repair left a backup of it.
    pub open: OpenSegment<F>,
    pub end: Bytes,
    pub has_backup: bool,
}

impl<F: File> WalFiles<'_, F> {
    /// A record appended after a torn record could not be read back.
    pub async fn truncate_tail<R: Runtime>(&mut self, rt: &R, tail: wal::WalTail) -> Result<(), Fault> {
        if tail.trailing_bytes == 0 {
            return Ok(());
        }
        let name = segment_path(tail.segment);
        if tail.is_torn {
            let line =
                Line::new("repairing").with("path", name.as_str()).with("good-bytes", tail.valid_bytes);
            rt.log(Level::Warn, line);
            back_up_torn_segment(rt, &name, &self.end, self.has_backup).await;
        }
        self.open.file.truncate(tail.valid_bytes).await.map_err(io_fault("cutting", &name))?;
        self.open.length = tail.valid_bytes;
        if tail.is_torn {
            rt.log(Level::Info, Line::new("repaired").with("path", name.as_str()));
        }
        Ok(())
    }

    /// Lets a WAL that has lost its tail continue from the backend's `position`, as from a leader's snapshot.
    pub async fn skip_to<R: Runtime<Disk: Disk<File = F>>>(
        &mut self,
        rt: &R,
        wal: &mut ReplayedWal,
        LogPosition { index, term, conf_state }: LogPosition,
        config: &Config,
    ) -> Result<(), Fault> {
        // Not simulated: an I/O error of this truncation, or of the append and the fsyncs below.
        self.truncate_tail(rt, wal.tail).await?;
        let mut writer = wal::Writer::resume(wal, config.segment_bytes);
        writer.mark_installed_snapshot(&walpb::Snapshot { index, term, conf_state: Some(conf_state) });
        // The lost tail may have had a vote in the newer term, so give none.
        let known = if term > wal.hard_state.term {
            HardState { term, vote: config.me.id.0, ..wal.hard_state }
        } else {
            wal.hard_state
        };
        writer.save(&[], Some(&HardState { commit: known.commit.max(index), ..known }));
        let (segment, bytes) = writer.take_write().expect("a hard state was saved");
        let (name, file) = (segment_path(segment), &mut self.open.file);
        // Replay takes a hole before a later write for corruption, so the earlier writes must be durable first.
        file.sync().await.map_err(io_fault("syncing", &name))?;
        file.append(bytes).await.map_err(io_fault("recording lost entries in", &name))?;
        file.sync().await.map_err(io_fault("syncing", &name))?;
        self.replay_whole(rt, wal, config).await
    }

    pub async fn replay_whole<R: Runtime<Disk: Disk<File = F>>>(
        &mut self,
        rt: &R,
        wal: &mut ReplayedWal,
        config: &Config,
    ) -> Result<(), Fault> {
        let reader = Reader::new(config.bugs);
        self.from = 0;
        // Not simulated: an I/O error or corruption in this replay.
        (*wal, self.open, self.end) = read_wal(rt.disk(), self.segments, reader).await?;
        Ok(())
    }
}

/// Replays the WAL. Also returns its last segment and that segment's bytes. Entry payloads point into the mmapped
/// files.
pub async fn read_wal<D: Disk>(
    disk: &D,
    segments: &[SegmentName],
    mut reader: Reader,
) -> Result<(ReplayedWal, OpenSegment<D::File>, Bytes), Fault> {
    let last = *segments.last().expect("there is a segment");
    for segment in segments.iter().copied() {
        let name = segment_path(segment);
        let mut file = disk.open(&name).await.map_err(io_fault("opening", &name))?;
        let length = file.len().await.map_err(io_fault("reading", &name))?;
        // Even the last segment is safe to mmap: it changes only after its last complete record.
        let bytes = match file.mmap().await {
            Ok(bytes) => bytes,
            Err(_) => file.read_at(0, usize::MAX).await.map_err(io_fault("reading", &name))?,
        };
        if let Err(reason) = reader.read_segment_zero_copy(segment, &bytes, segment == last) {
            return Err(recovery_errors::corrupt_wal_error(&reason, reader, &bytes, last));
        }
        if segment == last {
            // Not simulated: a WAL that fails only this final check. The loop never ends without a return.
            let wal = reader.finish().map_err(|damage| Fault(damage.to_string()))?;
            return Ok((wal, OpenSegment { segment, file, length }, bytes));
        }
    }
    unreachable!("the last segment ends the loop")
}

/// Backs up the last WAL segment before its torn tail is truncated, as etcd does. The backup lives as long as the
/// segment. `has_copy`: an earlier repair left a backup, which is replaced.
async fn back_up_torn_segment<R: Runtime>(rt: &R, name: &str, segment: &Bytes, has_copy: bool) {
    let backup_path = files::broken_path(name);
    let written = segment.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let copy = async || {
        if has_copy {
            rt.disk().remove(&backup_path).await?;
        }
        let mut file = rt.disk().open(&backup_path).await?;
        file.append(segment.slice(..written)).await?;
        file.sync().await
    };
    if let Err(error) = copy().await {
        // A full disk must not keep the member from starting.
        rt.log(
            Level::Warn,
            Line::new("failed to keep a copy of the segment")
                .with("path", backup_path.as_str())
                .with_text("error", error),
        );
        // Best effort: the partial backup may not even exist.
        rt.disk().remove(&backup_path).await.ok();
    }
}
