//! The state of a cluster at a moment: the newest full copy before it, and the entries up to it.
use crate::{
    Chain, ChainId, ChainName, Error, Marker, Point, Scratch, Store, all_chains,
    coverage::{Doubt, STALE_AFTER_MS},
    fork::{self, Fork},
    lineage,
    walk::Walk,
};
use detcd_core::{ClusterId, SeededBugs, View, checkpoint::LogPosition, seeded, version};
use std::collections::BTreeSet;

// Not in `Limits`: a safety margin of restored revisions.
/// An upper bound of the revisions that a cluster creates per millisecond.
const REVISIONS_PER_MS: i64 = 1_000;
// Not in `Limits`: relative to a setting or a measurement.
/// Audits close a chain within minutes of a fork. A full copy that precedes the chain's end by this time is on no branch.
const FORK_LIFETIME_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    #[default]
    Newest,
    /// The entries that had reached the uploader by this time.
    Time(u64),
    /// The last state with this revision.
    Revision(i64),
    Entry(u64),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Request {
    pub target: Target,
    pub cluster: Option<ClusterId>,
    pub chain: Option<ChainId>,
    /// The index of the full copy to begin with.
    pub copy: Option<u64>,
    /// The branch to follow if the chain has forked: 0 or 1, as in [`Error::Forked`].
    pub branch: Option<usize>,
    /// The current time, for [`Restored::highest_revision`].
    pub now: u64,
    pub bugs: SeededBugs,
}

#[derive(Debug)]
pub struct Restored {
    pub view: View,
    pub log_position: LogPosition,
    pub chain: ChainName,
    /// The full copy that the replay began with, and its result.
    pub copy: Point,
    pub point: Point,
    /// The end of the chain, or a point past the target.
    pub end: Point,
    /// An upper bound of the revisions that clients of any cluster in the archive have seen. It grows with time, so it also
    /// covers an earlier restore that never reached the archive.
    pub highest_revision: i64,
    pub notices: Vec<Notice>,
}

/// A fact that an operator should know about a state that was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An object is missing or damaged, and others made up for it.
    Skipped(String),
    /// The chain ends before the target time. The next one begins at this time.
    Gap {
        until: u64,
    },
    /// The chain ends before the target time, and no other follows.
    Ends,
    /// The next entries were written before this time, and perhaps before the target time.
    TimesLost {
        until: u64,
    },
    /// A server of this version made the full copy.
    OtherVersion(String),
    /// The chain was chosen over this recent chain of another owner, which had ended by then.
    Succeeds {
        chain: ChainId,
        until: u64,
    },
    Doubt(Doubt),
}

impl Target {
    fn time(self) -> Option<u64> {
        match self {
            Target::Newest => Some(u64::MAX),
            Target::Time(time) => Some(time),
            Target::Revision(_) | Target::Entry(_) => None,
        }
    }

    /// Whether a chain with this end can have the target.
    fn is_within(self, end: Point) -> bool {
        match self {
            Target::Newest | Target::Time(_) => true,
            Target::Revision(revision) => revision <= end.revision,
            Target::Entry(index) => index <= end.index,
        }
    }

    /// Whether a state is not behind the target.
    pub(crate) fn includes(self, point: Point) -> bool {
        match self {
            Target::Newest => true,
            Target::Time(time) => point.time <= time,
            Target::Revision(revision) => point.revision <= revision,
            Target::Entry(index) => point.index <= index,
        }
    }
}

impl Request {
    /// The full copies that the replay can begin with, the newest first.
    fn copies(&self, chain: &Chain) -> Vec<Point> {
        let is_wanted = |copy: &Point| self.copy.is_none_or(|index| index == copy.index);
        chain
            .copies
            .iter()
            .rev()
            .copied()
            .filter(|copy| self.target.includes(*copy) && is_wanted(copy))
            .collect()
    }
}

