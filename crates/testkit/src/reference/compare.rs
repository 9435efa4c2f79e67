//! Compares a member's state or file with the model.
mod users;

use super::{Lease, Model, Revision, Row, backend::Backend};
use crate::quoted::Quoted;
use bytes::Bytes;
use detcd_core::{
    ClientError, View,
    checkpoint::{Image, LogPosition},
    query,
};
use detcd_proto::{etcdserverpb::RangeRequest, mvccpb::KeyValue};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Display},
};

/// The first difference between the model and a member.
#[derive(Debug, PartialEq)]
pub struct Difference {
    what: String,
    model: String,
    member: String,
}

pub type Compared = Result<(), Difference>;

impl Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {}, and {} in the reference model", self.what, self.member, self.model)
    }
}

/// The content of a view's file; None if it cannot be read.
pub fn stored(view: &View, log_position: &LogPosition) -> Option<Box<Backend>> {
    let (mut image, mut file) = (Image::new(view.clone(), log_position), Vec::new());
    while image.write_next(1 << 20, &mut file) {}
    Backend::read(&file).map(Box::new)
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

pub fn compare_hash(model: &Model, view: &View, at: i64) -> Compared {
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
        let told = |keys: Vec<&[u8]>| {
            let keys: Vec<String> = keys.into_iter().map(|key| Quoted(key).to_string()).collect();
            format!("[{}]", keys.join(" "))
        };
        same(
            || format!("the list of keys of lease {id}"),
            told(model.keys_of(*id).into_iter().map(|key| &key[..]).collect()),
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

pub fn compare_file(model: &Model, index: u64, file: Option<&Backend>) -> Compared {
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
mod tests;
