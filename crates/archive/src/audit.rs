//! The uploader's regular check that its newest full copy and the entries after it are still in the store, and that no
//! other cluster writes to its chain.
use crate::{
    Chain, ChainId, ChainName, Error, FileName, Manifest, Marker, Point, Store, StoreError, catalog, fork,
    gzip,
};
use detcd_core::{SeededBugs, seeded};

// Not in `Limits`: relative to a setting or a measurement.
/// One in so many audits lists all files since the full copy. The other audits list only the new files.
const FULL_LISTING_EVERY: u64 = 10;
// Not in `Limits`: an estimate, which is compared with a limit.
/// The average bytes that an audit reads back, of parts and of entry files each. Stores charge for egress.
const SCRUB_BYTES: u64 = 64 << 10;

/// The state of one uploader's audits of one chain.
#[derive(Clone, Debug)]
pub struct Audit {
    chain: ChainName,
    /// The uploader's retention period.
    keep: u64,
    bugs: SeededBugs,
    rounds: u64,
    /// Listings have shown the entries up to this index.
    listed_index: u64,
    /// The entries that were uploaded before the previous audit. A listing may lack newer entries.
    due_index: u64,
    /// The last overlap of two files that was no fork.
    agreed_index: Option<u64>,
    parts: Scrub,
    files: Scrub,
}

/// Paces the reading back of one kind of object.
#[derive(Clone, Debug, Default)]
struct Scrub {
    /// The index of the last entry file that was read, or the number of parts that were read.
    cursor: u64,
    next_round: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The entries after this index are missing. Uploading them again heals the chain.
    Hole(u64),
    /// An object is missing, corrupt or encrypted for another key. Only a new chain heals that.
    Damaged(String),
    /// Another history was written to the chain.
    Forked,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub fault: Option<Fault>,
    /// The highest index in the chain. If the uploader's cluster has not reached it, the chain has forked.
    pub end_index: u64,
    /// The time that a requested full copy must have at least.
    pub copy_request: Option<u64>,
    /// The newest chain that began after this chain.
    pub junior: Option<ChainId>,
}

impl Audit {
    pub fn new(chain: ChainName, keep: u64, bugs: SeededBugs) -> Audit {
        let (parts, files) = Default::default();
        Audit {
            chain,
            keep,
            bugs,
            rounds: 0,
            listed_index: 0,
            due_index: 0,
            agreed_index: None,
            parts,
            files,
        }
    }

    /// `copy` is the uploader's newest full copy. Fails only if the store does.
    pub async fn run(
        &mut self,
        store: &dyn Store,
        copy: Point,
        uploaded_index: u64,
    ) -> Result<Report, Error> {
        let chains = catalog::chains_in(store, &self.chain.copies_from(copy.index)).await?;
        // A deposed leader may leave an unfinished chain. It restores nothing, so only its retention can do harm.
        let matters =
            |chain: &&Chain| !chain.copies.is_empty() || chain.claims().any(|claim| claim.keep < self.keep);
        let junior = chains.iter().rfind(matters).map(|last| last.name.id).filter(|id| *id > self.chain.id);
        let mine = chains.into_iter().find(|chain| chain.name == self.chain);
        let mut chain = mine.unwrap_or_else(|| Chain::new(self.chain));
        // A second uploader may have made a newer copy, and expired this uploader's copy.
        let copy = chain.copies.iter().copied().fold(copy, Ord::max);
        let is_full = self.rounds.is_multiple_of(FULL_LISTING_EVERY);
        let from = match self.rounds {
            0 => copy.index,
            _ if is_full => copy.index.min(self.listed_index),
            _ => self.listed_index,
        };
        chain.list_files(store, from, None).await?;
        let fault = match self.find_fault(store, &chain, copy, from.max(copy.index), is_full).await {
            Err(Error::Broken { why, .. } | Error::WrongKey(why)) => Some(Fault::Damaged(why)),
            found => found?,
        };
        // If the caller cannot act on a fault, the next audit must find the fault again.
        if fault.is_none() {
            self.listed_index = self.due_index.max(from);
            (self.rounds, self.due_index) = (self.rounds + 1, uploaded_index);
        }
        let requests = chain.marked(Marker::CopyRequest).map(|request| request.time);
        let copy_request = requests.max().filter(|time| *time > copy.time);
        Ok(Report { fault, end_index: chain.end().index, copy_request, junior })
    }

