//! The `json` format, as Go's encoding/json writes etcd's structs: fields in declaration order, zero values omitted, bytes in
//! base64, enums as numbers.

use detcd_proto::etcdserverpb as pb;
use detcd_proto::mvccpb::{Event, KeyValue};
use pb::response_op::Response;

use super::object::{Object, array, base64, header, nested_header, null, object};
use super::{Health, Reply};
use crate::client::WatchReply;
use crate::go;

pub fn render(reply: Reply<'_>, hex: bool) -> Vec<u8> {
    let mut out = Vec::new();
    match reply {
        Reply::Put(response) => object(&mut out, |o| put(o, response)),
        Reply::Get(response) => object(&mut out, |o| range(o, response)),
        Reply::Del(response) => object(&mut out, |o| delete(o, response)),
        Reply::Txn(response) => object(&mut out, |o| txn(o, response)),
        Reply::Watch(reply) => object(&mut out, |o| watch(o, reply)),
        Reply::Grant(response) => object(&mut out, |o| {
            header(o, response.header.as_ref());
            o.always("ID", response.id);
            o.always("TTL", response.ttl);
            o.always_text("Error", &response.error);
        }),
        Reply::Revoke { response, .. } => object(&mut out, |o| nested_header(o, response.header.as_ref())),
        Reply::KeepAlive(response) => object(&mut out, |o| {
            header(o, response.header.as_ref());
            o.always("ID", response.id);
            o.always("TTL", response.ttl);
        }),
        Reply::TimeToLive { response, .. } => object(&mut out, |o| {
            header(o, response.header.as_ref());
            o.always("id", response.id);
            o.always("ttl", response.ttl);
            o.always("granted-ttl", response.granted_ttl);
            match response.keys.as_slice() {
                [] => o.field("keys", null),
                keys => o.field("keys", |out| array(out, keys, |out, key| base64(out, key))),
            }
        }),
        Reply::Leases(response) => object(&mut out, |o| {
            header(o, response.header.as_ref());
            o.field("leases", |out| {
                array(out, &response.leases, |out, lease| object(out, |o| o.always("id", lease.id)));
            });
        }),
        Reply::MemberList(response) => object(&mut out, |o| members(o, response, hex)),
        Reply::MemberAdd(response) => object(&mut out, |o| {
            member_header(o, response.header.as_ref(), hex);
            if let Some(added) = &response.member {
                o.object("member", |o| member(o, added, hex));
            }
            o.list("members", &response.members, |o, listed| member(o, listed, hex));
        }),
        Reply::MemberChange { response, .. } => object(&mut out, |o| members(o, response, hex)),
        Reply::Alarm(response) => object(&mut out, |o| {
            nested_header(o, response.header.as_ref());
            o.list("alarms", &response.alarms, |o, alarm| {
                o.number("memberID", alarm.member_id);
                o.number("alarm", alarm.alarm);
            });
        }),
        Reply::MoveLeader { response, .. } => {
            object(&mut out, |o| nested_header(o, response.header.as_ref()));
        }
        Reply::Downgrade { response, .. } => object(&mut out, |o| {
            nested_header(o, response.header.as_ref());
            o.text("version", &response.version);
        }),
        Reply::Auth(reply) => object(&mut out, |o| super::auth::json(o, reply)),
        Reply::Health(list) => each(&mut out, list, health),
        Reply::Status(list) => each(&mut out, list, |o, (endpoint, response)| {
            o.always_text("Endpoint", endpoint);
            o.object("Status", |o| status(o, response));
        }),
        Reply::HashKv(list) => each(&mut out, list, |o, (endpoint, response)| {
            o.always_text("Endpoint", endpoint);
            o.object("HashKV", |o| {
                nested_header(o, response.header.as_ref());
                o.number("hash", response.hash);
                o.number("compact_revision", response.compact_revision);
                o.number("hash_revision", response.hash_revision);
            });
        }),
    }
    out.push(b'\n');
    out
}

