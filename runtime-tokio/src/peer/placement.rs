//! Chooses the thread of a connection on the peer port.
//!
//! Raft messages must not wait for clients, and calls on behalf of clients must not run on the consensus thread. Only the
//! path of a request tells them apart, so a connection starts on a serving thread and moves when a request needs that.
use crate::BoxedFuture;
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
};
use tokio::runtime::Handle;

#[derive(Clone)]
pub struct Threads {
    /// Runs the streams and posts of Raft messages.
    pub consensus: Handle,
    /// Runs TLS handshakes of incoming connections, snapshots and calls.
    pub serving: Handle,
}

impl Threads {
    /// One thread for everything, for tests.
    pub fn single(thread: Handle) -> Threads {
        Threads { consensus: thread.clone(), serving: thread }
    }
}

/// Tracks which thread a peer connection runs on, and which it should run on. Only the connection's task uses it.
pub struct ThreadPlacement {
    threads: Threads,
    wants_consensus_thread: AtomicBool,
    is_on_consensus_thread: AtomicBool,
}

impl ThreadPlacement {
    pub fn new(threads: Threads) -> Arc<ThreadPlacement> {
        Arc::new(ThreadPlacement {
            threads,
            wants_consensus_thread: false.into(),
            is_on_consensus_thread: false.into(),
        })
    }

    fn is_on_wanted_thread(&self) -> bool {
        self.wants_consensus_thread.load(Relaxed) == self.is_on_consensus_thread.load(Relaxed)
    }

    /// Spawns the connection's task, and respawns it on the other thread whenever a request needs that.
    pub fn spawn(self: Arc<Self>, mut connection: BoxedFuture<()>) {
        let is_on_consensus_thread = self.wants_consensus_thread.load(Relaxed);
        self.is_on_consensus_thread.store(is_on_consensus_thread, Relaxed);
        let thread =
            if is_on_consensus_thread { &self.threads.consensus } else { &self.threads.serving }.clone();
        thread.spawn(async move {
            let must_move = poll_fn(|context| match connection.as_mut().poll(context) {
                Poll::Pending if self.is_on_wanted_thread() => Poll::Pending,
                polled => Poll::Ready(polled.is_pending()),
            });
            if must_move.await {
                self.spawn(connection);
            }
        });
    }

    /// Moves the connection's task to the thread that serves `path`.
    pub async fn move_to_thread_for(&self, path: &str) {
        let is_raft = matches!(path, "/raft" | "/raft/probing")
            || path.starts_with(crate::protocol::RAFT_STREAM_PREFIX);
        self.wants_consensus_thread.store(is_raft, Relaxed);
        // No waker is needed: the future is polled again when it is respawned on the other thread.
        poll_fn(|_| if self.is_on_wanted_thread() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::threads::Reactors;
    use std::{sync::mpsc, thread};

    #[test]
    fn only_raft_messages_run_on_the_consensus_thread() {
        let reactors = Reactors::start(1).unwrap();
        let threads = Threads { consensus: reactors.consensus().clone(), serving: reactors.first().clone() };
        let placement = ThreadPlacement::new(threads);
        let (names, thread_names) = mpsc::channel();
        let record_thread = move || names.send(thread::current().name().unwrap().to_string()).unwrap();
        placement.clone().spawn(Box::pin(async move {
            record_thread();
            for path in ["/raft", "/raft/stream/message/1", "/leases", "/raft/snapshot", "/raft/probing"] {
                placement.move_to_thread_for(path).await;
                record_thread();
            }
        }));
        let thread_names: Vec<String> = thread_names.iter().collect();
        assert_eq!(
            thread_names,
            ["reactor-0", "consensus", "consensus", "reactor-0", "reactor-0", "consensus"]
        );
    }
}
