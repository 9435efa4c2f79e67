//! Chooses the thread of a connection on the peer port.
//!
//! Raft messages must not wait for clients, and calls on behalf of clients must not run on the consensus thread. Only the
//! path of a request tells them apart, so a connection starts on a serving thread and moves when a request needs that.
use crate::Running;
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
pub struct Placement {
    threads: Threads,
    wants_consensus: AtomicBool,
    is_on_consensus: AtomicBool,
}

impl Placement {
    pub fn new(threads: Threads) -> Arc<Placement> {
        Arc::new(Placement { threads, wants_consensus: false.into(), is_on_consensus: false.into() })
    }

    fn is_settled(&self) -> bool {
        self.wants_consensus.load(Relaxed) == self.is_on_consensus.load(Relaxed)
    }

    /// Spawns the connection's task, and respawns it on the other thread whenever a request needs that.
    pub fn spawn(self: Arc<Self>, mut connection: Running<()>) {
        let is_on_consensus = self.wants_consensus.load(Relaxed);
        self.is_on_consensus.store(is_on_consensus, Relaxed);
        let thread = if is_on_consensus { &self.threads.consensus } else { &self.threads.serving }.clone();
        thread.spawn(async move {
            let must_move = poll_fn(|context| match connection.as_mut().poll(context) {
                Poll::Pending if self.is_settled() => Poll::Pending,
                polled => Poll::Ready(polled.is_pending()),
            });
            if must_move.await {
                self.spawn(connection);
            }
        });
    }

    /// Moves the connection's task to the thread that serves `path`.
    pub async fn move_for(&self, path: &str) {
        let is_raft = matches!(path, "/raft" | "/raft/probing") || path.starts_with("/raft/stream/");
        self.wants_consensus.store(is_raft, Relaxed);
        // No waker is needed: the future is polled again when it is respawned on the other thread.
        poll_fn(|_| if self.is_settled() { Poll::Ready(()) } else { Poll::Pending }).await;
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
        let placement = Placement::new(threads);
        let (names, seen) = mpsc::channel();
        let note = move || names.send(thread::current().name().unwrap().to_string()).unwrap();
        placement.clone().spawn(Box::pin(async move {
            note();
            for path in ["/raft", "/raft/stream/message/1", "/leases", "/raft/snapshot", "/raft/probing"] {
                placement.move_for(path).await;
                note();
            }
        }));
        let seen: Vec<String> = seen.iter().collect();
        assert_eq!(seen, ["reactor-0", "consensus", "consensus", "reactor-0", "reactor-0", "consensus"]);
    }
}
