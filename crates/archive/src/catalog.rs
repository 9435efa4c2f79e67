//! The chains of an archive, as the names of its objects show them.
//!
//! There are few full copies and many entry files, so the files of a chain are listed only from the index that is needed.
use crate::{
    ChainName, Error, FileName, Listing, Point, Store,
    names::{self, Name},
};
use detcd_core::ClusterId;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    pub name: ChainName,
    /// The full copies that have a manifest, ascending.
    pub copies: Vec<Point>,
    /// The files that [`Chain::list_files`] has found, ascending.
    pub files: Vec<FileName>,
    /// The size of the listed objects.
    pub bytes: u64,
    /// The names of all parts, also of copies without a manifest.
    pub(crate) parts: Vec<(Point, String)>,
}

/// A full copy and the entries that follow it without a gap: every moment between its ends can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    pub first: Point,
    pub last: Point,
}

/// The chains of one cluster or of all, ascending by name, without their files.
pub async fn chains(store: &dyn Store, cluster: Option<ClusterId>) -> Result<Vec<Chain>, Error> {
    let listing = Listing::all(cluster.map_or_else(|| names::FULL.to_owned(), names::copies_of));
    let mut chains = BTreeMap::new();
    for object in store.list(&listing).await.map_err(Error::of_list)? {
        let Some((name, parsed)) = names::parse(&object.name) else { continue };
        let new = || Chain { name, copies: Vec::new(), files: Vec::new(), bytes: 0, parts: Vec::new() };
        let chain = chains.entry(name).or_insert_with(new);
        chain.bytes += object.bytes;
        match parsed {
            Name::Manifest(copy) => chain.copies.push(copy),
            Name::Part(copy) => chain.parts.push((copy, object.name)),
            Name::File(_) => {}
        }
    }
    for chain in chains.values_mut() {
        chain.copies.sort_unstable();
        chain.parts.sort_unstable();
    }
    Ok(chains.into_values().collect())
}

/// The chains with a full copy, of this cluster or of the only one. There is at least one.
pub async fn chains_of_one_cluster(
    store: &dyn Store,
    cluster: Option<ClusterId>,
) -> Result<Vec<Chain>, Error> {
    let mut chains = chains(store, cluster).await?;
    chains.retain(|chain| !chain.copies.is_empty());
    let mut clusters: Vec<ClusterId> = chains.iter().map(|chain| chain.name.cluster).collect();
    clusters.dedup();
    match clusters.len() {
        0 => Err(Error::Empty),
        1 => Ok(chains),
        _ => Err(Error::SeveralClusters(clusters)),
    }
}

impl Chain {
    /// Adds the files that end at `from` or later, and before `before`.
    pub async fn list_files(
        &mut self,
        store: &dyn Store,
        from: u64,
        before: Option<u64>,
    ) -> Result<(), Error> {
        let known = self.files.len();
        for object in store.list(&self.name.files(from, before)).await.map_err(Error::of_list)? {
            if let Some((_, Name::File(file))) = names::parse(&object.name)
                && self.files[..known].binary_search(&file).is_err()
            {
                self.files.push(file);
                self.bytes += object.bytes;
            }
        }
        self.files.sort_unstable();
        Ok(())
    }

    /// The highest index, revision and time of any listed object.
    pub fn end(&self) -> Point {
        let points = self.copies.iter().chain(self.files.iter().map(|file| &file.last));
        points.fold(Point::default(), |end, point| end.or_later(*point))
    }

    /// The last of the files that follow this index without a gap.
    pub(crate) fn last_file_from(&self, mut index: u64) -> Option<FileName> {
        let mut last = None;
        for file in self.files_behind(index) {
            if file.first <= index + 1 {
                (index, last) = (file.last.index, Some(*file));
            }
        }
        last
    }

    /// The files with entries behind this index.
    pub(crate) fn files_behind(&self, index: u64) -> &[FileName] {
        &self.files[self.files.partition_point(|file| file.last.index <= index)..]
    }

    /// Ascending. There is one unless objects are missing.
    pub fn stretches(&self) -> Vec<Stretch> {
        let mut stretches: Vec<Stretch> = Vec::new();
        for &copy in &self.copies {
            match stretches.last_mut().filter(|stretch| copy.index <= stretch.last.index) {
                Some(stretch) => stretch.last = stretch.last.or_later(copy),
                None => {
                    let last = self.last_file_from(copy.index).map_or(copy, |file| copy.or_later(file.last));
                    stretches.push(Stretch { first: copy, last });
                }
            }
        }
        stretches
    }
}

impl Point {
    fn or_later(self, other: Point) -> Point {
        let (index, revision) = (self.index.max(other.index), self.revision.max(other.revision));
        Point { index, revision, time: self.time.max(other.time) }
    }
}
