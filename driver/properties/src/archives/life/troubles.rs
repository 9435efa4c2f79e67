//! The troubles, each with what must hold while it lasts.
use super::{
    BURST_BYTES, COPY_INTERVAL_MS, INTERVAL_MS, KEEP_MS, LATENCY_MS, Life, PATIENCE_MS, SMALL_BUFFER_BYTES,
    bucket::{
        Fault,
        Method::{self, Delete, Get, List, PutFile, PutManifest, PutMarker, PutPart},
    },
};
use detcd_archive::StoreError;
use detcd_proto::etcdserverpb::{AlarmRequest, AlarmType, DeleteRangeRequest, alarm_request::AlarmAction};
use detcd_runtime_sim::{Rng, Slot};

/// The interval, and slack for the requests before an upload.
pub const HEALTHY_LAG_MS: u64 = 2 * INTERVAL_MS;
/// Entries also wait for the retries of a full copy.
const RETRYING_LAG_MS: u64 = 8 * INTERVAL_MS;

#[derive(Clone, Debug)]
enum Trouble {
    Store(Fault),
    SlowStore,
    /// The uploader changes, perhaps during a fault of the store.
    Takeover(Handover, Option<Fault>),
    ClockStep {
        slot: Slot,
        by_ms: i64,
    },
    CorruptAlarm,
}

#[derive(Clone, Copy, Debug)]
pub enum Handover {
    Crash,
    Stop,
    Transfer,
}

impl Life {
    /// The first chain, which a stop may interrupt, and the start of a second uploader.
    pub async fn begin(&mut self, rng: &mut Rng) -> Result<(), String> {
        *self.bucket.latency_ms.lock() = 40;
        self.wait_until("the first upload", PATIENCE_MS, || !self.bucket.objects.objects().is_empty())
            .await?;
        if self.members == 1 && rng.coin() {
            self.hand_over(Handover::Stop).await?;
        }
        *self.bucket.latency_ms.lock() = LATENCY_MS;
        let leader = self.leader().await?;
        self.write(leader).await?;
        self.settle(PATIENCE_MS).await?;
        if self.settings.buffer_bytes > BURST_BYTES && rng.coin() {
            self.burst(leader).await?;
        }
        if self.members > 1 && self.settings.buffer_bytes > SMALL_BUFFER_BYTES && rng.permille(700) {
            let second = (leader + 1) % self.members;
            *self.second_uploader.lock() = Some(second);
            self.restart(second).await?;
            self.settle(PATIENCE_MS).await?;
            ensure!(self.status(second).is_uploader, "the second uploader does not upload");
        }
        self.writes.clear();
        Ok(())
    }

    /// An entry that is larger than the state is uploaded before the interval ends, and causes a full copy.
    async fn burst(&self, leader: Slot) -> Result<(), String> {
        let (mark, key) = (self.mark(), vec![b'k'; BURST_BYTES as usize].into());
        let delete = DeleteRangeRequest { key, ..Default::default() };
        self.stage
            .call(leader, async |node| node.delete_range(delete).await)
            .await
            .map_err(|error| error.to_string())?;
        let is_done = |method| self.count(&mark, |request| request.method == method) > 0;
        self.wait_until("archiving a burst", INTERVAL_MS * 4 / 5, || is_done(PutFile) && is_done(PutManifest))
            .await
    }

    pub async fn suffer(&mut self, rng: &mut Rng) -> Result<(), String> {
        let trouble = self.draw(rng);
        self.endure(trouble.clone(), rng).await.map_err(|why| format!("{why} ({trouble:?})"))
    }

    /// Leaves expired objects behind, for a later run of retention to find.
    pub async fn refuse_deletes(&self, rng: &mut Rng) {
        let error = if rng.coin() { StoreError::NotFound } else { StoreError::Failed("denied".into()) };
        *self.bucket.fault.lock() = Some(Fault { methods: &[Delete], error, takes_effect: rng.coin() });
        self.stage.sleep_ms(COPY_INTERVAL_MS).await;
        *self.bucket.fault.lock() = None;
    }

    fn draw(&self, rng: &mut Rng) -> Trouble {
        let fault = |rng: &mut Rng, methods: &[&'static [Method]]| {
            let methods = *rng.pick(methods);
            // After a missing tail two uploaders write two chains, and a wrong clock may expire either.
            let may_miss = !methods.contains(&Get) || self.second_uploader.lock().is_none();
            let error =
                if may_miss && rng.coin() { StoreError::NotFound } else { StoreError::Failed("down".into()) };
            Fault { methods, error, takes_effect: rng.permille(300) }
        };
        let handover = *rng.pick(&[Handover::Crash, Handover::Stop, Handover::Transfer]);
        match rng.below(14) {
            0..=5 => Trouble::Store(fault(
                rng,
                &[
                    &[PutFile],
                    &[PutPart],
                    &[PutManifest],
                    &[List],
                    &[Delete],
                    &[PutFile, PutPart, PutManifest, PutMarker, Get, List, Delete],
                ],
            )),
            6 => Trouble::SlowStore,
            7 => Trouble::Takeover(handover, None),
            8..=10 => Trouble::Takeover(handover, Some(fault(rng, &[&[Get], &[Get], &[List], &[PutFile]]))),
            11 | 12 => Trouble::ClockStep {
                slot: rng.index(self.members),
                by_ms: *rng.pick(&[-2_000, 2_000, 3_600_000]),
            },
            _ => Trouble::CorruptAlarm,
        }
    }

