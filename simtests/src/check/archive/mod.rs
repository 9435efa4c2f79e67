//! Checks the archive: members report its contents correctly, it receives every entry once the object store works, it
//! passes verification, and each restore equals the reference model's state at that entry.
mod gaps;
mod restores;

use self::{gaps::Gaps, restores::Restores};
use super::checkers::ModelComparison;
use crate::{
    plan::archive::Archive,
    world::{archive::SimStore, cluster::Cluster},
};
use detcd_archive::{Chain, Marker, Memory, chains, verify::verify};
use detcd_core::Span;
use detcd_proto::raftpb::Entry;
use detcd_runtime_sim::{Concern, Rng, Slot, World};
use detcd_testkit::at_once;
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

pub const CHECKER: &str = "archive";
/// How often the archive is copied during the storm, for later restores.
const SAMPLES: usize = 3;

#[derive(Clone)]
pub struct ArchiveCheck {
    seed: u64,
    plan: Archive,
    store: SimStore,
    gaps: Gaps,
    samples: Shared<Vec<Memory>>,
    /// A violation found during the storm. It is reported after the members are checked, because a wrong state would be
    /// the root cause of a wrong archive.
    early_finding: Shared<Option<String>>,
}

impl ArchiveCheck {
    pub fn new(seed: u64, plan: &Archive, cluster: &Cluster) -> ArchiveCheck {
        let store = SimStore::new(seed, plan, cluster);
        ArchiveCheck {
            seed,
            plan: plan.clone(),
            gaps: Gaps::new(plan, &store, cluster),
            store,
            samples: Shared::default(),
            early_finding: Shared::default(),
        }
    }

    /// Connects the members to the store. Call it before they start.
    pub fn begin(&self, world: &mut World) {
        world.add_observer(self.gaps.clone());
        self.store.connect(world, self.gaps.on_upload());
    }

    /// The chains of this run that have a full copy, with their files.
    fn chains(&self, objects: &Memory) -> Vec<Chain> {
        let mut chains = at_once(chains(objects, None)).expect("memory does not fail");
        chains.retain(|chain| Some(chain.name) != self.store.predecessor && !chain.copies.is_empty());
        for chain in &mut chains {
            at_once(chain.list_files(objects, 0, None)).expect("memory does not fail");
        }
        chains
    }

    /// The last entry that can be restored.
    fn restorable(&self, objects: &Memory) -> u64 {
        let stretches = self.chains(objects).into_iter().flat_map(|chain| chain.stretches());
        stretches.map(|stretch| stretch.last.index).max().unwrap_or(0)
    }

    /// Copies the archive at random moments of the storm, and checks the members' reports.
    pub async fn sample(self, cluster: Cluster, storm_ns: u64) {
        let mut rng = Rng::split(self.seed, Concern::Workload, 2_400);
        let mut moments: Vec<u64> = (0..SAMPLES).map(|_| rng.below(storm_ns)).collect();
        moments.sort_unstable();
        for at in moments {
            cluster.handle().sleep_until(at).await;
            self.samples.lock().push(self.store.ever.copy());
            if let Some(text) = self.false_report(&cluster) {
                self.early_finding.lock().get_or_insert(text);
            }
        }
    }

    fn false_report(&self, cluster: &Cluster) -> Option<String> {
        let restorable = self.restorable(&self.store.ever);
        (0..cluster.len()).find_map(|slot: Slot| {
            let (node, _) = cluster.node(slot)?;
            let (status, _) = node.archive_status()?;
            let (member, archived, buffered) = (slot + 1, status.archived_index, status.buffer_bytes);
            if archived > restorable {
                return Some(format!(
                    "m{member} reports entry {archived} as archived, and only {restorable} is"
                ));
            }
            // One entry may be larger than a small buffer.
            let entry_bytes = node.config().max_request_bytes as u64;
            (buffered > self.plan.buffer_bytes.max(entry_bytes))
                .then(|| format!("m{member} buffers {buffered} bytes for the archive"))
        })
    }

