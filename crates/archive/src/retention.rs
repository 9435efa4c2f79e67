//! The objects that no moment since a limit needs, and their deletion.
//!
//! Of an owner's chains, the newest full copy before the limit stays, with everything after it. So do the two newest
//! copies, however old. Only times in names count: the store's own times change when a bucket is copied.
use crate::{
    Chain, ChainName, Error, Marker, Owner, Point, Store, StoreError, all_chains, chains,
    lineage::{Entry, Lineages},
    put_marker,
};
use detcd_core::{SeededBugs, seeded};
use std::collections::{BTreeSet, VecDeque};

// Not in `Limits`: simulated inputs fall on both sides.
/// After so many refused deletions in a row, a removal tries only some of the next objects.
const REFUSALS_BEFORE_SKIPPING: usize = 32;

#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The time for which every moment stays restorable.
    pub keep: u64,
    /// The usual time between two full copies. A longer time counts as this time: a clock that jumps ahead, or a cluster
    /// that was down, must not make the whole archive expire.
    pub copy_interval: u64,
    pub bugs: SeededBugs,
}

impl Policy {
    /// The time of the oldest full copy that stays, of these ascending times. None if all copies stay.
    fn oldest_kept(&self, times: &[u64], now: u64) -> Option<u64> {
        let (mut age, mut later) = (0, now);
        for (newer, &time) in times.iter().rev().enumerate() {
            age += later.saturating_sub(time).min(self.copy_interval);
            if age >= self.keep && newer > 0 {
                return Some(seeded!(time, self.bugs, ArchiveExpiresBase = later));
            }
            later = time;
        }
        None
    }
}

fn copy_times(chains: &[Chain]) -> Vec<u64> {
    let mut times: Vec<u64> = chains.iter().flat_map(|chain| &chain.copies).map(|copy| copy.time).collect();
    times.sort_unstable();
    times
}

/// The removals for the member that writes `current`. Its policy applies to its owner's chains only. Any other chain
/// of the cluster stays whole until it has been abandoned for longer than its own writers wanted to keep it.
pub async fn expired(
    store: &dyn Store,
    (current, owner): (ChainName, Owner),
    now: u64,
    policy: Policy,
) -> Result<Vec<Removal>, Error> {
    let chains = all_chains(store, Some(current.cluster)).await?;
    let times = copy_times(&chains);
    let periods: Vec<_> = chains.iter().map(|chain| (chain.owner(), chain.keep())).collect();
    // A block-level clone can inherit the owner. The original then marks its own chain.
    let is_contested = chains.iter().any(|chain| {
        chain.owner() == Some(owner)
            && (chain.has(Marker::Forked) || (chain.name != current && chain.has(Marker::Alive)))
    });
    let (own, foreign): (Vec<Chain>, Vec<Chain>) = chains.into_iter().partition(|chain| {
        if chain.name == current {
            !chain.has(Marker::Forked)
        } else {
            !is_contested && chain.name < current && chain.owner() == Some(owner)
        }
    });
    let mut removals = expired_of_owner(store, own, now, policy).await?;
    for chain in foreign {
        // The owner may have raised its period in a later chain. A chain without claims may be any owner's.
        let claimed = periods.iter().filter(|(other, _)| chain.owner().is_none() || *other == chain.owner());
        let policy = Policy { keep: claimed.map(|(_, keep)| *keep).fold(policy.keep, u64::max), ..policy };
        // Not simulated: a store error while checking whether a chain is abandoned.
        removals.extend(abandoned(store, chain, policy.oldest_kept(&times, now)).await?);
    }
    Ok(removals)
}

