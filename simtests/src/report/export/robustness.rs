//! The report directory of etcd's robustness tests, for their validators: `client-N/operations.json` and `watch.json`
//! with one JSON value per line, `server-NAME/` with the member's files, and `traffic.json`. The field names are those
//! of the Go structures in etcd's `tests/robustness`.
//!
//! The validators' model supports fewer requests than etcd. The others are left out and counted in `left-out.json`. If
//! a write is among them, a verdict means nothing, and a remark says so.
use super::ExportFile;
use crate::{
    check::checkers::READER,
    run::recording::{Call, Change, Recording, Reply, WatchStream, Watcher},
};
use detcd_jepsen_like::formats::robustness::{FIRST_READ, LeftOut};
use detcd_jepsen_like::history::{
    ClientError, Compare, CompareResult, CompareTarget, KeyValue, Outcome, RangeRequest, RangeResponse,
    Request, Response, TxnRequest,
};
use detcd_runtime_sim::Event;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::PathBuf};

pub fn remark(left_out: LeftOut) -> Option<String> {
    let harm = if left_out.is_harmless() { "" } else { "; their model cannot follow this run" };
    (left_out != LeftOut::default()).then(|| format!("{left_out}{harm}"))
}

pub fn robustness(recording: &Recording) -> (Vec<ExportFile>, LeftOut) {
    let expiries = recording.events.iter().filter(|kept| is_expiry(&kept.event)).count();
    let mut left_out = LeftOut { expiries, ..LeftOut::default() };
    let mut files = Vec::new();
    let mut add =
        |path: String, content: Vec<u8>| files.push(ExportFile { path: PathBuf::from(path), content });
    for (client, operations) in operations(recording, &mut left_out) {
        add(format!("client-{client}/operations.json"), lines(&operations));
    }
    for watcher in &recording.watchers {
        if watcher.no_puts || watcher.no_deletes || !is_key_or_prefix(watcher) {
            left_out.watchers += 1;
            continue;
        }
        let streams: Vec<Value> = watcher.streams.iter().map(|stream| watch(watcher, stream)).collect();
        if !streams.is_empty() {
            add(format!("client-{}/watch.json", watcher.number), lines(&streams));
        }
    }
    for file in &recording.files {
        add(format!("server-m{}/{}", file.member + 1, file.name), file.content.clone());
    }
    add("traffic.json".to_owned(), lines(&[json!({"expectuniquerevision": true})]));
    add(LeftOut::FILE.to_owned(), lines(&[json!(left_out)]));
    (files, left_out)
}

fn is_expiry(event: &Event<String>) -> bool {
    matches!(event, Event::Note { line, .. } if line.contains(" lease expired id="))
}

fn lines(values: &[Value]) -> Vec<u8> {
    values.iter().map(|value| format!("{value}\n")).collect::<String>().into_bytes()
}

/// The operations of each client. The validators allow no concurrent operations in one stream. An operation without a
/// response lasts to the end, so its client continues in a new stream.
fn operations(recording: &Recording, left_out: &mut LeftOut) -> BTreeMap<u32, Vec<Value>> {
    let calls = || recording.calls.iter().filter(|call| call.client != READER);
    let mut next_stream = calls().map(|call| call.client).max().map_or(0, |client| client + 1);
    // The stream of each client, and when its last operation ends.
    let mut streams: BTreeMap<u32, (u32, u64)> = BTreeMap::new();
    let forever = recording.simulated_ns + 1_000_000_000;
    let mut by_client: BTreeMap<u32, Vec<Value>> = BTreeMap::new();
    // The validators require a read that shows an empty store.
    by_client.insert(next_stream, vec![first_read(next_stream)]);
    next_stream += 1;
    for call in calls() {
        let Some((input, output)) = input_and_output(call) else {
            let writes =
                call.operation.request.can_write() && !matches!(call.operation.outcome, Outcome::Failed(_));
            *(if writes { &mut left_out.writes } else { &mut left_out.reads }) += 1;
            continue;
        };
        let (stream, free) = streams.entry(call.client).or_insert((call.client, 1));
        let is_open = !output["Error"].as_str().unwrap_or_default().is_empty();
        // A call at the time of the previous response would count as concurrent.
        let begin = call.call.max(*free);
        let end = if is_open { forever } else { call.ret.unwrap_or(forever).max(begin + 1) };
        by_client.entry(call.client).or_default().push(json!({
            "ClientId": *stream, "Input": input, "Call": begin, "Output": output, "Return": end,
        }));
        *free = end + 1;
        if is_open {
            (*stream, *free) = (next_stream, begin + 1);
            next_stream += 1;
        }
    }
    by_client
}

fn first_read(client: u32) -> Value {
    let read = RangeRequest { key: FIRST_READ.to_vec(), ..RangeRequest::default() };
    let found = RangeResponse { revision: 1, ..RangeResponse::default() };
    json!({
        "ClientId": client, "Input": input(&Request::Range(read)), "Call": 1,
        "Output": output(&Response::Range(found)), "Return": 2,
    })
}

