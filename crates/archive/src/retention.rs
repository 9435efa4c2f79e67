//! The objects that no moment since a limit needs.
//!
//! The newest full copy before the limit stays, with everything behind it. So do the two newest copies, however old. Only
//! times in names count: those of the store change when a bucket is copied.
use crate::{Chain, Error, Point, Store, chains};
use detcd_core::{ClusterId, SeededBug, SeededBugs};

#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The time for which every moment stays restorable.
    pub keep: u64,
    /// The usual time between two full copies. A longer one counts as this: a clock that jumps ahead, or a cluster that was
    /// down, must not make the whole archive expire.
    pub copy_interval: u64,
    pub bugs: SeededBugs,
}

impl Policy {
    /// The time of the oldest full copy that stays, of these ascending ones. None if all stay.
    fn oldest_kept(&self, times: &[u64], now: u64) -> Option<u64> {
        let (mut age, mut later) = (0, now);
        for (newer, &time) in times.iter().rev().enumerate() {
            age += later.saturating_sub(time).min(self.copy_interval);
            if age >= self.keep && newer > 0 {
                return Some(if self.bugs.has(SeededBug::ArchiveExpiresBase) { later } else { time });
            }
            later = time;
        }
        None
    }
}

/// The names to remove, in this order: a copy stops counting before its entries go, and a chain is found by its parts
/// until its last file has gone.
pub async fn expired(
    store: &dyn Store,
    cluster: ClusterId,
    now: u64,
    policy: Policy,
) -> Result<Vec<String>, Error> {
    let chains = chains(store, Some(cluster)).await?;
    let mut times: Vec<u64> = chains.iter().flat_map(|chain| &chain.copies).map(|copy| copy.time).collect();
    times.sort_unstable();
    let Some(oldest_kept) = policy.oldest_kept(&times, now) else { return Ok(Vec::new()) };
    let mut names = Vec::new();
    for mut chain in chains {
        let is_old = |copy: &Point| copy.time < oldest_kept;
        if chain.copies.iter().chain(chain.parts.iter().map(|(copy, _)| copy)).all(is_old) {
            chain.list_files(store, 0, None).await?;
            if is_old(&chain.end()) {
                names.extend(older(&chain, None));
                continue;
            }
        }
        // An uploader whose clock is behind gives old times to new copies. They must not expire the copies before them.
        let base = chain.copies.iter().take_while(|copy| copy.time <= oldest_kept).last();
        if let Some(&base) = base.filter(|base| chain.parts.first().is_some_and(|(first, _)| first < base)) {
            chain.list_files(store, 0, Some(base.index + 1)).await?;
            names.extend(older(&chain, Some(base)));
        }
    }
    Ok(names)
}

/// The objects of a chain that a replay from `base` does not need; all without one.
fn older(chain: &Chain, base: Option<Point>) -> Vec<String> {
    let is_older = |copy: &Point| base.is_none_or(|base| *copy < base);
    let manifests = chain.copies.iter().filter(|copy| is_older(copy)).map(|copy| chain.name.manifest(*copy));
    let files = chain.files.iter().filter(|file| base.is_none_or(|base| file.last.index <= base.index));
    let parts = chain.parts.iter().filter(|(copy, _)| is_older(copy)).map(|(_, name)| name.clone());
    manifests.chain(files.map(|file| chain.name.file(*file))).chain(parts).collect()
}
