//! Samples a member's memory and disk usage, and cancels stalled streams when either runs short.
use crate::{
    DirUsage, Disk, Level, Node, Runtime,
    budget::{DiskSample, lock},
    storage::{
        checkpoint_files::{self as files, FileKind},
        wal_writer,
    },
};
use detcd_core::{
    DiskBudget, Line, Span,
    budget::DiskUsage,
    checkpoint::snap::BACKEND_FILE,
    wal::{SegmentName, obsolete_segments},
};
use std::sync::atomic::Ordering::Relaxed;

const SAMPLE_INTERVAL: Span = Span::millis(50);
/// The sampling interval while writes could fill the disk within a few normal intervals.
const LOW_SPACE_SAMPLE_INTERVAL: Span = Span::millis(10);

/// A disk with ample room is sampled only once in this many intervals, after as many without a write.
const IDLE_INTERVALS: u64 = 20;

fn total_file_bytes(usage: &DirUsage, is_included: impl Fn(&str) -> bool) -> u64 {
    usage.files.iter().filter(|(name, _)| is_included(name)).map(|(_, bytes)| bytes).sum()
}

impl DiskSample {
    /// Breaks the sample down by kind of file. `newest` is the index of the newest checkpoint.
    pub fn usage(&self, newest: u64, applied: u64) -> DiskUsage {
        let DiskSample { snap, wal, .. } = self;
        let mut segments: Vec<SegmentName> =
            wal.files.iter().filter_map(|(name, _)| SegmentName::parse(name)).collect();
        segments.sort();
        let segment_bytes = |subset: &[SegmentName]| {
            total_file_bytes(wal, |name| {
                SegmentName::parse(name).is_some_and(|name| subset.binary_search(&name).is_ok())
            })
        };
        let mut usage = DiskUsage {
            free: snap.free,
            wal_free: (wal.device != snap.device).then_some(wal.free),
            unlinked_bytes: snap.unlinked_bytes,
            wal: segment_bytes(&segments),
            wal_older: segment_bytes(obsolete_segments(&segments, newest)),
            wal_open: segment_bytes(segments.last().copied().as_slice()),
            ..DiskUsage::default()
        };
        usage.wal_closed =
            segment_bytes(obsolete_segments(&segments, applied)).saturating_sub(usage.wal_older);
        // A leader's snapshot is about to replace the backend.
        let transient = total_file_bytes(snap, |name| FileKind::parse(name).is_some());
        usage.backend = total_file_bytes(snap, |name| name == BACKEND_FILE);
        let wal = if usage.wal_free.is_none() { usage.wal } else { 0 };
        DiskUsage { capacity: usage.free + usage.backend + transient + usage.unlinked_bytes + wal, ..usage }
    }

    /// The total size of the member's files that are on a tmpfs.
    pub fn tmpfs_bytes(&self) -> u64 {
        let in_memory = [&self.snap, &self.wal].into_iter().filter(|usage| usage.is_in_memory);
        in_memory.map(|usage| total_file_bytes(usage, |_| true) + usage.unlinked_bytes).sum()
    }
}

/// Samples the disk usage periodically. It is a separate task, so that a hung disk stalls nothing else.
pub async fn monitor_disk<R: Runtime>(node: Node<R>) {
    let (rt, budgets) = (&node.inner.rt, &node.inner.budgets);
    // The position of the WAL at the last sample, if that found ample room.
    let (mut roomy_at, mut idle_intervals) = (None, 0);
    loop {
        let wal_bytes_written = node.inner.meters.wal_durable_bytes.get();
        idle_intervals = if roomy_at == Some(wal_bytes_written) { idle_intervals + 1 } else { 0 };
        if (idle_intervals < IDLE_INTERVALS || idle_intervals.is_multiple_of(IDLE_INTERVALS))
            && let (Ok(snap), Ok(wal)) =
                (rt.disk().usage(files::SNAP_DIR), rt.disk().usage(wal_writer::WAL_DIR))
        {
            let is_roomy = |dir: &DirUsage| !dir.is_in_memory && dir.free > DiskBudget::default().floor;
            roomy_at = (is_roomy(&snap) && is_roomy(&wal)).then_some(wal_bytes_written);
            let sample = DiskSample { snap, wal, wal_bytes_written };
            budgets.tmpfs_bytes.store(sample.tmpfs_bytes(), Relaxed);
            *lock(&budgets.disk_sample) = Some(sample);
        }
        if budgets.needs_pinned_space.load(Relaxed) {
            cancel_stalled_streams(&node, true);
        }
        if !sleep_unless_stopping(
            &node,
            if budgets.is_disk_tight.load(Relaxed) { LOW_SPACE_SAMPLE_INTERVAL } else { SAMPLE_INTERVAL },
        )
        .await
        {
            return;
        }
    }
}

pub async fn monitor_memory<R: Runtime>(node: Node<R>) {
    let (Some(budget), mut is_tight) = (node.config().memory, false) else { return };
    loop {
        let used = node
            .memory_used()
            .unwrap_or_else(|| node.inner.meters.memory_accounted.get() + node.unread_budget().used_bytes());
        node.inner.budgets.memory_used.store(used, Relaxed);
        if budget.is_tight(used, is_tight) != is_tight {
            is_tight = !is_tight;
            let (level, text) = match is_tight {
                true => (
                    Level::Warn,
                    "memory is close to its limit; large requests are refused, and stalled streams cancelled",
                ),
                false => (Level::Info, "memory has room again"),
            };
            node.inner.rt.log(
                level,
                Line::new(text).with("memory-bytes", used).with("memory-limit-bytes", budget.limit),
            );
            node.inner.budgets.is_memory_tight.store(is_tight, Relaxed);
        }
        cancel_stalled_streams(&node, is_tight);
        if !sleep_unless_stopping(&node, SAMPLE_INTERVAL).await {
            return;
        }
    }
}

fn cancel_stalled_streams<R: Runtime>(node: &Node<R>, cancels_all: bool) {
    let cancelled = node.unread_budget().sweep(node.inner.rt.now(), cancels_all);
    if cancelled > 0 {
        node.inner.meters.streams_cancelled.add(cancelled);
        let line = Line::new("cancelled streams whose clients do not read").with("streams", cancelled);
        node.inner.rt.log(
            Level::Warn,
            line.with("memory-limit-bytes", node.config().memory.map_or(0, |budget| budget.limit)),
        );
    }
}

/// Sleeps for `span`. Returns false if the member is stopping.
async fn sleep_unless_stopping<R: Runtime>(node: &Node<R>, span: Span) -> bool {
    node.inner.stopping.run_until_open(node.inner.rt.sleep_until(node.inner.rt.now() + span)).await.is_some()
}
