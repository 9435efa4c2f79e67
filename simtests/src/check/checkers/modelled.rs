//! Members share every bug of their core, so some runs also compare them with a
//! [reference model](detcd_testkit::reference) that applies the same entries: pairs, counts and hashes at current and
//! old revisions, leases, users, and the files of checkpoints and snapshots.
//!
//! States are collected during the run and compared after it, in the order of the log, so the first difference is the
//! oldest one.
mod first_entry;

use crate::world::{
    client::events::{ClientEvent, ClientObserver, Finding},
    cluster::Cluster,
};
use detcd_core::{StateUpdate, View, checkpoint::LogPosition};
use detcd_proto::raftpb::Entry;
use detcd_runtime_sim::Slot;
use detcd_testkit::reference::compare::{compare_file, compare_hash, compare_view, stored};
use detcd_testkit::{
    origin::InitialData,
    reference::{Model, backend::Backend},
    shared::Shared,
};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, sync::Arc};

/// The number of states that are collected during the storm.
const SAMPLES: u64 = 8;

#[derive(Clone, Default)]
pub struct ModelComparison {
    /// The backend file with which every member began, if its content cannot be rebuilt from the log.
    start: Option<Arc<Backend>>,
    samples: Shared<Vec<Sample>>,
}

struct Sample {
    /// The index of the last entry applied to this state.
    index: u64,
    who: String,
    state: State,
}

enum State {
    Published(Arc<StateUpdate>),
    /// The content of a stored file; `None` if it cannot be read.
    Stored(Option<Box<Backend>>),
}

impl ModelComparison {
    /// The comparison for a run that starts with data.
    pub fn starting_from(initial_data: &InitialData) -> ModelComparison {
        let start = initial_data.backend().and_then(Backend::read).map(Arc::new);
        ModelComparison { start, ..ModelComparison::default() }
    }

    /// Collects states until the end of the storm, of one member at a time.
    pub async fn collect(self, cluster: Cluster, storm_ns: u64, stopped: impl Fn() -> bool) {
        for slot in (0..cluster.len()).cycle() {
            cluster.handle().sleep(storm_ns / SAMPLES).await;
            if stopped() {
                break;
            }
            if let Some(update) = cluster.update(slot).filter(|_| !cluster.has_changed_pages(slot)) {
                let mut sample = Sample::published(slot, update.clone());
                if cluster.settings().size(slot).disk_bytes.is_some() {
                    // The view would pin the member's files, which would keep their disk space in use.
                    sample.state = State::Stored(stored(&update.view, &update.log_position));
                }
                self.samples.lock().push(sample);
            }
        }
    }

    /// Compares all states with the model, which applies `log`. The members must have converged. Returns the number of
    /// compared states, or the first difference. `past`: the last index that was committed before the run.
    pub fn compare(&self, cluster: &Cluster, log: &BTreeMap<u64, Entry>, past: u64) -> Result<u64, String> {
        let mut samples = std::mem::take(&mut *self.samples.lock());
        samples.extend(last_states(cluster));
        samples.extend(checkpoints(cluster, past));
        self.compare_samples(cluster, log, samples)
    }

    /// Like [`ModelComparison::compare`], for the snapshot files of these states. Each comes with its description.
    pub fn compare_restored(
        &self,
        cluster: &Cluster,
        log: &BTreeMap<u64, Entry>,
        states: impl Iterator<Item = (String, View, LogPosition)>,
    ) -> Result<u64, String> {
        let sample = |(who, view, position): (String, View, LogPosition)| Sample {
            index: position.index,
            who,
            state: State::Stored(stored(&view, &position)),
        };
        self.compare_samples(cluster, log, states.map(sample).collect())
    }

