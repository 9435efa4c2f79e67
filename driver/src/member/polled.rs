//! A member that spawns no event loops: its host polls it when an input arrives or a deadline passes. Meant for hosts
//! with a single event queue, such as a simulator. Turns, watch hubs and effects work as in a normal member.
use crate::{
    PeerEvent, Runtime, member::event_loop::EventLoop, peer::incarnations::Incarnations, watch::hubs::HubLoop,
};
use detcd_core::Moment;
use std::{
    sync::Arc,
    task::{Context, Poll},
};

pub struct PolledNode<R: Runtime> {
    rt: R,
    incarnations: Arc<Incarnations<R>>,
    /// The member's loop; `None` after the member has stopped.
    event_loop: Option<EventLoop<R>>,
    hubs: Vec<HubLoop<R>>,
}

impl<R: Runtime> PolledNode<R> {
    pub(crate) fn new(
        rt: R,
        incarnations: Arc<Incarnations<R>>,
        event_loop: EventLoop<R>,
        hubs: Vec<HubLoop<R>>,
    ) -> PolledNode<R> {
        PolledNode { rt, incarnations, event_loop: Some(event_loop), hubs }
    }

    pub fn receive(&self, arrival: PeerEvent) {
        self.incarnations.receive(arrival);
    }

    /// Runs all due turns of the core and the watch hubs. Returns the next deadline, or None when the member has
    /// stopped. The waker is called when an input arrives before the deadline.
    pub fn run_due_turns(&mut self, cx: &mut Context<'_>) -> Option<Moment> {
        // Read the clock once: the host's event queue runs everything that is due at the same instant.
        let now = self.rt.now();
        let mut wake = Moment(u64::MAX);
        while let Some(event_loop) = &mut self.event_loop {
            match event_loop.poll(now, cx) {
                Poll::Pending => {}
                Poll::Ready(Some(at)) => {
                    wake = wake.min(at);
                    break;
                }
                Poll::Ready(None) => self.event_loop.take().into_iter().for_each(EventLoop::stop),
            }
        }
        let mut at = 0;
        while let Some(hub) = self.hubs.get_mut(at) {
            match hub.poll(now, cx) {
                Poll::Pending => {}
                Poll::Ready(Some(due)) => {
                    wake = wake.min(due);
                    at += 1;
                }
                Poll::Ready(None) => self.hubs.remove(at).stop(),
            }
        }
        (self.event_loop.is_some() || !self.hubs.is_empty()).then_some(wake)
    }
}
