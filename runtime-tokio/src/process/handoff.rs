//! Lets the WAL thread run a turn of the core when that saves a wake-up.
//!
//! A lone write passes from a reactor to the core, the WAL, the core and back to the reactor. Each thread switch costs
//! about a tenth of the write's CPU time. So the WAL thread polls the core's task itself when it is idle, and right
//! after an fsync. The consensus thread polls it while the WAL thread is blocked, and for timers and peer messages, so
//! a slow disk never delays a heartbeat.
use crate::{Running, process::threads};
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
    turns: Mutex<Option<Running<()>>>,
    consensus: AtomicWaker,
    wal_thread: OnceLock<Thread>,
    wal_state: AtomicU8,
}

/// The WAL thread may block at any time, or has exited.
const BUSY: u8 = 0;
/// The WAL thread is parked, or about to park.
const IDLE: u8 = 1;
/// The WAL thread must poll the core's task before it does anything that can block.
const WANTED: u8 = 2;

/// The current thread's role, which decides where its wake-ups of the core's task are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Other,
    /// The consensus thread, or the WAL thread while it polls the core's task.
    Consensus,
    WalWriter,
}

thread_local! {
    static ROLE: Cell<Role> = const { Cell::new(Role::Other) };
}

impl Wake for Handoff {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match ROLE.get() {
            // The WAL writer wakes the core only to report a result and then yields, so this thread can poll the core
            // next.
            Role::WalWriter => self.wal_state.store(WANTED, SeqCst),
            Role::Other if self.wal_state.compare_exchange(IDLE, WANTED, SeqCst, SeqCst).is_ok() => {
                self.wal_thread.get().expect("it has been idle").unpark();
            }
            Role::Other | Role::Consensus => self.consensus.wake(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Handoff {
    pub fn spawn_turns(self: Arc<Self>, consensus: &Handle, turns: Running<()>) {
        *self.turns.lock().expect("no turn has been taken") = Some(turns);
        let waker = Waker::from(self.clone());
        consensus.spawn(poll_fn(move |cx| {
            ROLE.set(Role::Consensus);
            self.consensus.register(cx.waker());
            poll_turns(&mut self.turns.lock().expect("a panic in a turn ends the process"), &waker)
        }));
    }

    /// Starts the WAL thread, which uses the consensus thread's timer driver.
    pub fn spawn_wal_writer(self: Arc<Self>, consensus: Handle, writer: Running<()>) -> io::Result<()> {
        thread::Builder::new().name("log-writer".to_string()).spawn(move || {
            let _timers = consensus.enter();
            self.run_wal_writer(writer);
        })?;
        Ok(())
    }

    fn run_wal_writer(self: Arc<Self>, mut writer: Running<()>) {
        let unpark = Waker::from(Arc::new(Unpark(self.wal_thread.get_or_init(thread::current).clone())));
        let (mut cx, mut tidy) = (Context::from_waker(&unpark), pin!(threads::keep_tidy()));
        let turns_waker = Waker::from(self.clone());
        loop {
            ROLE.set(Role::WalWriter);
            let has_ended = writer.as_mut().poll(&mut cx).is_ready();
            ROLE.set(Role::Consensus);
            if has_ended {
                return self.consensus.wake();
            }
            if self.wal_state.compare_exchange(BUSY, IDLE, SeqCst, SeqCst).is_ok() {
                // The housekeeping future never completes.
                let _ = tidy.as_mut().poll(&mut cx);
                thread::park();
            }
            if self.wal_state.swap(BUSY, SeqCst) == WANTED {
                let is_pending = self
                    .turns
                    .try_lock()
                    .is_ok_and(|mut turns| poll_turns(&mut turns, &turns_waker).is_pending());
                if !is_pending {
                    self.consensus.wake();
                }
            }
        }
    }
}

fn poll_turns(turns: &mut Option<Running<()>>, waker: &Waker) -> Poll<()> {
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
        let ((taken, turns), (disk, fsync)) = (mpsc::channel(), mpsc::channel());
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
                taken.send((input, thread::current().name().unwrap().to_string())).unwrap();
            }
        };
        handoff.clone().spawn_wal_writer(reactors.consensus().clone(), Box::pin(writer)).unwrap();
        handoff.spawn_turns(reactors.consensus(), Box::pin(core));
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
