//! Probes, audits and retention of a cluster whose bucket is healthy, damaged, locked, full or unreadable.
use super::{
    AUDIT_MS, COPY_INTERVAL_MS, INTERVAL_MS, KEEP_MS, LATENCY_MS, Life, PATIENCE_MS, audited_settings,
    bucket::{
        Fault,
        Method::{Delete, Get, List, PutFile, PutManifest, PutMarker, PutOther, PutPart},
        Request,
    },
    checks::{Mark, chain_in},
    troubles::Handover,
};
use detcd_archive::{Marker, StoreError, put_marker, restore::Target};
use detcd_core::Span;
use detcd_driver::{ArchiveMeters, ArchiveSettings};
use detcd_runtime_sim::{Rng, Slot};
use detcd_testkit::{
    at_once,
    property::{Context, same},
};
use std::collections::BTreeSet;

pub fn play(context: &mut Context) -> Result<(), String> {
    let (members, bugs) = (*context.rng.pick(&[1, 1, 1, 3]), context.bugs);
    context.in_world(members, false, async move |stage, rng| {
        let keep = (members == 1 && rng.permille(300)).then_some(Span::millis(KEEP_MS));
        let mut life = Life::start(stage, members, bugs, ArchiveSettings { keep, ..audited_settings() });
        *life.bucket.latency_ms.lock() = LATENCY_MS;
        if members == 1 && rng.permille(250) {
            life.fail_first_copy().await?;
        }
        life.archive_write().await?;
        match rng.below(4) {
            0 | 1 if keep.is_some() => life.fill_bucket().await?,
            _ if keep.is_some() => life.lock_objects(rng).await?,
            0 => life.deny_probe(rng).await?,
            1 => life.withhold_key().await?,
            _ => life.change_leaders(rng).await?,
        }
        life.check_no_alarm().await?;
        if keep.is_none() {
            life.damage(rng).await?;
            life.write_once(rng).await?;
        }
        life.writes.clear();
        life.check_restore(rng)
    })
}

impl Life {
    pub fn meter(&self, slot: Slot, read: impl Fn(&ArchiveMeters) -> u64) -> u64 {
        self.stage.node(slot).and_then(|node| Some(read(node.archive_status()?.1))).unwrap_or(0)
    }

    pub async fn await_clean_audit(&self) -> Result<(), String> {
        let (leader, since) = (self.leader().await?, self.now_ms() + 1);
        self.wait_until("a clean audit", 10 * AUDIT_MS, || {
            self.meter(leader, |it| it.last_audit_ms.get()) > since
        })
        .await
    }

    async fn check_no_alarm(&mut self) -> Result<(), String> {
        *self.bucket.policy.lock() = None;
        self.archive_write().await?;
        self.await_clean_audit().await?;
        for alarm in ["has lost entries", "cannot be restored", "clone"] {
            ensure!(self.logged(&Mark::default(), alarm) == 0, "a false alarm is logged: {alarm}");
        }
        let names = self.bucket.names(|_| true);
        same("the chains", BTreeSet::from_iter(names.iter().map(|name| chain_in(name))).len(), 1)?;
        same("the notices of a restore", self.restore(Target::Newest)?.notices, Vec::new())
    }

    /// The attempts slow down, share one chain, and leave no parts behind.
    async fn fail_first_copy(&self) -> Result<(), String> {
        self.bucket.deny(|_, method, name| method == PutPart && name.ends_with("1.gz"));
        self.leader().await?;
        self.stage.sleep_ms(30 * INTERVAL_MS).await;
        let attempts = self.count(&Mark::default(), |it| it.method == PutPart && it.is_upload());
        ensure!((2..=4).contains(&attempts), "{attempts} attempts at the first full copy");
        let parts = self.bucket.names(|name| name.starts_with("full/") && name.ends_with(".gz"));
        ensure!(parts.len() <= 1, "abandoned parts stay: {parts:?}");
        *self.bucket.policy.lock() = None;
        Ok(())
    }

    async fn change_leaders(&mut self, rng: &mut Rng) -> Result<(), String> {
        *self.bucket.latency_ms.lock() = *rng.pick(&[LATENCY_MS, INTERVAL_MS / 3]);
        for _ in 0..2 {
            let leader = self.leader().await?;
            self.write(leader).await?;
            self.stage.sleep_ms(rng.below(AUDIT_MS)).await;
            if self.members > 1 && rng.coin() {
                // The deposed leader wakes up with an audit due, and finds its successor's files.
                let other = (leader + 1) % self.members;
                self.stage.handle.enter(|world| world.pause(leader));
                self.wait_until("an election", PATIENCE_MS, || self.uploaders().any(|slot| slot != leader))
                    .await?;
                self.write(other).await?;
                self.stage.sleep_ms(2 * AUDIT_MS).await;
                self.stage.handle.enter(|world| world.resume(leader));
            } else {
                self.hand_over(*rng.pick(&[Handover::Crash, Handover::Stop, Handover::Transfer])).await?;
            }
            self.archive_write().await?;
        }
        *self.bucket.latency_ms.lock() = LATENCY_MS;
        Ok(())
    }

