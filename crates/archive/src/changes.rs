//! The changes of keys, with their users and times. Only a replay shows them: an entry may delete a range, or fail its comparison.
use crate::{
    Chain, ChainId, Error, Scratch, Store, Timed, all_chains, coverage::Coverage, lineage, restore::Target,
    walk::Walk,
};
use detcd_core::{ClusterId, SeededBugs, store};
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest};
use std::ops::{ControlFlow, RangeInclusive};

#[derive(Clone, Debug)]
pub struct Request {
    pub cluster: Option<ClusterId>,
    pub chain: Option<ChainId>,
    pub prefix: Vec<u8>,
    pub times: RangeInclusive<u64>,
}

pub enum Found<'a> {
    Change(Change<'a>),
    /// No chain has the changes between these times.
    Gap {
        since: u64,
        until: u64,
    },
    /// An object cannot be read, for this reason. The changes up to the next full copy are missing.
    Broken(String),
}

pub struct Change<'a> {
    pub chain: ChainId,
    pub entry: &'a Timed,
    /// Empty without authentication, and for leases that expire.
    pub user: &'a str,
    /// The lease whose end deleted the key.
    pub revoked: Option<i64>,
    pub change: &'a store::Change,
    /// The TTL of the new record's lease.
    pub ttl: Option<i64>,
}

/// Shows the changes to `visit`, chain by chain, until it breaks.
pub async fn changes(
    store: &dyn Store,
    request: &Request,
    scratch: &mut dyn Scratch,
    visit: &mut (dyn FnMut(Found<'_>) -> ControlFlow<()> + Send),
) -> Result<Coverage, Error> {
    let mut chains = all_chains(store, request.cluster).await?;
    // Not simulated: a request for one chain, and errors of `narrow` and `Coverage::of`.
    if let Some(id) = request.chain {
        chains = vec![chains.into_iter().find(|chain| chain.name.id == id).ok_or(Error::NoSuchChain(id))?];
    }
    for chain in &mut chains {
        let first = chain.expired_before();
        chain.copies.retain(|copy| Some(*copy) >= first);
    }
    lineage::narrow(store, &mut chains, Target::Time(*request.times.end())).await?;
    for chain in &mut chains {
        let from = chain.copies.get(first_copy(chain, request)).map_or(0, |copy| copy.index);
        chain.list_files_while(store, from, |end| end.time <= *request.times.end()).await?;
    }
    let coverage = Coverage::of(store, &chains).await?;
    chains.retain(|chain| !chain.copies.is_empty());
    visit_chains(store, chains, request, scratch, visit).await.map(|()| coverage)
}

/// The position of the full copy that the replay begins with.
fn first_copy(chain: &Chain, request: &Request) -> usize {
    chain.copies.iter().rposition(|copy| copy.time < *request.times.start()).unwrap_or(0)
}

async fn visit_chains(
    store: &dyn Store,
    chains: Vec<Chain>,
    request: &Request,
    scratch: &mut dyn Scratch,
    visit: &mut (dyn FnMut(Found<'_>) -> ControlFlow<()> + Send),
) -> Result<(), Error> {
    let (since, until) = (*request.times.start(), *request.times.end());
    let mut covered = None;
    for chain in chains {
        let first = first_copy(&chain, request);
        let begun = chain.copies[0].time;
        if let Some(end) = covered.filter(|end| *end < begun && *end < until && since < begun)
            && visit(Found::Gap { since: end, until: begun }).is_break()
        {
            return Ok(());
        }
        covered = covered.max(Some(chain.end().time));
        if chain.end().time < since {
            continue;
        }
        let mut reached = 0;
        for &copy in chain.copies[first..].iter().filter(|copy| copy.time <= until) {
            if copy.index < reached {
                continue;
            }
            let followed = match Walk::begin(store, &chain, copy, scratch, SeededBugs::NONE).await {
                Ok(mut walk) => follow(&mut walk, chain.name.id, request, visit).await,
                Err(error) => Err(error),
            };
            match followed {
                Ok(ControlFlow::Continue(())) => break,
                Ok(ControlFlow::Break(())) => return Ok(()),
                Err(Error::Broken { why, last }) => {
                    reached = last.map_or(reached, |last| last.index + 1);
                    if visit(Found::Broken(why)).is_break() {
                        return Ok(());
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

async fn follow(
    walk: &mut Walk<'_>,
    chain: ChainId,
    request: &Request,
    visit: &mut (dyn FnMut(Found<'_>) -> ControlFlow<()> + Send),
) -> Result<ControlFlow<()>, Error> {
    let mut changes = Vec::new();
    while walk.peek().await?.is_some_and(|(time, _)| time <= *request.times.end()) {
        let entry = walk.apply(&mut changes)?;
        changes.retain(|change| change.record.key().starts_with(&request.prefix));
        if changes.is_empty() || !request.times.contains(&entry.time) {
            continue;
        }
        let decoded =
            InternalRaftRequest::decode(entry.entry.data.clone().unwrap_or_default()).unwrap_or_default();
        let user = decoded.header.as_ref().map_or("", |header| &header.username);
        let revoked = decoded.lease_revoke.as_ref().map(|revoke| revoke.id);
        for change in &changes {
            let ttl = walk.replay.lease_ttl(change.record.lease());
            if visit(Found::Change(Change { chain, entry: &entry, user, revoked, change, ttl })).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}
