//! Samples a member's memory and disk usage, and cancels stalled streams when either runs short.
use crate::{
    Disk, Level, Node, Runtime, Usage,
    budget::{Sample, lock},
    storage::{
        checkpoint_files::{self as files, FileKind},
        wal_writer,
    },
    sync::mailbox::Mailbox,
};
use detcd_core::{
    Input, Line, Span,
    budget::DiskUsage,
    wal::{SegmentName, obsolete_segments},
};
use std::sync::atomic::Ordering::Relaxed;

const INTERVAL: Span = Span::millis(50);
/// The sampling interval while writes could fill the disk within a few normal intervals.
const TIGHT_INTERVAL: Span = Span::millis(10);

fn bytes_of(usage: &Usage, wanted: impl Fn(&str) -> bool) -> u64 {
    usage.files.iter().filter(|(name, _)| wanted(name)).map(|(_, bytes)| bytes).sum()
}

impl Sample {
    /// Breaks the sample down by kind of file. `newest` is the index of the newest checkpoint.
    pub fn usage(&self, newest: u64, applied: u64) -> DiskUsage {
        let Sample { snap, wal, .. } = self;
        let mut segments: Vec<SegmentName> =
            wal.files.iter().filter_map(|(name, _)| SegmentName::parse(name)).collect();
        segments.sort();
        let of_segments = |some: &[SegmentName]| {
            bytes_of(wal, |name| {
                SegmentName::parse(name).is_some_and(|name| some.binary_search(&name).is_ok())
            })
        };
        let mut usage = DiskUsage {
            free: snap.free,
            wal_free: (wal.device != snap.device).then_some(wal.free),
            unlinked: snap.unlinked,
            wal: of_segments(&segments),
            wal_older: of_segments(obsolete_segments(&segments, newest)),
            wal_open: of_segments(segments.last().copied().as_slice()),
            ..DiskUsage::default()
        };
        usage.wal_closed = of_segments(obsolete_segments(&segments, applied)).saturating_sub(usage.wal_older);
        for (name, bytes) in &snap.files {
            *match FileKind::parse(name) {
                Some(FileKind::Checkpoint(index)) if index < newest => &mut usage.older,
                Some(FileKind::Checkpoint(index)) if index == newest => &mut usage.newest,
                Some(FileKind::Draft) if files::spill().ends_with(name) => &mut usage.unlinked,
                Some(_) => &mut usage.draft,
                None => continue,
            } += bytes;
        }
        let wal = if usage.wal_free.is_none() { usage.wal } else { 0 };
        DiskUsage {
            capacity: usage.free + usage.older + usage.newest + usage.draft + usage.unlinked + wal,
            ..usage
        }
    }

    /// The total size of the member's files that are on a tmpfs.
    pub fn bytes_in_memory(&self) -> u64 {
        let in_memory = [&self.snap, &self.wal].into_iter().filter(|usage| usage.is_in_memory);
        in_memory.map(|usage| bytes_of(usage, |_| true) + usage.unlinked).sum()
    }
}

/// Samples the disk usage periodically. It is a separate task, so that a hung disk stalls nothing else.
pub async fn watch_disk<R: Runtime>(node: Node<R>) {
    let (rt, budgets) = (&node.inner.rt, &node.inner.budgets);
    loop {
        let wal_written = node.inner.meters.wal_durable_bytes.get();
        if let (Ok(snap), Ok(wal)) = (rt.disk().usage(files::FOLDER), rt.disk().usage(wal_writer::FOLDER)) {
            let sample = Sample { snap, wal, wal_written };
            budgets.files_in_memory.store(sample.bytes_in_memory(), Relaxed);
            *lock(&budgets.sample) = Some(sample);
        }
        if budgets.releases_below.load(Relaxed) > 0 {
            sweep(&node, true);
        }
        if !pause(&node, if budgets.is_disk_tight.load(Relaxed) { TIGHT_INTERVAL } else { INTERVAL }).await {
            return;
        }
    }
}

pub async fn watch_memory<R: Runtime>(node: Node<R>, inbox: Mailbox<Input>) {
    let (Some(budget), mut is_tight) = (node.config().memory, false) else { return };
    loop {
        let used = node
            .memory_used()
            .unwrap_or_else(|| node.inner.meters.memory_counted.get() + node.unread().bytes());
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
            inbox.push_completion(Input::MemoryTight { is_tight });
        }
        sweep(&node, is_tight);
        if !pause(&node, INTERVAL).await {
            return;
        }
    }
}

fn sweep<R: Runtime>(node: &Node<R>, cancels_all: bool) {
    let cancelled = node.unread().sweep(node.inner.rt.now(), cancels_all);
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
async fn pause<R: Runtime>(node: &Node<R>, span: Span) -> bool {
    node.inner.stopping.or_open(node.inner.rt.sleep_until(node.inner.rt.now() + span)).await.is_some()
}