    /// A missing permission shows on a follower too, and the member keeps serving.
    async fn deny_probe(&mut self, rng: &mut Rng) -> Result<(), String> {
        let (slot, denied) =
            ((self.leader().await? + 1) % self.members, *rng.pick(&[PutOther, Get, List, Delete]));
        self.bucket.deny(move |member, method, _| (member, method) == (slot, denied));
        self.restart(slot).await?;
        self.write(slot).await?;
        let has_failed = || self.meter(slot, |meters| meters.probe_failed.get()) > 0;
        same(format_args!("a failed probe without {denied:?}"), has_failed(), denied != Delete)?;
        *self.bucket.policy.lock() = None;
        if denied == Delete {
            self.restart(slot).await?;
        }
        self.wait_until("a clean probe", 5 * AUDIT_MS, || {
            !has_failed() && self.bucket.probes.objects().is_empty()
        })
        .await
    }

    /// A member without a key must not add plaintext to an encrypted archive.
    async fn withhold_key(&mut self) -> Result<(), String> {
        self.bucket.set_policy(|_, method, _| (method == Get).then(|| StoreError::NoKey("no key".into())));
        let mark = self.mark();
        self.hand_over(Handover::Crash).await?;
        self.write(self.leader().await?).await?;
        self.stage.sleep_ms(2 * AUDIT_MS).await;
        same("the uploads without a key", self.count(&mark, |request| !request.body.is_empty()), 0)
    }

    /// Retention makes room although no upload succeeds.
    async fn fill_bucket(&mut self) -> Result<(), String> {
        self.bucket.deny(|_, method, _| method == Delete);
        self.wait_until("seven full copies", PATIENCE_MS, || self.bucket.manifests() >= 7).await?;
        self.stage.sleep_ms(COPY_INTERVAL_MS / 2).await;
        let (objects, capacity) = (self.bucket.objects.clone(), self.bucket.names(|_| true).len());
        self.bucket.deny(move |_, method, _| {
            !matches!(method, Get | List | Delete) && objects.objects().len() >= capacity
        });
        self.archive_write().await
    }

    /// Retention goes on past locked objects, which `verify` does not mistake for damage.
    async fn lock_objects(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.archive_write().await?;
        let old = self.bucket.names(|name| !name.ends_with(".claim"));
        let locked = BTreeSet::from([rng.pick(&old).clone(), rng.pick(&old).clone()]);
        let denied = locked.clone();
        self.bucket.deny(move |_, method, name| method == Delete && denied.contains(name));
        let left = || BTreeSet::from_iter(self.bucket.names(|name| old.iter().any(|old| old == name)));
        let undeleted = || self.meter(0, |meters| meters.undeleted_objects.get());
        self.wait_until("expiry past locked objects", 5 * KEEP_MS, || {
            left() == locked && undeleted() == locked.len() as u64
        })
        .await?;
        self.stage.sleep_ms(INTERVAL_MS).await;
        self.verify()?;
        *self.bucket.policy.lock() = None;
        self.wait_until("the expiry of unlocked objects", 2 * KEEP_MS, || {
            left().is_empty() && undeleted() == 0
        })
        .await
    }

    /// The bucket replaces no object. It loses responses, or two uploaders choose the same names.
    async fn write_once(&mut self, rng: &mut Rng) -> Result<(), String> {
        let objects = self.bucket.objects.clone();
        self.bucket.deny(move |_, method, name| {
            !matches!(method, Get | List | Delete) && objects.objects().contains_key(name)
        });
        let (methods, error) =
            (&[PutFile, PutPart, PutManifest, PutMarker], StoreError::Failed("timeout".into()));
        *self.bucket.fault.lock() = Some(Fault { methods, error, takes_effect: true });
        self.archive_write().await?;
        if rng.coin() {
            self.request_copy().await?;
        }
        *self.bucket.fault.lock() = None;
        if self.members > 1 {
            let second = (self.leader().await? + 1) % self.members;
            *self.second_uploader.lock() = Some(second);
            self.restart(second).await?;
            for _ in 0..4 {
                self.archive_write().await?;
            }
        }
        Ok(())
    }

    /// A request causes exactly one full copy.
    async fn request_copy(&self) -> Result<(), String> {
        let (chain, mark) = (self.chains()?.pop().ok_or("there is no chain")?, self.mark());
        let point = chain.next_copy_request();
        at_once(put_marker(&self.bucket.objects, chain.name, point, Marker::CopyRequest))
            .map_err(|error| error.to_string())?;
        self.stage.sleep_ms(4 * AUDIT_MS).await;
        let is_copy = |request: &Request| request.method == PutManifest && request.is_upload();
        same("the full copies after a request", self.count(&mark, is_copy), 1)
    }
}
