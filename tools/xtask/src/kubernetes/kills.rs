//! Writes and watches ConfigMaps through the API server while members are killed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};

use super::control_plane::{ControlPlane, by_name, eventually, expect_equal, expect_same_objects, string};
use crate::Failure;
use crate::bench::cluster::Cluster;

const PATH: &str = "/api/v1/namespaces/default/configmaps";
const SELECTOR: &str = "labelSelector=soak";
const WRITERS: usize = 4;
const KILLS: usize = 9;
const WRITES_BETWEEN_KILLS: usize = 100;
const PAUSE: Duration = Duration::from_millis(50);
/// Longer than an election timeout.
const DOWNTIME: Duration = Duration::from_secs(3);

/// An acknowledged write, or a watch event.
#[derive(Clone, Debug, PartialEq)]
struct Change {
    name: String,
    /// `None` for a deletion, whose response has no revision.
    state: Option<State>,
}

/// The revision and data of a ConfigMap.
type State = (u64, Value);

fn revision(object: &Value) -> Result<u64, Failure> {
    Ok(string(&object["metadata"]["resourceVersion"])
        .parse()
        .map_err(|_| format!("no resource version in {object}"))?)
}

fn state(object: &Value) -> Result<State, Failure> {
    Ok((revision(object)?, object["data"].clone()))
}

struct Workload<'a> {
    plane: &'a ControlPlane,
    acknowledged: AtomicUsize,
    is_done: AtomicBool,
}

pub fn check(plane: &ControlPlane, cluster: &mut Cluster) -> Result<(), Failure> {
    let workload = &Workload { plane, acknowledged: AtomicUsize::new(0), is_done: AtomicBool::new(false) };
    let mut watch = Watch { revision: revision(&plane.get(PATH)?)?, events: Vec::new() };
    let mut writes = Vec::new();
    std::thread::scope(|scope| {
        let writers = Vec::from_iter((0..WRITERS).map(|id| scope.spawn(move || workload.write(id))));
        let watcher = scope.spawn(|| {
            while !workload.is_done.load(Relaxed) {
                watch.resume(plane, 20)?;
            }
            Ok(())
        });
        let killed = workload.kill_members(cluster);
        workload.is_done.store(true, Relaxed);
        for writer in writers {
            writes.extend(writer.join().expect("a writer does not panic")?);
        }
        killed.and(watcher.join().expect("the watcher does not panic"))
    })?;

    // The event of this last write proves that the watch has caught up.
    let last =
        revision(&serde_json::from_str(&plane.request("POST", PATH, &config_map("last", "POST"))?)?)?;
    let list = plane.get(&format!("{PATH}?{SELECTOR}&resourceVersion={last}&resourceVersionMatch=Exact"))?;
    let stored = by_name(&list)
        .into_iter()
        .map(|(name, object)| Ok((name, state(&object)?)))
        .collect::<Result<_, Failure>>()?;
    eventually(|| match watch.resume(plane, 1) {
        Ok(()) => expect_equal("the revision of the watch", watch.revision.min(last), last).map(Ok),
        failed => Ok(failed),
    })??;
    watch.events.retain(|(revision, _)| *revision <= last);
    verify(&writes, &watch.events, &stored)?;
    println!(
        "{KILLS} kills: {} acknowledged writes, {} events, none missing",
        writes.len(),
        watch.events.len()
    );
    Ok(())
}

fn config_map(name: &str, data: &str) -> String {
    json!({ "metadata": { "name": name, "labels": { "soak": "" } }, "data": { name: data } }).to_string()
}

