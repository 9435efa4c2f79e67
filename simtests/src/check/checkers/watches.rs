//! Watches: every watcher receives exactly the matching events of the published revisions, and has received all of them
//! soon after the faults have healed.
use super::revisions::{ShownRevisions, event};
use crate::world::{
    client::{
        events::{ClientEvent, ClientObserver, Finding},
        watcher::WatchHistory,
    },
    cluster::Cluster,
};
use detcd_core::store::Record;
use detcd_jepsen_like::{
    check::watch::Made,
    history::{Change, Event, KeyValue},
};
use detcd_testkit::quoted::Quoted;
use std::collections::{BTreeMap, BTreeSet};

/// A correct member never sends a response that makes a watcher abandon its stream.
pub struct NoBrokenWatch;

impl ClientObserver for NoBrokenWatch {
    fn observe(&self, event: ClientEvent<'_>, _: &Cluster) -> Option<Finding> {
        let ClientEvent::WatchBroken { watcher, why } = event else { return None };
        Some(("watch", format!("watcher {watcher}: {why}")))
    }
}

/// Waits for every watcher and checks everything that it received. `compactions` returns the revisions that may have
/// been compacted so far. `first_number` is the number of the first watcher.
pub async fn await_watchers(
    cluster: &Cluster,
    revisions: &ShownRevisions,
    compactions: impl Fn() -> BTreeSet<i64>,
    histories: &[WatchHistory],
    first_number: usize,
) -> Option<String> {
    let handle = cluster.handle();
    let update = cluster.living().first().and_then(|&slot| cluster.update(slot))?;
    let revision = update.view.keyspace.revision();
    let records = revisions.records();
    let made = if histories.is_empty() { Default::default() } else { events_of(&records) };
    let (begun, deadline) = (handle.now(), handle.now() + 3_000_000_000);
    for (number, history) in (first_number..).zip(histories) {
        while !has_reached(history, revision, &records, &compactions()) {
            if handle.now() >= deadline || cluster.has_violation() {
                let next = history.next_revision();
                return Some(format!("watcher {number} waits for revision {next}, and {revision} was made"));
            }
            handle.sleep(20_000_000).await;
        }
        handle.enter(|world| world.count_many("client: event heard", history.events()));
        if let Err(text) = check(history, &made, &compactions()) {
            return Some(format!("watcher {number}: {text}"));
        }
    }
    let mut number = first_number;
    for stream in histories.chunk_by(|_, next| next.options().joins) {
        while stream.iter().all(|history| history.lacks_progress(begun, revision)) {
            if handle.now() >= deadline {
                return Some(format!(
                    "watcher {number} has caught up, and gets no response to its progress requests"
                ));
            }
            handle.sleep(20_000_000).await;
        }
        number += stream.len();
    }
    None
}

/// Whether the watcher has received every matching event up to `revision`. If a key changed several times in the
/// revision of a compaction, only the last change survives.
pub fn has_reached(
    history: &WatchHistory,
    revision: i64,
    made: &BTreeMap<i64, Vec<Record>>,
    compactions: &BTreeSet<i64>,
) -> bool {
    let next = history.next_revision();
    let is_due = |(at, records): (&i64, &Vec<Record>)| {
        records.iter().enumerate().any(|(i, record)| {
            let is_kept = || records[i + 1..].iter().all(|later| later.key() != record.key());
            history.options().wants(record.key(), record.is_tombstone())
                && (!compactions.contains(at) || is_kept())
        })
    };
    next > revision || next > 0 && !made.range(next..=revision).any(is_due)
}

/// Compares the events that the watcher received with the actual events, `made`. `compactions` are the revisions that
/// may have been compacted, which also removes `prev_kv` values.
pub fn check(history: &WatchHistory, made: &Made, compactions: &BTreeSet<i64>) -> Result<(), String> {
    history.read(|heard| {
        if let Some(wrong) = heard.difference(made, compactions) {
            return Err(format!(
                "revision {} made {} wanted changes, and {} events were heard (made: {}; heard: {})",
                wrong.revision,
                wrong.made.len(),
                wrong.told.len(),
                list(wrong.made.iter().copied()),
                list(wrong.told)
            ));
        }
        let compacted = compactions.last().copied().unwrap_or_default();
        match heard.wrong_previous(made, |revision| revision <= compacted) {
            Some((event, expected)) => Err(format!(
                "the event of revision {} has another previous pair (heard: {}; right: {})",
                event.kv.mod_revision,
                previous(event.prev_kv.as_ref()),
                previous(expected)
            )),
            None => Ok(()),
        }
    })
}

/// Converts records to the events that a watch on all keys receives.
pub fn events_of(records: &BTreeMap<i64, Vec<Record>>) -> Made {
    records.iter().map(|(&at, records)| (at, records.iter().map(event).collect())).collect()
}

fn list<'a>(events: impl IntoIterator<Item = &'a Event>) -> String {
    let told = |event: &Event| match event.change {
        Change::Delete => format!("delete {}", Quoted(&event.kv.key)),
        _ => format!("put {}={}", Quoted(&event.kv.key), Quoted(&event.kv.value)),
    };
    let told: Vec<String> = events.into_iter().map(told).collect();
    if told.is_empty() { "nothing".to_owned() } else { told.join(", ") }
}

fn previous(pair: Option<&KeyValue>) -> String {
    pair.map_or("none".to_owned(), |kv| {
        format!("{}={} of revision {}", Quoted(&kv.key), Quoted(&kv.value), kv.mod_revision)
    })
}
