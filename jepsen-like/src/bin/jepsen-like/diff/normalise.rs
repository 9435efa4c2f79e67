//! Makes responses of two servers comparable: hides values that always differ, and sorts what etcd returns in no fixed
//! order.

use prost_reflect::{DynamicMessage, Value};

use super::answer::Answer;
use super::schema::field_mut;
use crate::etcd::path;

/// Numbers that depend on a server's files or history. Only their presence is compared.
const ONLY_PRESENCE: &[(&str, &[&str])] = &[
    (path::STATUS, &["dbSize", "dbSizeInUse", "raftIndex", "raftTerm", "raftAppliedIndex"]),
    // The hash covers the whole file, with the member's own metadata.
    (path::HASH, &["hash"]),
];

pub struct Normaliser {
    /// Whether to hide cluster and member IDs, which differ between servers that `diff` did not start.
    pub hide_ids: bool,
}

impl Normaliser {
    pub fn normalise(&self, path: &str, request: Option<&DynamicMessage>, answer: &mut Answer) {
        for message in &mut answer.messages {
            self.header(message);
            for (_, fields) in ONLY_PRESENCE.iter().filter(|(method, _)| *method == path) {
                fields.iter().for_each(|field| only_presence(message, field));
            }
            match path {
                path::LEASE_TIME_TO_LIVE => hide_remaining_ttl(message),
                path::LEASE_GRANT => hide_server_chosen_id(message),
                path::LEASE_LEASES => {
                    let leases = field_mut(message, "leases").and_then(Value::as_list_mut);
                    leases
                        .into_iter()
                        .flatten()
                        .filter_map(Value::as_message_mut)
                        .for_each(hide_server_chosen_id);
                    sort(message, "leases");
                }
                // etcd keeps its alarms in a Go map, so their order is random.
                path::STATUS => sort(message, "errors"),
                path::ALARM => sort(message, "alarms"),
                path::AUTHENTICATE => hide_token(message),
                path::RANGE => sort_equal_pairs(request, message),
                path::RANGE_STREAM => {
                    let part = field_mut(message, "range_response").and_then(Value::as_message_mut);
                    part.into_iter().for_each(|part| self.header(part));
                }
                path::TXN => sort_txn_ranges(request, message),
                path::ROLE_GET => sort_permissions(message),
                _ => {}
            }
        }
        match path {
            path::SNAPSHOT => join_snapshot(answer),
            path::RANGE_STREAM => join_range_stream(answer),
            _ => {}
        }
    }

    /// Hides the term in a header, since a fresh member may need more than one election.
    pub fn header(&self, message: &mut DynamicMessage) {
        let Some(header) = field_mut(message, "header").and_then(Value::as_message_mut) else { return };
        only_presence(header, "raft_term");
        if self.hide_ids {
            only_presence(header, "cluster_id");
            only_presence(header, "member_id");
        }
    }
}

fn field_i64(message: &DynamicMessage, name: &str) -> i64 {
    message.get_field_by_name(name).and_then(|value| value.as_i64()).unwrap_or(0)
}

fn only_presence(message: &mut DynamicMessage, name: &str) {
    match field_mut(message, name) {
        Some(Value::I64(number)) => *number = 1,
        Some(Value::U64(number)) => *number = 1,
        Some(Value::U32(number)) => *number = 1,
        _ => {}
    }
}

/// Treats all remaining TTLs up to the granted one as equal, since they depend on timing.
fn hide_remaining_ttl(message: &mut DynamicMessage) {
    let (ttl, granted) = (field_i64(message, "TTL"), field_i64(message, "grantedTTL"));
    if (0..=granted).contains(&ttl) {
        message.set_field_by_name("TTL", Value::I64(granted));
    }
    sort(message, "keys");
}

/// Hides server-assigned lease IDs. The IDs that workloads choose are much smaller.
fn hide_server_chosen_id(message: &mut DynamicMessage) {
    const CHOSEN_MIN: i64 = 1 << 40;
    if let Some(Value::I64(id)) = field_mut(message, "ID")
        && (CHOSEN_MIN..i64::MAX).contains(id)
    {
        *id = CHOSEN_MIN;
    }
}

fn sort(message: &mut DynamicMessage, name: &str) {
    if let Some(values) = field_mut(message, name).and_then(Value::as_list_mut) {
        values.sort_by_key(encoded);
    }
}

fn encoded(value: &Value) -> Vec<u8> {
    match value {
        Value::Bytes(bytes) => bytes.to_vec(),
        Value::String(text) => text.clone().into_bytes(),
        Value::Message(message) => prost::Message::encode_to_vec(message),
        _ => Vec::new(),
    }
}

/// Orders permissions with equal keys, since etcd's sort is unstable.
fn sort_permissions(message: &mut DynamicMessage) {
    let permissions = field_mut(message, "perm").and_then(Value::as_list_mut);
    for same in permissions.into_iter().flat_map(|all| all.chunk_by_mut(|a, b| pair_key(a) == pair_key(b))) {
        same.sort_by_key(encoded);
    }
}