    fn compare_samples(
        &self,
        cluster: &Cluster,
        log: &BTreeMap<u64, Entry>,
        mut samples: Vec<Sample>,
    ) -> Result<u64, String> {
        samples.sort_by_key(|sample| sample.index);

        let (mut model, mut applied) = self.first_model(cluster);
        let (start, mut compared) = (applied, 0);
        for sample in samples.iter().filter(|sample| sample.index >= start) {
            while applied < sample.index {
                applied += 1;
                let is_modelled = log.get(&applied).is_some_and(|entry| model.apply(entry).is_ok());
                if !is_modelled {
                    return Ok(compared);
                }
            }
            let difference = match &sample.state {
                State::Published(update) => compare_view(&model, &update.view),
                State::Stored(file) => compare_file(&model, sample.index, file.as_deref()),
            };
            if let Err(difference) = difference {
                return Err(format!("after {applied} entries of the log, {}: {difference}", sample.who));
            }
            compared += 1;
        }
        Ok(compared)
    }

    /// The model before the first entry of the log, and the index that it has applied.
    pub fn first_model(&self, cluster: &Cluster) -> (Model, u64) {
        let ttl_min = ttl_secs_min(cluster.settings().election.as_nanos());
        match &self.start {
            Some(start) => (Backend::clone(start).into_model(ttl_min), start.index),
            None => (Model::new(ttl_min), 0),
        }
    }
}

impl ClientObserver for ModelComparison {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        let ClientEvent::SnapshotSaved { member, applied, file } = event else { return None };
        let who = format!("the snapshot that m{} sent to a client", member + 1);
        let intact =
            file.split_last_chunk::<32>().filter(|(file, checksum)| Sha256::digest(file)[..] == checksum[..]);
        let Some(backend) =
            intact.and_then(|(file, _)| Backend::read(file)).filter(|backend| backend.index >= applied)
        else {
            return Some(("reference-model", format!("{who} is damaged, or older than the call")));
        };
        self.samples.lock().push(Sample {
            index: backend.index,
            who,
            state: State::Stored(Some(Box::new(backend))),
        });
        None
    }
}

impl Sample {
    fn published(slot: Slot, update: Arc<StateUpdate>) -> Sample {
        let (index, who) = (update.log_position.index, format!("m{}", slot + 1));
        Sample { index, who, state: State::Published(update) }
    }
}

/// The minimum lease TTL: one and a half election timeouts, in whole seconds.
fn ttl_secs_min(election_ns: u64) -> i64 {
    (election_ns * 3 / 2).div_ceil(1_000_000_000) as i64
}

/// The current states of all members, and a snapshot of the first one.
fn last_states(cluster: &Cluster) -> Vec<Sample> {
    let updates = cluster.updates();
    let mut samples: Vec<Sample> = updates.map(|(slot, update)| Sample::published(slot, update)).collect();
    if let Some(Sample { index, who, state: State::Published(update) }) = samples.first() {
        let state = State::Stored(stored(&update.view, &update.log_position));
        let snapshot = Sample { index: *index, who: format!("a snapshot of {who}"), state };
        samples.push(snapshot);
    }
    samples
}

/// The undamaged backend of each member, without the compacted rows that it may still have.
fn checkpoints(cluster: &Cluster, past: u64) -> Vec<Sample> {
    let ttl_min = ttl_secs_min(cluster.settings().election.as_nanos());
    let newest = |slot: Slot| {
        cluster.handle().enter(|world| {
            let disk = world.disk(slot);
            let file = Some(detcd_testkit::wal::backend(world, slot))
                .filter(|_| !disk.damaged().any(|path| path.ends_with("/db")))?;
            let (index, mut image) =
                (detcd_testkit::wal::position_of(file).filter(|at| at.index > 0)?.index, Vec::new());
            if let Ok(loaded) = detcd_testkit::origin::try_load(file) {
                detcd_core::checkpoint::Image::new(loaded.view, &loaded.log_position)
                    .write_next(usize::MAX, &mut image);
            }
            let mut backend = Backend::read(&image);
            // An imported backend keeps the requested TTL, but a member raises it to its minimum at start-up.
            if let Some(imported) = backend.as_mut().filter(|_| index <= past) {
                imported.leases.values_mut().for_each(|lease| lease.ttl = lease.ttl.max(ttl_min));
            }
            let state = State::Stored(backend.map(Box::new));
            Some(Sample { index, who: format!("the backend of m{} at {index}", slot + 1), state })
        })
    };
    cluster.living().into_iter().filter_map(newest).collect()
}