    /// Waits until the archive has the entries that the cluster has applied, and the uploaders know it.
    pub async fn await_entries(&self, cluster: &Cluster) -> Option<String> {
        if let Some(text) = self.early_finding.lock().take() {
            return Some(text);
        }
        let applied = cluster.updates().map(|(_, update)| update.log_position.index).max()?;
        let interval_ns = Span::millis(self.plan.interval_ms).as_nanos();
        // Allow for a request from the storm that is still in flight, and for a ReadIndex timeout. A first full copy
        // that kept failing waits for up to ten backoffs.
        let backoff_intervals = 10 * cluster.config(0).limits.archive.full_copy_backoff_intervals as u64;
        let deadline = cluster.handle().now()
            + (4 + backoff_intervals) * interval_ns
            + cluster.config(0).request_timeout().as_nanos()
            + 2_000_000_000;
        loop {
            let status = |slot| Some((slot, cluster.node(slot)?.0.archive_status()?.0));
            let statuses: Vec<_> = cluster.living().into_iter().filter_map(status).collect();
            let lagging =
                statuses.iter().find(|(_, status)| status.is_uploader && status.archived_index < applied);
            let is_over = cluster.handle().now() >= deadline || cluster.has_violation();
            match lagging {
                Some((slot, status)) if is_over => {
                    let (member, archived) = (slot + 1, status.archived_index);
                    return Some(format!(
                        "m{member} has archived entry {archived} of {applied}, long after everything healed"
                    ));
                }
                None if is_over || statuses.iter().any(|(_, status)| status.is_uploader) => break,
                _ => cluster.handle().sleep(interval_ns).await,
            }
        }
        let restorable = self.restorable(&self.store.live);
        let short =
            || format!("the archive ends at entry {restorable} of {applied}, and no member reports a lag");
        self.false_report(cluster)
            .or_else(|| (restorable < applied && !self.has_overtaken_copy()).then(short))
    }

    fn has_overtaken_copy(&self) -> bool {
        self.store.history.lock().has_overtaken_copy
    }

    /// Verifies the archive and restores from it. `log` has the committed entries, if they are known.
    pub fn judge(
        &self,
        cluster: &Cluster,
        model: &ModelComparison,
        log: Option<&BTreeMap<u64, Entry>>,
    ) -> Result<(), String> {
        let count = |what, n: u64| {
            if n > 0 {
                cluster.handle().enter(|world| world.count_many(what, n));
            }
        };
        let (ever, bugs) = (&self.store.ever, cluster.settings().bugs);
        let chains = self.chains(ever);
        count("archive: a second chain", u64::from(chains.len() > 1));
        for chain in &chains {
            let verified = at_once(verify(ever, chain, &mut Vec::new()));
            let verified = verified.map_err(|error| error.to_string())?;
            if let Some(problem) = verified.problems.first() {
                return Err(format!("the archive does not verify: {problem}"));
            }
            if log.is_some() && chain.has(Marker::Forked) {
                return Err(format!("chain {} has one history, and is marked as forked", chain.name.id));
            }
            count("judged: full copies by a replay", verified.copies_compared);
            let overlaps = chain.files.windows(2).filter(|pair| pair[1].first <= pair[0].last.index);
            count("archive: files overlap", overlaps.count() as u64);
        }
        let mut restores = Restores::new(Rng::split(self.seed, Concern::Workload, 2_401), bugs);
        for sample in self.samples.lock().iter() {
            restores.at_random(sample, &self.chains(sample), 1)?;
        }
        restores.at_random(ever, &chains, 3)?;
        restores.newest(ever)?;
        if let Some(keep_ms) = self.plan.keep_ms.filter(|_| !self.has_overtaken_copy()) {
            let limit = self.store.history.lock().retention_ms.saturating_sub(keep_ms);
            count("judged: moments that retention keeps", restores.kept(ever, &self.store.live, limit)?);
        }
        let Some(log) = log else { return Ok(()) };
        count("judged: new chains of the archive", self.gaps.judge(log)?);
        let states =
            restores.states.into_iter().filter(|(_, state)| Some(state.chain) != self.store.predecessor);
        let states = states.map(|(what, state)| (what, state.view, state.log_position));
        count("judged: restores by a model", model.compare_restored(cluster, log, states)?);
        Ok(())
    }
}
