//! The promises of `docs/operating/archive.md`: lag, cost, metrics, timestamps and retention.
use super::{
    COPY_INTERVAL_MS, INTERVAL_MS, KEEP_MS, Life, Write,
    bucket::{Method, Request},
};
use detcd_archive::{
    Chain, StoreError, chains,
    restore::{self, Restored, Target},
    verify::verify,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::{at_once, difference::is_equal, property::same};
use std::collections::BTreeSet;

/// A follower applies a write within this time after its acknowledgement.
const APPLY_MS: u64 = 40;

/// The start of a period whose requests and log lines are judged.
#[derive(Default)]
pub struct Mark {
    ms: u64,
    requests: usize,
    lines: usize,
}

impl Request {
    pub fn is_upload(&self) -> bool {
        self.error.is_none() && self.method.is_put()
    }

    pub fn is_survey(&self) -> bool {
        self.method == Method::List && self.name.starts_with("full") && !self.continues_retention
    }

    /// The uploader makes these requests one at a time. Retention runs beside them.
    pub fn is_sequential(&self) -> bool {
        self.method.is_put() || self.is_survey()
    }

    pub fn chain(&self) -> Option<&str> {
        chain_in(&self.name)
    }

    /// A missing object is a fact about the archive, and no failure of the store.
    pub fn is_failure(&self) -> bool {
        self.error.as_ref().is_some_and(|error| (self.method, error) != (Method::Get, &StoreError::NotFound))
    }
}

pub fn chain_in(name: &str) -> Option<&str> {
    name.split('/').nth(2)
}

fn time_in(name: &str) -> Option<u64> {
    name.split_once("-t")?.1.split('.').next()?.parse().ok()
}

fn chains_in(requests: &[Request]) -> usize {
    let copies =
        requests.iter().filter(|request| request.is_upload() && request.method == Method::PutManifest);
    BTreeSet::from_iter(copies.map(Request::chain)).len()
}

impl Life {
    pub fn mark(&self) -> Mark {
        Mark {
            ms: self.now_ms(),
            requests: self.bucket.requests.lock().len(),
            lines: self.log.0.lock().len(),
        }
    }

    pub fn count(&self, since: &Mark, counts: impl Fn(&Request) -> bool) -> u64 {
        self.bucket.requests.lock()[since.requests..].iter().filter(|request| counts(request)).count() as u64
    }

    pub fn logged(&self, since: &Mark, words: &str) -> u64 {
        self.log.0.lock()[since.lines..].iter().filter(|line| line.contains(words)).count() as u64
    }

    pub fn check_lag(&self, writes: &[Write], lag_ms_max: u64) -> Result<(), String> {
        for slot in 0..self.members {
            let status = self.status(slot);
            let unarchived = status.archived_index + 1..=self.applied(slot);
            let oldest = writes.iter().find(|write| status.is_uploader && unarchived.contains(&write.index));
            let (age_ms, lag_ms) =
                (oldest.map_or(0, |write| self.now_ms() - write.acknowledged_ms), status.lag.as_millis());
            ensure!(
                age_ms.max(lag_ms) <= lag_ms_max,
                "member {slot} has not archived a write after {age_ms} ms: {status:?}"
            );
            ensure!(
                if status.is_uploader { lag_ms + APPLY_MS + INTERVAL_MS >= age_ms } else { lag_ms == 0 },
                "member {slot} lags by {age_ms} ms, and reports {status:?}"
            );
            ensure!(
                status.buffer_bytes <= self.settings.buffer_bytes,
                "member {slot} exceeds its buffer: {status:?}"
            );
        }
        Ok(())
    }

    /// Time bounds the number of requests, and the log tells of failures, copies and gaps.
    pub fn check_requests(&self, since: &Mark, may_gap: bool) -> Result<(), String> {
        let (elapsed_ms, uploaders) =
            (self.now_ms() - since.ms, 1 + self.second_uploader.lock().iter().len() as u64);
        let (intervals, periods) = (elapsed_ms / INTERVAL_MS + 1, elapsed_ms / COPY_INTERVAL_MS + 3);
        let done = |method| self.count(since, |request| request.method == method && request.error.is_none());
        let (failures, copies) = (self.count(since, Request::is_failure), done(Method::PutManifest));
        let refused_deletes =
            self.count(since, |request| request.is_failure() && request.method == Method::Delete);
        // Each run of retention may try every object.
        let (failures, objects) =
            (failures - refused_deletes, self.count(&Mark::default(), |it| it.method.is_put()));
        let is_of_copy = |request: &Request| matches!(request.method, Method::PutPart | Method::PutManifest);
        let refused_copies =
            self.count(since, |request| !may_gap && request.is_failure() && is_of_copy(request));
        for (what, count, bound) in [
            // A copy is given up after six attempts, for twelve intervals.
            ("failed uploads of full copies", refused_copies, 6 * (intervals / 12 + 1)),
            ("failed requests", failures, intervals + periods + 20),
            ("failed deletes", refused_deletes, periods * objects),
            ("entry files", done(Method::PutFile), intervals + periods),
            ("full copies", copies, periods),
            ("listings", done(Method::List), 6 * (failures + periods)),
        ] {
            ensure!(count <= uploaders * bound, "{count} {what} in {elapsed_ms} ms");
        }
        let gaps = self.bucket.requests.with(|all| chains_in(all) - chains_in(&all[..since.requests]));
        ensure!(may_gap || gaps == 0, "a new chain begins although the old chain can be continued");
        ensure!(self.logged(since, "beginning") >= gaps as u64, "a new chain is not logged");
        ensure!(
            failures == 0 || self.logged(&Mark::default(), "Warn cannot") > 0,
            "{failures} failures are not logged"
        );
        ensure!(
            !self.has_true_clocks || self.logged(&Mark::default(), "is ahead of") == 0,
            "a true clock is reported as wrong"
        );
        let has_recovered =
            self.count(since, |request| request.is_failure() && request.method == Method::PutFile) > 4;
        ensure!(
            !has_recovered
                || may_gap
                || uploaders > 1
                || self.writes.is_empty()
                || self.logged(since, "takes uploads again") > 0,
            "the end of an outage is not logged"
        );
        same("the logged full copies", self.logged(since, "archived a full copy"), copies)
    }

    pub fn check_meters(&self) -> Result<(), String> {
        for slot in 0..self.members {
            let node = self.stage.node(slot).ok_or("a member is down")?;
            let (status, meters) = node.archive_status().ok_or("a member does not archive")?;
            let by = (slot, self.stage.handle.enter(|world| world.life_of(slot)));
            let all = self.bucket.requests.lock();
            let own = || all.iter().filter(|request| request.by == by);
            let uploads = || own().filter(|request| request.is_upload());
            same(
                "the metrics of uploads and bytes",
                [meters.uploads.get(), meters.uploaded_bytes.get()],
                [uploads().count() as u64, uploads().map(|request| request.body.len() as u64).sum()],
            )?;
            // The refused deletions of a retention run count once.
            let failed = || own().filter(|request| request.is_failure());
            let failures =
                failed().filter(|request| request.method != Method::Delete).count()..=failed().count();
            let counted = meters.failures.get() as usize;
            ensure!(failures.contains(&counted), "member {slot} counts {counted} of {failures:?} failures");
            let mut chains = BTreeSet::new();
            let copies =
                all.iter().filter(|request| request.method == Method::PutManifest && request.is_upload());
            let firsts = copies.filter(|request| chains.insert(request.chain()));
            let gaps = firsts.skip(1).filter(|request| request.by == by).count() as u64;
            // The uploader may find, and continue, a chain whose manifest it believed lost.
            let is_certain =
                all.iter().all(|request| request.method != Method::PutManifest || request.is_upload());
            ensure!(
                !is_certain || meters.gaps.get() == gaps,
                "member {slot} counts {} of {gaps} gaps",
                meters.gaps.get()
            );
            let last_copy = uploads()
                .rfind(|request| request.method == Method::PutManifest)
                .filter(|_| self.has_true_clocks);
            let least =
                last_copy.and_then(|request| time_in(&request.name)).unwrap_or(u64::from(status.is_uploader));
            ensure!(
                meters.last_copy_ms.get() + APPLY_MS.min(least / 2) >= least,
                "member {slot} does not report its last full copy"
            );
        }
        Ok(())
    }

    pub fn chains(&self) -> Result<Vec<Chain>, String> {
        let mut chains = at_once(chains(&self.bucket.objects, None)).map_err(|error| error.to_string())?;
        for chain in &mut chains {
            at_once(chain.list_since(&self.bucket.objects, 0)).map_err(|error| error.to_string())?;
        }
        Ok(chains)
    }

    /// The last entry that can be restored.
    pub fn restorable(&self) -> Result<u64, String> {
        Ok(self
            .chains()?
            .iter()
            .flat_map(Chain::stretches)
            .map(|stretch| stretch.last.index)
            .max()
            .unwrap_or(0))
    }

    pub fn restore(&self, target: Target) -> Result<Restored, String> {
        let request = restore::Request { target, ..Default::default() };
        at_once(restore::restore(&self.bucket.objects, request, &mut Vec::new()))
            .map_err(|error| format!("a restore to {target:?} fails: {error}"))
    }

    /// Restores the newest state, and a moment within the retention period.
    pub fn check_restore(&self, rng: &mut Rng) -> Result<(), String> {
        let (newest, node) = (self.restore(Target::Newest)?, self.stage.node(0).ok_or("a member is down")?);
        ensure!(
            is_equal(&newest.view, &node.latest().view),
            "the newest state, {:?}, is not the cluster's",
            newest.point
        );
        let kept = Vec::from_iter(
            self.writes.iter().filter(|write| write.acknowledged_ms + KEEP_MS > self.now_ms()),
        );
        if kept.is_empty() || !self.has_true_clocks {
            return Ok(());
        }
        let write = if rng.coin() { kept[0] } else { *rng.pick(&kept) };
        let state = self.restore(Target::Time(write.acknowledged_ms + APPLY_MS))?;
        same(format_args!("the revision just after {write:?}"), state.point.revision, write.revision)
    }

    /// The archive verifies, and its uploaders kept the order on which readers and retention rely.
    pub fn check_integrity(&self) -> Result<(), String> {
        let all = self.bucket.requests.lock();
        for (at, request) in all.iter().enumerate().filter(|(_, request)| request.is_sequential()) {
            let (Request { name, by, method, .. }, earlier) = (request, &all[..at]);
            let is_claim =
                |it: &Request| it.name.ends_with(".claim") && it.is_upload() && it.chain() == request.chain();
            ensure!(
                !matches!(method, Method::PutFile | Method::PutPart) || earlier.iter().any(is_claim),
                "{name} has no owner"
            );
            let failed = earlier
                .iter()
                .rfind(|it| it.by == *by && it.is_sequential())
                .filter(|it| it.method.is_put() && it.is_failure());
            ensure!(
                failed.is_none_or(|failed| failed.name == *name || request.is_survey()),
                "an uploader skips a failed upload, and goes on with {name}"
            );
        }
        self.verify()
    }

    pub fn verify(&self) -> Result<(), String> {
        for chain in self.chains()? {
            let verified = at_once(verify(&self.bucket.objects, &chain, &mut Vec::new()));
            same("the archive's problems", verified.map(|verified| verified.problems), Ok(Vec::new()))?;
        }
        Ok(())
    }

    /// Once the cluster is idle, all that the troubles left behind expires.
    pub async fn check_end(&self) -> Result<(), String> {
        self.check_integrity()?;
        if !self.has_true_clocks {
            return Ok(());
        }
        let idle = self.mark();
        let is_renewed = || {
            let is_new = |name: &str| time_in(name) >= Some(idle.ms - COPY_INTERVAL_MS);
            let new = self.bucket.names(is_new);
            // A claim stays as long as its chain. If its deletion loses the response, a marker stays without an owner.
            let is_in_use = |old: &str| new.iter().any(|name| chain_in(name) == chain_in(old));
            let may_stay = |name: &str| name.ends_with(if is_in_use(name) { ".claim" } else { ".expired" });
            self.bucket.names(|name| !is_new(name) && !may_stay(name)).is_empty()
        };
        self.wait_until("the expiry of old objects", 4 * KEEP_MS, is_renewed).await?;
        self.check_requests(&idle, false)
    }
}
