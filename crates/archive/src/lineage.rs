//! The clusters that have followed each other in one StatefulSet. Each restore there founds a cluster with a new ID.
//!
//! A cluster's leader records it as the empty object `lineage/RELEASE/FOUNDED-CLUSTER-ORDER`. These never expire.
use crate::{
    Chain, Error, Listing, Point, Store, StoreError, catalog::require_one_cluster, chains, put_again,
    restore::Target,
};
use bytes::Bytes;
use detcd_core::ClusterId;
use std::collections::BTreeSet;

const FOLDER: &str = "lineage";
// Not in `Limits`: relative to a setting or a measurement.
/// The tolerated difference between the clocks of two clusters.
const CLOCK_SKEW_MS: u64 = 60_000;

/// Entries of a release sort by the age of their clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// A checksum of the pods' peer URL, which names their release and namespace.
    pub release: u32,
    pub founded_at: u64,
    pub cluster: ClusterId,
    /// The highest generation of an order to restore that this cluster has carried out or outlived.
    pub order: u64,
}

impl Entry {
    pub async fn put(self, store: &dyn Store) -> Result<(), StoreError> {
        let Entry { release, founded_at, cluster, order } = self;
        put_again(store, &format!("{FOLDER}/{release:08x}/{founded_at:013}-{cluster}-{order}"), Bytes::new())
            .await
    }

    fn parse(name: &str) -> Option<Entry> {
        // Not simulated: a name with a wrong number of fields, or with a field that is not a number.
        let [_, release, founded_at, cluster, order] = Vec::from_iter(name.split(['/', '-']))[..] else {
            return None;
        };
        Some(Entry {
            release: u32::from_str_radix(release, 16).ok()?,
            founded_at: founded_at.parse().ok()?,
            cluster: ClusterId(u64::from_str_radix(cluster, 16).ok()?),
            order: order.parse().ok()?,
        })
    }
}

/// The entries of all releases.
#[derive(Debug)]
pub struct Lineages(BTreeSet<Entry>);

impl Lineages {
    pub async fn list(store: &dyn Store) -> Result<Lineages, Error> {
        // Not simulated: a store error of this listing.
        let objects = store.list(&Listing::all(FOLDER)).await.map_err(Error::of_list)?;
        Ok(Lineages(objects.iter().filter_map(|object| Entry::parse(&object.name)).collect()))
    }

    /// Oldest first.
    pub fn of_release(&self, release: u32) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(move |entry| entry.release == release)
    }

    fn entry(&self, cluster: ClusterId) -> Option<&Entry> {
        self.0.iter().rfind(|entry| entry.cluster == cluster)
    }

    pub fn are_related(&self, one: ClusterId, other: ClusterId) -> bool {
        one == other || self.entry(one).zip(self.entry(other)).is_some_and(|(a, b)| a.release == b.release)
    }

    /// The last archived state of a release. Without any, that of a cluster which no release has recorded.
    pub async fn last_state(
        &self,
        store: &dyn Store,
        release: u32,
    ) -> Result<Option<(ClusterId, Point)>, Error> {
        // Not simulated: a store error of either listing.
        let mut chains = chains(store, None).await?;
        chains.retain(|chain| {
            !chain.copies.is_empty() && self.entry(chain.name.cluster).is_none_or(|it| it.release == release)
        });
        let newest = chains.into_iter().max_by_key(|chain| (self.entry(chain.name.cluster), chain.name.id));
        let Some(mut chain) = newest else { return Ok(None) };
        chain.list_since(store, u64::MAX).await?;
        Ok(Some((chain.name.cluster, chain.end())))
    }
}