pub async fn restore(
    store: &dyn Store,
    request: Request,
    scratch: &mut dyn Scratch,
) -> Result<Restored, Error> {
    let mut chains = all_chains(store, None).await?;
    let highest_revision = chains.iter().map(|chain| revision_bound(chain, request.now)).max().unwrap_or(0);
    keep_requested(store, &mut chains, &request).await?;
    let mut notices = Vec::new();
    let mut chain = choose(store, &chains, &request, &mut notices).await?;
    let mut state = restore_chain(store, &mut chain, &request, scratch).await?;
    notices.extend(chain.has(Marker::Forked).then_some(Notice::Doubt(Doubt::Forked(chain.name.id))));
    if let Some(time) = request.target.time().filter(|time| *time > state.end.time) {
        let is_missed = |copy: &Point| copy.index > chain.end().index && copy.time <= time;
        if let Some(copy) = chain.lost_copies().find(is_missed) {
            let why = format!("{} and the entries before it are missing", chain.name.manifest(copy));
            return Err(Error::Broken { why, last: Some(state.point) });
        }
        if request.target != Target::Newest {
            let beginnings = chains.iter().filter_map(|chain| Some(chain.copies.first()?.time));
            let next = beginnings.filter(|beginning| *beginning > time).min();
            notices.push(next.map_or(Notice::Ends, |until| Notice::Gap { until }));
        }
        chains.retain(|chain| chain.copies.is_empty() && chain.name.id.time <= time);
        for mut other in chains {
            // Not simulated: a store error of this listing.
            other.list_files(store, 0, None).await?;
            let doubt =
                Doubt::no_copy(&other, state.end.time).filter(|_| other.reached().time > state.end.time);
            notices.extend(doubt.map(Notice::Doubt));
        }
    }
    state.notices.extend(notices);
    state.highest_revision = state.highest_revision.max(highest_revision);
    Ok(state)
}

/// The chain that [`restore`] would read, with its files up to the target.
pub async fn chain_of(store: &dyn Store, request: &Request) -> Result<Chain, Error> {
    // Not simulated: any call; only the command-line tool uses this function.
    let mut chains = all_chains(store, None).await?;
    keep_requested(store, &mut chains, request).await?;
    choose(store, &chains, request, &mut Vec::new()).await
}

async fn keep_requested(store: &dyn Store, chains: &mut Vec<Chain>, request: &Request) -> Result<(), Error> {
    let named = chains.iter().find(|chain| Some(chain.name.id) == request.chain);
    let cluster = request.cluster.or(named.map(|chain| chain.name.cluster));
    chains.retain(|chain| cluster.is_none_or(|id| id == chain.name.cluster));
    if let Some(id) = request.chain.filter(|id| chains.iter().all(|chain| chain.name.id != *id)) {
        return Err(Error::NoSuchChain(id));
    }
    lineage::narrow(store, chains, request.target).await
}

/// Independent of the listed files, so that a later restore has a higher bound whatever its target.
fn revision_bound(chain: &Chain, now: u64) -> i64 {
    let age = i64::try_from(now.saturating_sub(chain.name.id.time)).unwrap_or(i64::MAX);
    chain.reached().revision.saturating_add(age.saturating_mul(REVISIONS_PER_MS))
}

