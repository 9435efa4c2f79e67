//! The end of every watch: after everything healed, each watcher is soon told the rest.
use super::{Chronicle, Watched, watches::events_of};
use crate::{run::actors::FIRST_WATCHER, world::cluster::Cluster};
use std::collections::BTreeSet;

/// Waits for every watcher and checks everything that it was told. `compactions` are those that there may have been so
/// far.
pub async fn hear_out(
    cluster: &Cluster,
    chronicle: &Chronicle,
    compactions: impl Fn() -> BTreeSet<i64>,
    watched: &[Watched],
) -> Option<String> {
    let handle = cluster.handle();
    let update = cluster.living().first().and_then(|&slot| cluster.update(slot))?;
    let revision = update.view.keyspace.revision();
    let records = chronicle.records();
    let made = if watched.is_empty() { Default::default() } else { events_of(&records) };
    let deadline = handle.now() + 3_000_000_000;
    for (i, watched) in watched.iter().enumerate() {
        while !watched.has_reached(revision, &records, &compactions()) {
            if handle.now() >= deadline || handle.enter(|world| !world.violations().is_empty()) {
                let next = watched.next_revision();
                return Some(format!(
                    "watcher {} waits for revision {next}, and {revision} was made",
                    FIRST_WATCHER + i
                ));
            }
            handle.nap(20_000_000).await;
        }
        handle.enter(|world| world.count_many("client: event heard", watched.events()));
        if let Err(text) = watched.check(&made, &compactions()) {
            return Some(format!("watcher {}: {text}", FIRST_WATCHER + i));
        }
    }
    None
}
