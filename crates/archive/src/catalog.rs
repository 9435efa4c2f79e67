//! Lists the chains of an archive.
//!
//! There are few full copies and many entry files, so the files of a chain are listed only for the indexes in use.
use crate::{
    Chain, ChainName, Error, Listing, Object, Point, Store,
    names::{self, Name},
};
use detcd_core::ClusterId;
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;

// Not in `Limits` (2 constants): a scenario exceeds the real value.
/// The objects in one response of S3.
const PAGE_OBJECTS: usize = 1000;
/// The files that are listed past a target, because the files of a second uploader may overlap it.
const FILES_PAST_TARGET: usize = 64;
// Not in `Limits`: simulated inputs fall on both sides.
const CONCURRENT_LISTINGS: usize = 8;

/// The chains that have an object under `full/`, of one cluster or of all. Ascending, without their files.
pub async fn chains(store: &dyn Store, cluster: Option<ClusterId>) -> Result<Vec<Chain>, Error> {
    chains_in(store, &names::directory(names::FULL, cluster)).await
}

pub(crate) async fn chains_in(store: &dyn Store, listing: &Listing) -> Result<Vec<Chain>, Error> {
    let mut chains = BTreeMap::new();
    for object in list(store, listing).await? {
        let Some((name, parsed)) = names::parse(&object.name) else { continue };
        let chain = chains.entry(name).or_insert_with(|| Chain::new(name));
        chain.bytes += object.bytes;
        match parsed {
            Name::Manifest(copy) => chain.copies.push(copy),
            Name::Part(copy) => chain.parts.push((copy, object)),
            Name::Marker(point, marker) => chain.markers.push((point, marker)),
            // Not simulated: an entry file in this listing.
            Name::File(_) => {}
        }
    }
    for chain in chains.values_mut() {
        chain.copies.sort_unstable();
        chain.parts.sort_unstable();
        chain.markers.sort_unstable();
    }
    Ok(chains.into_values().collect())
}

/// Like [`chains`], plus the chains of which only entry files are left. Such a chain comes with its first files.
pub async fn all_chains(store: &dyn Store, cluster: Option<ClusterId>) -> Result<Vec<Chain>, Error> {
    // List the files first: a chain that begins between the two listings must not look like a remnant.
    let mut files: BTreeMap<ChainName, Vec<Object>> = BTreeMap::new();
    let mut listing = Listing { limit: Some(PAGE_OBJECTS), ..names::directory(names::LOG, cluster) };
    loop {
        let page = list(store, &listing).await?;
        let last = page.iter().max().filter(|_| page.len() >= PAGE_OBJECTS);
        // Not simulated: a listing that fills a page, and an object whose name does not parse.
        listing.after = last.map(|last| names::skip_chain(&last.name));
        for object in page {
            if let Some((chain, _)) = names::parse(&object.name) {
                files.entry(chain).or_default().push(object);
            }
        }
        if listing.after.is_none() {
            break;
        }
    }
    let mut chains = chains(store, cluster).await?;
    for (name, objects) in files {
        if let Err(at) = chains.binary_search_by_key(&name, |chain| chain.name) {
            chains.insert(at, Chain::new(name));
            chains[at].add_files(objects);
        }
    }
    Ok(chains)
}

/// Fails unless exactly one cluster has a full copy among these chains.
pub(crate) fn require_one_cluster(chains: &[Chain]) -> Result<(), Error> {
    let restorable = chains.iter().filter(|chain| !chain.copies.is_empty());
    let mut clusters: Vec<ClusterId> = restorable.map(|chain| chain.name.cluster).collect();
    clusters.dedup();
    match clusters.len() {
        0 => Err(Error::without_copy(chains)),
        1 => Ok(()),
        _ => Err(Error::SeveralClusters(clusters)),
    }
}

async fn list(store: &dyn Store, listing: &Listing) -> Result<Vec<Object>, Error> {
    store.list(listing).await.map_err(Error::of_list)
}

impl Chain {
    /// Adds the files that end at `from` or later, and before `before`.
    pub async fn list_files(
        &mut self,
        store: &dyn Store,
        from: u64,
        before: Option<u64>,
    ) -> Result<(), Error> {
        self.add_files(list(store, &self.name.files(from, before)).await?);
        Ok(())
    }

    /// Adds the files from `from` on, at least up to the first file whose end is not `is_wanted`.
    pub(crate) async fn list_files_while(
        &mut self,
        store: &dyn Store,
        from: u64,
        is_wanted: impl Fn(Point) -> bool,
    ) -> Result<(), Error> {
        let (mut listing, mut limit) = (self.name.files(from, None), PAGE_OBJECTS);
        loop {
            listing.limit = Some(limit);
            let page = list(store, &listing).await?;
            // Not simulated: a listing that fills a page, and so a second pass of this loop.
            listing.after = page.iter().max().filter(|_| page.len() >= limit).map(|last| last.name.clone());
            self.add_files(page);
            let past = self.files.iter().rev().take_while(|file| !is_wanted(file.last)).count();
            if listing.after.is_none() || past >= FILES_PAST_TARGET {
                return Ok(());
            }
            // The directory store reads the whole directory for each listing.
            limit += PAGE_OBJECTS;
        }
    }

    /// Forgets the expired full copies and the copies that no time from `since` on needs, and lists the files of the
    /// remaining copies.
    pub async fn list_since(&mut self, store: &dyn Store, since: u64) -> Result<(), Error> {
        let base = self.copies.iter().take_while(|copy| copy.time <= since).last().copied();
        let first = base.max(self.expired_before()).unwrap_or_default();
        self.copies.retain(|copy| *copy >= first);
        self.markers.retain(|(point, marker)| *marker != crate::Marker::Complete || *point >= first);
        let step = self.copies.len().div_ceil(CONCURRENT_LISTINGS).max(1);
        let mut bounds: Vec<u64> = self.copies.iter().step_by(step).map(|copy| copy.index).collect();
        if bounds.is_empty() {
            bounds.push(first.index);
        }
        let (name, bounds) = (self.name, &bounds);
        let range = |at: usize| async move {
            list(store, &name.files(bounds[at], bounds.get(at + 1).copied())).await
        };
        let mut ranges = stream::iter(0..bounds.len()).map(range).buffered(CONCURRENT_LISTINGS);
        while let Some(objects) = ranges.next().await {
            // Not simulated: a store error of these listings.
            self.add_files(objects?);
        }
        Ok(())
    }

    fn add_files(&mut self, objects: Vec<Object>) {
        let known = self.files.len();
        for object in objects {
            if let Some((_, Name::File(file))) = names::parse(&object.name)
                && self.files[..known].binary_search(&file).is_err()
            {
                self.files.push(file);
                self.bytes += object.bytes;
            }
        }
        self.files.sort_unstable();
    }
}