/// Writes a list of objects. An empty one is `null`, as Go encodes a nil slice.
fn each<T>(out: &mut Vec<u8>, list: &[T], write: impl Fn(&mut Object<'_>, &T)) {
    if list.is_empty() {
        null(out);
    } else {
        array(out, list, |out, item| object(out, |o| write(o, item)));
    }
}

fn pair(o: &mut Object<'_>, kv: &KeyValue) {
    o.bytes("key", &kv.key);
    o.number("create_revision", kv.create_revision);
    o.number("mod_revision", kv.mod_revision);
    o.number("version", kv.version);
    o.bytes("value", &kv.value);
    o.number("lease", kv.lease);
}

fn put(o: &mut Object<'_>, response: &pb::PutResponse) {
    nested_header(o, response.header.as_ref());
    if let Some(kv) = &response.prev_kv {
        o.object("prev_kv", |o| pair(o, kv));
    }
}

fn range(o: &mut Object<'_>, response: &pb::RangeResponse) {
    nested_header(o, response.header.as_ref());
    o.list("kvs", &response.kvs, pair);
    o.flag("more", response.more);
    o.number("count", response.count);
}

fn delete(o: &mut Object<'_>, response: &pb::DeleteRangeResponse) {
    nested_header(o, response.header.as_ref());
    o.number("deleted", response.deleted);
    o.list("prev_kvs", &response.prev_kvs, pair);
}

fn txn(o: &mut Object<'_>, response: &pb::TxnResponse) {
    nested_header(o, response.header.as_ref());
    o.flag("succeeded", response.succeeded);
    o.list("responses", &response.responses, |o, op| {
        o.field("Response", |out| match &op.response {
            Some(Response::ResponseRange(r)) => object(out, |o| o.object("response_range", |o| range(o, r))),
            Some(Response::ResponsePut(r)) => object(out, |o| o.object("response_put", |o| put(o, r))),
            Some(Response::ResponseDeleteRange(r)) => {
                object(out, |o| o.object("response_delete_range", |o| delete(o, r)));
            }
            Some(Response::ResponseTxn(r)) => object(out, |o| o.object("response_txn", |o| txn(o, r))),
            None => null(out),
        });
    });
}

fn event(o: &mut Object<'_>, event: &Event) {
    o.number("type", event.r#type);
    if let Some(kv) = &event.kv {
        o.object("kv", |o| pair(o, kv));
    }
    if let Some(kv) = &event.prev_kv {
        o.object("prev_kv", |o| pair(o, kv));
    }
}

/// Go's struct has no JSON tags, hence the capitals and the zero values.
fn watch(o: &mut Object<'_>, reply: &WatchReply) {
    o.object("Header", |o| header(o, Some(&reply.header)));
    if reply.events.is_empty() {
        o.field("Events", null);
    } else {
        o.field("Events", |out| array(out, &reply.events, |out, item| object(out, |o| event(o, item))));
    }
    o.always("CompactRevision", reply.compact_revision);
    o.always("Canceled", reply.canceled);
    o.always("Created", false);
    // The reason for a cancellation goes to standard error instead.
    o.always_text("CancelReason", "");
}

fn members(o: &mut Object<'_>, response: &pb::MemberListResponse, hex: bool) {
    member_header(o, response.header.as_ref(), hex);
    o.list("members", &response.members, |o, listed| member(o, listed, hex));
}

/// Only replies about members have hexadecimal IDs with `--hex`.
fn member_header(o: &mut Object<'_>, header: Option<&pb::ResponseHeader>, hex: bool) {
    if !hex {
        return nested_header(o, header);
    }
    o.object("header", |o| {
        let header = header.copied().unwrap_or_default();
        o.always_text("cluster_id", &format!("{:x}", header.cluster_id));
        o.always_text("member_id", &format!("{:x}", header.member_id));
        o.number("revision", header.revision);
        o.number("raft_term", header.raft_term);
    });
}

fn member(o: &mut Object<'_>, member: &pb::Member, hex: bool) {
    if hex {
        o.always_text("ID", &format!("{:x}", member.id));
    } else {
        o.number("ID", member.id);
    }
    o.text("name", &member.name);
    o.texts("peerURLs", &member.peer_urls);
    o.texts("clientURLs", &member.client_urls);
    o.flag("isLearner", member.is_learner);
}

fn health(o: &mut Object<'_>, health: &Health) {
    o.always_text("endpoint", &health.endpoint);
    o.always("health", health.is_healthy());
    o.always_text("took", &health.took.map(go::format_duration).unwrap_or_default());
    o.text("error", &health.error);
}

fn status(o: &mut Object<'_>, status: &pb::StatusResponse) {
    nested_header(o, status.header.as_ref());
    o.text("version", &status.version);
    o.number("dbSize", status.db_size);
    o.number("leader", status.leader);
    o.number("raftIndex", status.raft_index);
    o.number("raftTerm", status.raft_term);
    o.number("raftAppliedIndex", status.raft_applied_index);
    o.texts("errors", &status.errors);
    o.number("dbSizeInUse", status.db_size_in_use);
    o.flag("isLearner", status.is_learner);
    o.text("storageVersion", &status.storage_version);
    o.number("dbSizeQuota", status.db_size_quota);
    if let Some(info) = &status.downgrade_info {
        o.object("downgradeInfo", |o| {
            o.flag("enabled", info.enabled);
            o.text("targetVersion", &info.target_version);
        });
    }
}
