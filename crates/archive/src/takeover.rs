//! Where a member that begins to upload can continue.
use crate::{Chain, ChainName, EntryFile, Error, Link, Manifest, Point, Store, chains};
use detcd_core::ClusterId;
use std::cmp::Reverse;

/// The chains with the newest full copies that are examined. Usually one is live. A deposed leader or a clone of the
/// cluster may have begun another since.
const CHAINS_EXAMINED: usize = 3;

/// The end of a chain: as far as its entries follow the newest full copy without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    pub chain: ChainName,
    pub last: Point,
    pub link: Link,
    pub bytes_since_copy: u64,
    pub copy: Point,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The latest first.
    pub tails: Vec<Tail>,
    /// The latest time in the archive; None if the cluster has no full copy.
    pub time: Option<u64>,
}

pub async fn survey(store: &dyn Store, cluster: ClusterId) -> Result<Survey, Error> {
    let mut chains = chains(store, Some(cluster)).await?;
    chains.sort_by_key(|chain| Reverse(chain.copies.last().map(|copy| copy.time)));
    let mut survey = Survey::default();
    for mut chain in chains.into_iter().take(CHAINS_EXAMINED) {
        let Some(&copy) = chain.copies.last() else { break };
        chain.list_files(store, copy.index, None).await?;
        survey.time = survey.time.max(Some(chain.end().time));
        match tail(store, &chain, copy).await {
            Ok(tail) => survey.tails.push(tail),
            Err(Error::Broken { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    survey.tails.sort_by_key(|tail| Reverse(tail.last.time));
    Ok(survey)
}

async fn tail(store: &dyn Store, chain: &Chain, copy: Point) -> Result<Tail, Error> {
    let (name, ends_at_copy) = (chain.name, |file: &&crate::FileName| file.last.index == copy.index);
    let behind = chain.last_file_from(copy.index);
    let Some(last) = behind.or_else(|| chain.files.iter().find(ends_at_copy).copied()) else {
        let link = Manifest::get(store, name, copy).await?.link();
        return Ok(Tail { chain: name, last: copy, link, bytes_since_copy: 0, copy });
    };
    let packed = store.get(&name.file(last)).await.map_err(|error| Error::of_get(&name.file(last), error))?;
    let file = EntryFile::decode(name, last, &packed)?;
    let bytes_since_copy = if behind.is_some() { file.bytes_since_copy } else { 0 };
    Ok(Tail { chain: name, last: last.last, link: file.link_at(last.last.index), bytes_since_copy, copy })
}

impl Survey {
    /// The time that the next entries of this chain, or of a new one, have at least. The chain that was written last must
    /// end last, whatever the clocks of its members say: a restore takes it for the newest.
    pub fn floor(&self, continued: Option<&Tail>) -> u64 {
        let latest = self.time.unwrap_or(0);
        match continued {
            Some(tail) if tail.last.time.max(tail.copy.time) >= latest => tail.last.time,
            _ => latest + 1,
        }
    }
}
