//! Writes a chain of the archive: uploads entry files and full copies, and deletes expired objects, one request at a
//! time.
//!
//! The object store has no lock. Two members that upload concurrently write the same entries, and readers skip
//! duplicates.
use super::{
    ArchiveSettings, Archiver,
    feed::{Waiting, wall_ms},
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

/// A full copy is abandoned after this many consecutive failed requests, because its view pins old revisions in memory.
const COPY_ATTEMPTS: u32 = 6;
/// The backoff before an abandoned full copy is retried, in upload intervals.
const COPY_PAUSE_INTERVALS: u64 = 12;
/// A warning is logged if the archive's last timestamp is ahead of the wall clock by more than this.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

struct Uploader<'a, R: Runtime> {
    node: &'a Node<R>,
    archiver: &'a Archiver,
    store: &'a dyn Store,
    settings: ArchiveSettings,
    rng: Rng,
    /// The number of failed requests since the last successful upload.
    failures: u32,
    /// Whether this member has started a new chain since startup.
    has_begun: bool,
    /// No full copy is added to a chain before this moment.
    copy_allowed: Moment,
}

/// The upload state of the chain that this member is writing.
struct Session {
    chain: ChainName,
    /// The index of the last entry that the object store has acknowledged. `link` is the history digest at that entry.
    confirmed: u64,
    link: Link,
    /// The lower bound for the timestamps of later entries, which keeps them monotonic.
    floor: u64,
    has_copy: bool,
    /// Whether the cluster has an earlier chain that this chain does not continue.
    follows_gap: bool,
    bytes_since_copy: u64,
    /// When the last full copy becomes old enough that the next is due.
    copy_due: Moment,
    copy: Option<Packing>,
    expired: VecDeque<String>,
}

/// The upload session cannot continue, and the uploader must reconnect.
struct Ended;

pub async fn run<R: Runtime>(node: &Node<R>, archiver: &Archiver, seed: u64) {
    let (store, settings) = (&*archiver.archiving.store, archiver.archiving.settings);
    let rng = Rng::from_seed(seed);
    let mut uploader = Uploader {
        node,
        archiver,
        store,
        settings,
        rng,
        failures: 0,
        has_begun: false,
        copy_allowed: Moment(0),
    };
    while !archiver.closing.is_open() {
        if !archiver.feed.is_uploader() {
            uploader.wait(None).await;
        } else if let Ok(mut session) = uploader.connect().await {
            while uploader.step(&mut session).await.is_ok() {}
            archiver.feed.release();
        } else {
            uploader.pause().await;
        }
    }
}

