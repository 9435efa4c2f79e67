//! Members share every bug of their core, so some runs also compare them with a
//! [reference model](crate::check::reference) that applies the same entries: pairs, counts and hashes at current and
//! old revisions, leases, users, and the files of checkpoints and snapshots.
//!
//! States are collected during the run and compared after it, in the order of the log, so the first difference is the
//! oldest one.
mod first_entry;
mod users;

use crate::{
    check::quoted::Quoted,
    check::reference::{Lease, Model, Revision, Row, backend::Backend},
    world::cluster::Cluster,
    world::origin::InitialData,
    world::shared::Shared,
    world::wal::CHECKPOINTS,
};
use bytes::Bytes;
use detcd_core::{
    ClientError, StateUpdate, View,
    checkpoint::{Image, LogPosition},
    query,
};
use detcd_proto::{etcdserverpb::RangeRequest, mvccpb::KeyValue, raftpb::Entry};
use detcd_runtime_sim::Slot;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Display},
    sync::Arc,
};

/// The number of states that are collected during the storm.
const SAMPLES: u64 = 8;

#[derive(Clone, Default)]
pub struct ModelComparison {
    /// The backend file with which every member began, if the log does not lead to its content.
    start: Option<Arc<Backend>>,
    samples: Shared<Vec<Sample>>,
}

/// A state of a member.
struct Sample {
    /// The last entry that it contains.
    index: u64,
    who: String,
    state: State,
}

enum State {
    Published(Arc<StateUpdate>),
    /// The content of a stored file; `None` if it cannot be read.
    Stored(Option<Box<Backend>>),
}

/// The first difference between the model and a member.
#[derive(Debug, PartialEq)]
pub struct Difference {
    what: String,
    model: String,
    member: String,
}

type Compared = Result<(), Difference>;

impl Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {}, and {} in the reference model", self.what, self.member, self.model)
    }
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
                let mut samples = self.samples.lock();
                samples.push(Sample::published(slot, update));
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

impl Sample {
    fn published(slot: Slot, update: Arc<StateUpdate>) -> Sample {
        let (index, who) = (update.log_position.index, format!("m{}", slot + 1));
        Sample { index, who, state: State::Published(update) }
    }
}

/// One and a half election timeouts, in whole seconds.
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

/// The content of a view's file; None if it cannot be read.
fn stored(view: &View, log_position: &LogPosition) -> Option<Box<Backend>> {
    let (mut image, mut file) = (Image::new(view.clone(), log_position), Vec::new());
    while image.write_next(1 << 20, &mut file) {}
    Backend::read(&file).map(Box::new)
}

/// The newest undamaged checkpoint of each member.
fn checkpoints(cluster: &Cluster, past: u64) -> Vec<Sample> {
    let ttl_min = ttl_secs_min(cluster.settings().election.as_nanos());
    let newest = |slot: Slot| {
        cluster.handle().enter(|world| {
            let disk = world.disk(slot);
            let files = disk.cached(CHECKPOINTS).filter_map(|(path, file)| {
                let name = path.rsplit('/').next()?.strip_suffix(".snap.db")?;
                let is_damaged = disk.damaged().any(|damaged| damaged == path);
                Some((u64::from_str_radix(name, 16).ok()?, file)).filter(|_| !is_damaged)
            });
            let (index, file) = files.max_by_key(|(index, _)| *index)?;
            let mut backend = Backend::read(file);
            // An import keeps the TTL that was asked for, and a start raises it to the member's minimum.
            if let Some(imported) = backend.as_mut().filter(|_| index <= past) {
                imported.leases.values_mut().for_each(|lease| lease.ttl = lease.ttl.max(ttl_min));
            }
            let state = State::Stored(backend.map(Box::new));
            Some(Sample { index, who: format!("the checkpoint of m{} at {index}", slot + 1), state })
        })
    };
    cluster.living().into_iter().filter_map(newest).collect()
}

fn same<T: PartialEq + Display>(what: impl FnOnce() -> String, model: T, member: T) -> Compared {
    if model == member {
        return Ok(());
    }
    Err(Difference { what: what(), model: model.to_string(), member: member.to_string() })
}