/// The removals of the chains of the clusters before `current`, once its own copies span the time to keep them.
pub async fn expired_before(
    store: &dyn Store,
    current: Entry,
    now: u64,
    policy: Policy,
) -> Result<Vec<Removal>, Error> {
    // Not simulated: any call; only `crates/pods` uses this function. A unit test in `lineage.rs` runs it.
    let (lineages, mut removals) = (Lineages::list(store).await?, Vec::new());
    let former =
        lineages.of_release(current.release).filter(|it| **it < current && it.cluster != current.cluster);
    let former = BTreeSet::from_iter(former.map(|entry| entry.cluster));
    if former.is_empty() {
        return Ok(removals);
    }
    let times = copy_times(&chains(store, Some(current.cluster)).await?);
    for cluster in former {
        let chains = all_chains(store, Some(cluster)).await?;
        let policy = Policy { keep: chains.iter().map(Chain::keep).fold(policy.keep, u64::max), ..policy };
        for chain in chains {
            removals.extend(abandoned(store, chain, policy.oldest_kept(&times, now)).await?);
        }
    }
    Ok(removals)
}

/// The removals that the policy gives for the chains of one owner.
pub async fn expired_of_owner(
    store: &dyn Store,
    chains: Vec<Chain>,
    now: u64,
    policy: Policy,
) -> Result<Vec<Removal>, Error> {
    let Some(limit) = policy.oldest_kept(&copy_times(&chains), now) else { return Ok(Vec::new()) };
    let mut removals = Vec::new();
    for mut chain in chains {
        // An uploader whose clock is behind gives old times to new copies. They must not expire the copies before them.
        let base = chain.copies.iter().copied().take_while(|copy| copy.time <= limit).last();
        if ends_before(store, &mut chain, limit).await? {
            // Not simulated: a store error while listing the expired chain's files.
            removals.push(Removal::of_chain(store, chain).await?);
        } else if let Some(base) = base {
            chain.list_files(store, 0, Some(base.index + 1)).await?;
            removals.push(Removal::new(&chain, Some(base)));
        }
    }
    removals.retain(|removal| removal.names().next().is_some());
    Ok(removals)
}

/// The removal of a whole chain, if it ends before `limit`.
async fn abandoned(
    store: &dyn Store,
    mut chain: Chain,
    limit: Option<u64>,
) -> Result<Option<Removal>, Error> {
    match limit {
        Some(limit) if ends_before(store, &mut chain, limit).await? => {
            Removal::of_chain(store, chain).await.map(Some)
        }
        _ => Ok(None),
    }
}

async fn ends_before(store: &dyn Store, chain: &mut Chain, limit: u64) -> Result<bool, Error> {
    if chain.reached().time < limit {
        let from = chain.copies.last().map_or(0, |copy| copy.index);
        chain.list_files_while(store, from, |end| end.time < limit).await?;
    }
    Ok(chain.reached().time < limit)
}

/// The deletion of one chain's expired objects. It goes on past objects that the store refuses to delete.
#[derive(Clone, Debug)]
pub struct Removal {
    pub chain: ChainName,
    /// The oldest full copy that stays. `None` if the whole chain goes.
    pub base: Option<Point>,
    /// Completion markers, manifests, entry files and parts. In this order, a copy stops counting before its entries go.
    objects: [VecDeque<String>; 4],
    /// The objects that were skipped after the last refusal.
    skipped: Vec<String>,
    /// They describe the objects, so they go last, and only if all objects have gone.
    markers: Vec<String>,
    /// The point for a [`Marker::Expired`], unless the chain has that marker.
    unmarked: Option<Point>,
    /// Whether some expired objects have gone, in this removal or an earlier removal.
    is_thinned: bool,
    refusals_in_a_row: usize,
    pub deleted: u64,
    /// The objects that the store refused to delete, or that were skipped after many refusals.
    pub left: u64,
    pub first_error: Option<StoreError>,
}

impl Removal {
    pub async fn of_chain(store: &dyn Store, mut chain: Chain) -> Result<Removal, Error> {
        // Not simulated: a store error of this listing.
        chain.list_files(store, 0, None).await?;
        Ok(Removal::new(&chain, None))
    }

