//! Decides which runs of intact WAL records this member wrote. Only a segment header names the WAL's owner, so a run
//! without a header must be linked to a run with one.
//!
//! After the CRC chain, the strongest link is an entry's request ID: 16 bits of the proposer's member ID, then a
//! counter that each process starts at a random value (etcd: at the clock). Runs with nearby request IDs come from the
//! same process, and so from the same cluster, even if another cluster has the same member IDs.
use super::{
    frame::BLOCK_BYTES,
    runs::{RecordContent, RecordRun},
};
use crate::{SeededBugs, seeded};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use detcd_proto::{
    Message,
    etcdserverpb::Metadata,
    raftpb::{ConfChange, Entry, EntryType},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOrigin {
    Ours,
    /// Another run contains all of this run's records.
    Duplicate,
    Foreign,
    /// No evidence links the run to this member or to another cluster.
    Unverified,
}

// Not in `Limits`: part of a format, or a unit.
/// Request IDs that differ only in this many low bits are attributed to the same proposer process.
const COUNTER_BITS: u32 = 20;

/// Returns the origin of each run, and the WAL's owner if a segment header names it. `members` are the member IDs in
/// the checkpoint.
pub fn classify_runs(
    runs: &[RecordRun],
    members: &[u64],
    bugs: SeededBugs,
) -> (Vec<RunOrigin>, Option<Metadata>) {
    let request_id_prefixes: Vec<BTreeSet<u64>> = runs.iter().map(request_id_prefixes).collect();
    let mut known_members: BTreeSet<u16> = members.iter().map(|id| *id as u16).collect();
    let duplicate_flags = duplicate_flags(runs, bugs);
    let groups = groups(runs, &request_id_prefixes, &duplicate_flags);
    let chosen = choose_own_group(&groups, &known_members);
    let owner = chosen.and_then(|chosen| groups[&chosen].header).map(|(_, owner)| owner);
    let mut ours: Vec<&RunGroup> = chosen.iter().map(|chosen| &groups[chosen]).collect();
    known_members.extend(ours.iter().flat_map(|group| &group.members));
    if ours.first().is_some_and(|group| !group.has_requests) {
        let linkable = groups.values().filter(|group| group.has_requests && group.header.is_none());
        let linkable = linkable.filter(|group| !group.members.is_disjoint(&known_members));
        ours.extend(linkable.max_by_key(|group| group.bytes));
    }
    let our_bytes: usize = ours.iter().map(|group| group.bytes).sum();

    let mut origins = alloc::vec![RunOrigin::Duplicate; runs.len()];
    for group in groups.values() {
        // A group with more bytes than ours suggests that we chose the wrong group, so it is never dismissed as
        // foreign.
        let is_foreign = group.has_requests
            && group.members.is_disjoint(&known_members)
            && group.bytes <= our_bytes.max(BLOCK_BYTES);
        let is_ours = ours.iter().any(|ours| core::ptr::eq(*ours, group));
        for &run in &group.runs {
            let has_other_owner = runs[run].records.iter().any(|record| {
                matches!((&record.content, owner), (RecordContent::Metadata(found), Some(owner)) if *found != owner)
            });
            let origin = match (is_foreign || has_other_owner, is_ours) {
                (true, _) => RunOrigin::Foreign,
                (false, true) => RunOrigin::Ours,
                (false, false) => RunOrigin::Unverified,
            };
            origins[run] = seeded!(origin, bugs, SalvageAppliesForeignBlock = RunOrigin::Ours);
        }
    }
    (origins, owner)
}

/// Runs attributed to one writer, because they are adjacent, name the same owner, or have nearby request IDs.
#[derive(Default)]
struct RunGroup {
    runs: Vec<usize>,
    bytes: usize,
    longest_run_bytes: usize,
    /// The length in bytes and the owner metadata of the longest run that has a segment header.
    header: Option<(usize, Metadata)>,
    /// Zeros follow the run in `header`, as they follow the end of a WAL.
    is_header_run_complete: bool,
    has_requests: bool,
    /// The low 16 bits of each member ID that the runs mention.
    members: BTreeSet<u16>,
}

/// Picks the group that this member most likely wrote. `known_members` holds the low 16 bits of the checkpoint's member
/// IDs.
fn choose_own_group(groups: &BTreeMap<usize, RunGroup>, known_members: &BTreeSet<u16>) -> Option<usize> {
    let candidates = || {
        groups
            .iter()
            .filter(|(_, group)| known_members.is_empty() || !group.members.is_disjoint(known_members))
    };
    let largest_group = |has_header: bool| {
        let groups = candidates().filter(|(_, group)| group.header.is_some() == has_header);
        groups.max_by_key(|(_, group)| (has_header || group.has_requests, group.bytes))
    };
    match (largest_group(true), largest_group(false)) {
        // It is likelier that one foreign disk block overwrote the only segment header than that many foreign blocks
        // directly follow our header.
        (Some((_, header)), Some((headerless, group)))
            if header.bytes <= BLOCK_BYTES
                && !header.is_header_run_complete
                && group.longest_run_bytes > BLOCK_BYTES =>
        {
            Some(*headerless)
        }
        (header, headerless) => header.or(headerless).map(|(group, _)| *group),
    }
}

fn groups(
    runs: &[RecordRun],
    request_id_prefixes: &[BTreeSet<u64>],
    duplicate_flags: &[bool],
) -> BTreeMap<usize, RunGroup> {
    let mut parents: Vec<usize> = (0..runs.len()).collect();
    let (mut run_by_id_prefix, mut run_by_owner) = (BTreeMap::new(), BTreeMap::new());
    for (run_index, run) in runs.iter().enumerate() {
        let mut links: Vec<usize> = run.preceding_run.into_iter().collect();
        links.extend(
            run.header
                .map(|header| *run_by_owner.entry((header.node_id, header.cluster_id)).or_insert(run_index)),
        );
        for &id_prefix in &request_id_prefixes[run_index] {
            links.extend(run_by_id_prefix.range(id_prefix - 1..=id_prefix + 1).map(|(_, run)| *run));
            run_by_id_prefix.insert(id_prefix, run_index);
        }
        for link in links {
            let (one, other) = (find_root(&mut parents, run_index), find_root(&mut parents, link));
            parents[one.max(other)] = one.min(other);
        }
    }
    let mut groups = BTreeMap::<usize, RunGroup>::new();
    for (run_index, run) in runs.iter().enumerate().filter(|(run_index, _)| !duplicate_flags[*run_index]) {
        let (group, bytes) =
            (groups.entry(find_root(&mut parents, run_index)).or_default(), run.total_bytes());
        group.runs.push(run_index);
        group.bytes += bytes;
        group.longest_run_bytes = group.longest_run_bytes.max(bytes);
        if let Some(header) = run.header.filter(|_| group.header.is_none_or(|(longest, _)| bytes > longest)) {
            group.header = Some((bytes, header));
            group.is_header_run_complete = run.is_followed_by_zeros;
        }
        group.has_requests |= !request_id_prefixes[run_index].is_empty();
        group.members.extend(
            request_id_prefixes[run_index].iter().map(|id_prefix| (id_prefix >> (48 - COUNTER_BITS)) as u16),
        );
        group.members.extend(mentioned_member_ids(run).filter(|id| *id != 0).map(|id| id as u16));
    }
    groups
}

fn find_root(parents: &mut [usize], mut run: usize) -> usize {
    while parents[run] != run {
        parents[run] = parents[parents[run]];
        run = parents[run];
    }
    run
}

/// For each run, whether another run contains its first and last record, and hence all its records. Among identical
/// runs, the first is not a duplicate.
fn duplicate_flags(runs: &[RecordRun], bugs: SeededBugs) -> Vec<bool> {
    let ends = |run: &RecordRun| [run.first(), run.last()].map(|record| (record.crc, record.len));
    let mut containing_runs: BTreeMap<_, BTreeSet<usize>> =
        runs.iter().flat_map(ends).map(|end| (end, BTreeSet::new())).collect();
    for (run_index, run) in seeded!(runs, bugs, SalvageMergesByPosition = &[]).iter().enumerate() {
        for record in &run.records {
            containing_runs
                .entry((record.crc, record.len))
                .and_modify(|containing_runs| containing_runs.extend([run_index]));
        }
    }
    let rank = |run_index: usize| (runs[run_index].records.len(), core::cmp::Reverse(run_index));
    let is_duplicate = |(run_index, run)| {
        let [first, last] = ends(run).map(|end| &containing_runs[&end]);
        first.intersection(last).any(|other| rank(*other) > rank(run_index))
    };
    runs.iter().enumerate().map(is_duplicate).collect()
}

/// Decodes only the request ID of an `InternalRaftRequest`, a v2 `Request` or a `ConfChange`.
#[derive(Message)]
struct Proposal {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "100")]
    header: Option<ProposalHeader>,
}

