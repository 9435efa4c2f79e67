//! Two histories in one chain.
//!
//! A block-level clone of a member cannot be told from a restart, so it may write to the chain until the next audit.
//! Readers find such a fork by the links of overlapping files, and can follow either branch.
use crate::{Chain, EntryFile, Error, FileName, Link, Manifest, Store, error::unless_broken};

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

/// The chain without the objects that contradict `anchor`, which is one of the first two files that disagree.
pub(crate) async fn branch(store: &dyn Store, chain: &Chain, anchor: FileName) -> Result<Chain, Error> {
    let mut branch = chain.clone();
    branch.copies.retain(|copy| copy.index < anchor.first);
    branch.files.retain(|file| file.last.index < anchor.first || *file == anchor);
    let mut index = anchor.last.index;
    let mut link = EntryFile::get(store, chain.name, anchor).await?.link_at(index);
    for &name in chain.files_behind(index) {
        if name.contains(index + 1) {
            let file = EntryFile::get(store, chain.name, name).await?;
            if !file.link_at(index).contradicts(link) {
                (index, link) = (name.last.index, file.link_at(name.last.index));
                branch.files.push(name);
            }
        }
    }
    Ok(branch)
}

/// Whether two chains overlap in time and may hold different histories. `senior` began first.
pub(crate) async fn are_rivals(store: &dyn Store, senior: &Chain, junior: &Chain) -> Result<bool, Error> {
    // A deposed leader's last upload may overlap the next chain of the same owner.
    let is_handover =
        senior.owner().is_some() && senior.owner() == junior.owner() && !senior.has(crate::Marker::Alive);
    if is_handover || senior.alive_until() < junior.name.id.time {
        return Ok(false);
    }
    // With `--archive-always`, two members can write one history to two chains.
    let index = senior.end().index.min(junior.end().index);
    let mut links = [Link::default(); 2];
    for (link, chain) in links.iter_mut().zip([senior, junior]) {
        *link = unless_broken(link_at(store, chain, index).await)?.unwrap_or_default();
    }
    Ok(!links[0].proves(links[1]))
}

async fn link_at(store: &dyn Store, chain: &Chain, index: u64) -> Result<Link, Error> {
    let mut nearby = Chain::new(chain.name);
    nearby.list_files_while(store, index, |_| false).await?;
    if let Some(&name) = nearby.files.iter().find(|file| file.contains(index)) {
        return Ok(EntryFile::get(store, chain.name, name).await?.link_at(index));
    }
    match chain.copies.iter().find(|copy| copy.index == index) {
        Some(&copy) => Ok(Manifest::get(store, chain.name, copy).await?.link()),
        None => Ok(Link::default()),
    }
}
