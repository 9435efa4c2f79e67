//! Writes a chain of the archive: uploads entry files and full copies, and deletes expired objects, one request at a
//! time.
//!
//! The object store has no lock. Two members that upload concurrently write the same entries, and readers skip
//! duplicates.
use super::{
    ArchiveSettings, Archiver,
    feed::{UploadBacklog, wall_ms},
};
use crate::{Level, Node, Runtime};
use bytes::Bytes;
use detcd_archive::{
    ChainId, ChainName, EntryFile, Link, Packing, Store, retention,
    takeover::{self, Survey},
};
use detcd_core::{Input, Line, Moment, Rng, SeededBug, Span, StateUpdate};
use detcd_proto::{Message as _, etcdserverpb::AlarmType};
use std::{collections::VecDeque, fmt::Display, sync::Arc};

struct Uploader<'a, R: Runtime> {
    node: &'a Node<R>,
    archiver: &'a Archiver,
    store: &'a dyn Store,
    settings: ArchiveSettings,
    rng: Rng,
    /// The number of failed requests since the last successful upload.
    consecutive_failures: u32,
    /// Whether this member has completed a full copy since startup. Until then, no survey finds its new chain.
    has_completed_copy: bool,
    /// No full copy is added to a chain before this moment.
    copy_not_before: Moment,
}

/// The upload state of the chain that this member is writing.
struct UploadSession {
    chain: ChainName,
    /// The index of the last entry that the object store has acknowledged. `link` is the history digest at that entry.
    uploaded_index: u64,
    link: Link,
    /// The lower bound for the timestamps of later entries, which keeps them monotonic.
    timestamp_min: u64,
    has_copy: bool,
    /// Whether the cluster has an earlier chain that this chain does not continue.
    follows_gap: bool,
    bytes_since_copy: u64,
    /// When the last full copy becomes old enough that the next is due.
    copy_due_at: Moment,
    copy_in_progress: Option<Packing>,
    expired_objects: VecDeque<String>,
}

/// The upload session cannot continue, and the uploader must reconnect.
struct SessionEnded;

pub async fn run<R: Runtime>(node: &Node<R>, archiver: &Archiver, seed: u64) {
    let (store, settings) = (&*archiver.archiving.store, archiver.archiving.settings);
    let rng = Rng::from_seed(seed);
    let mut uploader = Uploader {
        node,
        archiver,
        store,
        settings,
        rng,
        consecutive_failures: 0,
        has_completed_copy: false,
        copy_not_before: Moment(0),
    };
    while !archiver.closing.is_open() {
        if !archiver.feed.is_uploader() {
            uploader.wait(None).await;
        } else if let Ok(mut session) = uploader.connect().await {
            while uploader.step(&mut session).await.is_ok() {}
            archiver.feed.leave_chain();
        } else {
            uploader.back_off().await;
        }
    }
}

