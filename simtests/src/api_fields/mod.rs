//! Tests that the simulator sends every field of every request in the .proto files, apart from those in [`LEFT_OUT`].
//!
//! For the KV, Lease and Watch services, the test reads requests that the workload and the watchers really make. The
//! requests of other clients are listed in [`OTHERS`].
mod arguments;
mod schema;

use self::schema::{Schema, Sent};
use crate::{
    plan::{mix::Mix, watch::WatchOptions},
    world::workload::{Step, Workload},
};
use detcd_jepsen_like::{
    history::{Outcome, Request, messages},
    model::etcd::Keyspace,
};
use detcd_proto::{Message, etcdserverpb as pb};
use detcd_runtime_sim::{Concern, Rng};
use std::{collections::BTreeSet, fs};

const FILES: [&str; 4] =
    ["etcdserverpb/rpc.proto", "authpb/auth.proto", "v3lockpb/v3lock.proto", "v3electionpb/v3election.proto"];

/// Messages that other clients send, with every field that is not in [`LEFT_OUT`].
const OTHERS: &[&str] = &[
    // The operator, in the profiles `members` and `restore`.
    "MemberAddRequest",
    "MemberRemoveRequest",
    "MemberUpdateRequest",
    "MemberPromoteRequest",
    // The status poller.
    "LeaseTimeToLiveRequest",
    "LeaseLeasesRequest",
    "StatusRequest",
    "LeaderRequest",
    // Lock clients.
    "LockRequest",
    "UnlockRequest",
    "CampaignRequest",
    "ProclaimRequest",
    "ResignRequest",
    "LeaderKey",
    // Restricted users and their administrator, in the profile `auth`.
    "AuthenticateRequest",
    "AuthEnableRequest",
    "AuthDisableRequest",
    "AuthUserAddRequest",
    "AuthUserDeleteRequest",
    "AuthUserChangePasswordRequest",
    "AuthUserGrantRoleRequest",
    "AuthUserRevokeRoleRequest",
    "AuthRoleAddRequest",
    "AuthRoleDeleteRequest",
    "AuthRoleGrantPermissionRequest",
    "AuthRoleRevokePermissionRequest",
    "Permission",
    // The intruder, in the default profile.
    "AuthStatusRequest",
    "AuthUserGetRequest",
    "AuthUserListRequest",
    "AuthRoleGetRequest",
    "AuthRoleListRequest",
    // The properties in `driver/properties/src/api`.
    "CompactionRequest",
    "HashKVRequest",
    "MemberListRequest",
    "AlarmRequest",
    "DefragmentRequest",
    "HashRequest",
    "SnapshotRequest",
    "DowngradeRequest",
    "UserAddOptions",
];

/// Fields, or whole messages, that no simulated client sends, and the reason.
const LEFT_OUT: &[(&str, &str)] = &[("AuthUserAddRequest.hashedPassword", "the server fills it in")];

/// The number of requests that are drawn for each kind of operation.
const REQUESTS: u64 = 4_000;