/// The chain that has the target, with its files from the best full copy on.
async fn choose(
    store: &dyn Store,
    chains: &[Chain],
    request: &Request,
    notices: &mut Vec<Notice>,
) -> Result<Chain, Error> {
    let (mut fitting, mut others) = (Vec::new(), Vec::new());
    for chain in chains.iter().filter(|chain| request.chain.is_none_or(|id| id == chain.name.id)) {
        let (copy, mut chain) = (request.copies(chain).first().copied(), chain.clone());
        if let Some(copy) = copy {
            chain.list_files_while(store, copy.index, |end| request.target.includes(end)).await?;
        }
        let fits = copy.is_some() && request.target.is_within(chain.end());
        if fits { &mut fitting } else { &mut others }.push(chain);
    }
    if request.target.time().is_none() && fitting.len() > 1 {
        return Err(Error::SeveralChains(fitting.iter().map(|chain| chain.name.id).collect()));
    }
    let time = request.target.time().unwrap_or(u64::MAX);
    fitting.sort_by_cached_key(|chain| (chain.end().time.min(time), chain.name));
    let best = fitting.pop().ok_or(Error::Outside)?;
    let time = time.min(best.end().time);
    // An idle cluster uploads only daily, so its chain may be live long after its last object.
    others.extend(fitting.extract_if(.., |other| other.alive_until() + STALE_AFTER_MS <= time));
    // The original lacks the target, so the state may be its clone's.
    for senior in
        others.iter().filter(|other| other.name < best.name && other.name.cluster == best.name.cluster)
    {
        // Not simulated: a store error while comparing two chains, here and in the next loop.
        if fork::are_rivals(store, senior, &best).await? {
            notices.push(Notice::Doubt(Doubt::rivals([senior, &best])));
        }
    }
    let mut predecessor = None;
    for other in &fitting {
        let pair = if other.name < best.name { [other, &best] } else { [&best, other] };
        if !fork::are_rivals(store, pair[0], pair[1]).await? {
            if other.owner() != best.owner() && other.alive_until() < best.name.id.time {
                predecessor = Some(Notice::Succeeds { chain: other.name.id, until: other.alive_until() });
            }
        } else if best.name < other.name && other.alive_until() < time {
            // The original has outlived its clone.
            notices.push(Notice::Doubt(Doubt::rivals(pair)));
        } else {
            return Err(Error::SeveralChains(pair.map(|chain| chain.name.id).into()));
        }
    }
    notices.extend(predecessor);
    Ok(best)
}

/// Restores the target if it precedes any fork, and otherwise follows the requested branch.
async fn restore_chain(
    store: &dyn Store,
    chain: &mut Chain,
    request: &Request,
    scratch: &mut dyn Scratch,
) -> Result<Restored, Error> {
    if request.branch.is_none() && !chain.has(Marker::Forked) {
        let result = restore_intact(store, chain, u64::MAX, request, scratch).await;
        let Some(index) = reached(&result) else { return result };
        // The other branch may end at the full copy, or its next entry may precede the target time.
        let mut has_fork = false;
        for index in
            BTreeSet::from([result.as_ref().map_or(index, |state| state.copy.index), index, index + 1])
        {
            has_fork |= fork::at(store, chain, index).await?.is_some();
        }
        if !has_fork {
            return result;
        }
    }
    let Some(fork) = find_fork(store, chain, request).await? else {
        return restore_intact(store, chain, u64::MAX, request, scratch).await;
    };
    let mut branches = [fork.branch(store, chain, 0).await?, fork.branch(store, chain, 1).await?];
    if let Some(branch) = request.branch.and_then(|number| branches.get_mut(number)) {
        return restore_intact(store, branch, fork.index, request, scratch).await;
    }
    let forked = Error::Forked { chain: chain.name.id, ends: branches.each_ref().map(Chain::end) };
    let mut result = Err(Error::Outside);
    for branch in &mut branches {
        if request.target.includes(branch.end()) {
            return Err(forked);
        }
        // Two states may not fit into memory.
        drop(result);
        result = restore_intact(store, branch, fork.index, request, scratch).await;
        match reached(&result) {
            Some(index) if index < fork.index => {}
            // Not simulated: a branch whose restore reaches no index; above, errors of `find_fork` and `branch`.
            None if !matches!(result, Err(Error::Outside)) => break,
            _ => return Err(forked),
        }
    }
    result
}

/// The index at which a replay stopped.
fn reached(result: &Result<Restored, Error>) -> Option<u64> {
    match result {
        Ok(Restored { point, .. }) | Err(Error::Broken { last: Some(point), .. }) => Some(point.index),
        Err(_) => None,
    }
}

