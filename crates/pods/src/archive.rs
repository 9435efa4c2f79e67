//! The archive as evidence of a release's data, and the upkeep of its lineage.
use crate::{Host, Pod, Position, host::within};
use detcd_archive::{
    Error, Store,
    lineage::{Entry, Lineages},
    retention,
};
use detcd_core::{ClusterId, SeededBugs};
use detcd_driver::ArchiveSettings;
use futures_util::FutureExt as _;
use std::sync::Arc;

const READ_TIMEOUT_MS: u64 = 30_000;
/// A read that hangs keeps its thread.
const READS_MAX: usize = 8;
const CHECK_MS: u64 = 500;
const RETRY_MS: u64 = 10_000;
const EXPIRY_PERIOD_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Archived {
    pub last: Option<Position>,
    pub last_order: u64,
}

async fn read(store: &dyn Store, release: u32) -> Result<Archived, Error> {
    let lineages = Lineages::list(store).await?;
    let last = lineages.last_state(store, release).await?;
    Ok(Archived {
        last: last.map(|(cluster, point)| Position { cluster: cluster.0, revision: point.revision }),
        last_order: lineages.of_release(release).map(|entry| entry.order).max().unwrap_or(0),
    })
}

async fn expire(
    store: &dyn Store,
    settings: ArchiveSettings,
    current: Entry,
    now: u64,
) -> Result<(), String> {
    let Some(policy) = settings.retention(SeededBugs::NONE) else { return Ok(()) };
    let mut first_error = None;
    for mut removal in
        retention::expired_before(store, current, now, policy).await.map_err(|error| error.to_string())?
    {
        while removal.step(store).await {}
        first_error = first_error.or(removal.first_error);
    }
    first_error.map_or(Ok(()), |error| Err(error.to_string()))
}

impl<H: Host> Pod<H> {
    pub(crate) async fn archived(&self) -> Result<Archived, String> {
        let Some((store, _)) = self.settings.archive.clone() else { return Ok(Archived::default()) };
        if Arc::strong_count(&self.archive_reads) > READS_MAX {
            return Err("earlier reads still hang".to_owned());
        }
        let (release, count) = (self.client.urls.release(), self.archive_reads.clone());
        let work = async move {
            let _count = count;
            read(&*store, release).await.map_err(|error| error.to_string())
        };
        within(self.host(), READ_TIMEOUT_MS, self.host().offload(work.boxed())).await
    }

    /// The entry of this pod's cluster, while the pod leads it.
    fn lineage_entry(&self) -> Option<Entry> {
        let me = self.status();
        let (cluster, release) = (ClusterId(me.leading()?.cluster), self.client.urls.release());
        Some(Entry { release, founded_at: me.origin.founded_at, cluster, order: me.last_order() })
    }

    /// Never returns.
    pub(crate) async fn record_lineage<T>(&self) -> T {
        let Some((store, _)) = &self.settings.archive else { return std::future::pending().await };
        let mut recorded = None;
        loop {
            if let Some(entry) = self.lineage_entry().filter(|entry| Some(*entry) != recorded) {
                let store = store.clone();
                match self.host().offload(async move { entry.put(&*store).await }.boxed()).await {
                    Ok(()) => recorded = Some(entry),
                    Err(error) => {
                        self.warn("cannot record this cluster in the archive", &error.to_string());
                        self.host().sleep(RETRY_MS).await;
                    }
                }
            }
            self.host().sleep(CHECK_MS).await;
        }
    }

    /// Never returns.
    pub(crate) async fn expire_former_clusters<T>(&self) -> T {
        let Some((store, settings)) = &self.settings.archive else { return std::future::pending().await };
        loop {
            self.host().sleep(settings.copy_period().as_millis().clamp(CHECK_MS, EXPIRY_PERIOD_MS)).await;
            let Some(entry) = self.lineage_entry() else { continue };
            let (store, settings, now) = (store.clone(), *settings, self.host().wall_ms());
            if let Err(reason) =
                self.host().offload(async move { expire(&*store, settings, entry, now).await }.boxed()).await
            {
                self.warn("cannot remove a former cluster from the archive", &reason);
            }
        }
    }
}
