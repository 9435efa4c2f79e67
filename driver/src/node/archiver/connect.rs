//! Decides whether the uploader continues a chain or begins a new chain, and claims the chain.
use super::{
    feed::{UploadBacklog, wall_ms},
    upkeep::Tenure,
    uploader::{SessionEnded, UploadSession, Uploader, is_corrupt},
};
use crate::{Level, Runtime};
use bytes::Bytes;
use detcd_archive::{
    ChainId, ChainName, Marker, Owner, Point,
    takeover::{self, Survey, Tail},
};
use detcd_core::{Line, Moment, Span, StateUpdate, seeded};
use std::cmp::Reverse;

// Not in `Limits`: relative to a setting or a measurement.
/// A shorter retention period takes effect after so many audits of the previous writer, which may still be running.
const GRACE_AUDITS: u64 = 3;

impl<R: Runtime> Uploader<'_, R> {
    /// Continues an existing chain if it provably matches this member's history. Otherwise starts a new chain.
    pub(super) async fn connect(&mut self) -> Result<UploadSession, SessionEnded> {
        let (config, feed) = (self.node.config(), &self.archiver.feed);
        let me = seeded!(Some(self.upkeep.writer()), config.bugs, ArchiveIgnoresClaims = None);
        let term = self.node.latest().raft_status.term;
        let survey = takeover::survey(self.store, config.cluster_id, me).await;
        let survey = survey.map_err(|error| self.record_failure("cannot read the archive", error))?;
        // Read the state after the listing, so that a chain that is ahead of the state must belong to a different
        // history.
        let state = self.linearizable_state().await?;
        let is_in_log = |tail: &Tail| tail.link.proves(feed.link_at(tail.last.index));
        // The new chain of an idle original is still a prefix of its clone's history. But this cluster would have begun
        // its next chain after its own branch of the fork.
        let branch_end =
            survey.forked.iter().filter(|tail| is_in_log(tail)).map(|tail| tail.last.index).max();
        let is_ours = |tail: &&Tail| {
            self.may_continue()
                && self.damaged_chain.is_none_or(|damaged| tail.chain > damaged)
                && feed.backlog_after(tail.last.index) != UploadBacklog::Evicted
                && Some(tail.last.index) >= branch_end
                && seeded!(is_in_log(tail), config.bugs, ArchiveTrustsIndex = true)
        };
        let tail = survey.tails.iter().filter(is_ours).min_by_key(|tail| Reverse(tail.last.index));
        let ahead = survey.floor(tail).saturating_sub(wall_ms(self.rt()));
        if ahead > config.limits.archive.clock_tolerance.as_millis() {
            let line =
                Line::new("the archive is ahead of this machine's clock; new entries get its last time");
            self.rt().log(Level::Warn, line.with("ahead-ms", ahead));
        }
        match tail {
            Some(tail) => self.continue_chain(&survey, tail).await,
            // The survey is older than an election. A chain that has appeared since may spare a gap.
            None if state.raft_status.term != term => Err(SessionEnded),
            None => self.begin_chain(&survey, &state).await,
        }
    }

    /// After `--force-new-cluster`, the dropped members may still be writing to the old chain.
    fn may_continue(&self) -> bool {
        !self.node.config().force_new_cluster || self.has_completed_copy
    }

    async fn continue_chain(&mut self, survey: &Survey, tail: &Tail) -> Result<UploadSession, SessionEnded> {
        self.archiver.meters.last_copy_ms.set(tail.copy.time);
        self.last_copy_time = self.last_copy_time.max(tail.copy.time);
        self.claim(survey, tail.chain, tail.owner, tail.last).await?;
        let line = Line::new("continuing the archive").with_text("chain", tail.chain.id);
        self.rt().log(Level::Info, line.with("archived-index", tail.last.index));
        let age = Span::millis(wall_ms(self.rt()).saturating_sub(tail.copy.time));
        let session = UploadSession {
            chain: tail.chain,
            uploaded: tail.last,
            link: tail.link,
            // Entries that fill a hole keep their times, although the files after the hole are newer.
            timestamp_min: if survey.ends_last(tail.chain) {
                tail.last.time
            } else {
                survey.floor(Some(tail))
            },
            copy: Some(tail.copy),
            follows_gap: false,
            bytes_since_copy: tail.bytes_since_copy,
            copy_due_at: self.rt().now() + Span(self.settings.copy_period().0.saturating_sub(age.0)),
            copy_in_progress: None,
        };
        self.publish(&session);
        Ok(session)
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
        let (index, revision) = (state.log_position.index, state.view.keyspace.revision());
        let point = Point { index, revision, time: self.next_copy_time(survey.floor(None)) };
        // Not simulated: a chain that is newer than this uploader's unfinished chain.
        // A first copy that keeps failing must not leave a chain behind at each attempt.
        let is_newest = |(chain, _): &(ChainName, Owner)| {
            survey.chains.iter().all(|other| other.name <= *chain || other.copies.is_empty())
        };
        let (chain, owner) =
            self.unfinished.filter(is_newest).unwrap_or_else(|| self.new_chain(survey, point));
        self.unfinished = Some((chain, owner));
        let mut session = UploadSession {
            chain,
            uploaded: point,
            link: self.archiver.feed.link_at(index),
            timestamp_min: point.time,
            copy: None,
            follows_gap: survey.time.is_some() || self.archiver.meters.last_copy_ms.get() > 0,
            bytes_since_copy: 0,
            copy_due_at: Moment(0),
            copy_in_progress: None,
        };
        self.claim(survey, chain, owner, point).await?;
        self.begin_copy(&mut session, state, point.time);
        self.publish(&session);
        Ok(session)
    }

    fn new_chain(&mut self, survey: &Survey, point: Point) -> (ChainName, Owner) {
        let (me, feed) = (self.upkeep.writer(), &self.archiver.feed);
        let is_foreign = |tail: &Tail| {
            tail.last.index > point.index || tail.link.contradicts(feed.link_at(tail.last.index))
        };
        let inherited = survey.inherited_owner(me, is_foreign).filter(|_| self.may_continue());
        let id = ChainId { time: point.time, salt: self.rng.u64() as u32 };
        let (level, line) = match survey.tails.first() {
            Some(tail) => {
                let line = Line::new("cannot continue the archive; beginning a new chain after a gap");
                (Level::Warn, line.with("archived-index", tail.last.index))
            }
            None if survey.chains.iter().any(|chain| chain.excludes(me)) => (
                Level::Warn,
                Line::new(
                    "this data directory is restored or copied; beginning a new chain beside the original's",
                ),
            ),
            None => (Level::Info, Line::new("beginning the archive")),
        };
        self.rt().log(level, line.with_text("chain", id).with("index", point.index));
        (ChainName { cluster: self.node.config().cluster_id, id }, inherited.unwrap_or(Owner(id.salt)))
    }

    /// Starts retention before the first upload, which fails while the store is full.
    async fn claim(
        &mut self,
        survey: &Survey,
        chain: ChainName,
        owner: Owner,
        point: Point,
    ) -> Result<(), SessionEnded> {
        let claim = self.upkeep.claim(owner);
        let shortened = survey.chains.iter().filter(|other| {
            (other.name == chain || other.owner() == Some(owner)) && other.keep() > claim.keep
        });
        let periods = shortened
            .map(|other| other.claims().map(|claim| claim.audit_period).fold(claim.audit_period, u64::max));
        let grace = Span::millis(periods.max().unwrap_or(0)).times(GRACE_AUDITS);
        self.upkeep.begin_tenure(Tenure { chain, owner, expires_from: self.rt().now() + grace });
        if survey.chain(chain).is_some_and(|listed| listed.claims().any(|listed| listed == claim)) {
            return Ok(());
        }
        // The caller's view pins old revisions, so the attempts are limited.
        self.put_with_retries(&chain.marker(point, Marker::Claim(claim)), Bytes::new(), true).await
    }
}