pub fn compare_view(model: &Model, view: &View) -> Compared {
    same(|| "the revision".into(), model.revision, view.keyspace.revision())?;
    same(|| "the last compaction".into(), model.compacted, view.keyspace.compact_revision())?;
    let revisions = revisions(model);
    for &at in &revisions {
        compare_pairs(model, view, at)?;
    }
    compare_leases(model, view)?;
    users::compare_table(&model.auth, &view.auth)?;
    for at in [model.compacted - 1, model.revision + 1].into_iter().filter(|&at| at > 0) {
        let expected = if at > model.revision { ClientError::FutureRev } else { ClientError::Compacted };
        let told = match query::range(view, &request(at, &zero(), &zero())) {
            Ok(_) => "readable".into(),
            Err(error) => error.to_string(),
        };
        same(|| format!("revision {at}"), expected.to_string(), told)?;
    }
    // A hash visits every change, so one for each state is enough.
    let middle = revisions.iter().nth(revisions.len() / 2).copied().unwrap_or(model.revision);
    let compaction = model.compactions.keys().next_back().copied().unwrap_or(middle);
    let choices = [model.revision, middle, compaction];
    compare_hash(model, view, choices[model.revision as usize % choices.len()])
}

/// The last compaction, the current revision, and some between them, more of the newer ones.
fn revisions(model: &Model) -> BTreeSet<i64> {
    let oldest = model.compacted.max(1);
    let steps = std::iter::successors(Some(1), |step| Some(step * 4));
    let between = steps.map(|step| model.revision - step).take_while(|&at| at > oldest);
    between.chain([oldest, model.revision]).collect()
}

/// The start of the interval of all keys, and its end.
fn zero() -> Bytes {
    Bytes::from_static(b"\0")
}

fn request(revision: i64, key: &Bytes, range_end: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), range_end: range_end.clone(), revision, ..RangeRequest::default() }
}

fn compare_pairs(model: &Model, view: &View, at: i64) -> Compared {
    let read = |request: &RangeRequest| {
        query::range(view, request).map_err(|error| Difference {
            what: format!("revision {at}"),
            model: "readable".into(),
            member: error.to_string(),
        })
    };
    let expected = model.range(&zero(), &zero(), at);
    let found = read(&request(at, &zero(), &zero()))?.kvs;
    let equal = expected.iter().zip(&found).take_while(|(one, other)| **one == *other).count();
    let (ours, theirs) = (expected.get(equal).copied(), found.get(equal));
    if let Some(key) = [ours, theirs].into_iter().flatten().map(|pair| &pair.key).min() {
        let of_key = |pair: Option<&KeyValue>| told_pair(pair.filter(|pair| pair.key == *key));
        let what = format!("key {} at revision {at}", Quoted(key));
        return Err(Difference { what, model: of_key(ours), member: of_key(theirs) });
    }

    // Each half has a count of its own. Without keys, both would be the whole.
    let half = expected.len() / 2;
    let middle = expected.get(half).map_or_else(zero, |pair| pair.key.clone());
    let intervals = [
        (zero(), zero(), expected.len()),
        (zero(), middle.clone(), half),
        (middle.clone(), zero(), expected.len() - half),
    ];
    let distinct = if expected.is_empty() { 1 } else { intervals.len() };
    for (place, (start, end, count)) in intervals.into_iter().enumerate().take(distinct) {
        let keys = || match place {
            0 => "all keys".to_owned(),
            1 => format!("the keys before {}", Quoted(&middle)),
            _ => format!("the keys from {} on", Quoted(&middle)),
        };
        let count = count as i64;
        let whole = request(at, &start, &end);
        let limited = read(&RangeRequest { limit: 1, ..whole.clone() })?;
        let counted = read(&RangeRequest { count_only: true, ..whole })?;
        same(|| format!("the count of {} at revision {at}", keys()), count, counted.count)?;
        same(|| format!("the count of {} at revision {at}, with a limit,", keys()), count, limited.count)?;
        same(|| format!("\"more\" of {} at revision {at}, with a limit,", keys()), count > 1, limited.more)?;
    }
    Ok(())
}

