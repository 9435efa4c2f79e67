//! Reads a `.snap` file as etcd 3.5 does, which recovers its membership from the v2 store in it.
use detcd_core::checkpoint::{LoadedState, snap};
use detcd_proto::{Message as _, snappb};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};

pub fn check(loaded: &LoadedState, rng: &mut Rng) -> Result<(), String> {
    let (mut view, mut expected) = (loaded.view.clone(), BTreeMap::new());
    for member in Arc::make_mut(&mut view.members) {
        match rng.below(4) {
            0 => member.name.clear(),
            1 => member.client_urls.clear(),
            _ => {}
        }
        let raft = json!({ "peerURLs": member.peer_urls, "isLearner": member.is_learner });
        let published = json!({ "name": member.name, "clientURLs": member.client_urls });
        for (name, fields) in [("raftAttributes", raft), ("attributes", published)] {
            expected.extend(
                omit_empty(fields).map(|fields| (format!("/0/members/{}/{name}", member.id), fields)),
            );
        }
    }
    expected.extend(view.removed.iter().map(|id| (format!("/0/removed_members/{id}"), json!(""))));
    let cluster_version = view.cluster_version.as_deref().cloned();
    expected.extend(cluster_version.iter().map(|version| ("/0/version".into(), json!(version))));

    let message = snap::message(&view, &loaded.log_position);
    let (data, mut found) = (message.data.clone().unwrap_or_default(), BTreeMap::new());
    let store: Value = serde_json::from_slice(&data).map_err(|error| format!("the v2 store: {error}"))?;
    collect(&store["Root"], "", store["CurrentIndex"].as_u64(), &mut found)?;
    same("the keys of the v2 store", found, expected)?;
    // etcd indexes this ring up to its capacity.
    let ring = &store["WatcherHub"]["EventHistory"]["Queue"];
    same("the slots for events", &json!(ring["Events"].as_array().map_or(0, Vec::len)), &ring["Capacity"])?;
    let (members, removed) = (view.members.to_vec(), view.removed.iter().copied().collect());
    let membership = snap::V2Membership { members, removed, cluster_version };
    same("the decoded v2 store", snap::decode_v2_store(&data), Some(membership))?;

    for (crc, data) in [(0, None), (0, Some(data)), (1, None)] {
        let file = snappb::Snapshot { crc, data }.encode_to_vec();
        same("a snap file without a checksum or data", snap::decode(&file), Err(snap::Damage::Empty))?;
    }
    same("a decoded snap file", snap::decode(&snap::encode(&message)), Ok(message))
}

/// Go's `omitempty`. `None` if no field is left.
fn omit_empty(mut object: Value) -> Option<Value> {
    let fields = object.as_object_mut()?;
    fields.retain(|_, value| ![json!(""), json!([]), json!(false)].contains(value));
    (!fields.is_empty()).then_some(object)
}

fn collect(
    node: &Value,
    path: &str,
    store_index: Option<u64>,
    keys: &mut BTreeMap<String, Value>,
) -> Result<(), String> {
    same("a path in the v2 store", node["Path"].as_str(), Some(if path.is_empty() { "/" } else { path }))?;
    if let Some(children) = node["Children"].as_object() {
        return children
            .iter()
            .try_for_each(|(name, child)| collect(child, &format!("{path}/{name}"), store_index, keys));
    }
    let (index, value) =
        (node["ModifiedIndex"].as_u64(), node["Value"].as_str().ok_or("a key has no value")?);
    ensure!((Some(1)..=store_index).contains(&index), "{path} has the index {index:?} of {store_index:?}");
    keys.insert(path.into(), value.parse().unwrap_or_else(|_| json!(value)));
    Ok(())
}
