//! Writes a chain of the archive: uploads entry files and full copies, one request at a time.
//!
//! The object store has no lock. Two members that upload concurrently write the same entries, and readers skip
//! duplicates.
use super::{
    ArchiveSettings, Archiver,
    feed::{UploadBacklog, wall_ms},
    upkeep::{Progress, Upkeep},
};
use crate::{Level, Node, Runtime};
use bytes::Bytes;
use detcd_archive::{
    ChainName, EntryFile, Link, Marker, Owner, Packing, Point, Store, StoreError, audit::Fault,
};
use detcd_core::{Input, Line, Moment, Rng, Span, StateUpdate, seeded};
use detcd_proto::{Message as _, etcdserverpb::AlarmType};
use std::{fmt::Display, sync::Arc};

// Not in `Limits`: relative to a setting or a measurement.
/// The backoff after an abandoned full copy grows to this multiple of `full_copy_backoff_intervals`.
const COPY_BACKOFF_FACTOR_MAX: u64 = 10;

pub struct Uploader<'a, R: Runtime> {
    pub node: &'a Node<R>,
    pub archiver: &'a Archiver,
    pub upkeep: &'a Upkeep<'a, R>,
    pub store: &'a dyn Store,
    pub settings: ArchiveSettings,
    pub rng: Rng,
    /// Whether this member has completed a full copy since startup. Until then, no survey finds its new chain.
    pub has_completed_copy: bool,
    /// The chain that this member has begun, until it tries to upload the chain's first manifest.
    pub unfinished: Option<(ChainName, Owner)>,
    /// The last chain that failed an audit beyond repair.
    pub damaged_chain: Option<ChainName>,
    /// The latest timestamp of a full copy that this member has begun or continued from.
    pub last_copy_time: u64,
    /// The number of failed requests since the last successful upload.
    consecutive_failures: u32,
    /// The full copies in a row that were abandoned.
    abandoned_copies: u64,
    /// No full copy is added to a chain before this moment.
    copy_not_before: Moment,
}

/// The upload state of the chain that this member is writing.
pub struct UploadSession {
    pub chain: ChainName,
    /// The last entry that the object store has acknowledged. `link` is the history digest at that entry.
    pub uploaded: Point,
    pub link: Link,
    /// The lower bound for the timestamps of later entries, which keeps them monotonic.
    pub timestamp_min: u64,
    /// The chain's newest complete full copy.
    pub copy: Option<Point>,
    /// Whether the cluster has an earlier chain that this chain does not continue.
    pub follows_gap: bool,
    pub bytes_since_copy: u64,
    /// When the last full copy becomes old enough that the next is due.
    pub copy_due_at: Moment,
    pub copy_in_progress: Option<Packing>,
}

/// The upload session cannot continue, and the uploader must reconnect.
pub struct SessionEnded;

pub async fn run<R: Runtime>(node: &Node<R>, archiver: &Archiver, upkeep: &Upkeep<'_, R>, seed: u64) {
    let mut uploader = Uploader {
        node,
        archiver,
        upkeep,
        store: &*archiver.archiving.store,
        settings: archiver.archiving.settings,
        rng: Rng::from_seed(seed),
        has_completed_copy: false,
        unfinished: None,
        damaged_chain: None,
        last_copy_time: 0,
        consecutive_failures: 0,
        abandoned_copies: 0,
        copy_not_before: Moment(0),
    };
    while !archiver.closing.is_open() {
        if !archiver.feed.is_uploader() {
            (upkeep.shared().tenure, uploader.unfinished) = (None, None);
            archiver.meters.undeleted_objects.set(0);
            uploader.wait(None).await;
        } else if uploader.unfinished.is_some() && uploader.rt().now() < uploader.copy_not_before {
            uploader.wait(Some(uploader.copy_not_before)).await;
        } else if let Ok(mut session) = uploader.connect().await {
            while uploader.step(&mut session).await.is_ok() {}
            uploader.end_session(session);
        } else {
            uploader.back_off().await;
        }
    }
}