fn schema() -> Schema {
    let mut schema = Schema::default();
    for file in FILES {
        schema.add(
            &fs::read_to_string(format!("{}/../proto/proto/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap(),
        );
    }
    schema
}

/// One mix for each kind of operation, with only that kind.
fn single_mixes() -> Vec<Mix> {
    let none = serde_json::to_value(Mix::default()).unwrap();
    let only = |name: &String| {
        let mut mix = none.clone();
        mix[name] = 1.into();
        serde_json::from_value(mix).unwrap()
    };
    none.as_object().unwrap().keys().map(only).collect()
}

fn read_request(schema: &Schema, request: &Request, sent: &mut Sent) {
    let mut read = |name: &str, bytes: Vec<u8>| schema.read(name, &bytes, sent);
    match request {
        Request::Range(range) => read("RangeRequest", messages::range(range).encode_to_vec()),
        Request::Put(put) => read("PutRequest", messages::put(put).encode_to_vec()),
        Request::Delete(delete) => read("DeleteRangeRequest", messages::delete(delete).encode_to_vec()),
        Request::Txn(txn) => read("TxnRequest", messages::txn(txn).encode_to_vec()),
        &Request::Compact { revision } => {
            read("CompactionRequest", pb::CompactionRequest { revision, physical: false }.encode_to_vec());
        }
        &Request::LeaseGrant { id, ttl } => {
            read("LeaseGrantRequest", pb::LeaseGrantRequest { id, ttl }.encode_to_vec());
        }
        &Request::LeaseRevoke { id } => {
            read("LeaseRevokeRequest", pb::LeaseRevokeRequest { id }.encode_to_vec());
        }
    }
}

/// Runs one client against a model of etcd, and returns the fields that its requests set.
fn sent_by(schema: &Schema, mix: Mix) -> Sent {
    let (mut sent, mut store) = (Sent::new(), Keyspace::new());
    let rng = &mut Rng::new(1, Concern::Workload);
    // Clients know leases and keys from other operations.
    let mut workload = Workload::new(1, 5, 0, mix.clone());
    for number in 0..REQUESTS {
        if mix.lease == 0 && number % 100 == 0 {
            let id = number as i64 + 1;
            for request in [Request::LeaseGrant { id, ttl: 1 }, Request::put("k1", "x")] {
                if let Outcome::Ok(response) = store.execute(&request) {
                    workload.saw(&response);
                }
            }
        }
        let keep_alive = |id| pb::LeaseKeepAliveRequest { id }.encode_to_vec();
        let request = match workload.next(rng) {
            Step::Ask(request) => request,
            Step::Race { request, lease } => {
                schema.read("LeaseKeepAliveRequest", &keep_alive(lease), &mut sent);
                request
            }
            Step::KeepAlive(lease) => {
                schema.read("LeaseKeepAliveRequest", &keep_alive(lease), &mut sent);
                continue;
            }
            Step::AtExpiry { .. } => continue,
            Step::TransferLeadership => {
                let request = pb::MoveLeaderRequest { target_id: 1 };
                schema.read("MoveLeaderRequest", &request.encode_to_vec(), &mut sent);
                continue;
            }
        };
        read_request(schema, &request, &mut sent);
        if let Outcome::Ok(response) = store.execute(&request) {
            workload.saw(&response);
        }
    }
    sent
}

fn sent_by_watchers(schema: &Schema) -> Sent {
    let (mut sent, rng) = (Sent::new(), &mut Rng::new(1, Concern::Workload));
    for _ in 0..REQUESTS {
        let mut options = WatchOptions::draw(rng, 1);
        options.vary(rng, 5);
        for request in options.requests(1, 1) {
            schema.read("WatchRequest", &request.encode_to_vec(), &mut sent);
        }
    }
    sent
}

/// Every field that a request can have, in the order of the services. A message without fields counts as one.
fn fields(schema: &Schema) -> Vec<(String, String)> {
    let (mut all, mut known) = (Vec::new(), BTreeSet::new());
    let mut open: Vec<&String> = schema.requests.iter().rev().collect();
    while let Some(message) = open.pop() {
        if !known.insert(message) {
            continue;
        }
        let fields = &schema.messages[message];
        if fields.is_empty() {
            all.push((message.clone(), String::new()));
        }
        all.extend(fields.values().map(|field| (message.clone(), field.name.clone())));
        open.extend(
            fields.values().rev().map(|field| &field.kind).filter(|kind| schema.messages.contains_key(*kind)),
        );
    }
    all
}

#[test]
fn every_field_of_a_request_is_sent_or_has_a_reason() {
    let schema = schema();
    let mut sent = sent_by_watchers(&schema);
    sent.extend(single_mixes().into_iter().flat_map(|mix| sent_by(&schema, mix)));
    let mut wrong = Vec::new();
    let mut unused_reasons: BTreeSet<&str> = LEFT_OUT.iter().map(|(name, _)| *name).collect();
    for (message, field) in fields(&schema) {
        let name = if field.is_empty() { message.clone() } else { format!("{message}.{field}") };
        let left_out = LEFT_OUT.iter().find(|(left_out, _)| *left_out == name || *left_out == message);
        let is_sent = sent.contains(&(message.clone(), field, None));
        match left_out {
            Some(_) if is_sent => wrong.push(format!("{name} is sent, and listed as left out")),
            Some((left_out, _)) => _ = unused_reasons.remove(left_out),
            None if is_sent || OTHERS.contains(&message.as_str()) => {}
            None => wrong.push(format!("{name} is sent by no simulated client, and no reason is listed")),
        }
    }
    wrong.extend(unused_reasons.into_iter().map(|name| format!("{name} is no field of a request")));
    for (message, field) in [
        ("RangeRequest", "sort_order"),
        ("RangeRequest", "sort_target"),
        ("Compare", "result"),
        ("Compare", "target"),
    ] {
        let kind = &schema.messages[message].values().find(|known| known.name == field).unwrap().kind;
        let is_sent = |value: &String| sent.contains(&(message.into(), field.into(), Some(value.clone())));
        let missing = schema.values(kind).filter(|value| !is_sent(value));
        wrong.extend(missing.map(|value| format!("no client sends {message}.{field} with {value}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