#[derive(Message)]
struct ProposalHeader {
    #[prost(uint64, tag = "1")]
    id: u64,
}

/// The nonzero request IDs of a run without their low `COUNTER_BITS`. Such a prefix identifies the proposer process.
fn request_id_prefixes(run: &RecordRun) -> BTreeSet<u64> {
    let id_prefix = |entry: &Entry| {
        let proposal = Proposal::decode(entry.data.as_deref()?).ok()?;
        Some(proposal.header.map_or(proposal.id, |header| header.id) >> COUNTER_BITS)
    };
    let mut all = BTreeSet::new();
    // `extend` deduplicates as it goes; `collect` would first buffer one prefix per entry.
    all.extend(run.entries().filter_map(id_prefix).filter(|id_prefix| *id_prefix != 0));
    all
}

/// The member IDs in a run's segment header, votes, checkpoint marks and membership changes.
fn mentioned_member_ids(run: &RecordRun) -> impl Iterator<Item = u64> {
    let marked = run.checkpoint_marks().filter_map(|mark| mark.conf_state.as_ref());
    let marked = marked.flat_map(|members| members.voters.iter().chain(&members.learners).copied());
    let changed = run.entries().filter_map(decode_conf_change).map(|change| change.node_id);
    let voted = run.hard_states().map(|state| state.vote);
    run.header.map(|header| header.node_id).into_iter().chain(marked).chain(changed).chain(voted)
}

pub fn decode_conf_change(entry: &Entry) -> Option<ConfChange> {
    let data = entry.data.clone().filter(|_| entry.r#type == EntryType::EntryConfChange as i32)?;
    ConfChange::decode(data).ok()
}