impl<R: Runtime> Uploader<'_, R> {
    pub fn rt(&self) -> &R {
        &self.node.inner.rt
    }

    async fn wait(&self, deadline: Option<Moment>) {
        self.archiver.closing.run_until_open(self.archiver.feed.wait(self.rt(), deadline)).await;
    }

    /// Exponential backoff, capped at the upload interval.
    async fn back_off(&self) {
        let span = Span(self.settings.interval.0 >> 6_u32.saturating_sub(self.consecutive_failures));
        self.archiver.closing.run_until_open(self.rt().sleep_until(self.rt().now() + span)).await;
    }

    fn should_stop(&self) -> bool {
        self.archiver.closing.is_open() || !self.archiver.feed.is_uploader()
    }

    pub fn record_failure(&mut self, message: &'static str, error: impl Display) -> SessionEnded {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.archiver.meters.failures.add(1);
        if self.consecutive_failures.is_power_of_two() {
            let line = Line::new(message).with("failures", u64::from(self.consecutive_failures));
            self.rt().log(Level::Warn, line.with_text("error", error));
        }
        SessionEnded
    }

    /// A linearizable state: it has every entry committed before the call. Fails on a partitioned member.
    pub async fn linearizable_state(&self) -> Result<Arc<StateUpdate>, SessionEnded> {
        match self.node.inner.pending_requests.request(|ticket| Input::ReadPoint { ticket }).await {
            Ok(_) => Ok(self.node.latest()),
            Err(_) => {
                self.wait_one_interval().await;
                Err(SessionEnded)
            }
        }
    }

    /// Waits for one upload interval, or until this member gains or loses the uploader role.
    pub async fn wait_one_interval(&self) {
        self.wait(Some(self.rt().now() + self.settings.interval)).await;
    }

    /// Tells the feed and the audits how far the chain reaches.
    pub fn publish(&self, session: &UploadSession) {
        let UploadSession { chain, uploaded, copy, .. } = *session;
        self.archiver.feed.mark_uploaded(uploaded.index, copy.is_some());
        self.upkeep.shared().progress = copy.map(|copy| Progress { chain, copy, uploaded });
    }

    fn end_session(&mut self, session: UploadSession) {
        self.archiver.feed.leave_chain();
        let mut shared = self.upkeep.shared();
        shared.ended_sessions += 1;
        (shared.progress, shared.copy_request) = (None, None);
        if let Some(fault) = shared.fault.take() {
            self.archiver.meters.failed_audits.add(1);
            self.archiver.feed.mark_lost(self.rt().now());
            let line = match &fault {
                Fault::Hole(index) => Line::new("the archive has lost entries; uploading them again")
                    .with("after-index", *index),
                Fault::Damaged(why) => Line::new("the archive cannot be restored; making a new full copy")
                    .with_text("error", why),
                Fault::Forked => {
                    Line::new("a cluster and its clone write to one chain of the archive; leaving the chain")
                }
            };
            self.rt().log(Level::Warn, line.with_text("chain", session.chain.id));
            if !matches!(fault, Fault::Hole(_)) {
                self.damaged_chain = Some(session.chain);
            }
        }
        if let Some(copy) = session.copy_in_progress {
            shared.abandoned_parts.extend(copy.part_names());
            self.upkeep.wake_retention();
            self.postpone_copy(session.copy.is_some());
        }
    }

    /// Backs off if a full copy was abandoned because of the store.
    fn postpone_copy(&mut self, has_copy: bool) {
        let limits = &self.node.config().limits;
        if self.consecutive_failures >= limits.archive.full_copy_attempts as u32 {
            // A chain without a copy restores nothing, so its first retry is immediate.
            let factor = (self.abandoned_copies + u64::from(has_copy)).min(COPY_BACKOFF_FACTOR_MAX);
            let intervals = factor * limits.archive.full_copy_backoff_intervals as u64;
            self.copy_not_before = self.rt().now() + self.settings.interval.times(intervals);
            self.abandoned_copies += 1;
        }
    }

    /// Performs the next upload, or waits for work. Entry files alternate with the parts of a full copy, so that neither
    /// starves.
    async fn step(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        if self.should_stop() || self.upkeep.shared().fault.is_some() {
            self.finish(session).await?;
            return Err(SessionEnded);
        }
        let (now, backlog) = (self.rt().now(), self.archiver.feed.backlog_after(session.uploaded.index));
        // Upload the entries up to a full copy's index before the copy, or the chain could have a gap.
        let lags_copy =
            session.copy_in_progress.as_ref().is_some_and(|copy| copy.point().index > session.uploaded.index);
        let is_due = matches!(backlog, UploadBacklog::DueAt(at) if at <= now || lags_copy);
        if is_due {
            self.upload_file(session).await?;
        }
        let copy_at = self.next_copy_at(session);
        if session.copy_in_progress.is_some() && !lags_copy {
            self.upload_part(session).await?;
        } else if backlog == UploadBacklog::Evicted || (lags_copy && !is_due) {
            return Err(SessionEnded);
        } else if lags_copy {
            // The next step uploads more of the entries that precede the full copy.
        } else if copy_at <= now {
            self.try_begin_copy(session).await;
        } else if !is_due {
            self.wait(Some(if let UploadBacklog::DueAt(at) = backlog { at.min(copy_at) } else { copy_at }))
                .await;
        }
        Ok(())
    }

    /// Uploads the entries applied so far. At shutdown there may be no next uploader, so it also completes the chain's
    /// first full copy.
    async fn finish(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        let end = self.node.latest().log_position.index;
        while session.copy.is_none() {
            if !self.archiver.closing.is_open() {
                return Err(SessionEnded);
            }
            self.upload_part(session).await?;
        }
        while session.uploaded.index < end {
            self.upload_file(session).await?;
        }
        Ok(())
    }

    async fn upload_file(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        let (config, feed) = (self.node.config(), &self.archiver.feed);
        let (mut entries, revision) = feed.next_file_entries(session.uploaded.index).ok_or(SessionEnded)?;
        for timed in &mut entries {
            session.timestamp_min = session.timestamp_min.max(timed.time);
            timed.time = session.timestamp_min;
            session.bytes_since_copy += timed.entry.encoded_len() as u64;
        }
        let file = EntryFile {
            member: config.me.id,
            before: session.link,
            entries,
            revision,
            lease_ttl_min: config.lease_ttl_secs_min(),
            learner_limits: feed.learner_limits(session.uploaded.index + 1),
            bytes_since_copy: session.bytes_since_copy,
        };
        let name = file.name();
        let link = file.link_at(name.last.index);
        let uploaded = self
            .put_with_retries(
                &session.chain.file(name),
                file.encode(session.chain),
                session.copy_in_progress.is_some(),
            )
            .await;
        seeded!(uploaded?, config.bugs, ArchiveSkipsUnconfirmed = ());
        (session.uploaded, session.link) = (name.last, link);
        self.publish(session);
        Ok(())
    }

    /// When the next full copy begins.
    fn next_copy_at(&self, session: &UploadSession) -> Moment {
        let state_bytes = self.node.latest().view.keyspace.bytes_total();
        let is_outgrown = session.bytes_since_copy >= self.settings.copy_bytes.max(state_bytes);
        let is_requested = self.upkeep.shared().copy_request.is_some();
        self.copy_not_before.max(if is_outgrown || is_requested { Moment(0) } else { session.copy_due_at })
    }

    async fn try_begin_copy(&mut self, session: &mut UploadSession) {
        // Use a linearizable state: a stale copy with a current timestamp would be mistaken for the newest.
        match self.linearizable_state().await {
            Ok(state) if !is_corrupt(&state) => {
                let requested = self.upkeep.shared().copy_request.unwrap_or(0);
                let time = self.next_copy_time(session.timestamp_min.max(requested));
                self.begin_copy(session, &state, time);
            }
            _ => self.copy_not_before = self.rt().now() + self.settings.interval,
        }
    }

    /// Unique even while timestamps are frozen, or deleting an abandoned copy would delete another copy's parts.
    pub fn next_copy_time(&mut self, time_min: u64) -> u64 {
        self.last_copy_time = wall_ms(self.rt()).max(time_min).max(self.last_copy_time + 1);
        self.last_copy_time
    }

    pub fn begin_copy(&self, session: &mut UploadSession, state: &StateUpdate, time: u64) {
        let config = self.node.config();
        let (link, author) = (
            self.archiver.feed.link_at(state.log_position.index),
            (config.me.id, config.lease_ttl_secs_min()),
        );
        let state = (state.view.clone(), &state.log_position);
        session.copy_in_progress =
            Some(Packing::new(session.chain, state, time, link, author, self.settings.part_bytes));
        session.copy_due_at = self.rt().now() + self.settings.copy_period();
    }

    async fn upload_part(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        // Not simulated: a call without a copy in progress, or with no part left to upload.
        let (name, bytes) = session.copy_in_progress.as_mut().and_then(Iterator::next).ok_or(SessionEnded)?;
        let Some(copy) = session.copy_in_progress.take_if(|copy| copy.is_done()).map(|copy| copy.point())
        else {
            return self.put_with_retries(&name, bytes, true).await;
        };
        // Even a failed request may store the manifest, so the parts must stay from here on.
        self.unfinished = None;
        // Entries that an earlier copy makes restorable must not wait for this manifest.
        let has_copy = session.copy.is_some();
        self.put_with_retries(&name, bytes, has_copy).await.inspect_err(|_| self.postpone_copy(has_copy))?;
        self.has_completed_copy = true;
        self.upkeep.wake_retention();
        let meters = &self.archiver.meters;
        meters.last_copy_ms.set(copy.time);
        meters.gaps.add(u64::from(std::mem::take(&mut session.follows_gap)));
        let line =
            Line::new("archived a full copy").with_text("chain", session.chain.id).with("index", copy.index);
        self.rt().log(Level::Info, line.with("revision", copy.revision));
        (session.copy, session.bytes_since_copy, self.abandoned_copies) = (Some(copy), 0, 0);
        self.upkeep.shared().copy_request.take_if(|time| *time <= copy.time);
        self.publish(session);
        self.put_with_retries(&session.chain.marker(copy, Marker::Complete), Bytes::new(), true).await
    }

    /// Retries an upload with the same name and bytes until the object store acknowledges it. An upload that
    /// `is_limited` gives up after a few attempts, because it pins a view or delays entries.
    pub async fn put_with_retries(
        &mut self,
        name: &str,
        bytes: Bytes,
        is_limited: bool,
    ) -> Result<(), SessionEnded> {
        let (mut attempts, mut result) = (0, self.store.put(name, bytes.clone()).await);
        while let Err(error) = result {
            let ended = self.record_failure("cannot upload to the archive", error);
            attempts += 1;
            if is_limited && attempts >= self.node.config().limits.archive.full_copy_attempts as u32 {
                return Err(ended);
            }
            if seeded!(
                self.should_stop() && attempts > 1,
                self.node.config().bugs,
                ArchiveSkipsUnconfirmed = true
            ) {
                return Err(ended);
            }
            self.back_off().await;
            result = self.store.put(name, bytes.clone()).await;
            if let Err(error) = &result
                && seeded!(true, self.node.config().bugs, ArchiveRetryOverwrites = false)
            {
                // A write-once bucket refuses to replace an object, which an earlier attempt may have stored.
                match self.store.get(name).await {
                    Ok(stored) if stored == bytes => break,
                    Err(StoreError::NotFound | StoreError::Failed(_)) => {}
                    // Another uploader has used the name. The next survey shows whether it wrote the same history.
                    _ => return Err(self.record_failure("cannot upload to the archive", error)),
                }
            }
        }
        if self.consecutive_failures > 0 {
            let line = Line::new("the archive takes uploads again");
            self.rt().log(Level::Info, line.with("failures", u64::from(self.consecutive_failures)));
            self.consecutive_failures = 0;
        }
        self.archiver.meters.uploads.add(1);
        self.archiver.meters.uploaded_bytes.add(bytes.len() as u64);
        Ok(())
    }
}

/// Whether a CORRUPT alarm is active, in which case this member's state may be the corrupt copy.
pub fn is_corrupt(state: &StateUpdate) -> bool {
    state.view.alarms.iter().any(|alarm| alarm.alarm == i32::from(AlarmType::Corrupt))
}
