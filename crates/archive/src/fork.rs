//! Two histories in one chain.
//!
//! A block-level clone of a member cannot be told from a restart, so it may write to the chain until the next audit.
//! Readers find such a fork by the links of overlapping files, and can follow either branch.
use crate::{Chain, EntryFile, Error, FileName, Link, Manifest, Marker, Store, error::unless_broken};

/// Two files that have entry `index` and disagree on the history up to it.
pub(crate) async fn at(store: &dyn Store, chain: &Chain, index: u64) -> Result<Option<[FileName; 2]>, Error> {
    let names: Vec<FileName> = chain.files.iter().copied().filter(|file| file.contains(index)).collect();
    if names.len() < 2 {
        return Ok(None);
    }
    let mut links: Vec<(FileName, Link)> = Vec::new();
    for name in names {
        let Some(file) = unless_broken(EntryFile::get(store, chain.name, name).await)? else { continue };
        let link = file.link_at(index);
        if let Some((other, _)) = links.iter().find(|(_, other)| other.contradicts(link)) {
            return Ok(Some([*other, name]));
        }
        links.push((name, link));
    }
    Ok(None)
}

/// The last entry that two listed files have. Branches never merge, so a fork shows there.
pub(crate) fn last_overlap(chain: &Chain) -> Option<u64> {
    let pair = chain.files.windows(2).rfind(|pair| pair[1].first <= pair[0].last.index)?;
    Some(pair[0].last.index)
}

/// The place at which two histories part.
pub(crate) struct Fork {
    /// The first entry at which the anchors disagree.
    pub index: u64,
    /// The first file of each branch.
    anchors: [FileName; 2],
}

/// The first fork that shows at the end of a listed file before index `before`.
pub(crate) async fn first(store: &dyn Store, chain: &Chain, before: u64) -> Result<Option<Fork>, Error> {
    let (mut overlaps, mut later_first) = (Vec::new(), u64::MAX);
    for file in chain.files.iter().rev() {
        overlaps.extend(Some(file.last.index).filter(|end| (later_first..before).contains(end)));
        later_first = later_first.min(file.first);
    }
    while let Some(end) = overlaps.pop() {
        // Not simulated: an error while finding or reading the fork's two anchor files.
        let Some(anchors) = at(store, chain, end).await? else { continue };
        let one = EntryFile::get(store, chain.name, anchors[0]).await?;
        let other = EntryFile::get(store, chain.name, anchors[1]).await?;
        let mut shared = anchors[0].first.max(anchors[1].first) - 1..end;
        let index =
            shared.find(|index| one.link_at(*index).contradicts(other.link_at(*index))).unwrap_or(end);
        return Ok(Some(Fork { index, anchors }));
    }
    Ok(None)
}

impl Fork {
    /// The chain without the objects of the other branch. `number` is 0 or 1.
    pub async fn branch(&self, store: &dyn Store, chain: &Chain, number: usize) -> Result<Chain, Error> {
        let (anchor, mut branch) = (self.anchors[number], chain.clone());
        branch.copies.retain(|copy| copy.index < self.index);
        branch.files.retain(|file| file.last.index < self.index);
        let (mut next, mut link) = (self.index, Link::default());
        for &name in chain.files.iter().skip_while(|name| **name < anchor) {
            if name != anchor && !name.contains(next) {
                continue;
            }
            // Not simulated: a damaged or missing file after a fork, and store errors of the two reads.
            let Some(file) = unless_broken(EntryFile::get(store, chain.name, name).await)? else {
                // The file may belong to this branch, so the replay has to report it.
                branch.files.push(name);
                continue;
            };
            if name != anchor && file.link_at(next - 1).contradicts(link) {
                continue;
            }
            for &copy in chain.copies.iter().filter(|copy| (next..=name.last.index).contains(&copy.index)) {
                let manifest = unless_broken(Manifest::get(store, chain.name, copy).await)?;
                if manifest.is_some_and(|manifest| manifest.link().proves(file.link_at(copy.index))) {
                    branch.copies.push(copy);
                }
            }
            (next, link) = (name.last.index + 1, file.link_at(name.last.index));
            branch.files.push(name);
        }
        Ok(branch)
    }
}

/// Whether two chains overlap in time and may hold different histories. `senior` began first.
pub(crate) async fn are_rivals(store: &dyn Store, senior: &Chain, junior: &Chain) -> Result<bool, Error> {
    if senior.alive_until() < junior.name.id.time {
        return Ok(false);
    }
    // With `--archive-always`, two members can write one history to two chains.
    let index = senior.end().index.min(junior.end().index);
    let mut links = [Link::default(); 2];
    for (link, chain) in links.iter_mut().zip([senior, junior]) {
        // Not simulated: a store error while reading a link.
        *link = unless_broken(link_at(store, chain, index).await)?.unwrap_or_default();
    }
    // A deposed leader's last upload may overlap the next chain of the same owner.
    let is_handover = senior.owner().is_some()
        && senior.owner() == junior.owner()
        && senior.marked(Marker::Alive).all(|alive| alive.time < junior.name.id.time);
    Ok(if is_handover { links[0].contradicts(links[1]) } else { !links[0].proves(links[1]) })
}

async fn link_at(store: &dyn Store, chain: &Chain, index: u64) -> Result<Link, Error> {
    let mut nearby = Chain::new(chain.name);
    // Not simulated: an error of this listing, or of reading the entry file.
    nearby.list_files_while(store, index, |_| false).await?;
    if let Some(&name) = nearby.files.iter().find(|file| file.contains(index)) {
        return Ok(EntryFile::get(store, chain.name, name).await?.link_at(index));
    }
    match chain.copies.iter().find(|copy| copy.index == index) {
        Some(&copy) => Ok(Manifest::get(store, chain.name, copy).await?.link()),
        None => Ok(Link::default()),
    }
}
