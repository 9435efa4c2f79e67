//! Drives members on the queue engine: one task per member delivers its arrivals and runs its turns.
use crate::{
    runtime::Sim,
    timers::{Key, Timer},
    world::WorldHandle,
};
use detcd_core::Moment;
use detcd_driver::{PeerEvent, PolledNode, Runtime};
use std::{
    collections::VecDeque,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

struct Turns {
    sim: Sim,
    member: PolledNode<Sim>,
    arrivals: VecDeque<PeerEvent>,
    timer: Option<Alarm>,
}

struct Alarm {
    key: Key,
    /// When the next turn is due, by the member's clock.
    due: Moment,
    /// The value of `Life::clock_changes` when the alarm was set. A later change invalidates the alarm.
    clock_changes: u64,
}

impl Sim {
    /// Runs this member from now on.
    pub fn drive(&self, member: PolledNode<Sim>) {
        let turns = Turns { sim: self.clone(), member, arrivals: VecDeque::new(), timer: None };
        self.spawn("seat", turns);
    }
}

impl Turns {
    fn handle(&self) -> &WorldHandle {
        self.sim.handle()
    }

    /// Ensures a wakeup by `due`. An earlier timer is kept: a spurious poll is cheaper than moving the timer at every
    /// turn. A timer is always set, so that a member with a frozen clock is woken when the clock resumes.
    fn set_timer(&mut self, due: Moment, cx: &Context<'_>) {
        let (member, life) = (self.sim.member(), self.sim.life());
        let clock_changes = life.clock_changes();
        // Fast path: most turns keep their timer, and need not lock the world.
        if let Some(timer) = &self.timer
            && timer.clock_changes == clock_changes
            && timer.due <= due
            && life.shown().is_some_and(|now| now < timer.due)
        {
            return;
        }
        let known = self.timer.as_ref().map(|timer| timer.key);
        let new = self.handle().enter(|world| {
            let at = world.clock_of(member).world_ns(due);
            if let Some(key) = known {
                if world.now() < key.at() && key.at() <= at {
                    return None;
                }
                world.timers.remove(key);
            }
            Some(world.add_timer(at, Timer::Alarm(member, cx.waker().clone())))
        });
        if let Some(key) = new {
            self.timer = Some(Alarm { key, due, clock_changes });
        }
    }
}

impl Future for Turns {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let (life, arrivals) = (this.sim.life(), &mut this.arrivals);
        // `has_mail` is still accurate: it was set when this poll began, and no other task has run since.
        if life.has_mail() {
            this.sim.handle().enter(|world| {
                while let Poll::Ready(arrival) = world.poll_arrival(life, cx) {
                    arrivals.push_back(arrival);
                }
            });
        }
        while let Some(arrival) = this.arrivals.pop_front() {
            this.member.receive(arrival);
        }
        match this.member.run_due_turns(cx) {
            Some(wake) => {
                this.set_timer(wake, cx);
                Poll::Pending
            }
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.take() {
            self.handle().cancel(timer.key);
        }
    }
}