fn compare_hash(model: &Model, view: &View, at: i64) -> Compared {
    let answer = query::HashKvJob::new(view, at).map(|mut hashing| hashing.step(usize::MAX));
    let answer = match answer {
        Ok(answer) => answer.expect("the budget covers every change"),
        // Members forget the hashes of older compactions.
        Err(ClientError::Compacted) if at < model.compacted => return Ok(()),
        Err(error) => return same(|| format!("HashKV at revision {at}"), "a hash".into(), error.to_string()),
    };
    let bound = answer.compact_revision;
    // At a compaction, a member answers with the hash that it computed while it compacted, unless it restarted since.
    let hash = if bound == model.compacted {
        model.hash(bound, at)
    } else {
        let previous = model.compactions.get(&at).copied().unwrap_or(model.compacted);
        same(|| format!("the bound of HashKV at revision {at}"), previous, bound)?;
        model.compaction_hash(previous, at)
    };
    let what = || format!("HashKV at revision {at}, compacted at {bound},");
    same(what, format!("{hash:08x}"), format!("{:08x}", answer.hash))
}

fn compare_leases(model: &Model, view: &View) -> Compared {
    let stored =
        |lease: &detcd_core::lease::Lease| Lease { ttl: lease.ttl, remaining_ttl: lease.remaining_ttl };
    let leases = view.leases.iter().map(|(id, lease)| (*id, stored(lease))).collect();
    compare_stored_leases(model, &leases)?;
    view.leases.iter().try_for_each(|(id, lease)| {
        let told = |keys: Vec<&Bytes>| {
            let keys: Vec<String> = keys.into_iter().map(|key| Quoted(key).to_string()).collect();
            format!("[{}]", keys.join(" "))
        };
        same(
            || format!("the list of keys of lease {id}"),
            told(model.keys_of(*id)),
            told(lease.keys().collect()),
        )
    })
}

fn compare_stored_leases(model: &Model, leases: &BTreeMap<i64, Lease>) -> Compared {
    let told = |lease: Option<&Lease>| match lease {
        Some(Lease { ttl, remaining_ttl: 0 }) => format!("one of {ttl} s"),
        Some(Lease { ttl, remaining_ttl }) => format!("one of {ttl} s with {remaining_ttl} s left"),
        None => "missing".into(),
    };
    let ids: BTreeSet<&i64> = model.leases.keys().chain(leases.keys()).collect();
    ids.into_iter()
        .try_for_each(|id| same(|| format!("lease {id}"), told(model.leases.get(id)), told(leases.get(id))))
}

fn compare_file(model: &Model, index: u64, file: Option<&Backend>) -> Compared {
    let Some(file) = file else {
        return same(|| "the file".into(), "readable", "not readable");
    };
    same(|| "the index".into(), index, file.index)?;
    same(|| "the last compaction".into(), model.compacted, file.compacted.unwrap_or(-1))?;
    let (mut expected, mut found) = (model.rows(), file.rows.iter());
    loop {
        let (ours, theirs) = (expected.next(), found.next().map(|(revision, row)| (*revision, row)));
        if ours == theirs {
            if ours.is_none() {
                break;
            }
            continue;
        }
        let first = [ours, theirs].into_iter().flatten().min_by_key(|(revision, _)| *revision);
        let (revision, row) = first.expect("they differ, so one is there");
        let key = &row.pair.key;
        let is_it = |(at, other): &(Revision, &Row)| *at == revision && other.pair.key == *key;
        let told = |change: Option<(Revision, &Row)>| match change.filter(is_it) {
            Some((_, row)) if row.is_tombstone => "a deletion".into(),
            change => told_pair(change.map(|(_, row)| &row.pair)),
        };
        let what = format!("key {} at revision {}.{}", Quoted(key), revision.0, revision.1);
        return Err(Difference { what, model: told(ours), member: told(theirs) });
    }
    users::compare(&model.auth, &file.auth)?;
    compare_stored_leases(model, &file.leases)
}

fn told_pair(pair: Option<&KeyValue>) -> String {
    let Some(KeyValue { create_revision, mod_revision, version, value, lease, .. }) = pair else {
        return "missing".into();
    };
    let value = Quoted(value);
    format!("{value} (created {create_revision}, changed {mod_revision}, version {version}, lease {lease})")
}

#[cfg(test)]
#[path = "modelled_tests.rs"]
mod tests;
