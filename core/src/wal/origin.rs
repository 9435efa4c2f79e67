//! Decides which runs of intact WAL records this member wrote. Only a segment header names the WAL's owner, so a run
//! without a header must be linked to a run with one.
//!
//! After the CRC chain, the strongest link is an entry's request ID: 16 bits of the proposer's member ID, then a
//! counter that each process starts at a random value (etcd: at the clock). Runs with nearby request IDs come from the
//! same process, and so from the same cluster, even if another cluster has the same member IDs.
use super::{
    frame::BLOCK,
    runs::{Content, Run},
};
use crate::{SeededBug, SeededBugs};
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
pub enum Origin {
    Ours,
    /// Another run contains all of this run's records.
    Copy,
    Foreign,
    /// No evidence links the run to this member or to another cluster.
    Unverified,
}

/// Request IDs that differ only in this many low bits are attributed to the same proposer process.
const COUNTER_BITS: u32 = 20;

/// Returns the origin of each run, and the WAL's owner if a segment header names it. `members` are the member IDs in
/// the checkpoint.
pub fn classify(runs: &[Run], members: &[u64], bugs: SeededBugs) -> (Vec<Origin>, Option<Metadata>) {
    let processes: Vec<BTreeSet<u64>> = runs.iter().map(processes).collect();
    let mut known: BTreeSet<u16> = members.iter().map(|id| *id as u16).collect();
    let copies = copies(runs, bugs);
    let groups = groups(runs, &processes, &copies);
    let chosen = choose(&groups, &known);
    let owner = chosen.and_then(|chosen| groups[&chosen].head).map(|(_, owner)| owner);
    let mut ours: Vec<&Group> = chosen.iter().map(|chosen| &groups[chosen]).collect();
    known.extend(ours.iter().flat_map(|group| &group.members));
    if ours.first().is_some_and(|group| !group.has_requests) {
        let linkable = groups.values().filter(|group| group.has_requests && group.head.is_none());
        let linkable = linkable.filter(|group| !group.members.is_disjoint(&known));
        ours.extend(linkable.max_by_key(|group| group.bytes));
    }
    let our_bytes: usize = ours.iter().map(|group| group.bytes).sum();

    let mut origins = alloc::vec![Origin::Copy; runs.len()];
    for group in groups.values() {
        // A group with more bytes than ours suggests that we chose the wrong group, so it is never dismissed as
        // foreign.
        let is_foreign =
            group.has_requests && group.members.is_disjoint(&known) && group.bytes <= our_bytes.max(BLOCK);
        let is_ours = ours.iter().any(|ours| core::ptr::eq(*ours, group));
        for &run in &group.runs {
            let has_other_owner = runs[run].records.iter().any(|record| {
                matches!((&record.content, owner), (Content::Metadata(found), Some(owner)) if *found != owner)
            });
            origins[run] = match (is_foreign || has_other_owner, is_ours) {
                _ if bugs.has(SeededBug::SalvageAppliesForeignBlock) => Origin::Ours,
                (true, _) => Origin::Foreign,
                (false, true) => Origin::Ours,
                (false, false) => Origin::Unverified,
            };
        }
    }
    (origins, owner)
}

/// Runs attributed to one writer, because they are adjacent, name the same owner, or have nearby request IDs.
#[derive(Default)]
struct Group {
    runs: Vec<usize>,
    bytes: usize,
    longest: usize,
    /// The length in bytes and the owner metadata of the longest run that has a segment header.
    head: Option<(usize, Metadata)>,
    /// Zeros follow the run in `header`, as they follow the end of a WAL.
    is_head_complete: bool,
    has_requests: bool,
    /// The low 16 bits of each member ID that the runs mention.
    members: BTreeSet<u16>,
}

/// Picks the group that this member most likely wrote. `known_members` holds the low 16 bits of the checkpoint's member
/// IDs.
fn choose(groups: &BTreeMap<usize, Group>, known: &BTreeSet<u16>) -> Option<usize> {
    let possible =
        || groups.iter().filter(|(_, group)| known.is_empty() || !group.members.is_disjoint(known));
    let heaviest = |has_head: bool| {
        let groups = possible().filter(|(_, group)| group.head.is_some() == has_head);
        groups.max_by_key(|(_, group)| (has_head || group.has_requests, group.bytes))
    };
    match (heaviest(true), heaviest(false)) {
        // It is likelier that one foreign disk block overwrote the only segment header than that many foreign blocks
        // directly follow our header.
        (Some((_, head)), Some((rival, group)))
            if head.bytes <= BLOCK && !head.is_head_complete && group.longest > BLOCK =>
        {
            Some(*rival)
        }
        (head, rival) => head.or(rival).map(|(group, _)| *group),
    }
}