    fn new(chain: &Chain, base: Option<Point>) -> Removal {
        let (name, is_older) = (chain.name, |point: &Point| base.is_none_or(|base| *point < base));
        let seals =
            chain.marked(Marker::Complete).filter(is_older).map(|copy| name.marker(copy, Marker::Complete));
        let manifests = chain.copies.iter().copied().filter(is_older).map(|copy| name.manifest(copy));
        let files = chain.files.iter().filter(|file| base.is_none_or(|base| file.last.index <= base.index));
        let parts = chain.parts.iter().filter(|(copy, _)| is_older(copy)).map(|(_, part)| part.name.clone());
        let (mut markers, mut claimants) = (Vec::new(), BTreeSet::new());
        let mut listed = chain.markers.clone();
        listed.sort_by_key(|(_, marker)| *marker == Marker::Expired);
        for (point, marker) in listed.into_iter().rev() {
            let is_last_claim = matches!(marker, Marker::Claim(claim) if claimants.insert(claim.writer));
            if marker != Marker::Complete && is_older(&point) && !(is_last_claim && base.is_some()) {
                markers.push(name.marker(point, marker));
            }
        }
        let first_kept = base.unwrap_or(Point { index: chain.reached().index + 1, ..chain.reached() });
        Removal {
            chain: name,
            base,
            objects: [
                seals.collect(),
                manifests.collect(),
                files.map(|file| name.file(*file)).collect(),
                parts.collect(),
            ],
            skipped: Vec::new(),
            markers,
            unmarked: Some(first_kept).filter(|point| chain.expired_before() < Some(*point)),
            is_thinned: !is_whole(chain, base),
            refusals_in_a_row: 0,
            deleted: 0,
            left: 0,
            first_error: None,
        }
    }

    /// The objects that are still to be deleted.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.objects.iter().flatten().chain(self.markers.iter().rev())
    }

    /// Deletes the next object. False when the removal is over.
    pub async fn step(&mut self, store: &dyn Store) -> bool {
        let kind = self.objects.iter().position(|queue| !queue.is_empty()).unwrap_or(0);
        let queue = &mut self.objects[kind];
        let Some(name) = queue.pop_front().or_else(|| self.markers.pop().filter(|_| self.left == 0)) else {
            // Without the marker, `verify` would take the remnants for damage. A fully locked chain is still whole.
            if let Some(point) = self.unmarked.take().filter(|_| self.left > 0 && self.is_thinned) {
                // The next removal tries again.
                put_marker(store, self.chain, point, Marker::Expired).await.ok();
            }
            return false;
        };
        match store.delete(&name).await {
            Ok(()) => {
                (self.deleted, self.refusals_in_a_row, self.is_thinned) = (self.deleted + 1, 0, true);
                // The locked objects end among the skipped objects, so go back.
                self.left -= self.skipped.len() as u64;
                // Not simulated: a deletion that succeeds right after objects were skipped.
                self.skipped.drain(..).for_each(|name| queue.push_front(name));
            }
            Err(error) => {
                self.first_error.get_or_insert(error);
                // A month of locked objects costs a thousand requests, not half a million. The first and the last
                // object of each kind are always tried.
                let count = self.refusals_in_a_row.saturating_sub(REFUSALS_BEFORE_SKIPPING);
                self.skipped = queue.drain(..count.min(queue.len().saturating_sub(1))).collect();
                self.refusals_in_a_row = if queue.is_empty() { 0 } else { self.refusals_in_a_row + 1 };
                self.left += 1 + self.skipped.len() as u64;
            }
        }
        true
    }
}

/// Whether the names show no missing object up to `base`.
fn is_whole(chain: &Chain, base: Option<Point>) -> bool {
    let has_part = |copy: &Point| chain.parts.binary_search_by_key(copy, |(copy, _)| *copy).is_ok();
    let listed = chain.files.iter().rfind(|file| base.is_none_or(|base| file.last.index <= base.index));
    let end = listed.map(|file| file.last).or(base).unwrap_or_default().index;
    chain.lost_copies().next().is_none()
        && chain.copies.iter().all(has_part)
        && chain.stretches().first().is_some_and(|stretch| stretch.last.index >= end)
}
