//! A bounded queue in front of a log output, drained by a dedicated thread. If the output blocks, like a pipe that is
//! not read, lines are dropped instead of delaying requests or heartbeats.
use std::{
    io,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// Maximum bytes queued for one log output, not counting the batch that is being written.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// How long an exiting process waits for blocked log outputs.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of log lines that are queued or being written, across all outputs.
static UNWRITTEN_LINES: AtomicU64 = AtomicU64::new(0);
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

/// The number of log lines dropped since the process started, across all outputs.
pub fn dropped_lines() -> u64 {
    DROPPED_LINES.load(Ordering::Relaxed)
}

/// Waits up to `FLUSH_TIMEOUT` for the queued log lines to be written. A process with a logger must call this before it
/// exits.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    while UNWRITTEN_LINES.load(Ordering::Acquire) > 0 && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(1));
    }
}

/// A sink for log lines. Its methods may block.
pub trait Output<L>: Send + 'static {
    fn write(&mut self, line: &L);
    /// Reports that `dropped` lines were lost after the last line written.
    fn write_gap(&mut self, dropped: u64);
}

pub struct Queue<L>(Arc<(Mutex<QueuedLines<L>>, Condvar)>);

struct QueuedLines<L> {
    /// The queued lines, each with the number of lines that were dropped right after it.
    lines: Vec<(L, u64)>,
    bytes: usize,
}

fn lock<L>(queued: &Mutex<QueuedLines<L>>) -> MutexGuard<'_, QueuedLines<L>> {
    queued.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<L: Send + 'static> Queue<L> {
    /// Starts the writer thread, which runs until the process exits.
    pub fn start(mut output: impl Output<L>) -> io::Result<Queue<L>> {
        let queue =
            Queue(Arc::new((Mutex::new(QueuedLines { lines: Vec::new(), bytes: 0 }), Condvar::new())));
        let writer = Queue(queue.0.clone());
        thread::Builder::new().name("log-output".to_string()).spawn(move || {
            loop {
                for (line, dropped) in writer.take_batch() {
                    output.write(&line);
                    if dropped > 0 {
                        output.write_gap(dropped);
                    }
                    UNWRITTEN_LINES.fetch_sub(1, Ordering::Release);
                }
            }
        })?;
        Ok(queue)
    }

    fn take_batch(&self) -> Vec<(L, u64)> {
        let (queued, not_empty) = &*self.0;
        let queued = not_empty.wait_while(lock(queued), |queued| queued.lines.is_empty());
        let mut queued = queued.unwrap_or_else(PoisonError::into_inner);
        queued.bytes = 0;
        std::mem::take(&mut queued.lines)
    }

    /// Queues a line without blocking on the output. A full queue drops the line unless it `is_fatal`, because a fatal
    /// line explains the exit.
    pub fn push(&self, line: L, bytes: usize, is_fatal: bool) {
        let (queued, not_empty) = &*self.0;
        let mut queued = lock(queued);
        if queued.bytes >= QUEUED_BYTES_MAX
            && !is_fatal
            && let Some((_, dropped)) = queued.lines.last_mut()
        {
            *dropped += 1;
            DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
            return;
        }
        UNWRITTEN_LINES.fetch_add(1, Ordering::Relaxed);
        queued.bytes += bytes;
        queued.lines.push((line, 0));
        let was_empty = queued.lines.len() == 1;
        drop(queued);
        if was_empty {
            not_empty.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{SyncSender, sync_channel};

    /// A test output that blocks until the test receives. It sends a gap as `Err(dropped)`.
    impl Output<u64> for SyncSender<Result<u64, u64>> {
        fn write(&mut self, line: &u64) {
            self.send(Ok(*line)).unwrap();
        }

        fn write_gap(&mut self, dropped: u64) {
            self.send(Err(dropped)).unwrap();
        }
    }

    #[test]
    fn a_blocked_output_gets_lines_in_order_and_the_size_of_each_gap() {
        let (output, written) = sync_channel(0);
        let queue = Queue::start(output).unwrap();
        for line in 0..=1000 {
            queue.push(line, QUEUED_BYTES_MAX / 10, line == 1000);
        }
        let (mut next, mut dropped) = (0, 0);
        while next <= 1000 {
            match written.recv().unwrap() {
                Ok(line) => assert_eq!(line, std::mem::replace(&mut next, line + 1)),
                Err(gap) => (next, dropped) = (next + gap, dropped + gap),
            }
        }
        assert!((978..1000).contains(&dropped), "{dropped}");
        assert_eq!(dropped_lines(), dropped);
    }
}