    async fn find_fault(
        &mut self,
        store: &dyn Store,
        chain: &Chain,
        copy: Point,
        from: u64,
        is_full: bool,
    ) -> Result<Option<Fault>, Error> {
        if chain.has(Marker::Forked) {
            return Ok(Some(Fault::Forked));
        }
        if let Some(index) = fork::last_overlap(chain).filter(|index| Some(*index) != self.agreed_index) {
            if fork::at(store, chain, index).await?.is_some() {
                return Ok(Some(Fault::Forked));
            }
            self.agreed_index = Some(index);
        }
        self.check_copy(store, chain, copy).await?;
        let reached = chain.last_file_from(from).map_or(from, |file| file.last.index);
        if seeded!(reached < self.due_index, self.bugs, AuditIgnoresHoles = false) {
            return Ok(Some(Fault::Hole(reached)));
        }
        if is_full {
            self.scrub_files(store, chain, copy).await?;
        }
        Ok(None)
    }

    /// Reads the manifest, the parts that the listing lacks, and the next part in turn.
    async fn check_copy(&mut self, store: &dyn Store, chain: &Chain, copy: Point) -> Result<(), Error> {
        let manifest = Manifest::get(store, self.chain, copy).await?;
        let in_turn =
            self.parts.cursor.checked_rem(manifest.parts).filter(|_| self.rounds >= self.parts.next_round);
        for part in 0..manifest.parts {
            let name = self.chain.part(copy, part);
            let listed = chain.parts.binary_search_by_key(&(copy, &name), |(copy, part)| (*copy, &part.name));
            if listed.is_err() || in_turn == Some(part) {
                let packed = store.get(&name).await.map_err(|error| Error::of_get(&name, error))?;
                gzip::check(&packed).map_err(|why| Error::damaged(&name, why))?;
                self.parts =
                    Scrub { cursor: part + 1, next_round: self.rounds + packed.len() as u64 / SCRUB_BYTES };
            }
        }
        Ok(())
    }

    async fn is_listed(&self, store: &dyn Store, file: FileName) -> Result<bool, Error> {
        // Not simulated: any call; it takes a file that is deleted between an audit's listing and its read.
        let mut chain = Chain::new(self.chain);
        chain.list_files(store, file.last.index, Some(file.last.index + 1)).await?;
        Ok(chain.files.contains(&file))
    }

    /// Reads the next files in turn. A request counts as an eighth of an audit's bytes at least.
    async fn scrub_files(&mut self, store: &dyn Store, chain: &Chain, copy: Point) -> Result<(), Error> {
        if self.rounds < self.files.next_round {
            return Ok(());
        }
        let files = chain.files_behind(copy.index);
        let (read, unread) =
            files.split_at(files.partition_point(|file| file.last.index <= self.files.cursor));
        let mut bytes = 0;
        for &file in unread.iter().chain(read) {
            let name = self.chain.file(file);
            let packed = match store.get(&name).await {
                // Deleted since the listing. The next full listing finds a hole, which heals without a new chain.
                // Not simulated: a listed file that the store no longer finds.
                Err(StoreError::NotFound) if !self.is_listed(store, file).await? => continue,
                result => result.map_err(|error| Error::of_get(&name, error))?,
            };
            gzip::check(&packed).map_err(|why| Error::damaged(&name, why))?;
            bytes += (packed.len() as u64).max(SCRUB_BYTES / 8);
            self.files = Scrub { cursor: file.last.index, next_round: self.rounds + bytes / SCRUB_BYTES };
            if bytes >= SCRUB_BYTES * FULL_LISTING_EVERY {
                break;
            }
        }
        Ok(())
    }
}
