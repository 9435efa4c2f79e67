//! Sleeping by the world's time, or by a member's clock, which can be set or stopped meanwhile.
use crate::{
    slot::Slot,
    timers::{Key, Timer},
    world::WorldHandle,
};
use detcd_core::Moment;
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::{Context, Poll},
};

#[derive(Clone, Copy)]
pub(crate) enum Deadline {
    /// A world time, in nanoseconds.
    World(u64),
    /// A moment on this member's clock. Each adjustment of the clock wakes the task, which recomputes its deadline.
    Member(Slot, Moment),
}

pub struct Sleep {
    handle: WorldHandle,
    deadline: Deadline,
    key: Option<Key>,
}

impl Sleep {
    pub(crate) fn new(handle: WorldHandle, deadline: Deadline) -> Sleep {
        Sleep { handle, deadline, key: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let (deadline, key) = (self.deadline, self.key);
        let (key, stale) = self.handle.enter(|world| {
            let until = match deadline {
                Deadline::World(at) => (world.now() < at).then_some(at),
                Deadline::Member(member, at) => {
                    let clock = world.clock_of(member);
                    (clock.read(world.now()) < at).then(|| clock.world_ns(at))
                }
            };
            if let Some(key) = key.filter(|key| Some(key.at()) == until) {
                world.timers.set_waker(key, cx.waker());
                return (Some(key), None);
            }
            let stale = key.and_then(|key| world.timers.remove(key));
            let timer = || match deadline {
                Deadline::World(_) => Timer::Wake(cx.waker().clone()),
                Deadline::Member(member, _) => Timer::Alarm(member, cx.waker().clone()),
            };
            (until.map(|until| world.add_timer(until, timer())), stale)
        });
        // Outside the lock: a waker may hold the last reference to a task.
        drop(stale);
        self.key = key;
        if key.is_none() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.handle.cancel(key);
        }
    }
}

/// Returns the result of `work`, or None if `end` comes first.
pub async fn unless<T>(work: impl Future<Output = T>, end: impl Future<Output = ()>) -> Option<T> {
    let (mut work, mut end) = (pin!(work), pin!(end));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => end.as_mut().poll(cx).map(|()| None),
    })
    .await
}
