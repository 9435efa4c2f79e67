//! The work beside the uploads: probes on every member, audits and retention on the uploader.
//!
//! Each job has a loop of its own, so that retention makes room while an upload is stuck on a full store.
use super::{ArchiveSettings, Archiver, feed::wall_ms};
use crate::{
    Level, Node, Runtime,
    sync::{lock, mailbox::Mailbox},
};
use detcd_archive::{
    ChainId, ChainName, Claim, Marker, Owner, Point, Store, Writer,
    audit::{Audit, Fault},
    probe::{Failure, probe},
    put_marker, retention, takeover,
};
use detcd_core::{Input, Line, Moment, Span};
use std::{
    fmt::Display,
    sync::{Mutex, MutexGuard},
};

// Not in `Limits`: relative to a setting or a measurement.
/// Probes and retention repeat after so many audit periods: hourly by default.
const SLOW_PERIODS: u64 = 60;

pub struct Upkeep<'a, R: Runtime> {
    node: &'a Node<R>,
    archiver: &'a Archiver,
    store: &'a dyn Store,
    settings: ArchiveSettings,
    shared: Mutex<Shared>,
    retention_wakeup: Mailbox<()>,
}

/// The state that the uploader and these loops exchange.
#[derive(Default)]
pub struct Shared {
    pub tenure: Option<Tenure>,
    /// `None` unless the uploader is writing a chain that has a full copy.
    pub progress: Option<Progress>,
    /// The upload sessions that have ended. An audit's result holds only for the session that it examined.
    pub ended_sessions: u64,
    pub fault: Option<Fault>,
    /// The time that a requested full copy must have at least.
    pub copy_request: Option<u64>,
    /// The parts of abandoned full copies.
    pub abandoned_parts: Vec<String>,
}

/// The uploader's right to expire the chains of an owner.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Tenure {
    pub chain: ChainName,
    pub owner: Owner,
    pub expires_from: Moment,
}

#[derive(Clone, Copy)]
pub struct Progress {
    pub chain: ChainName,
    pub copy: Point,
    pub uploaded: Point,
}