impl<R: Runtime> Uploader<'_, R> {
    fn rt(&self) -> &R {
        &self.node.inner.rt
    }

    async fn wait(&self, deadline: Option<Moment>) {
        self.archiver.closing.or_open(self.archiver.feed.wait(self.rt(), deadline)).await;
    }

    /// Exponential backoff, capped at the upload interval.
    async fn pause(&self) {
        let span = Span(self.settings.interval.0 >> 6_u32.saturating_sub(self.failures));
        self.archiver.closing.or_open(self.rt().sleep_until(self.rt().now() + span)).await;
    }

    fn is_leaving(&self) -> bool {
        self.archiver.closing.is_open() || !self.archiver.feed.is_uploader()
    }

    fn failed(&mut self, message: &'static str, error: impl Display) -> Ended {
        self.failures = self.failures.saturating_add(1);
        self.archiver.meters.failures.add(1);
        if self.failures.is_power_of_two() {
            let line = Line::new(message).with("failures", u64::from(self.failures));
            self.rt().log(Level::Warn, line.text("error", error));
        }
        Ended
    }

    /// A linearizable state: it has every entry committed before the call. Fails on a partitioned member.
    async fn current_state(&self) -> Result<Arc<StateUpdate>, Ended> {
        match self.node.inner.pending.ask(|ticket| Input::ReadPoint { ticket }).await {
            Ok(_) => Ok(self.node.latest()),
            Err(_) => {
                self.rest().await;
                Err(Ended)
            }
        }
    }

    /// Waits for one upload interval, or until this member gains or loses the uploader role.
    async fn rest(&self) {
        self.wait(Some(self.rt().now() + self.settings.interval)).await;
    }

    /// Continues an existing chain if it provably matches this member's history. Otherwise starts a new chain.
    async fn connect(&mut self) -> Result<Session, Ended> {
        let (config, feed) = (self.node.config(), &self.archiver.feed);
        let survey = takeover::survey(self.store, config.cluster_id).await;
        let survey = survey.map_err(|error| self.failed("cannot read the archive", error))?;
        if let Some(ahead) = survey.time.and_then(|time| time.checked_sub(wall_ms(self.rt())))
            && ahead > CLOCK_TOLERANCE_MS
        {
            let line =
                Line::new("the archive is ahead of this machine's clock; new entries get its last time");
            self.rt().log(Level::Warn, line.with("ahead-ms", ahead));
        }
        // Read the state after the listing, so that a chain that is ahead of the state must belong to a different
        // history.
        let state = self.current_state().await?;
        // After `--force-new-cluster`, the dropped members may still be writing to the old chain.
        let may_continue = !config.force_new_cluster || self.has_begun;
        let is_ours = |tail: &&takeover::Tail| {
            let is_trusted = config.bugs.has(SeededBug::ArchiveTrustsIndex);
            may_continue
                && feed.waiting(tail.last.index) != Waiting::Lost
                && (is_trusted || tail.link.proves(feed.link_at(tail.last.index)))
        };
        let Some(tail) = survey.tails.iter().find(is_ours) else {
            return self.begin_chain(&survey, &state).await;
        };
        let line = Line::new("continuing the archive").text("chain", tail.chain.id);
        self.rt().log(Level::Info, line.with("archived-index", tail.last.index));
        self.archiver.meters.last_copy_ms.set(tail.copy.time);
        feed.confirm(tail.last.index, true);
        let age = Span::millis(wall_ms(self.rt()).saturating_sub(tail.copy.time));
        Ok(Session {
            chain: tail.chain,
            confirmed: tail.last.index,
            link: tail.link,
            floor: survey.floor(Some(tail)),
            has_copy: true,
            follows_gap: false,
            bytes_since_copy: tail.bytes_since_copy,
            copy_due: self.rt().now() + Span(self.copy_interval().0.saturating_sub(age.0)),
            copy: None,
            expired: VecDeque::new(),
        })
    }

    async fn begin_chain(&mut self, survey: &Survey, state: &StateUpdate) -> Result<Session, Ended> {
        if is_corrupt(state) || !self.archiver.feed.is_uploader() {
            self.rest().await;
            return Err(Ended);
        }
        let (index, time) = (state.log_position.index, wall_ms(self.rt()).max(survey.floor(None)));
        let id = ChainId { time, salt: self.rng.u64() as u32 };
        let line = match survey.tails.first() {
            Some(tail) => Line::new("cannot continue the archive; beginning a new chain after a gap")
                .with("archived-index", tail.last.index),
            None => Line::new("beginning the archive"),
        };
        let level = if survey.tails.is_empty() { Level::Info } else { Level::Warn };
        self.rt().log(level, line.text("chain", id).with("index", index));
        let mut session = Session {
            chain: ChainName { cluster: self.node.config().cluster_id, id },
            confirmed: index,
            link: self.archiver.feed.link_at(index),
            floor: time,
            has_copy: false,
            follows_gap: survey.time.is_some(),
            bytes_since_copy: 0,
            copy_due: Moment(0),
            copy: None,
            expired: VecDeque::new(),
        };
        self.begin_copy(&mut session, state, time);
        // Retention discovers a chain by the parts of its full copies, so upload a part before the first entry file.
        self.upload_part(&mut session).await?;
        self.has_begun = true;
        self.archiver.feed.confirm(index, false);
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
    async fn step(&mut self, session: &mut Session) -> Result<(), Ended> {
        if self.is_leaving() {
            self.finish(session).await?;
            return Err(Ended);
        }
        let (now, waiting) = (self.rt().now(), self.archiver.feed.waiting(session.confirmed));
        // Upload the entries up to a full copy's index before the copy, or the chain could have a gap.
        let lags_copy = session.copy.as_ref().is_some_and(|copy| copy.point().index > session.confirmed);
        let is_due = matches!(waiting, Waiting::Due(at) if at <= now || lags_copy);
        if is_due {
            self.upload_file(session).await?;
        }
        let copy_at = self.next_copy(session);
        if session.copy.is_some() && !lags_copy {
            self.upload_part(session).await?;
        } else if waiting == Waiting::Lost || (lags_copy && !is_due) {
            return Err(Ended);
        } else if lags_copy {
            // The next step uploads more of the entries that precede the full copy.
        } else if copy_at <= now {
            self.try_copy(session).await;
        } else if let Some(name) = session.expired.pop_front() {
            if let Err(error) = self.store.delete(&name).await {
                session.expired.clear();
                self.failed("cannot remove expired objects from the archive", error);
            }
        } else if !is_due {
            self.wait(Some(if let Waiting::Due(at) = waiting { at.min(copy_at) } else { copy_at })).await;
        }
        Ok(())
    }

    /// Uploads the entries applied so far. At shutdown there may be no next uploader, so it also completes the chain's
    /// first full copy.
    async fn finish(&mut self, session: &mut Session) -> Result<(), Ended> {
        let end = self.node.latest().log_position.index;
        while !session.has_copy {
            if !self.archiver.closing.is_open() {
                return Err(Ended);
            }
            self.upload_part(session).await?;
        }
        while session.confirmed < end {
            self.upload_file(session).await?;
        }
        Ok(())
    }

    async fn upload_file(&mut self, session: &mut Session) -> Result<(), Ended> {
        let (config, feed) = (self.node.config(), &self.archiver.feed);
        let (mut entries, revision) = feed.take(session.confirmed).ok_or(Ended)?;
        for timed in &mut entries {
            session.floor = session.floor.max(timed.time);
            timed.time = session.floor;
            session.bytes_since_copy += timed.entry.encoded_len() as u64;
        }
        let file = EntryFile {
            member: config.me.id,
            before: session.link,
            entries,
            revision,
            lease_ttl_min: config.lease_ttl_secs_min(),
            learner_limits: feed.learner_limits(session.confirmed + 1),
            bytes_since_copy: session.bytes_since_copy,
        };
        let name = file.name();
        let link = file.link_at(name.last.index);
        let uploaded = self.put(session, &session.chain.file(name), file.encode(session.chain)).await;
        if !config.bugs.has(SeededBug::ArchiveSkipsUnconfirmed) {
            uploaded?;
        }
        (session.confirmed, session.link) = (name.last.index, link);
        feed.confirm(session.confirmed, session.has_copy);
        Ok(())
    }

    /// When the next full copy begins.
    fn next_copy(&self, session: &Session) -> Moment {
        let state_bytes = self.node.latest().view.keyspace.bytes_total();
        let is_outgrown = session.bytes_since_copy >= self.settings.copy_bytes.max(state_bytes);
        self.copy_allowed.max(if is_outgrown { Moment(0) } else { session.copy_due })
    }

    async fn try_copy(&mut self, session: &mut Session) {
        // Use a linearizable state: a stale copy with a current timestamp would be mistaken for the newest.
        match self.current_state().await {
            Ok(state) if !is_corrupt(&state) => {
                let time = wall_ms(self.rt()).max(session.floor);
                self.begin_copy(session, &state, time);
            }
            _ => self.copy_allowed = self.rt().now() + self.settings.interval,
        }
    }

    fn begin_copy(&self, session: &mut Session, state: &StateUpdate, time: u64) {
        let config = self.node.config();
        let (link, by) = (
            self.archiver.feed.link_at(state.log_position.index),
            (config.me.id, config.lease_ttl_secs_min()),
        );
        let state = (state.view.clone(), &state.log_position);
        session.copy = Some(Packing::new(session.chain, state, time, link, by, self.settings.part_bytes));
        session.copy_due = self.rt().now() + self.copy_interval();
    }

    async fn upload_part(&mut self, session: &mut Session) -> Result<(), Ended> {
        let (name, bytes) = session.copy.as_mut().and_then(Iterator::next).ok_or(Ended)?;
        self.put(session, &name, bytes).await?;
        let Some(copy) = session.copy.take_if(|copy| copy.is_done()).map(|copy| copy.point()) else {
            return Ok(());
        };
        let line =
            Line::new("archived a full copy").text("chain", session.chain.id).with("index", copy.index);
        self.rt().log(Level::Info, line.with("revision", copy.revision));
        let meters = &self.archiver.meters;
        meters.last_copy_ms.set(copy.time);
        meters.gaps.add(u64::from(std::mem::take(&mut session.follows_gap)));
        (session.has_copy, session.bytes_since_copy) = (true, 0);
        self.archiver.feed.confirm(session.confirmed, true);
        if let Some(keep) = self.settings.keep.filter(|_| !self.is_leaving()) {
            let (keep, copy_interval) = (keep.as_millis(), self.copy_interval().as_millis());
            let policy = retention::Policy { keep, copy_interval, bugs: self.node.config().bugs };
            match retention::expired(self.store, session.chain.cluster, wall_ms(self.rt()), policy).await {
                Ok(names) => session.expired = names.into(),
                Err(error) => {
                    self.failed("cannot remove expired objects from the archive", error);
                }
            }
        }
        Ok(())
    }

    /// Retries an upload with the same name and bytes until the object store acknowledges it.
    async fn put(&mut self, session: &Session, name: &str, bytes: Bytes) -> Result<(), Ended> {
        let mut attempts = 0;
        while let Err(error) = self.store.put(name, bytes.clone()).await {
            let ended = self.failed("cannot upload to the archive", error);
            attempts += 1;
            if session.copy.is_some() && attempts >= COPY_ATTEMPTS {
                self.copy_allowed = self.rt().now() + self.settings.interval.times(COPY_PAUSE_INTERVALS);
                return Err(ended);
            }
            if (self.is_leaving() && attempts > 1)
                || self.node.config().bugs.has(SeededBug::ArchiveSkipsUnconfirmed)
            {
                return Err(ended);
            }
            self.pause().await;
        }
        if self.failures > 0 {
            let line = Line::new("the archive takes uploads again");
            self.rt().log(Level::Info, line.with("failures", u64::from(self.failures)));
            self.failures = 0;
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