fn hide_token(message: &mut DynamicMessage) {
    if let Some(Value::String(token)) = field_mut(message, "token") {
        // Simple tokens are 16 letters, a dot and an index.
        let simple = token.split_once('.').is_some_and(|(letters, index)| {
            letters.len() == 16
                && letters.bytes().all(|letter| letter.is_ascii_alphabetic())
                && index.bytes().all(|digit| digit.is_ascii_digit())
        });
        *token = if simple { "(a simple token)".to_owned() } else { format!("(malformed) {token}") };
    }
}

/// Joins all pairs in the last message, since the server chooses how many each message has.
fn join_range_stream(answer: &mut Answer) {
    let mut pairs = Vec::new();
    for message in &mut answer.messages {
        let range = field_mut(message, "range_response").and_then(Value::as_message_mut);
        let kvs = range.and_then(|range| field_mut(range, "kvs")).and_then(Value::as_list_mut);
        pairs.append(kvs.unwrap_or(&mut Vec::new()));
    }
    let Some(mut last) = answer.messages.pop() else { return };
    if let Some(range) = field_mut(&mut last, "range_response").and_then(Value::as_message_mut) {
        range.set_field_by_name("kvs", Value::List(pairs));
    }
    answer.messages = vec![last];
}

/// Reduces a snapshot to its version and the presence of a digest, since the files of two servers differ.
fn join_snapshot(answer: &mut Answer) {
    let Some(mut last) = answer.messages.pop() else { return };
    let blob = last.get_field_by_name("blob").and_then(|value| value.as_bytes().map(|bytes| bytes.len()));
    if blob == Some(32) {
        last.clear_field_by_name("blob");
    }
    answer.messages = vec![last];
}

/// etcd sorts with an unstable sort: pairs that compare equal are sorted by key here. If the limit cuts through such a
/// group, any of its pairs may be returned, so only the value that they were sorted by is compared.
fn sort_equal_pairs(request: Option<&DynamicMessage>, message: &mut DynamicMessage) {
    let Some(request) = request else { return };
    let number =
        |name: &str| request.get_field_by_name(name).and_then(|value| value.as_enum_number()).unwrap_or(0);
    let target = number("sort_target");
    if target == 0 {
        return;
    }
    let more = message.get_field_by_name("more").and_then(|value| value.as_bool()).unwrap_or(false);
    let keys_only = request.get_field_by_name("keys_only").and_then(|value| value.as_bool()).unwrap_or(false);
    let Some(Value::List(pairs)) = field_mut(message, "kvs") else { return };
    if keys_only && target == 4 {
        // The values that the pairs were sorted by are missing.
        pairs.sort_by_key(pair_key);
        if more {
            pairs.clear();
        }
        return;
    }
    let mut from = 0;
    while from < pairs.len() {
        let value = sort_value(&pairs[from], target);
        let length = pairs[from..].iter().take_while(|pair| sort_value(pair, target) == value).count();
        pairs[from..from + length].sort_by_key(pair_key);
        from += length;
        if more && from == pairs.len() && length > 0 {
            for pair in &mut pairs[from - length..] {
                keep_only_sort_field(pair, target);
            }
        }
    }
}

fn pair_key(pair: &Value) -> Vec<u8> {
    let key = pair.as_message().and_then(|pair| pair.get_field_by_name("key"));
    key.and_then(|key| key.as_bytes().map(|bytes| bytes.to_vec())).unwrap_or_default()
}

const TARGETS: [&str; 5] = ["key", "version", "create_revision", "mod_revision", "value"];

fn sort_value(pair: &Value, target: i32) -> Option<Value> {
    let name = TARGETS.get(usize::try_from(target).ok()?)?;
    Some(pair.as_message()?.get_field_by_name(name)?.into_owned())
}

fn keep_only_sort_field(pair: &mut Value, target: i32) {
    if let Some(pair) = pair.as_message_mut() {
        let kept = usize::try_from(target).ok().and_then(|target| TARGETS.get(target));
        let names = ["key", "version", "create_revision", "mod_revision", "value", "lease"];
        names.iter().filter(|name| Some(*name) != kept).for_each(|name| pair.clear_field_by_name(name));
    }
}

/// Applies [`sort_equal_pairs`] to the ranges in the branch of a transaction that ran.
fn sort_txn_ranges(request: Option<&DynamicMessage>, message: &mut DynamicMessage) {
    let Some(request) = request else { return };
    let succeeded = message.get_field_by_name("succeeded").and_then(|value| value.as_bool()).unwrap_or(false);
    let branch = request.get_field_by_name(if succeeded { "success" } else { "failure" });
    let Some(ops) = branch.as_deref().and_then(Value::as_list) else { return };
    let Some(Value::List(responses)) = field_mut(message, "responses") else { return };
    for (op, response) in ops.iter().zip(responses) {
        let (Some(op), Some(response)) = (op.as_message(), response.as_message_mut()) else { continue };
        for (asked, answered, sort_ranges) in [
            (
                "request_range",
                "response_range",
                sort_equal_pairs as fn(Option<&DynamicMessage>, &mut DynamicMessage),
            ),
            ("request_txn", "response_txn", sort_txn_ranges),
        ] {
            let Some(inner) = field_mut(response, answered).and_then(Value::as_message_mut) else { continue };
            sort_ranges(op.get_field_by_name(asked).as_deref().and_then(Value::as_message), inner);
        }
    }
}