fn groups(runs: &[Run], processes: &[BTreeSet<u64>], copies: &[bool]) -> BTreeMap<usize, Group> {
    let mut parents: Vec<usize> = (0..runs.len()).collect();
    let (mut by_process, mut by_head) = (BTreeMap::new(), BTreeMap::new());
    for (at, run) in runs.iter().enumerate() {
        let mut links: Vec<usize> = run.continues.into_iter().collect();
        links.extend(run.head.map(|head| *by_head.entry((head.node_id, head.cluster_id)).or_insert(at)));
        for &process in &processes[at] {
            links.extend(by_process.range(process - 1..=process + 1).map(|(_, run)| *run));
            by_process.insert(process, at);
        }
        for link in links {
            let (one, other) = (root(&mut parents, at), root(&mut parents, link));
            parents[one.max(other)] = one.min(other);
        }
    }
    let mut groups = BTreeMap::<usize, Group>::new();
    for (at, run) in runs.iter().enumerate().filter(|(at, _)| !copies[*at]) {
        let (group, bytes) = (groups.entry(root(&mut parents, at)).or_default(), run.bytes());
        group.runs.push(at);
        group.bytes += bytes;
        group.longest = group.longest.max(bytes);
        if let Some(head) = run.head.filter(|_| group.head.is_none_or(|(longest, _)| bytes > longest)) {
            group.head = Some((bytes, head));
            group.is_head_complete = run.is_followed_by_zeros;
        }
        group.has_requests |= !processes[at].is_empty();
        group.members.extend(processes[at].iter().map(|process| (process >> (48 - COUNTER_BITS)) as u16));
        group.members.extend(mentioned(run).filter(|id| *id != 0).map(|id| id as u16));
    }
    groups
}

fn root(parents: &mut [usize], mut run: usize) -> usize {
    while parents[run] != run {
        parents[run] = parents[parents[run]];
        run = parents[run];
    }
    run
}

/// For each run, whether another run contains its first and last record, and hence all its records. Among identical
/// runs, the first is not a duplicate.
fn copies(runs: &[Run], bugs: SeededBugs) -> Vec<bool> {
    let ends = |run: &Run| [run.first(), run.last()].map(|record| (record.crc, record.len));
    let mut holders: BTreeMap<_, BTreeSet<usize>> =
        runs.iter().flat_map(ends).map(|end| (end, BTreeSet::new())).collect();
    for (at, run) in runs.iter().enumerate().filter(|_| !bugs.has(SeededBug::SalvageMergesByPosition)) {
        for record in &run.records {
            holders.entry((record.crc, record.len)).and_modify(|holders| holders.extend([at]));
        }
    }
    let rank = |at: usize| (runs[at].records.len(), core::cmp::Reverse(at));
    let is_copy = |(at, run)| {
        let [first, last] = ends(run).map(|end| &holders[&end]);
        first.intersection(last).any(|other| rank(*other) > rank(at))
    };
    runs.iter().enumerate().map(is_copy).collect()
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
fn processes(run: &Run) -> BTreeSet<u64> {
    let process = |entry: &Entry| {
        let proposal = Proposal::decode(entry.data.as_deref()?).ok()?;
        Some(proposal.header.map_or(proposal.id, |header| header.id) >> COUNTER_BITS)
    };
    let mut all = BTreeSet::new();
    // `extend` deduplicates as it goes; `collect` would first buffer one prefix per entry.
    all.extend(run.entries().filter_map(process).filter(|process| *process != 0));
    all
}

/// The member IDs in a run's segment header, votes, checkpoint marks and membership changes.
fn mentioned(run: &Run) -> impl Iterator<Item = u64> {
    let marked = run.marks().filter_map(|mark| mark.conf_state.as_ref());
    let marked = marked.flat_map(|members| members.voters.iter().chain(&members.learners).copied());
    let changed = run.entries().filter_map(conf_change).map(|change| change.node_id);
    let voted = run.states().map(|state| state.vote);
    run.head.map(|head| head.node_id).into_iter().chain(marked).chain(changed).chain(voted)
}

pub fn conf_change(entry: &Entry) -> Option<ConfChange> {
    let data = entry.data.clone().filter(|_| entry.r#type == EntryType::EntryConfChange as i32)?;
    ConfChange::decode(data).ok()
}
