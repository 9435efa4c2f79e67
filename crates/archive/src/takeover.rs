//! Where a member that begins to upload can continue.
use crate::{
    Chain, ChainName, EntryFile, Error, Link, Manifest, Marker, Owner, Point, Store, Writer, chains, fork,
};
use detcd_core::ClusterId;
use std::cmp::Reverse;

// Not in `Limits`: a scenario exceeds the real value.
/// The chains with the newest full copies that are examined. Usually one chain is live. A deposed leader or a clone of
/// the cluster may have begun another chain since.
const CHAINS_EXAMINED: usize = 3;

/// The end of a chain: as far as its entries follow the newest full copy without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    pub chain: ChainName,
    pub owner: Owner,
    pub last: Point,
    pub link: Link,
    pub bytes_since_copy: u64,
    pub copy: Point,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The chains that the member may continue if they hold its history. The latest first.
    pub tails: Vec<Tail>,
    /// The latest time in the archive; None if the cluster has no full copy.
    pub time: Option<u64>,
    /// The same without the chains that exclude the member: a clone's clock must not affect its times.
    own_time: u64,
    /// The chains that have forked, even if no audit has marked the fork yet. Each with the end of its longer branch.
    pub forked: Vec<Tail>,
    /// All chains of the cluster, the chain with the newest full copy first.
    pub chains: Vec<Chain>,
}

/// Without `me`, no chain is excluded for its claims.
pub async fn survey(store: &dyn Store, cluster: ClusterId, me: Option<Writer>) -> Result<Survey, Error> {
    let mut chains = chains(store, Some(cluster)).await?;
    chains.sort_by_key(|chain| Reverse(chain.copies.last().map(|copy| copy.time)));
    // A follower may not have claimed the owner's newest chain yet.
    let excluding = chains.iter().filter(|chain| me.is_some_and(|me| chain.excludes(me)));
    let foreign_owners: Vec<Owner> = excluding.filter_map(Chain::owner).collect();
    let has_own_chain = chains
        .iter()
        .any(|chain| !chain.copies.is_empty() && chain.claims().any(|claim| Some(claim.writer) == me));
    let (mut survey, mut examined) = (Survey::default(), 0);
    for (rank, chain) in chains.iter_mut().enumerate() {
        let Some(&copy) = chain.copies.last().filter(|_| examined < CHAINS_EXAMINED) else { break };
        let is_excluded = chain.owner().is_some_and(|owner| foreign_owners.contains(&owner));
        // Not simulated: an excluded chain beyond `CHAINS_EXAMINED`, and a store error at an excluded chain's tail.
        if is_excluded && rank >= CHAINS_EXAMINED {
            continue;
        }
        chain.list_files(store, copy.index, None).await?;
        survey.time = survey.time.max(Some(chain.alive_until()));
        if is_excluded {
            // A copy without a key must not upload the original's data in plaintext. But a clone that encrypts must not
            // stop the backup of an original that does not.
            if !has_own_chain && let Err(error @ Error::Io(_)) = tail(store, chain, copy).await {
                return Err(error);
            }
            continue;
        }
        examined += 1;
        survey.own_time = survey.own_time.max(chain.end().time);
        let examine = async { Ok((tail(store, chain, copy).await?, has_forked(store, chain).await?)) };
        match examine.await {
            Ok((tail, true)) => survey.forked.push(tail),
            Ok((tail, false)) => survey.tails.push(tail),
            // A lost key must not stop the backup. A member without any key fails, or it would upload plaintext.
            Err(Error::Broken { .. } | Error::WrongKey(_)) => {}
            Err(error) => return Err(error),
        }
    }
    survey.tails.sort_by_key(|tail| Reverse(tail.last.time));
    Ok(Survey { chains, ..survey })
}

async fn has_forked(store: &dyn Store, chain: &Chain) -> Result<bool, Error> {
    match fork::last_overlap(chain) {
        _ if chain.has(Marker::Forked) => Ok(true),
        Some(index) => Ok(fork::at(store, chain, index).await?.is_some()),
        None => Ok(false),
    }
}

async fn tail(store: &dyn Store, chain: &Chain, copy: Point) -> Result<Tail, Error> {
    let link = Manifest::get(store, chain.name, copy).await?.link();
    // All members that claim a chain of format 1 must choose the same owner.
    let owner = chain.owner().unwrap_or(Owner(chain.name.id.salt));
    let mut tail = Tail { chain: chain.name, owner, last: copy, link, bytes_since_copy: 0, copy };
    let behind = chain.last_file_from(copy.index);
    if let Some(name) =
        behind.or_else(|| chain.files.iter().copied().find(|file| file.last.index == copy.index))
    {
        let file = EntryFile::get(store, chain.name, name).await?;
        (tail.last, tail.link) = (name.last, file.link_at(name.last.index));
        tail.bytes_since_copy = if behind.is_some() { file.bytes_since_copy } else { 0 };
    }
    Ok(tail)
}

impl Survey {
    /// The time that the next entries of this chain, or of a new chain, have at least. The chain that was written last
    /// must end last, whatever the clocks of its members say: a restore takes it for the newest.
    pub fn floor(&self, continued: Option<&Tail>) -> u64 {
        match continued {
            Some(tail) if tail.last.time.max(tail.copy.time) >= self.own_time => tail.last.time,
            Some(_) => self.own_time + 1,
            None if self.tails.is_empty() => self.time.unwrap_or(0) + 1,
            None => self.own_time + 1,
        }
    }

    /// Whether no chain that the member may continue ends later than this chain.
    pub fn ends_last(&self, name: ChainName) -> bool {
        self.chain(name).is_some_and(|chain| chain.end().time >= self.own_time)
    }

    pub fn chain(&self, name: ChainName) -> Option<&Chain> {
        self.chains.iter().find(|chain| chain.name == name)
    }

    /// The owner that a new chain inherits after a gap: the only owner that `me` has claimed for, unless a chain of that
    /// owner has forked or has a tail that `is_foreign`.
    pub fn inherited_owner(&self, me: Writer, is_foreign: impl Fn(&Tail) -> bool) -> Option<Owner> {
        let claims = self.chains.iter().flat_map(Chain::claims);
        let mut owners = claims.filter(|claim| claim.writer == me).map(|claim| claim.owner);
        let owner = owners.next().filter(|first| owners.all(|other| other == *first))?;
        let has_forked = self.forked.iter().any(|tail| tail.owner == owner)
            || self.chains.iter().any(|chain| chain.owner() == Some(owner) && chain.has(Marker::Forked));
        (!has_forked && !self.tails.iter().any(|tail| tail.owner == owner && is_foreign(tail)))
            .then_some(owner)
    }
}
