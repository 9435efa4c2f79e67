//! The clock and the peers of a start, and an executor for its one task.
use crate::world::shared::Shared;
use detcd_core::{Member, MemberId, Span, version::SERVER_VERSION};
use detcd_driver::{
    Versions,
    startup::{BootstrapRole, Host, RemoteCluster},
};
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

/// The wall clock when a start begins, in milliseconds since 1970.
pub const WALL_MS: u64 = 1_767_225_600_000;

type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[derive(Clone, Debug)]
pub struct Peer {
    pub url: String,
    pub delay: Span,
    /// `None`: the connection fails after the delay.
    pub list: Option<RemoteCluster>,
}

#[derive(Default)]
pub struct SimHost {
    pub peers: Vec<Peer>,
    pub time: Shared<Time>,
}

#[derive(Default)]
pub struct Time {
    /// Nanoseconds since the start began.
    pub now: u64,
    timers: Vec<(u64, Waker)>,
}

impl SimHost {
    /// Runs a task that waits only for this host.
    pub fn run<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        loop {
            if let Poll::Ready(result) = task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return result;
            }
            let mut time = self.time.lock();
            let now = time.timers.iter().map(|(at, _)| *at).min().expect("the task waits for a timer");
            time.now = now;
            time.timers.extract_if(.., |(at, _)| *at <= now).for_each(|(_, waker)| waker.wake());
        }
    }

    /// Whether a task ends without waiting.
    pub fn run_briefly(&self, task: impl Future<Output = ()>) -> bool {
        pin!(task).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }
}

impl Host for SimHost {
    fn wall_ms(&self) -> u64 {
        WALL_MS + self.time.lock().now / 1_000_000
    }

    fn format_time(&self, ms: u64) -> String {
        ms.to_string()
    }

    fn sleep(&self, span: Span) -> Answer<'_, ()> {
        let at = self.time.lock().now + span.as_nanos();
        Box::pin(poll_fn(move |context| {
            let mut time = self.time.lock();
            if time.now >= at {
                return Poll::Ready(());
            }
            time.timers.push((at, context.waker().clone()));
            Poll::Pending
        }))
    }

    fn members<'a>(&'a self, url: &'a str, _: BootstrapRole) -> Answer<'a, Option<RemoteCluster>> {
        Box::pin(async move {
            let peer = self.peers.iter().find(|peer| peer.url == url)?;
            self.sleep(peer.delay).await;
            peer.list.clone()
        })
    }

    fn versions<'a>(
        &'a self,
        members: &'a [Member],
        _: BootstrapRole,
    ) -> Answer<'a, Vec<(MemberId, Versions)>> {
        let versions = Versions {
            server: SERVER_VERSION.to_string(),
            cluster: SERVER_VERSION.to_string(),
            storage: String::new(),
        };
        Box::pin(async move { members.iter().map(|member| (member.id, versions.clone())).collect() })
    }

    fn are_same_urls(&self, one: &[String], other: &[String]) -> Result<bool, String> {
        Ok(one == other)
    }
}