    async fn endure(&mut self, trouble: Trouble, rng: &mut Rng) -> Result<(), String> {
        let (mark, has_small_buffer) = (self.mark(), self.settings.buffer_bytes == SMALL_BUFFER_BYTES);
        let (mut may_gap, mut patience_ms) = (false, 10 * INTERVAL_MS);
        match &trouble {
            Trouble::Store(fault) => {
                *self.bucket.fault.lock() = Some(fault.clone());
                may_gap = has_small_buffer && !matches!(fault.methods, [List | Delete]);
                if may_gap {
                    // The first copy of the next chain backs off.
                    patience_ms = PATIENCE_MS;
                }
                let lag_ms_max = match fault.methods {
                    [List | Delete] => HEALTHY_LAG_MS,
                    [PutPart | PutManifest] if !may_gap => RETRYING_LAG_MS,
                    _ => u64::MAX,
                };
                self.load(lag_ms_max).await?;
            }
            Trouble::SlowStore => {
                *self.bucket.latency_ms.lock() = INTERVAL_MS / 2;
                may_gap = has_small_buffer;
                self.load(if may_gap { u64::MAX } else { RETRYING_LAG_MS }).await?;
            }
            Trouble::Takeover(handover, fault) => {
                self.write(self.leader().await?).await?;
                self.bucket.fault.lock().clone_from(fault);
                self.hand_over(*handover).await?;
                may_gap = has_small_buffer
                    || fault
                        .as_ref()
                        .is_some_and(|fault| fault.methods == [Get] && fault.error == StoreError::NotFound);
                patience_ms = PATIENCE_MS;
                self.load(u64::MAX).await?;
                self.writes.clear();
            }
            &Trouble::ClockStep { slot, by_ms } => {
                self.has_true_clocks = false;
                self.stage
                    .handle
                    .enter(|world| world.set_clock(slot, |clock, _| clock.step_wall(by_ms * 1_000_000)));
                self.load(HEALTHY_LAG_MS).await?;
                self.stage.sleep_ms(KEEP_MS).await;
            }
            Trouble::CorruptAlarm => {
                self.set_corrupt_alarm(AlarmAction::Activate).await?;
                self.stage.sleep_ms(HEALTHY_LAG_MS).await;
                let raised = self.mark();
                self.stage.sleep_ms(COPY_INTERVAL_MS + INTERVAL_MS).await;
                ensure!(
                    self.count(&raised, |request| request.method == PutPart) == 0,
                    "a corrupt state may be copied"
                );
                self.set_corrupt_alarm(AlarmAction::Deactivate).await?;
            }
        }
        (*self.bucket.fault.lock(), *self.bucket.latency_ms.lock()) = (None, LATENCY_MS);
        self.settle(patience_ms).await?;
        if may_gap {
            self.writes.clear();
        }
        self.check_requests(&mark, may_gap)?;
        self.check_meters()?;
        self.check_restore(rng)
    }

    pub async fn hand_over(&self, handover: Handover) -> Result<(), String> {
        let (leader, handle) = (self.leader().await?, &self.stage.handle);
        match handover {
            Handover::Transfer if self.members > 1 => {
                handle.enter(|world| world.transfer_leadership((leader + 1) % self.members));
                self.stage.sleep_ms(INTERVAL_MS).await;
                return Ok(());
            }
            Handover::Stop => {
                let applied = self.applied(leader);
                handle.enter(|world| world.stop(leader));
                // The uploader gives up on a store that refuses, long before the timeout.
                let patience_ms = self.settings.stop_timeout.as_millis() - INTERVAL_MS;
                self.wait_until("a stop", patience_ms, || handle.enter(|world| !world.is_up(leader))).await?;
                let is_refused =
                    self.bucket.fault.lock().as_ref().is_some_and(|fault| fault.methods[0].is_put());
                ensure!(
                    is_refused || self.restorable()? >= applied,
                    "a stop leaves entry {applied} unarchived"
                );
            }
            Handover::Crash | Handover::Transfer => {}
        }
        self.restart(leader).await
    }

    pub async fn restart(&self, slot: Slot) -> Result<(), String> {
        self.stage.handle.enter(|world| {
            world.crash(slot);
            world.start(slot);
        });
        let start = async |node: detcd_driver::Node<_>| {
            node.ready().await;
            Ok(())
        };
        self.stage.insist("a start", slot, start).await
    }

    pub async fn set_corrupt_alarm(&self, action: AlarmAction) -> Result<(), String> {
        let request = AlarmRequest { action: action.into(), member_id: 0, alarm: AlarmType::Corrupt.into() };
        self.stage.insist("an alarm", 0, move |node| async move { node.alarm(request).await }).await.map(drop)
    }
}
