//! The contract of a runtime's tasks.
//!
//! - `spawn` and `spawn_pinned` run any number of tasks to completion. Both kinds of task can spawn tasks and use every
//!   part of the runtime.
//! - Any task can wake any other.
use crate::{
    Runtime,
    sync::mailbox::{Mailbox, PushError},
};
use detcd_core::Span;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

const TASK_COUNT: u64 = 2_000;
const PINNED_TASK_COUNT: u64 = 8;
const PING_PONG_MESSAGES: u64 = 500;

pub async fn tasks<R: Runtime>(rt: &R) {
    many_tasks_run_to_completion(rt).await;
    tasks_wake_each_other(rt).await;
}

async fn many_tasks_run_to_completion<R: Runtime>(rt: &R) {
    let finished_tasks = Arc::new(AtomicU64::new(0));
    for number in 0..TASK_COUNT + PINNED_TASK_COUNT {
        let (task_rt, finished_tasks) = (rt.clone(), finished_tasks.clone());
        let task = async move {
            task_rt.sleep_until(task_rt.now() + Span::millis(number % 5)).await;
            let finished_tasks_in_child = finished_tasks.clone();
            task_rt.spawn("conformance", async move {
                finished_tasks_in_child.fetch_add(1, Ordering::SeqCst);
            });
            finished_tasks.fetch_add(1, Ordering::SeqCst);
        };
        if number < TASK_COUNT {
            rt.spawn("conformance", task);
        } else {
            rt.spawn_pinned("conformance", task);
        }
    }
    let all = 2 * (TASK_COUNT + PINNED_TASK_COUNT);
    super::wait_until(rt, "every task ends, and every task that those spawned", || {
        finished_tasks.load(Ordering::SeqCst) == all
    })
    .await;
}

/// Two tasks pass a counter back and forth through mailboxes of capacity 1, in every combination of pinned and
/// unpinned.
async fn tasks_wake_each_other<R: Runtime>(rt: &R) {
    for pinned in [[false, false], [false, true], [true, false], [true, true]] {
        let mailboxes = [Mailbox::<u64>::bounded(1), Mailbox::<u64>::bounded(1)];
        let finished_tasks = Arc::new(AtomicU64::new(0));
        for (side, pinned) in pinned.into_iter().enumerate() {
            let (ours, theirs) = (mailboxes[side].clone(), mailboxes[1 - side].clone());
            let finished_tasks = finished_tasks.clone();
            let task = async move {
                let mut received = Vec::new();
                while ours.recv_batch(&mut received, 1).await {
                    let counter = received.pop().expect("an open box gives something");
                    if counter == PING_PONG_MESSAGES {
                        theirs.close();
                        break;
                    }
                    match theirs.push(counter + 1) {
                        Ok(()) => {}
                        Err(PushError::Full | PushError::Closed) => panic!("there is one ball only"),
                    }
                }
                finished_tasks.fetch_add(1, Ordering::SeqCst);
            };
            if pinned {
                rt.spawn_pinned("conformance", task);
            } else {
                rt.spawn("conformance", task);
            }
        }
        mailboxes[0].push(1).expect("an empty box has room");
        super::wait_until(rt, "a ball goes to and fro until both tasks end", || {
            finished_tasks.load(Ordering::SeqCst) == 2
        })
        .await;
    }
}
