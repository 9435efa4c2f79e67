//! Reads every object of a chain, and replays it: each full copy and the entries behind it must give the next full copy,
//! byte for byte.
use crate::{Chain, Error, Manifest, Point, Scratch, Store, full_copy::digest_of, walk::Walk};
use detcd_core::{SeededBugs, View};
use std::io;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub entries: u64,
    /// The full copies that equal the replay from an earlier one.
    pub copies_compared: u64,
    /// Missing, damaged and wrong objects.
    pub problems: Vec<String>,
}

/// The chain's files must be listed. Fails only if the store or the scratch file does.
pub async fn verify(store: &dyn Store, chain: &Chain, scratch: &mut dyn Scratch) -> Result<Verified, Error> {
    let mut verifying = Verifying { store, chain, copies: &chain.copies, found: Verified::default() };
    let lost = chain.lost_copies().map(|copy| format!("{} is missing", chain.name.manifest(copy)));
    verifying.found.problems.extend(lost);
    // A replay that cannot go on is followed by one from the next full copy.
    while let Some((&copy, rest)) = verifying.copies.split_first() {
        verifying.copies = rest;
        let walk = Walk::begin(store, chain, copy, scratch, SeededBugs::NONE).await;
        if let Some(mut walk) = verifying.note(walk)? {
            let followed = verifying.follow(&mut walk).await;
            verifying.found.problems.extend(walk.skipped.iter().map(Error::to_string));
            verifying.note(followed)?;
        }
    }
    // Replays from two copies can meet the same problem.
    verifying.found.problems.dedup();
    Ok(verifying.found)
}

struct Verifying<'a> {
    store: &'a dyn Store,
    chain: &'a Chain,
    /// The full copies that have not been read.
    copies: &'a [Point],
    found: Verified,
}

impl Verifying<'_> {
    /// Turns a broken object into a problem.
    fn note<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(Error::Broken { why, .. }) => {
                self.found.problems.push(why);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn follow(&mut self, walk: &mut Walk<'_>) -> Result<(), Error> {
        let (mut changes, mut has_wrong_revision) = (Vec::new(), false);
        loop {
            while let Some((&copy, rest)) = self.copies.split_first()
                && copy.index == walk.point().index
            {
                self.copies = rest;
                let compared = self.compare(walk, copy).await;
                self.found.copies_compared += u64::from(self.note(compared)?.is_some());
            }
            if walk.peek().await?.is_none() {
                return Ok(());
            }
            walk.apply(&mut changes)?;
            self.found.entries += 1;
            // Revisions that differ once differ in every later file.
            if let Some(text) = walk.wrong_revision().filter(|_| !has_wrong_revision) {
                has_wrong_revision = true;
                self.found.problems.push(text);
            }
        }
    }

    async fn compare(&mut self, walk: &mut Walk<'_>, copy: Point) -> Result<(), Error> {
        let (store, chain) = (self.store, self.chain.name);
        let manifest = Manifest::get(store, chain, copy).await?;
        let wrong =
            |why: String| Err(Error::Broken { why: format!("{} {why}", chain.manifest(copy)), last: None });
        if manifest.link().contradicts(walk.link()) {
            return wrong("is of another history than the entries before it".to_owned());
        }
        let (mut ours, position) = (walk.replay.view(), walk.replay.log_position().clone());
        if digest_of(ours.clone(), &position) == manifest.sha256 {
            return manifest.download(store, chain, &mut io::sink()).await;
        }
        let mut theirs = manifest.load(store, chain, walk.scratch).await?;
        // Members with different election timeouts grant different shortest leases.
        let ttl_min = walk.lease_ttl_min.max(manifest.lease_ttl_min);
        ours.leases.raise_ttls(ttl_min);
        theirs.view.leases.raise_ttls(ttl_min);
        if digest_of(ours.clone(), &position) == digest_of(theirs.view.clone(), &theirs.log_position) {
            return Ok(());
        }
        let (begun, what) = (&walk.manifest, difference(&ours, &theirs.view));
        wrong(format!(
            "by member {} differs in its {what} from the replay of the full copy at entry {} by member {}",
            manifest.member, begun.index, begun.member
        ))
    }
}

/// The first part in which two states differ.
fn difference(one: &View, other: &View) -> &'static str {
    let keys = |view: &View| (view.keyspace.revision(), view.keyspace.hash_kv(0).ok().map(|hash| hash.hash));
    let leases = |view: &View| -> Vec<_> {
        view.leases.iter().map(|(id, lease)| (*id, lease.ttl, lease.remaining_ttl)).collect()
    };
    if keys(one) != keys(other) {
        "keys"
    } else if leases(one) != leases(other) {
        "leases"
    } else if one.members != other.members || one.removed != other.removed {
        "members"
    } else if one.alarms != other.alarms {
        "alarms"
    } else {
        "users, roles or versions"
    }
}
