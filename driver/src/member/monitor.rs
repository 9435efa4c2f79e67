//! Samples a member's memory and disk usage, and cancels stalled streams when either runs short.
use crate::{
    DirUsage, Disk, Level, Node, Runtime,
    budget::DiskSample,
    node::NodeInner,
    storage::{
        checkpoint_files::{self as files, FileKind},
        wal_writer,
    },
    sync::lock,
};
use detcd_core::{
    DiskBudget, Line, Span,
    budget::DiskUsage,
    checkpoint::snap::{BACKEND_FILE, BROKEN_SUFFIX},
    wal::{SegmentName, obsolete_segments},
};
use std::sync::atomic::Ordering::Relaxed;

// Not in `Limits` (3 constants): a simulated run outlasts it.
const SAMPLE_INTERVAL: Span = Span::millis(50);
/// The sampling interval while writes could fill the disk within a few normal intervals.
const LOW_SPACE_SAMPLE_INTERVAL: Span = Span::millis(10);
/// The sampling interval of an idle member that has ample room.
const IDLE_SAMPLE_INTERVAL: Span = Span::secs(10);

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
                // The copy of a torn segment is purged with it.
                let name = name.strip_suffix(BROKEN_SUFFIX).unwrap_or(name);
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

    /// The size of unfinished files, such as the rest of a broken transfer. The next snapshot resumes or replaces that.
    pub fn temporary_bytes(&self) -> u64 {
        total_file_bytes(&self.snap, |name| FileKind::parse(name) == Some(FileKind::Temporary))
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
    let (mut quiet_intervals, mut last_bytes, mut is_roomy) = (0, 0, false);
    loop {
        let wal_bytes_written = node.inner.meters.wal_durable_bytes.get();
        if let (Ok(snap), Ok(wal)) = (rt.disk().usage(files::SNAP_DIR), rt.disk().usage(wal_writer::WAL_DIR))
        {
            let bytes =
                total_file_bytes(&snap, |_| true) + total_file_bytes(&wal, |_| true) + snap.unlinked_bytes;
            if std::mem::replace(&mut last_bytes, bytes) != bytes {
                budgets.disk_activity.note();
            }
            is_roomy =
                snap.free.min(wal.free) > DiskBudget::default().floor && !budgets.is_full.load(Relaxed);
            let sample = DiskSample { snap, wal, wal_bytes_written };
            budgets.tmpfs_bytes.store(sample.tmpfs_bytes(), Relaxed);
            *lock(&budgets.disk_sample) = Some(sample);
        }
        if budgets.needs_pinned_space.load(Relaxed) {
            budgets.disk_activity.note();
            cancel_stalled_streams(&node, true);
        }
        let interval =
            if budgets.is_disk_tight.load(Relaxed) { LOW_SPACE_SAMPLE_INTERVAL } else { SAMPLE_INTERVAL };
        // Another program may take the last room, or return it.
        let idle_interval = if is_roomy { IDLE_SAMPLE_INTERVAL } else { node.config().election_timeout };
        let pause = budgets.disk_activity.pause(rt, &mut quiet_intervals, interval, idle_interval);
        if node.inner.stopping.run_until_open(pause).await.is_none() {
            return;
        }
    }
}

pub async fn monitor_memory<R: Runtime>(node: Node<R>) {
    // Not simulated: a missing memory budget; this task is spawned only with a budget.
    let (Some(budget), mut is_tight) = (node.config().memory, false) else { return };
    let (NodeInner { rt, budgets, meters, stopping, .. }, mut quiet_intervals) = (&*node.inner, 0);
    loop {
        let unread = budgets.unread.used_bytes();
        let used = node.memory_used().unwrap_or_else(|| meters.memory_accounted.get() + unread);
        if budgets.memory_used.swap(used, Relaxed).abs_diff(used) > budget.small_request_bytes() || unread > 0
        {
            budgets.memory_activity.note();
        }
        let limits = budget.unread_limits(used.saturating_sub(unread), meters.memory_needed.get());
        budgets.unread.set_limits(limits);
        if budget.is_tight(used, is_tight) != is_tight {
            is_tight = !is_tight;
            let (level, text) = match (is_tight, budget.limits_responses()) {
                (true, true) => (
                    Level::Warn,
                    "memory is close to its limit; large requests are refused, and stalled streams cancelled",
                ),
                (true, false) => (Level::Warn, "memory is close to its limit"),
                (false, _) => (Level::Info, "memory has room again"),
            };
            rt.log(
                level,
                Line::new(text).with("memory-bytes", used).with("memory-limit-bytes", budget.limit),
            );
            budgets.is_memory_tight.store(is_tight, Relaxed);
        }
        cancel_stalled_streams(&node, is_tight && budget.limits_responses());
        // Watchers can be added without a new call.
        let idle_interval = node.config().election_timeout;
        let pause = budgets.memory_activity.pause(rt, &mut quiet_intervals, SAMPLE_INTERVAL, idle_interval);
        if stopping.run_until_open(pause).await.is_none() {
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
