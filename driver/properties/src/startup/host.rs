//! The clock and the peers of a start, and an executor for its one task.
use detcd_core::{Member, MemberId, Span};
use detcd_driver::{
    Versions,
    startup::{BootstrapRole, Host, RemoteCluster},
};
use detcd_testkit::shared::Shared;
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
    /// The members that respond to `GET /version`.
    pub versions: Vec<(MemberId, Versions)>,
    /// DNS lookups fail for this long.
    pub dns_outage_ms: u64,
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
        self.run_until(task, || false).expect("nothing abandons the task")
    }

    /// Like `run`, but abandons a task that waits while `is_hopeless`.
    pub fn run_until<T>(&self, task: impl Future<Output = T>, is_hopeless: impl Fn() -> bool) -> Option<T> {
        let mut task = pin!(task);
        loop {
            if let Poll::Ready(result) = task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Some(result);
            } else if is_hopeless() {
                return None;
            }
            let mut time = self.time.lock();
            let now = time.timers.iter().map(|(at, _)| *at).min().expect("the task waits for a timer");
            assert!(now < Span::secs(3_600).as_nanos(), "the start hangs");
            time.now = now;
            time.timers.extract_if(.., |(at, _)| *at <= now).for_each(|(_, waker)| waker.wake());
        }
    }

    pub fn elapsed_ms(&self) -> u64 {
        Span(self.time.lock().now).as_millis()
    }
}

pub fn versions(server: &str, cluster: &str) -> Versions {
    Versions { server: server.into(), cluster: cluster.into(), storage: String::new() }
}

impl Host for SimHost {
    fn wall_ms(&self) -> u64 {
        WALL_MS + self.elapsed_ms()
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
        let asked = self.versions.iter().filter(|(id, _)| members.iter().any(|member| member.id == *id));
        Box::pin(async move { asked.cloned().collect() })
    }

    /// Names that differ only in case have the same address.
    fn are_same_urls(&self, one: &[String], other: &[String]) -> Result<bool, String> {
        if self.elapsed_ms() < self.dns_outage_ms {
            return Err("no such host".into());
        }
        Ok(one.concat().eq_ignore_ascii_case(&other.concat()))
    }
}
