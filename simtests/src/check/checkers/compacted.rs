//! Compactions finish: once the cluster is idle, no member keeps compacted records, even if it restarted in between.
use crate::world::cluster::Cluster;
use detcd_core::{KeyRange, store::Keyspace};

/// Waits until every member has removed its compacted records. Returns a violation if a member does not.
pub async fn all_removed(cluster: &Cluster) -> Option<String> {
    let (handle, settings) = (cluster.handle(), cluster.settings());
    let surplus = |slot| {
        let keyspace = cluster.update(slot)?.view.keyspace.clone();
        let surplus = keyspace.record_count().saturating_sub(readable(&keyspace));
        (surplus > 0).then_some((surplus, keyspace.compact_revision()))
    };
    // Each pending compaction visits every record, and a slice may visit only one record. Another compaction may begin
    // meanwhile.
    let visits = |slot| {
        let update = cluster.update(slot)?;
        let keyspace = &update.view.keyspace;
        Some(keyspace.record_count() * (keyspace.pending_compactions() + 1))
    };
    let slices = cluster.living().into_iter().filter_map(visits).max().unwrap_or(0) as u64;
    let deadline = handle.now() + settings.compaction_pause.times(2 * slices).as_nanos() + 1_000_000_000;
    for slot in cluster.living() {
        while let Some((records, bound)) = surplus(slot) {
            if handle.now() >= deadline {
                return Some(format!(
                    "m{} still has {records} records that the compaction at revision {bound} made unreadable",
                    slot + 1
                ));
            }
            // A throttled compaction of many keys takes minutes, in which the members go on writing checkpoints.
            handle.enter(|world| world.extend_budget(5_000));
            handle.sleep(20_000_000).await;
        }
    }
    None
}

/// The number of records that a client can still read: all changes from the compaction revision on, and the older
/// key-value pairs that are live at that revision.
fn readable(keyspace: &Keyspace) -> usize {
    let bound = keyspace.compact_revision();
    if bound <= 0 {
        return keyspace.record_count();
    }
    let everything = KeyRange::all();
    let before = keyspace.range(&everything, bound).filter(|record| record.mod_revision() < bound);
    before.count() + keyspace.changes(bound).count()
}