impl<R: Runtime> Uploader<'_, R> {
    fn rt(&self) -> &R {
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

    fn record_failure(&mut self, message: &'static str, error: impl Display) -> SessionEnded {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.archiver.meters.failures.add(1);
        if self.consecutive_failures.is_power_of_two() {
            let line = Line::new(message).with("failures", u64::from(self.consecutive_failures));
            self.rt().log(Level::Warn, line.with_text("error", error));
        }
        SessionEnded
    }

    /// A linearizable state: it has every entry committed before the call. Fails on a partitioned member.
    async fn linearizable_state(&self) -> Result<Arc<StateUpdate>, SessionEnded> {
        match self.node.inner.pending_requests.request(|ticket| Input::ReadPoint { ticket }).await {
            Ok(_) => Ok(self.node.latest()),
            Err(_) => {
                self.wait_one_interval().await;
                Err(SessionEnded)
            }
        }
    }

    /// Waits for one upload interval, or until this member gains or loses the uploader role.
    async fn wait_one_interval(&self) {
        self.wait(Some(self.rt().now() + self.settings.interval)).await;
    }

    /// Continues an existing chain if it provably matches this member's history. Otherwise starts a new chain.
    async fn connect(&mut self) -> Result<UploadSession, SessionEnded> {
        let (config, feed) = (self.node.config(), &self.archiver.feed);
        let survey = takeover::survey(self.store, config.cluster_id).await;
        let survey = survey.map_err(|error| self.record_failure("cannot read the archive", error))?;
        if let Some(ahead) = survey.time.and_then(|time| time.checked_sub(wall_ms(self.rt())))
            && ahead > self.node.config().limits.archive_clock_tolerance_ms as u64
        {
            let line =
                Line::new("the archive is ahead of this machine's clock; new entries get its last time");
            self.rt().log(Level::Warn, line.with("ahead-ms", ahead));
        }
        // Read the state after the listing, so that a chain that is ahead of the state must belong to a different
        // history.
        let state = self.linearizable_state().await?;
        // After `--force-new-cluster`, the dropped members may still be writing to the old chain.
        let may_continue = !config.force_new_cluster || self.has_completed_copy;
        let is_ours = |tail: &&takeover::Tail| {
            let is_trusted = config.bugs.has(SeededBug::ArchiveTrustsIndex);
            may_continue
                && feed.backlog_after(tail.last.index) != UploadBacklog::Evicted
                && (is_trusted || tail.link.proves(feed.link_at(tail.last.index)))
        };
        let Some(tail) = survey.tails.iter().find(is_ours) else {
            return self.begin_chain(&survey, &state).await;
        };
        let line = Line::new("continuing the archive").with_text("chain", tail.chain.id);
        self.rt().log(Level::Info, line.with("archived-index", tail.last.index));
        self.archiver.meters.last_copy_ms.set(tail.copy.time);
        feed.mark_uploaded(tail.last.index, true);
        let age = Span::millis(wall_ms(self.rt()).saturating_sub(tail.copy.time));
        Ok(UploadSession {
            chain: tail.chain,
            uploaded_index: tail.last.index,
            link: tail.link,
            timestamp_min: survey.floor(Some(tail)),
            has_copy: true,
            follows_gap: false,
            bytes_since_copy: tail.bytes_since_copy,
            copy_due_at: self.rt().now() + Span(self.copy_interval().0.saturating_sub(age.0)),
            copy_in_progress: None,
            expired_objects: VecDeque::new(),
        })
    }

    async fn begin_chain(
        &mut self,
        survey: &Survey,
        state: &StateUpdate,
    ) -> Result<UploadSession, SessionEnded> {
        if is_corrupt(state) || !self.archiver.feed.is_uploader() {
            self.wait_one_interval().await;
            return Err(SessionEnded);
        }
        let (index, time) = (state.log_position.index, wall_ms(self.rt()).max(survey.floor(None)));
        let id = ChainId { time, salt: self.rng.u64() as u32 };
        let line = match survey.tails.first() {
            Some(tail) => Line::new("cannot continue the archive; beginning a new chain after a gap")
                .with("archived-index", tail.last.index),
            None => Line::new("beginning the archive"),
        };
        let level = if survey.tails.is_empty() { Level::Info } else { Level::Warn };
        self.rt().log(level, line.with_text("chain", id).with("index", index));
        let mut session = UploadSession {
            chain: ChainName { cluster: self.node.config().cluster_id, id },
            uploaded_index: index,
            link: self.archiver.feed.link_at(index),
            timestamp_min: time,
            has_copy: false,
            follows_gap: survey.time.is_some(),
            bytes_since_copy: 0,
            copy_due_at: Moment(0),
            copy_in_progress: None,
            expired_objects: VecDeque::new(),
        };
        self.begin_copy(&mut session, state, time);
        // Retention discovers a chain by the parts of its full copies, so upload a part before the first entry file.
        self.upload_part(&mut session).await?;
        self.archiver.feed.mark_uploaded(index, false);
        Ok(session)
    }

    /// The interval between full copies. At most half the retention period, so that the active chain always has an
    /// unexpired copy.
    fn copy_interval(&self) -> Span {
        let half = self.settings.keep.map_or(Span(u64::MAX), |keep| Span(keep.0 / 2));
        self.settings.copy_interval.min(half)
    }

    /// Performs the next upload or deletion, or waits for work. Entry files alternate with other work, so that neither
    /// starves.
    async fn step(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        if self.should_stop() {
            self.finish(session).await?;
            return Err(SessionEnded);
        }
        let (now, backlog) = (self.rt().now(), self.archiver.feed.backlog_after(session.uploaded_index));
        // Upload the entries up to a full copy's index before the copy, or the chain could have a gap.
        let lags_copy =
            session.copy_in_progress.as_ref().is_some_and(|copy| copy.point().index > session.uploaded_index);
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
        } else if let Some(name) = session.expired_objects.pop_front() {
            if let Err(error) = self.store.delete(&name).await {
                session.expired_objects.clear();
                self.record_failure("cannot remove expired objects from the archive", error);
            }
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
        while !session.has_copy {
            if !self.archiver.closing.is_open() {
                return Err(SessionEnded);
            }
            self.upload_part(session).await?;
        }
        while session.uploaded_index < end {
            self.upload_file(session).await?;
        }
        Ok(())
    }

    async fn upload_file(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        let (config, feed) = (self.node.config(), &self.archiver.feed);
        let (mut entries, revision) = feed.next_file_entries(session.uploaded_index).ok_or(SessionEnded)?;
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
            learner_limits: feed.learner_limits(session.uploaded_index + 1),
            bytes_since_copy: session.bytes_since_copy,
        };
        let name = file.name();
        let link = file.link_at(name.last.index);
        let uploaded =
            self.put_with_retries(session, &session.chain.file(name), file.encode(session.chain)).await;
        if !config.bugs.has(SeededBug::ArchiveSkipsUnconfirmed) {
            uploaded?;
        }
        (session.uploaded_index, session.link) = (name.last.index, link);
        feed.mark_uploaded(session.uploaded_index, session.has_copy);
        Ok(())
    }

    /// When the next full copy begins.
    fn next_copy_at(&self, session: &UploadSession) -> Moment {
        let state_bytes = self.node.latest().view.keyspace.bytes_total();
        let is_outgrown = session.bytes_since_copy >= self.settings.copy_bytes.max(state_bytes);
        self.copy_not_before.max(if is_outgrown { Moment(0) } else { session.copy_due_at })
    }

    async fn try_begin_copy(&mut self, session: &mut UploadSession) {
        // Use a linearizable state: a stale copy with a current timestamp would be mistaken for the newest.
        match self.linearizable_state().await {
            Ok(state) if !is_corrupt(&state) => {
                let time = wall_ms(self.rt()).max(session.timestamp_min);
                self.begin_copy(session, &state, time);
            }
            _ => self.copy_not_before = self.rt().now() + self.settings.interval,
        }
    }

    fn begin_copy(&self, session: &mut UploadSession, state: &StateUpdate, time: u64) {
        let config = self.node.config();
        let (link, author) = (
            self.archiver.feed.link_at(state.log_position.index),
            (config.me.id, config.lease_ttl_secs_min()),
        );
        let state = (state.view.clone(), &state.log_position);
        session.copy_in_progress =
            Some(Packing::new(session.chain, state, time, link, author, self.settings.part_bytes));
        session.copy_due_at = self.rt().now() + self.copy_interval();
    }

    async fn upload_part(&mut self, session: &mut UploadSession) -> Result<(), SessionEnded> {
        let (name, bytes) = session.copy_in_progress.as_mut().and_then(Iterator::next).ok_or(SessionEnded)?;
        self.put_with_retries(session, &name, bytes).await?;
        let Some(copy) = session.copy_in_progress.take_if(|copy| copy.is_done()).map(|copy| copy.point())
        else {
            return Ok(());
        };
        let line =
            Line::new("archived a full copy").with_text("chain", session.chain.id).with("index", copy.index);
        self.rt().log(Level::Info, line.with("revision", copy.revision));
        let meters = &self.archiver.meters;
        meters.last_copy_ms.set(copy.time);
        meters.gaps.add(u64::from(std::mem::take(&mut session.follows_gap)));
        (session.has_copy, session.bytes_since_copy) = (true, 0);
        self.has_completed_copy = true;
        self.archiver.feed.mark_uploaded(session.uploaded_index, true);
        if let Some(keep) = self.settings.keep.filter(|_| !self.should_stop()) {
            let (keep, copy_interval) = (keep.as_millis(), self.copy_interval().as_millis());
            let policy = retention::Policy { keep, copy_interval, bugs: self.node.config().bugs };
            match retention::expired(self.store, session.chain.cluster, wall_ms(self.rt()), policy).await {
                Ok(names) => session.expired_objects = names.into(),
                Err(error) => {
                    self.record_failure("cannot remove expired objects from the archive", error);
                }
            }
        }
        Ok(())
    }

    /// Retries an upload with the same name and bytes until the object store acknowledges it.
    async fn put_with_retries(
        &mut self,
        session: &UploadSession,
        name: &str,
        bytes: Bytes,
    ) -> Result<(), SessionEnded> {
        let mut attempts = 0;
        while let Err(error) = self.store.put(name, bytes.clone()).await {
            let ended = self.record_failure("cannot upload to the archive", error);
            attempts += 1;
            if session.copy_in_progress.is_some()
                && attempts >= self.node.config().limits.full_copy_attempts as u32
            {
                self.copy_not_before = self.rt().now()
                    + self
                        .settings
                        .interval
                        .times(self.node.config().limits.full_copy_backoff_intervals as u64);
                return Err(ended);
            }
            if (self.should_stop() && attempts > 1)
                || self.node.config().bugs.has(SeededBug::ArchiveSkipsUnconfirmed)
            {
                return Err(ended);
            }
            self.back_off().await;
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
fn is_corrupt(state: &StateUpdate) -> bool {
    state.view.alarms.iter().any(|alarm| alarm.alarm == i32::from(AlarmType::Corrupt))
}