impl Workload<'_> {
    /// Creates and updates ConfigMaps, and deletes every third. Returns the acknowledged writes.
    fn write(&self, id: usize) -> Result<Vec<Change>, Failure> {
        let mut writes = Vec::new();
        for number in (0..).take_while(|_| !self.is_done.load(Relaxed)) {
            let name = format!("writer-{id}-{number}");
            let path = format!("{PATH}/{name}");
            let steps = [("POST", PATH), ("PUT", &path), ("DELETE", &path)];
            for (method, path) in steps.into_iter().take(if number % 3 == 0 { 3 } else { 2 }) {
                std::thread::sleep(PAUSE);
                let body = (method != "DELETE").then(|| config_map(&name, method));
                // The outcome of a failed write is unknown, so its object is not written again.
                let Ok(response) = self.plane.request(method, path, body.as_deref().unwrap_or("")) else {
                    break;
                };
                let state = body.map(|_| state(&serde_json::from_str(&response)?)).transpose()?;
                writes.push(Change { name: name.clone(), state });
                self.acknowledged.fetch_add(1, Relaxed);
            }
        }
        Ok(writes)
    }

    /// Kills the leader, a follower and all members, in turn.
    fn kill_members(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        for kill in 0..KILLS {
            self.wait_for_writes()?;
            cluster.check_running()?;
            let leader = eventually(|| Ok(cluster.leader()?.to_owned()))?;
            let mut members = cluster.clients();
            members.sort_by_key(|member| *member != leader);
            if kill % 3 < 2 {
                cluster.kill_member(&members[kill % 3], DOWNTIME)?;
            } else {
                cluster.kill_all();
                cluster.start_again()?;
            }
        }
        self.wait_for_writes()
    }

    fn wait_for_writes(&self) -> Result<(), Failure> {
        let goal = self.acknowledged.load(Relaxed) + WRITES_BETWEEN_KILLS;
        eventually(|| expect_equal("acknowledged writes", self.acknowledged.load(Relaxed).min(goal), goal))
    }
}

struct Watch {
    revision: u64,
    events: Vec<(u64, Change)>,
}

impl Watch {
    /// Continues after the last event, as an informer does. It never lists again, because a list would hide a gap.
    fn resume(&mut self, plane: &ControlPlane, seconds: u32) -> Result<(), Failure> {
        let path =
            format!("{PATH}?{SELECTOR}&watch=1&timeoutSeconds={seconds}&resourceVersion={}", self.revision);
        for line in eventually(|| plane.request("GET", &path, ""))?.lines() {
            let event: Value = serde_json::from_str(line)?;
            let object = &event["object"];
            let state = match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => Some(state(object)?),
                Some("DELETED") => None,
                // A member without a leader cancels its watches.
                _ if object["code"].as_u64() >= Some(500) => {
                    std::thread::sleep(PAUSE);
                    break;
                }
                _ => return Err(format!("the watch failed: {event}").into()),
            };
            self.revision = revision(object)?;
            self.events.push((self.revision, Change { name: string(&object["metadata"]["name"]), state }));
        }
        Ok(())
    }
}

/// The events must be in order, include every acknowledged write, and add up to the stored objects.
fn verify(
    writes: &[Change],
    events: &[(u64, Change)],
    stored: &BTreeMap<String, State>,
) -> Result<(), Failure> {
    if let Some(pair) = events.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
        return Err(format!("events are repeated or out of order: {pair:?}").into());
    }
    if let Some(write) = writes.iter().find(|write| !events.iter().any(|(_, event)| event == *write)) {
        return Err(format!("an acknowledged write has no event: {write:?}").into());
    }
    let mut replayed = BTreeMap::new();
    for (_, Change { name, state }) in events {
        match state {
            Some(state) => replayed.insert(name.clone(), state.clone()),
            None => replayed.remove(name),
        };
    }
    expect_same_objects("the stored objects differ from the events", stored, &replayed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_writes_and_wrong_events_are_found() {
        let put = |name: &str, revision| Change { name: name.into(), state: Some((revision, Value::Null)) };
        // The last write is not acknowledged.
        let changes =
            [put("a", 0), put("a", 1), put("b", 2), Change { name: "b".into(), state: None }, put("c", 4)];
        let passes = |events: &[u64], stored: &[(&str, u64)]| {
            let events = Vec::from_iter(events.iter().map(|&at| (at, changes[at as usize].clone())));
            let stored = stored.iter().map(|&(name, revision)| (name.into(), (revision, Value::Null)));
            verify(&changes[..4], &events, &stored.collect()).is_ok()
        };
        assert!(passes(&[0, 1, 2, 3], &[("a", 1)]));
        assert!(passes(&[0, 1, 2, 3, 4], &[("a", 1), ("c", 4)]));
        for events in [&[1, 2, 3][..], &[0, 1, 1, 2, 3], &[0, 2, 1, 3], &[0, 1, 2, 3, 4]] {
            assert!(!passes(events, &[("a", 1)]), "{events:?}");
        }
        for stored in [&[][..], &[("a", 0)], &[("a", 1), ("b", 2)], &[("a", 1), ("c", 4)]] {
            assert!(!passes(&[0, 1, 2, 3], stored), "{stored:?}");
        }
    }
}
