//! Reports the progress of a long command on standard error, by counting its requests to the object store.
use std::io::{IsTerminal as _, Write as _, stderr};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use detcd_archive::{Answer, Listing, Object, Store};

use super::counted;
use crate::cli::{clear_status, show_status};
use crate::go::{format_duration, format_time, human_size};

/// Quick commands print no progress.
const DELAY: Duration = Duration::from_secs(2);
const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Default, PartialEq)]
struct Counts {
    in_flight: u64,
    listed: u64,
    read: u64,
    read_bytes: u64,
    deleted: u64,
    /// The archive time of the last object that was read or deleted.
    time: Option<u64>,
}

impl Counts {
    fn line(&self, elapsed: Duration) -> String {
        let parts = [
            (self.listed > 0).then(|| format!("listed {}", counted(self.listed, "object"))),
            (self.read > 0).then(|| format!("read {} ({})", self.read, human_size(self.read_bytes))),
            (self.deleted > 0).then(|| format!("deleted {}", self.deleted)),
            self.time.map(|time| format!("at {}", format_time(time))),
        ];
        let parts = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
        let elapsed = format_duration(Duration::from_secs(elapsed.as_secs()));
        format!("[{elapsed}] {}", if parts.is_empty() { "waiting for the object store" } else { &parts })
    }
}

fn lock(counts: &Mutex<Counts>) -> MutexGuard<'_, Counts> {
    counts.lock().unwrap_or_else(PoisonError::into_inner)
}

fn time_of(name: &str) -> Option<u64> {
    name.rsplit_once("-t")?.1.split('.').next()?.parse().ok()
}

struct Progress {
    store: Arc<dyn Store>,
    counts: Arc<Mutex<Counts>>,
    stop: mpsc::Sender<()>,
    reporter: Option<JoinHandle<()>>,
}

/// Reports progress until the returned store is dropped.
pub fn reporting(store: Arc<dyn Store>) -> Arc<dyn Store> {
    let (counts, (stop, stopped)) = (Arc::<Mutex<Counts>>::default(), mpsc::channel());
    let shared = counts.clone();
    let reporter =
        thread::Builder::new().name("progress".to_owned()).spawn(move || report(&shared, &stopped)).ok();
    Arc::new(Progress { store, counts, stop, reporter })
}

fn report(counts: &Mutex<Counts>, stopped: &mpsc::Receiver<()>) {
    let is_terminal = stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
    let (begun, mut wait, mut previous) = (Instant::now(), DELAY, Counts::default());
    while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        wait = if is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        let current = *lock(counts);
        // The command has gone on to other work, or waits for its user.
        if std::mem::replace(&mut previous, current) == current && current.in_flight == 0 {
            continue;
        }
        let line = current.line(begun.elapsed());
        if is_terminal {
            show_status(&line);
        } else {
            // A closed pipe must not abort a restore.
            stderr().write_all(format!("{line}\n").as_bytes()).ok();
        }
    }
    clear_status();
}

/// Counts a request as finished when it completes or is cancelled.
struct InFlight<'a>(&'a Mutex<Counts>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        lock(self.0).in_flight -= 1;
    }
}

impl Progress {
    fn track<'a, T: 'a>(
        &'a self,
        name: &'a str,
        request: Answer<'a, T>,
        count: fn(&mut Counts, &T),
    ) -> Answer<'a, T> {
        Box::pin(async move {
            lock(&self.counts).in_flight += 1;
            let _in_flight = InFlight(&self.counts);
            request.await.inspect(|response| {
                let mut counts = lock(&self.counts);
                counts.time = time_of(name).or(counts.time);
                count(&mut counts, response);
            })
        })
    }
}

impl Store for Progress {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        self.track("", self.store.put(name, bytes), |_, ()| {})
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        self.track(name, self.store.get(name), |counts, bytes| {
            counts.read += 1;
            counts.read_bytes += bytes.len() as u64;
        })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        self.track("", self.store.list(listing), |counts, objects| counts.listed += objects.len() as u64)
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.track(name, self.store.delete(name), |counts, ()| counts.deleted += 1)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.stop.send(()).ok();
        self.reporter.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_archive::Memory;

    #[tokio::test]
    async fn the_line_counts_successful_requests() {
        let store = Arc::new(Memory::default());
        let progress = Progress { store, counts: Arc::default(), stop: mpsc::channel().0, reporter: None };
        let line = || lock(&progress.counts).line(Duration::from_millis(61_500));
        assert_eq!(line(), "[1m1s] waiting for the object store");
        let name = "log/c1/0000000000005-000000ab/000000000000012c-r20-t7000.10.gz";
        progress.put(name, "abc".into()).await.unwrap();
        progress.list(&Listing::all("log")).await.unwrap();
        progress.get(name).await.unwrap();
        progress.delete(name).await.unwrap();
        progress.get(name).await.unwrap_err();
        assert_eq!(
            line(),
            format!("[1m1s] listed 1 object, read 1 (3 B), deleted 1, at {}", format_time(7000))
        );
        assert_eq!(lock(&progress.counts).in_flight, 0);
    }
}