impl<'a, R: Runtime> Upkeep<'a, R> {
    pub fn new(node: &'a Node<R>, archiver: &'a Archiver) -> Upkeep<'a, R> {
        let (store, settings) = (&*archiver.archiving.store, archiver.archiving.settings);
        Upkeep {
            node,
            archiver,
            store,
            settings,
            shared: Mutex::default(),
            retention_wakeup: Mailbox::bounded(1),
        }
    }

    pub fn shared(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }

    pub fn writer(&self) -> Writer {
        Writer { member: self.node.config().me.id, directory: self.archiver.archiving.directory }
    }

    fn keep_ms(&self) -> u64 {
        self.settings.keep.map_or(u64::MAX, Span::as_millis)
    }

    pub fn claim(&self, owner: Owner) -> Claim {
        let keep = self.keep_ms();
        Claim { owner, writer: self.writer(), keep, audit_period: self.settings.audit_period().as_millis() }
    }

    /// Reconnecting to the same chain does not restart the grace period.
    pub fn begin_tenure(&self, tenure: Tenure) {
        let is_new = self.shared().tenure.is_none_or(|current| current.chain != tenure.chain);
        if is_new {
            self.shared().tenure = Some(tenure);
            self.wake_retention();
        }
    }

    pub fn wake_retention(&self) {
        // If the mailbox is full, a wake-up is already pending.
        self.retention_wakeup.push(()).ok();
    }

    /// Never returns.
    pub async fn run(&self) {
        // Not simulated: a return; the joined tasks never all finish.
        futures_util::future::join3(self.repeat_probes(), self.repeat_audits(), self.repeat_retention())
            .await;
    }

    fn rt(&self) -> &R {
        &self.node.inner.rt
    }

    fn after_periods(&self, periods: u64) -> Moment {
        self.rt().now() + self.settings.audit_period().times(periods)
    }

    fn record_failure(&self, line: Line, error: impl Display) {
        self.archiver.meters.failures.add(1);
        self.rt().log(Level::Warn, line.with_text("error", error));
    }

    /// A failed probe never stops the member: an outage of the store must not become an outage of the cluster.
    async fn probe(&self) {
        let config = self.node.config();
        let result = probe(self.store, config.cluster_id, config.me.id, wall_ms(self.rt())).await;
        self.archiver.meters.probe_failed.set(u64::from(matches!(result, Err(Failure::Unusable(..)))));
        match result {
            Err(failure @ Failure::Unusable(..)) => {
                self.record_failure(Line::new("this member cannot use the archive"), failure)
            }
            Err(failure) if self.settings.keep.is_some() => {
                let line = Line::new(
                    "this member cannot delete from the archive; that is expected only in a locked bucket",
                );
                self.rt().log(Level::Warn, line.with_text("error", failure));
            }
            _ => {}
        }
    }

    async fn repeat_probes(&self) {
        self.probe().await;
        let (mut periods, mut probe_at) = (1, self.after_periods(SLOW_PERIODS));
        loop {
            self.rt().sleep_until(self.after_periods(periods).min(probe_at)).await;
            let has_failed = || self.archiver.meters.probe_failed.get() > 0;
            if has_failed() || probe_at <= self.rt().now() {
                self.probe().await;
                probe_at = self.after_periods(SLOW_PERIODS);
            }
            periods = if has_failed() {
                1
            } else if self.archiver.feed.is_uploader() || self.claim_as_follower().await.is_some() {
                SLOW_PERIODS
            } else {
                SLOW_PERIODS.min(2 * periods)
            };
        }
    }

    /// Claims the cluster's chain, so that a copy of this member's directory is known as a copy before this member has
    /// ever led. `None` if that has to be tried again.
    async fn claim_as_follower(&self) -> Option<()> {
        let survey =
            takeover::survey(self.store, self.node.config().cluster_id, Some(self.writer())).await.ok()?;
        let tail =
            survey.tails.iter().find(|tail| tail.link.proves(self.archiver.feed.link_at(tail.last.index)))?;
        // Not simulated: a tail whose chain is missing from the same survey.
        if survey.chain(tail.chain)?.claims().any(|claim| claim.writer == self.writer()) {
            return Some(());
        }
        put_marker(self.store, tail.chain, tail.last, Marker::Claim(self.claim(tail.owner))).await.ok()
    }

    async fn repeat_audits(&self) {
        let (mut current, mut known_junior) = (None, None);
        loop {
            self.rt().sleep_until(self.after_periods(1)).await;
            let Shared { progress: Some(progress), ended_sessions: session, .. } = *self.shared() else {
                continue;
            };
            current.take_if(|(audited, _)| *audited != session);
            let (_, audit) = current.get_or_insert_with(|| {
                (session, Audit::new(progress.chain, self.keep_ms(), self.node.config().bugs))
            });
            if let Err(error) = self.audit(audit, progress, session, &mut known_junior).await {
                self.record_failure(Line::new("cannot audit the archive"), error);
            }
        }
    }

    async fn audit(
        &self,
        audit: &mut Audit,
        Progress { chain, copy, uploaded }: Progress,
        session: u64,
        known_junior: &mut Option<ChainId>,
    ) -> Result<(), String> {
        let mut report =
            audit.run(self.store, copy, uploaded.index).await.map_err(|error| error.to_string())?;
        let junior = report.junior.filter(|junior| Some(*junior) > *known_junior);
        let is_behind = || self.node.latest().log_position.index < report.end_index;
        if is_behind() || junior.is_some() {
            // A deposed leader sees the same objects. Only a linearizable read after the listing tells the difference.
            if self.node.inner.pending_requests.request(|ticket| Input::ReadPoint { ticket }).await.is_err() {
                return Ok(());
            }
            if is_behind() {
                report.fault = Some(Fault::Forked);
            }
        }
        // Not simulated: an error of the object store while either marker is written.
        let mark = |point, marker| put_marker(self.store, chain, point, marker);
        if report.fault == Some(Fault::Forked) {
            mark(Marker::FORKED_AT, Marker::Forked).await.map_err(|error| error.to_string())?;
        } else if let Some(junior) =
            junior.filter(|_| self.archiver.feed.is_uploader() && self.shared().ended_sessions == session)
        {
            let time = wall_ms(self.rt()).max(junior.time);
            mark(Point { time, ..uploaded }, Marker::Alive).await.map_err(|error| error.to_string())?;
            *known_junior = Some(junior);
            let line = Line::new(
                "another writer has begun a chain in this archive; a clone needs a path of its own",
            );
            self.rt().log(Level::Warn, line.with_text("chain", chain.id).with_text("other-chain", junior));
        }
        let mut shared = self.shared();
        // After a new full copy, retention may have deleted the objects that the audit missed.
        let has_same_copy = shared.progress.is_some_and(|progress| progress.copy == copy);
        if shared.ended_sessions == session && (has_same_copy || report.fault == Some(Fault::Forked)) {
            if report.fault.is_none() {
                self.archiver.meters.last_audit_ms.set(wall_ms(self.rt()));
            }
            (shared.fault, shared.copy_request) = (report.fault.or(shared.fault.take()), report.copy_request);
            self.archiver.feed.wake();
        }
        Ok(())
    }

    async fn repeat_retention(&self) {
        let mut next_at = None;
        loop {
            self.retention_wakeup.recv_until(self.rt(), next_at, &mut Vec::new(), 1).await;
            let abandoned_parts = std::mem::take(&mut self.shared().abandoned_parts);
            for name in abandoned_parts {
                if self.store.delete(&name).await.is_err() {
                    // The parts expire later.
                    break;
                }
            }
            let tenure = self.shared().tenure;
            next_at = match tenure.zip(self.settings.retention(self.node.config().bugs)) {
                None => None,
                Some((tenure, _)) if self.rt().now() < tenure.expires_from => Some(tenure.expires_from),
                Some((tenure, policy)) => Some(match self.expire(tenure, policy).await {
                    Ok(()) => self.after_periods(SLOW_PERIODS),
                    Err(error) => {
                        self.record_failure(
                            Line::new("cannot remove expired objects from the archive"),
                            error,
                        );
                        self.after_periods(1)
                    }
                }),
            };
        }
    }

    async fn expire(&self, tenure: Tenure, policy: retention::Policy) -> Result<(), detcd_archive::Error> {
        let (mut left, mut first_error) = (0, None);
        for mut removal in
            retention::expired(self.store, (tenure.chain, tenure.owner), wall_ms(self.rt()), policy).await?
        {
            while self.shared().tenure == Some(tenure) && removal.step(self.store).await {
                // The directory store never yields by itself.
                self.rt().yield_now().await;
            }
            left += removal.left;
            first_error = first_error.or(removal.first_error);
        }
        self.archiver.meters.undeleted_objects.set(left);
        if let Some(error) = first_error {
            self.record_failure(
                Line::new("cannot remove expired objects from the archive").with("objects", left),
                error,
            );
        }
        Ok(())
    }
}