/// Converts a call. None if the validators' model does not have it.
fn input_and_output(call: &Call) -> Option<(Value, Value)> {
    let request = &call.operation.request;
    let input = input(request)?;
    let output = match &call.operation.outcome {
        Outcome::Ok(response) => output(response)?,
        Outcome::Failed(ClientError::Compacted) => {
            answer(&[("ClientError", json!("mvcc: required revision has been compacted"))])
        }
        Outcome::Failed(ClientError::FutureRevision) if changes_without_revision(request) => {
            answer(&[("ClientError", json!("mvcc: required revision is a future revision"))])
        }
        // A read without a response has no effect.
        Outcome::Failed(_) | Outcome::Unknown(_)
            if !request.can_write() && !changes_without_revision(request) =>
        {
            return None;
        }
        Outcome::Failed(error) => answer(&[("Error", json!(format!("{error:?}")))]),
        Outcome::Unknown(why) => answer(&[("Error", json!(why))]),
    };
    Some((input, output))
}

fn changes_without_revision(request: &Request) -> bool {
    matches!(request, Request::Compact { .. } | Request::LeaseGrant { .. })
}

fn input(request: &Request) -> Option<Value> {
    let of = |kind: &str, field: &str, value: Value| {
        let mut input = json!({"Type": kind, "LeaseGrant": null, "LeaseRevoke": null, "Range": null, "Txn": null,
            "Defragment": null, "Compact": null});
        input[field] = value;
        Some(input)
    };
    match request {
        Request::Range(range) => {
            let mut value = bounds(range)?;
            // The validators' model has no stale reads.
            if range.serializable {
                return None;
            }
            value["Revision"] = json!(range.revision.max(0));
            of("range", "Range", value)
        }
        Request::Txn(txn) => of("txn", "Txn", transaction(txn)?),
        Request::Put(_) | Request::Delete(_) => of(
            "txn",
            "Txn",
            json!({"Conditions": null, "OperationsOnSuccess": [operation(request)?],
                "OperationsOnFailure": null}),
        ),
        Request::Compact { revision } => of("compact", "Compact", json!({"Revision": revision})),
        Request::LeaseGrant { id, .. } => of("leaseGrant", "LeaseGrant", json!({"LeaseID": id})),
        Request::LeaseRevoke { id } => of("leaseRevoke", "LeaseRevoke", json!({"LeaseID": id})),
    }
}

