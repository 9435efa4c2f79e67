//! Troubles of a lone member that leave its archive unfit for the common checks, and so come last.
use super::{
    COPY_INTERVAL_MS, INTERVAL_MS, LATENCY_MS, Life, PATIENCE_MS,
    bucket::{Fault, Method, Request},
    checks::Mark,
    troubles::{HEALTHY_LAG_MS, Handover},
};
use detcd_archive::StoreError;
use detcd_proto::etcdserverpb::{MemberAddRequest, PutRequest, alarm_request::AlarmAction};
use detcd_runtime_sim::{Rng, peer_url};
use detcd_testkit::property::same;

impl Life {
    pub async fn end(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.write(0).await?;
        self.settle(PATIENCE_MS).await?;
        match rng.below(6) {
            0 => self.fail_each_upload_once().await,
            1 => self.turn_clock_back().await,
            2 => self.lower_learner_limit(rng).await,
            3 => self.stop_slowly().await,
            _ => self.force_new_cluster(rng).await,
        }
    }

    /// A single failure is logged, and costs neither a full copy nor the flush at a stop.
    async fn fail_each_upload_once(&mut self) -> Result<(), String> {
        let mark = self.mark();
        *self.bucket.is_flaky.lock() = true;
        self.wait_until("a full copy with retries", 4 * COPY_INTERVAL_MS, || {
            self.logged(&mark, "archived a full copy") > 0
        })
        .await?;
        self.write(0).await?;
        self.hand_over(Handover::Stop).await?;
        same(
            "the logged failures",
            self.logged(&mark, "Warn cannot upload"),
            self.count(&mark, Request::is_failure),
        )
    }

    /// The archive's times never decrease, and the next uploader warns of its clock.
    async fn turn_clock_back(&mut self) -> Result<(), String> {
        let mut latest = 0;
        for hours in [10, -10] {
            self.stage
                .handle
                .enter(|world| world.set_clock(0, |clock, _| clock.step_wall(hours * 3_600_000_000_000)));
            self.write(0).await?;
            self.settle(PATIENCE_MS).await?;
            let last = self
                .chains()?
                .into_iter()
                .flat_map(|chain| chain.files)
                .map(|file| file.last)
                .max()
                .unwrap_or_default();
            ensure!(last.time >= latest, "{last:?} follows an entry of time {latest}");
            latest = last.time;
        }
        let mark = self.mark();
        self.restart(0).await?;
        self.settle(PATIENCE_MS).await?;
        ensure!(
            self.logged(&mark, "Warn the archive is ahead") > 0,
            "a clock that is behind is not reported"
        );
        Ok(())
    }

    /// An entry that is uploaded after a restart is replayed under the flags with which it was applied.
    async fn lower_learner_limit(&mut self, rng: &mut Rng) -> Result<(), String> {
        *self.bucket.fault.lock() =
            Some(Fault { methods: &[Method::PutFile], error: StoreError::NotFound, takes_effect: false });
        let learner = || MemberAddRequest { peer_urls: vec![peer_url(1)], is_learner: true };
        self.stage.insist("a new learner", 0, |node| async move { node.member_add(learner()).await }).await?;
        *self.max_learners.lock() = 0;
        self.hand_over(Handover::Stop).await?;
        *self.bucket.fault.lock() = None;
        self.settle(PATIENCE_MS).await?;
        self.check_restore(rng)?;
        self.check_integrity()
    }

    /// A member that drains its requests refuses the uploader's reads immediately. That must not flood the store.
    async fn stop_slowly(&self) -> Result<(), String> {
        *self.bucket.latency_ms.lock() = INTERVAL_MS;
        self.restart(0).await?;
        let (node, mark) = (self.stage.node(0).ok_or("the member is down")?, self.mark());
        self.stage
            .handle
            .enter(|world| world.disk_mut(0).knobs.stuck_until_ns = world.now() + PATIENCE_MS * 1_000_000);
        self.stage.handle.spawn(async move {
            let put = node.put(PutRequest { key: "key".into(), ..Default::default() });
            drop(futures_util::future::join(put, node.stop()).await);
        });
        *self.bucket.latency_ms.lock() = LATENCY_MS;
        self.check_idle_surveys(&mark).await
    }

    async fn check_idle_surveys(&self, since: &Mark) -> Result<(), String> {
        self.stage.sleep_ms(3 * INTERVAL_MS).await;
        let surveys = self.count(since, Request::is_survey);
        ensure!(surveys < 8, "{surveys} surveys of the archive in three intervals");
        Ok(())
    }

    /// Exactly one new chain begins, and not from a state that may be corrupt.
    async fn force_new_cluster(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.set_corrupt_alarm(AlarmAction::Activate).await?;
        *self.forces_new_cluster.lock() = true;
        self.restart(0).await?;
        let mark = self.mark();
        self.check_idle_surveys(&mark).await?;
        same("the uploads of a corrupt state", self.count(&mark, Request::is_upload), 0)?;
        let is_stopped = rng.coin();
        *self.bucket.latency_ms.lock() = if is_stopped { INTERVAL_MS } else { LATENCY_MS };
        self.set_corrupt_alarm(AlarmAction::Deactivate).await?;
        self.wait_until("a new chain", PATIENCE_MS, || self.logged(&mark, "Warn cannot continue") > 0)
            .await?;
        if is_stopped {
            return self.hand_over(Handover::Stop).await;
        }
        self.settle(PATIENCE_MS).await?;
        // An abandoned full copy makes the idle uploader reconnect.
        *self.bucket.fault.lock() =
            Some(Fault { methods: &[Method::PutPart], error: StoreError::NotFound, takes_effect: false });
        self.wait_until("continuing the new chain", 2 * COPY_INTERVAL_MS, || {
            self.logged(&mark, "continuing") > 0
        })
        .await?;
        self.write(0).await?;
        self.settle(HEALTHY_LAG_MS).await
    }
}
