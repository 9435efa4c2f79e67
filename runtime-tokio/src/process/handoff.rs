//! Lets the WAL thread run a turn of the core when that saves a wake-up.
//!
//! A lone write passes from a reactor to the core, the WAL, the core and back to the reactor. Each thread switch costs
//! about a tenth of the write's CPU time. So the WAL thread polls the core's task itself when it is idle, and right
//! after an fsync. The consensus thread polls it while the WAL thread is blocked, and for timers and peer messages, so
//! a slow disk never delays a heartbeat.
use crate::{BoxedFuture, process::threads};
use futures_util::task::AtomicWaker;
use std::{
    cell::Cell,
    future::poll_fn,
    io,
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU8, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};
use tokio::runtime::Handle;

/// Shares the core's task between the consensus thread and the WAL thread, either of which may poll it.
#[derive(Default)]
pub struct Handoff {
    /// The task that runs the core's turns. `None` before it starts and after it finishes.
    core_task: Mutex<Option<BoxedFuture<()>>>,
    consensus_waker: AtomicWaker,
    wal_thread: OnceLock<Thread>,
    wal_state: AtomicU8,
}

/// The WAL thread may block at any time, or has exited.
const WAL_BUSY: u8 = 0;
/// The WAL thread is parked, or about to park.
const WAL_IDLE: u8 = 1;
/// The WAL thread must poll the core's task before it does anything that can block.
const WAL_POLL_REQUESTED: u8 = 2;

/// The current thread's role, which decides where its wake-ups of the core's task are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ThreadRole {
    Other,
    /// The consensus thread, or the WAL thread while it polls the core's task.
    Consensus,
    WalWriter,
}

thread_local! {
    static ROLE: Cell<ThreadRole> = const { Cell::new(ThreadRole::Other) };
}

impl Wake for Handoff {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match ROLE.get() {
            // The WAL writer wakes the core only to report a result and then yields, so this thread can poll the core
            // next.
            ThreadRole::WalWriter => self.wal_state.store(WAL_POLL_REQUESTED, SeqCst),
            ThreadRole::Other
                if self.wal_state.compare_exchange(WAL_IDLE, WAL_POLL_REQUESTED, SeqCst, SeqCst).is_ok() =>
            {
                self.wal_thread.get().expect("it has been idle").unpark();
            }
            ThreadRole::Other | ThreadRole::Consensus => self.consensus_waker.wake(),
        }
    }
}

struct UnparkWaker(Thread);

impl Wake for UnparkWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Handoff {
    pub fn spawn_core_task(self: Arc<Self>, consensus: &Handle, turns: BoxedFuture<()>) {
        *self.core_task.lock().expect("no turn has been taken") = Some(turns);
        let waker = Waker::from(self.clone());
        consensus.spawn(poll_fn(move |cx| {
            ROLE.set(ThreadRole::Consensus);
            self.consensus_waker.register(cx.waker());
            poll_core_task(&mut self.core_task.lock().expect("a panic in a turn ends the process"), &waker)
        }));
    }

    /// Starts the WAL thread, which uses the consensus thread's timer driver.
    pub fn spawn_wal_writer(self: Arc<Self>, consensus: Handle, writer: BoxedFuture<()>) -> io::Result<()> {
        thread::Builder::new().name("log-writer".to_string()).spawn(move || {
            let _timers = consensus.enter();
            self.run_wal_writer(writer);
        })?;
        Ok(())
    }

    fn run_wal_writer(self: Arc<Self>, mut writer: BoxedFuture<()>) {
        let unpark = Waker::from(Arc::new(UnparkWaker(self.wal_thread.get_or_init(thread::current).clone())));
        let (mut cx, mut housekeeping) =
            (Context::from_waker(&unpark), pin!(threads::trim_memory_periodically()));
        let core_waker = Waker::from(self.clone());
        loop {
            ROLE.set(ThreadRole::WalWriter);
            let has_ended = writer.as_mut().poll(&mut cx).is_ready();
            ROLE.set(ThreadRole::Consensus);
            if has_ended {
                return self.consensus_waker.wake();
            }
            if self.wal_state.compare_exchange(WAL_BUSY, WAL_IDLE, SeqCst, SeqCst).is_ok() {
                // The housekeeping future never completes.
                let _ = housekeeping.as_mut().poll(&mut cx);
                thread::park();
            }
            if self.wal_state.swap(WAL_BUSY, SeqCst) == WAL_POLL_REQUESTED {
                let is_pending = self
                    .core_task
                    .try_lock()
                    .is_ok_and(|mut turns| poll_core_task(&mut turns, &core_waker).is_pending());
                if !is_pending {
                    self.consensus_waker.wake();
                }
            }
        }
    }
}

fn poll_core_task(turns: &mut Option<BoxedFuture<()>>, waker: &Waker) -> Poll<()> {
    if turns.as_mut().is_some_and(|turns| turns.as_mut().poll(&mut Context::from_waker(waker)).is_pending()) {
        return Poll::Pending;
    }
    *turns = None;
    Poll::Ready(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::threads::Reactors;
    use std::sync::mpsc;
    use tokio::sync::mpsc::unbounded_channel;

    #[test]
    fn no_wake_up_is_lost_and_turns_go_on_while_the_wal_thread_blocks() {
        let (reactors, handoff) = (Reactors::start(1).unwrap(), Arc::<Handoff>::default());
        let ((inbox, mut inputs), (wal, mut writes)) = (unbounded_channel(), unbounded_channel());
        let ((turn_sender, turns), (disk, fsync)) = (mpsc::channel(), mpsc::channel());
        let results = inbox.clone();
        let writer = async move {
            while writes.recv().await.is_some() {
                fsync.recv().unwrap();
                results.send("persisted").unwrap();
            }
        };
        let core = async move {
            while let Some(input) = inputs.recv().await.filter(|input| *input != "stop") {
                if input == "write" {
                    wal.send(()).unwrap();
                }
                turn_sender.send((input, thread::current().name().unwrap().to_string())).unwrap();
            }
        };
        handoff.clone().spawn_wal_writer(reactors.consensus().clone(), Box::pin(writer)).unwrap();
        handoff.spawn_core_task(reactors.consensus(), Box::pin(core));
        let mut threads = std::collections::BTreeSet::new();
        let mut expect = |expected| {
            let (input, thread) = turns.recv().unwrap();
            assert_eq!(input, expected);
            threads.insert(thread);
        };
        for _ in 0..2000 {
            for input in ["write", "read", "read"] {
                inbox.send(input).unwrap();
                expect(input);
            }
            disk.send(()).unwrap();
            expect("persisted");
        }
        assert!(threads.iter().eq(["consensus", "log-writer"]), "{threads:?}");
        inbox.send("stop").unwrap();
        assert!(turns.recv().is_err(), "the task is dropped");
    }
}