fn text(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

fn bounds(range: &RangeRequest) -> Option<Value> {
    if range.keys_only || range.count_only || !range.is_natural() {
        return None;
    }
    Some(json!({"Start": text(&range.key)?, "End": text(&range.range_end)?, "Limit": range.limit.max(0)}))
}

fn transaction(txn: &TxnRequest) -> Option<Value> {
    let conditions: Option<Vec<Value>> = txn.compares.iter().map(condition).collect();
    let branch = |ops: &[Request]| ops.iter().map(operation).collect::<Option<Vec<Value>>>();
    Some(json!({"Conditions": conditions?, "OperationsOnSuccess": branch(&txn.success)?,
        "OperationsOnFailure": branch(&txn.failure)?}))
}

fn condition(compare: &Compare) -> Option<Value> {
    match compare {
        Compare {
            key,
            range_end,
            target: CompareTarget::ModRevision(revision),
            result: CompareResult::Equal,
        } if range_end.is_empty() => {
            Some(json!({"Key": text(key)?, "ExpectedRevision": revision, "ExpectedVersion": 0}))
        }
        _ => None,
    }
}

fn operation(request: &Request) -> Option<Value> {
    let mut operation = json!({"Type": "", "Range": {"Start": "", "End": "", "Limit": 0},
        "Put": {"Key": "", "Value": {}, "LeaseID": 0}, "Delete": {"Key": ""}});
    match request {
        Request::Range(range) if range.revision <= 0 => {
            operation["Type"] = json!("range-operation");
            operation["Range"] = bounds(range)?;
        }
        Request::Put(put) if !put.ignore_value && !put.ignore_lease => {
            operation["Type"] = json!("put-operation");
            operation["Put"] =
                json!({"Key": text(&put.key)?, "Value": value_or_hash(&put.value), "LeaseID": put.lease});
        }
        Request::Delete(delete) if delete.range_end.is_empty() => {
            operation["Type"] = json!("delete-operation");
            operation["Delete"] = json!({"Key": text(&delete.key)?});
        }
        _ => return None,
    }
    Some(operation)
}

fn answer(fields: &[(&str, Value)]) -> Value {
    let mut answer = json!({"Txn": null, "Range": null, "LeaseGrant": null, "LeaseRevoke": null, "Defragment": null,
        "Compact": null, "ClientError": "", "Revision": 0, "Persisted": false, "PersistedRevision": 0, "Error": ""});
    for (field, value) in fields {
        answer[*field] = value.clone();
    }
    answer
}

fn output(response: &Response) -> Option<Value> {
    let revision = ("Revision", json!(response.revision()));
    Some(match response {
        Response::Range(range) => {
            answer(&[revision, ("Range", json!({"KVs": pairs(range)?, "Count": range.count}))])
        }
        Response::Put(_) | Response::Delete(_) => {
            answer(&[revision, ("Txn", json!({"Failure": false, "Results": [result(response)?]}))])
        }
        Response::Txn(txn) => {
            let results: Option<Vec<Value>> = txn.responses.iter().map(result).collect();
            answer(&[revision, ("Txn", json!({"Failure": !txn.succeeded, "Results": results?}))])
        }
        // The validators' model has no revision for compactions.
        Response::Compact { .. } => answer(&[("Revision", json!(-1)), ("Compact", json!({}))]),
        Response::LeaseGrant { .. } => answer(&[revision, ("LeaseGrant", json!({}))]),
        Response::LeaseRevoke { .. } => answer(&[revision, ("LeaseRevoke", json!({}))]),
    })
}

fn result(response: &Response) -> Option<Value> {
    match response {
        Response::Range(range) => Some(json!({"KVs": pairs(range)?, "Count": range.count, "Deleted": 0})),
        Response::Put(_) => Some(json!({"KVs": null, "Count": 0, "Deleted": 0})),
        Response::Delete(delete) => Some(json!({"KVs": null, "Count": 0, "Deleted": delete.deleted})),
        Response::Txn(_)
        | Response::Compact { .. }
        | Response::LeaseGrant { .. }
        | Response::LeaseRevoke { .. } => None,
    }
}

fn pairs(range: &RangeResponse) -> Option<Vec<Value>> {
    let pair = |kv: &KeyValue| {
        Some(json!({"Key": text(&kv.key)?, "Value": value_or_hash(&kv.value), "ModRevision": kv.mod_revision,
            "Version": kv.version}))
    };
    range.kvs.iter().map(pair).collect()
}

/// Long values are replaced by their 32-bit FNV-1a hash.
fn value_or_hash(value: &[u8]) -> Value {
    match text(value) {
        Some(text) if text.is_empty() => json!({}),
        Some(text) if text.len() < 20 => json!({"Value": text}),
        _ => json!({"Hash": fnv1a(value)}),
    }
}

pub(super) fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(2_166_136_261, |sum, &byte| (sum ^ u32::from(byte)).wrapping_mul(16_777_619))
}

/// The validators know only watches of a key or a prefix.
fn is_key_or_prefix(watcher: &Watcher) -> bool {
    let mut behind = watcher.key.clone().into_bytes();
    if let Some(last) = behind.last_mut() {
        *last = last.saturating_add(1);
    }
    watcher.range_end.is_empty() || watcher.range_end.as_bytes() == behind
}

fn watch(watcher: &Watcher, stream: &WatchStream) -> Value {
    let is_prefix = !watcher.range_end.is_empty();
    let responses: Vec<Value> = joined(&stream.replies).iter().map(response).collect();
    json!({
        "Request": {"Key": watcher.key, "Revision": stream.start_revision, "WithPrefix": is_prefix,
            "WithProgressNotify": false, "WithPrevKV": watcher.prev_kv},
        "Responses": responses,
    })
}

/// Joins the fragments of a reply, as etcd's client does.
fn joined(replies: &[Reply]) -> Vec<Reply> {
    let mut joined: Vec<Reply> = Vec::new();
    for reply in replies.iter().filter(|reply| !reply.created) {
        let first = reply.events.first().map(|event| event.kv.mod_revision);
        let before = joined.last_mut().filter(|before| {
            first.is_some() && before.events.last().map(|event| event.kv.mod_revision) == first
        });
        match before {
            Some(before) => {
                before.events.extend(reply.events.iter().cloned());
                (before.at, before.revision) = (reply.at, reply.revision);
            }
            None => joined.push(reply.clone()),
        }
    }
    joined
}

fn response(reply: &Reply) -> Value {
    let events: Vec<Value> = reply.events.iter().map(event).collect();
    let is_progress = events.is_empty() && !reply.cancelled;
    json!({"Events": events, "IsProgressNotify": is_progress, "Revision": reply.revision, "Time": reply.at})
}

fn event(change: &Change) -> Value {
    let kv = &change.kv;
    let key = String::from_utf8_lossy(&kv.key);
    let previous = change.prev_kv.as_ref().map(|kv| {
        json!({"Value": value_or_hash(&kv.value), "ModRevision": kv.mod_revision, "Version": kv.version})
    });
    let (kind, value) = if change.is_delete {
        ("delete-operation", json!({}))
    } else {
        ("put-operation", value_or_hash(&kv.value))
    };
    json!({"Type": kind, "Key": key, "Value": value, "Revision": kv.mod_revision,
        "IsCreate": !change.is_delete && kv.version == 1, "PrevValue": previous})
}
