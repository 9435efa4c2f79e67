//! An outage, a stop or a leadership transfer interrupts a full copy, which is the first of its chain or a later copy.
use super::{
    INTERVAL_MS, LATENCY_MS, Life, PATIENCE_MS,
    bucket::{
        Fault,
        Method::{PutFile, PutManifest, PutPart},
        Request,
    },
    settings,
    troubles::Handover,
};
use detcd_archive::StoreError;
use detcd_core::Limits;
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Context, same};

/// Entry files fall due between the parts of a full copy.
const SLOW_LATENCY_MS: u64 = INTERVAL_MS + 20;

pub fn play(context: &mut Context) -> Result<(), String> {
    let (members, bugs) = (*context.rng.pick(&[1, 1, 1, 1, 1, 2]), context.bugs);
    context.in_world(members, false, async move |stage, rng| {
        let mut life = Life::start(stage, members, bugs, settings(4 << 10, rng));
        let has_chain = rng.permille(700) && members == 1;
        if has_chain {
            life.write(0).await?;
            life.settle(PATIENCE_MS).await?;
        }
        *life.bucket.latency_ms.lock() = SLOW_LATENCY_MS;
        let mut abandoned = None;
        if has_chain && rng.coin() {
            abandoned = life.chains()?.pop().map(|chain| chain.name.id.to_string());
            *life.forces_new_cluster.lock() = true;
            life.restart(0).await?;
        }
        let mark = life.mark();
        life.interrupt(rng).await?;
        (*life.bucket.fault.lock(), *life.bucket.latency_ms.lock()) = (None, LATENCY_MS);
        life.write(life.leader().await?).await?;
        life.settle(PATIENCE_MS).await?;
        let strays =
            life.count(&mark, |request| request.is_upload() && request.chain() == abandoned.as_deref());
        same("the uploads to the chain from before --force-new-cluster", strays, 0)?;
        life.check_integrity()
    })
}

impl Life {
    async fn interrupt(&mut self, rng: &mut Rng) -> Result<(), String> {
        let (leader, mark, parts) = (self.leader().await?, self.mark(), rng.below(3));
        self.wait_until("a full copy", PATIENCE_MS, || self.count(&mark, |it| it.method == PutPart) >= parts)
            .await?;
        if self.members > 1 {
            self.stage.handle.enter(|world| world.transfer_leadership(1 - leader));
            self.wait_until("a transfer", PATIENCE_MS, || !self.status(leader).is_uploader).await?;
            let deposed = self.mark();
            self.stage.sleep_ms(5 * SLOW_LATENCY_MS).await;
            let parts = self.count(&deposed, |request| {
                request.by.0 == leader && matches!(request.method, PutPart | PutManifest)
            });
            ensure!(parts <= 1, "a former leader uploads {parts} parts of a rival chain");
            return Ok(());
        }
        let methods = *rng.pick(&[&[PutFile], &[PutPart], &[PutPart], &[PutManifest]]);
        *self.bucket.fault.lock() = Some(Fault {
            methods,
            error: StoreError::Failed("down".into()),
            takes_effect: rng.permille(200),
        });
        self.write(leader).await?;
        if rng.permille(300) {
            return self.hand_over(Handover::Stop).await;
        }
        self.stage.sleep_ms(14 * SLOW_LATENCY_MS).await;
        ensure!(
            self.chains()?.iter().all(|chain| chain.stretches().len() <= 1),
            "a full copy overtakes its entries"
        );
        self.bucket.requests.with(|requests| check_retries(requests))
    }
}

/// The pauses of a lone uploader double up to the interval, and it abandons a full copy after its last attempt.
fn check_retries(requests: &[Request]) -> Result<(), String> {
    let requests = Vec::from_iter(requests.iter().filter(|request| request.is_sequential()));
    let (mut pause_ns, mut is_copying) = (INTERVAL_MS * 1_000_000 / 64, false);
    let (first_pause_ns, mut attempts) = (pause_ns, 0);
    for (request, next) in requests.iter().zip(&requests[1..]).filter(|(it, _)| it.method.is_put()) {
        is_copying |= request.method == PutPart;
        if request.is_upload() {
            (pause_ns, attempts) = (first_pause_ns, 0);
            is_copying &= request.method != PutManifest;
            continue;
        }
        (pause_ns, attempts) = ((2 * pause_ns).min(INTERVAL_MS * 1_000_000), attempts + 1);
        // Without its first manifest a chain restores nothing, so that upload is never abandoned.
        let has_copy = requests
            .iter()
            .any(|it| it.is_upload() && it.method == PutManifest && it.chain() == request.chain());
        let is_limited = has_copy || request.method != PutManifest;
        let (name, is_last) =
            (&request.name, is_limited && attempts >= Limits::default().archive.full_copy_attempts);
        ensure!(
            !is_copying || next.is_survey() == is_last,
            "attempt {attempts} of {name} is followed by {}",
            next.name
        );
        let paused_ns = next.time.start - request.time.end;
        ensure!(
            next.is_survey() || (pause_ns..pause_ns + INTERVAL_MS * 100_000).contains(&paused_ns),
            "attempt {attempts} of {name} is followed by a pause of {paused_ns} ns"
        );
        if next.is_survey() {
            (is_copying, attempts) = (false, 0);
        }
    }
    Ok(())
}