/// Lists files back to a full copy that is on no branch, so that every target sees the same two branches.
async fn find_fork(store: &dyn Store, chain: &mut Chain, request: &Request) -> Result<Option<Fork>, Error> {
    let (best, end) = (request.copies(chain).first().copied(), chain.end());
    let (mut found, mut newer) = (None, None);
    for copy in chain.copies.clone().into_iter().rev().filter(|copy| Some(*copy) <= best) {
        if newer.is_some() {
            chain.list_files(store, copy.index, newer).await?;
        }
        // Not simulated: an error of this search, or of the listing above.
        found = fork::first(store, chain, newer.unwrap_or(u64::MAX)).await?.or(found);
        let is_old = request.branch.is_none() && copy.time + FORK_LIFETIME_MS < end.time;
        if found.as_ref().map_or(is_old, |fork| copy.index < fork.index) {
            break;
        }
        newer = Some(copy.index);
    }
    Ok(found)
}

/// Restores from the newest intact full copy. Lists no further files from `fork_index` on.
async fn restore_intact(
    store: &dyn Store,
    chain: &mut Chain,
    fork_index: u64,
    request: &Request,
    scratch: &mut dyn Scratch,
) -> Result<Restored, Error> {
    if !request.target.is_within(chain.end()) {
        return Err(Error::Outside);
    }
    let (copies, mut skipped) = (request.copies(chain), Vec::new());
    for (at, &copy) in copies.iter().enumerate() {
        if let Some(newer) = copies[..at].last() {
            chain.list_files(store, copy.index, Some(newer.index.min(fork_index))).await?;
        }
        match restore_from(store, chain, copy, request, scratch).await {
            Err(Error::Broken { why, last: None }) if at + 1 < copies.len() => {
                skipped.push(Notice::Skipped(why))
            }
            result => {
                let mut state = result?;
                state.notices.splice(..0, skipped);
                return Ok(state);
            }
        }
    }
    // Not simulated: no full copy that fits the request; with one, the loop returns.
    Err(Error::Outside)
}

async fn restore_from(
    store: &dyn Store,
    chain: &Chain,
    copy: Point,
    request: &Request,
    scratch: &mut dyn Scratch,
) -> Result<Restored, Error> {
    let (mut walk, mut notices) = (Walk::begin(store, chain, copy, scratch, request.bugs).await?, Vec::new());
    let (view, log_position, point) = replay(&mut walk, request, &mut notices).await?;
    notices.extend(walk.skipped.iter().map(|error| Notice::Skipped(error.to_string())));
    if walk.manifest.server_version != version::SERVER_VERSION.to_string() {
        notices.push(Notice::OtherVersion(walk.manifest.server_version.clone()));
    }
    let end = chain.end();
    Ok(Restored {
        view,
        log_position,
        chain: chain.name,
        copy,
        point,
        end,
        highest_revision: end.revision,
        notices,
    })
}

async fn replay(
    walk: &mut Walk<'_>,
    request: &Request,
    notices: &mut Vec<Notice>,
) -> Result<(View, LogPosition, Point), Error> {
    let state = |walk: &Walk<'_>| (walk.replay.view(), walk.replay.log_position().clone(), walk.point());
    let (target, mut changes) = (request.target, Vec::new());
    while target != Target::Entry(walk.point().index) {
        // Only applying an entry shows whether it makes a revision.
        let before = (target == Target::Revision(walk.replay.revision())).then(|| state(walk));
        let (time, is_late) = match walk.peek().await {
            Ok(Some(next)) => next,
            Err(Error::Broken { why, .. }) if before.is_some() => {
                notices.push(Notice::Skipped(why));
                break;
            }
            Ok(None) => break,
            Err(error) => return Err(error),
        };
        if matches!(target, Target::Time(until) if time > until) {
            notices.extend(is_late.then_some(Notice::TimesLost { until: time }));
            seeded!((), request.bugs, ArchiveRestoresNextEntry = drop(walk.apply(&mut changes)?));
            break;
        }
        walk.apply(&mut changes)?;
        if let Some(before) = before.filter(|(.., point)| point.revision != walk.replay.revision()) {
            return Ok(before);
        }
    }
    Ok(state(walk))
}
