//! The store loses or corrupts objects that the newest state needs. The uploader must notice that and heal the archive.
use super::{AUDIT_MS, Life, PATIENCE_MS, bucket::Method};
use detcd_archive::{
    StoreError,
    restore::{Notice, Target},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;

/// Every tenth audit lists and reads all files. Twice that leaves slack.
const DETECTION_MS: u64 = 20 * AUDIT_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Emptied,
    Lost,
    Truncated,
    BadCiphertext,
    WrongKey,
}

impl Life {
    pub async fn damage(&mut self, rng: &mut Rng) -> Result<(), String> {
        use Damage::{BadCiphertext, Emptied, Lost, Truncated, WrongKey};
        self.writes.clear();
        for _ in 0..2 {
            self.archive_write().await?;
        }
        self.stage.sleep_ms(rng.below(3 * AUDIT_MS)).await;
        let chain = self.chains()?.pop().ok_or("there is no chain")?;
        let copy = *chain.copies.last().ok_or("there is no full copy")?;
        let name = match rng.below(5) {
            0 => chain.name.manifest(copy),
            1 => chain.name.part(copy, rng.below(2)),
            _ => chain.name.file(chain.files[chain.files.len() - 1 - rng.index(2)]),
        };
        let damage = *rng.pick(&[Emptied, Lost, Lost, Lost, Lost, Truncated, BadCiphertext, WrongKey]);
        self.inflict(damage, name.clone());
        let is_hole = damage == Lost && name.starts_with("log/");
        self.check_healing(is_hole, rng).await.map_err(|why| format!("{why} ({damage:?}: {name})"))
    }

    fn inflict(&self, damage: Damage, name: String) {
        let mut objects = self.bucket.objects.objects();
        let error = match damage {
            Damage::Emptied => return objects.clear(),
            Damage::Lost => return drop(objects.remove(&name)),
            Damage::Truncated => None,
            Damage::BadCiphertext => Some(StoreError::Corrupt("bad tag".into())),
            Damage::WrongKey => Some(StoreError::WrongKey("another key".into())),
        };
        objects.entry(name.clone()).and_modify(|bytes| bytes.truncate(bytes.len() / 2));
        self.bucket.set_policy(move |_, method, read| {
            error.clone().filter(|_| method == Method::Get && read == name)
        });
    }

    async fn check_healing(&mut self, is_hole: bool, rng: &mut Rng) -> Result<(), String> {
        let (leader, mark) = (self.leader().await?, self.mark());
        let failed_audits = |life: &Life| life.meter(leader, |meters| meters.failed_audits.get());
        let before = failed_audits(self);
        if rng.coin() {
            self.stage.sleep_ms(AUDIT_MS / 2).await;
            self.write(leader).await?;
        }
        self.wait_until("noticing damage", DETECTION_MS, || failed_audits(self) > before).await?;
        self.settle(5 * AUDIT_MS).await?;
        self.await_clean_audit().await?;
        same("the failed audits", failed_audits(self) - before, 1)?;
        same("the new chains", self.logged(&mark, "beginning"), u64::from(!is_hole))?;
        let notices = self.restore(Target::Newest)?.notices;
        ensure!(
            notices.iter().all(|it| matches!(it, Notice::Succeeds { .. })),
            "a healed archive has {notices:?}"
        );
        // The entries that fill a hole keep their times.
        if let Some(write) = self.writes.first().filter(|_| is_hole) {
            let state = self.restore(Target::Time(write.acknowledged_ms + 1))?;
            same("the revision at a moment near the hole", state.point.revision, write.revision)?;
        }
        Ok(())
    }

    pub async fn archive_write(&mut self) -> Result<(), String> {
        self.write(self.leader().await?).await?;
        self.settle(PATIENCE_MS).await
    }
}