/// Keeps the chains of the cluster that was live at `target`. Fails, and keeps all, unless the clusters with a full copy
/// have followed each other.
pub async fn narrow(store: &dyn Store, chains: &mut Vec<Chain>, target: Target) -> Result<(), Error> {
    let clusters = match require_one_cluster(chains) {
        Err(Error::SeveralClusters(clusters)) => clusters,
        one => return one,
    };
    let lineages = Lineages::list(store).await?;
    if !clusters.iter().all(|cluster| lineages.are_related(clusters[0], *cluster)) {
        return Err(Error::SeveralClusters(clusters));
    }
    let begun = chains.iter().filter(|chain| chain.copies.first().is_some_and(|copy| target.includes(*copy)));
    let live = begun.filter_map(|chain| lineages.entry(chain.name.cluster)).max().ok_or(Error::Outside)?;
    let own = chains.iter().filter(|chain| chain.name.cluster == live.cluster);
    let takeover = own.map(|chain| chain.name.id.time).min().unwrap_or(0) + CLOCK_SKEW_MS;
    // A release of the same name in another Kubernetes cluster may have been restored while the original went on.
    for former in chains.iter().filter(|chain| lineages.entry(chain.name.cluster).is_some_and(|it| it < live))
    {
        let mut former = former.clone();
        former.list_since(store, takeover).await?;
        let points = former.copies.iter().chain(former.files.iter().map(|file| &file.last));
        let before = points.filter(|point| point.time <= takeover).max().or(former.copies.first());
        if before.is_some_and(|before| before.revision < former.end().revision) {
            // Not simulated: a former cluster that kept writing; above, a target before all copies, and store errors.
            return Err(Error::SeveralClusters(vec![former.name.cluster, live.cluster]));
        }
    }
    chains.retain(|chain| chain.name.cluster == live.cluster);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChainId, ChainName, Memory, retention};
    use futures_util::FutureExt as _;

    const HOUR: u64 = 3_600_000;

    /// A cluster with a full copy in each of these hours, whose revision is the hour.
    async fn add(store: &Memory, cluster: u64, entry: &str, hours: std::ops::Range<u64>) {
        let chain =
            ChainName { cluster: ClusterId(cluster), id: ChainId { time: hours.start * HOUR, salt: 0 } };
        let copies = hours.map(|hour| Point { index: hour, revision: hour as i64, time: hour * HOUR });
        for name in copies.map(|copy| chain.manifest(copy)).chain([format!("lineage/{entry}")]) {
            store.put(&name, Bytes::new()).await.unwrap();
        }
    }

    async fn live(store: &Memory, target: Target) -> Option<u64> {
        let mut chains = chains(store, None).await.unwrap();
        narrow(store, &mut chains, target).await.ok().map(|()| chains[0].name.cluster.0)
    }

    #[test]
    fn a_target_selects_its_cluster_unless_clusters_are_unrelated_or_overlap() {
        let test = async {
            for (entry, end, follows) in [
                ("0000000a/0-f-0", 5, true),
                ("0000000b/0-f-0", 5, false),
                ("other", 5, false),
                ("0000000a/0-f-0", 7, false),
            ] {
                let store = Memory::default();
                add(&store, 0xf, entry, 1..end).await;
                add(&store, 0x2, "0000000a/0000018000000-2-1", 5..9).await;
                assert_eq!(live(&store, Target::Newest).await, follows.then_some(0x2), "{entry} {end}");
                for (target, cluster) in [
                    (Target::Time(5 * HOUR - 1), 0xf),
                    (Target::Revision(4), 0xf),
                    (Target::Revision(5), 0x2),
                ] {
                    assert!(!follows || live(&store, target).await == Some(cluster), "{target:?}");
                }
            }
        };
        test.now_or_never().unwrap();
    }

    #[test]
    fn only_a_former_cluster_of_the_same_release_expires() {
        let test = async {
            let (store, own) = (Memory::default(), "0000000a/0000018000000-2-1");
            add(&store, 0xf, "0000000a/0-f-0", 1..5).await;
            add(&store, 0xe, "0000000b/0-e-0", 1..5).await;
            let current = Entry::parse(&format!("lineage/{own}")).unwrap();
            let policy =
                retention::Policy { keep: 800 * HOUR, copy_interval: HOUR, bugs: Default::default() };
            for (now, expired) in [(804, &[][..]), (806, &[0xf])] {
                add(&store, 0x2, own, 5..now).await;
                let removals = retention::expired_before(&store, current, now * HOUR, policy).await.unwrap();
                assert_eq!(Vec::from_iter(removals.iter().map(|removal| removal.chain.cluster.0)), expired);
            }
        };
        test.now_or_never().unwrap();
    }
}
