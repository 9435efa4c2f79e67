//! Differences between etcd releases, and between etcd and detcd, that are not bugs, each with its reason. `diff`
//! counts them separately and lists the entries that did not occur, so that obsolete ones are noticed.

use prost_reflect::{DynamicMessage, Value};

use super::answer::{Answer, Difference};
use super::mismatch::Mismatch;
use super::step::Token;
use crate::etcd::{Release, path};

/// An accepted difference in the responses to one method, in the fields that `applies` accepts.
pub struct KnownDifference {
    pub name: &'static str,
    /// The first release without the difference.
    before: Option<Release>,
    /// The path of the method, or `*` for any.
    method: &'static str,
    applies: fn(&Mismatch, &Difference) -> bool,
    pub reason: &'static str,
}

pub const KNOWN: &[KnownDifference] = &[
    KnownDifference {
        name: "range stream",
        before: Some(Release(3, 7)),
        method: path::RANGE_STREAM,
        applies: |_, _| true,
        reason: "a method since 3.7",
    },
    KnownDifference {
        name: "sorted range stream",
        before: None,
        method: path::RANGE_STREAM,
        applies: |mismatch, difference| {
            let order = mismatch
                .request
                .as_ref()
                .and_then(|request| request.get_field_by_name("sort_order")?.as_enum_number());
            order.unwrap_or(0) == 0 && a_reports(difference, "does not support custom sort orders")
        },
        reason: "etcd sorts each message separately if the request has a sort target and no order",
    },
    KnownDifference {
        name: "AuthStatus",
        before: Some(Release(3, 5)),
        method: path::AUTH_STATUS,
        applies: |mismatch, _| mismatch.answers[1].status.1.starts_with("unknown method"),
        reason: "a method since 3.5",
    },
    KnownDifference {
        name: "snapshot version",
        before: Some(Release(3, 6)),
        method: path::SNAPSHOT,
        applies: |_, difference| difference.kind() == ".version",
        reason: "a field since 3.6",
    },
    KnownDifference {
        name: "status of Observe",
        before: None,
        method: path::OBSERVE,
        applies: |mismatch, difference| {
            let is_refused = [DENIED, "invalid auth token"].iter().any(|error| a_reports(difference, error));
            mismatch.answers[1].is_ok() && is_refused
        },
        reason: "detcd reports a missing permission or an invalid token; etcd ends the stream without an error",
    },
    KnownDifference {
        name: "sort order",
        before: Some(Release(3, 6)),
        method: path::RANGE,
        applies: |_, difference| a_reports(difference, "invalid sort option"),
        reason: "since 3.6 an unknown sort order is rejected; before, it meant no order",
    },
    KnownDifference {
        name: "token without authentication",
        before: Some(Release(3, 6)),
        method: path::RANGE,
        applies: |mismatch, _| {
            (matches!(mismatch.caller.token, Token::Garbage(_)) || !mismatch.auth_enabled)
                && mismatch.answers[1].status.1 == "etcdserver: invalid auth token"
        },
        reason: "since 3.6 tokens are ignored while authentication is disabled",
    },
    KnownDifference {
        name: "order of checks in a transaction",
        before: Some(Release(3, 6)),
        method: path::TXN,
        applies: |mismatch, _| {
            mismatch.answers.iter().all(|answer| IN_TXN.contains(&answer.status.1.as_str()))
        },
        reason: "since 3.6 operations are checked in order; before, all puts came first",
    },
    KnownDifference {
        name: "hash revision",
        before: Some(Release(3, 6)),
        method: path::HASH_KV,
        applies: |_, difference| difference.kind() == ".hash_revision",
        reason: "a field since 3.6",
    },
    KnownDifference {
        name: "hash of a compaction",
        before: Some(Release(3, 6)),
        method: path::HASH_KV,
        applies: |mismatch, difference| {
            [".hash", ".compact_revision"].contains(&difference.kind().as_str())
                && request_i64(mismatch, "revision")
                    .is_some_and(|revision| mismatch.compactions.contains(&revision))
        },
        reason: "since 3.5.5 the hash of a compaction is stored, with the previous compacted revision",
    },
    KnownDifference {
        name: "hash at a compacted revision",
        before: Some(Release(3, 6)),
        method: path::HASH_KV,
        applies: |mismatch, _| {
            request_i64(mismatch, "revision").is_some_and(|revision| mismatch.compactions.contains(&revision))
                && mismatch.answers[0].is_ok()
                && mismatch.answers[1].status.1 == "etcdserver: mvcc: required revision has been compacted"
        },
        reason: "since 3.5.5 the hashes of the last ten compactions are stored",
    },
    KnownDifference {
        name: "health list",
        before: Some(Release(3, 6)),
        method: path::HEALTH_LIST,
        applies: |mismatch, _| mismatch.answers[1].status.1.starts_with("unknown method"),
        reason: "a method of newer gRPC libraries",
    },
    KnownDifference {
        name: "watch without permission",
        before: Some(Release(3, 6)),
        method: path::WATCH,
        applies: |mismatch, difference| {
            [".watch_id", ".cancel_reason"].contains(&difference.kind().as_str())
                && mismatch.answers.iter().all(|answer| {
                    cancel_reason(answer).is_some_and(|why| why.starts_with("rpc error: code = "))
                })
        },
        reason: "since 3.6 the watch ID is -1 and the reason is the actual error; before, it was always \"permission denied\"",
    },
    KnownDifference {
        name: "Bearer prefix",
        before: Some(Release(3, 6)),
        method: path::RANGE,
        applies: |mismatch, _| {
            matches!(mismatch.caller.token, Token::User { prefix: "Bearer ", .. })
                && mismatch.answers[1].status.1 == "etcdserver: invalid auth token"
        },
        reason: "since 3.6 it is stripped from tokens",
    },
    KnownDifference {
        name: "calls without authorisation",
        before: Some(Release(3, 6)),
        method: "*",
        applies: |mismatch, _| {
            let auth_errors = [
                "etcdserver: user name is empty",
                "etcdserver: invalid auth token",
                "etcdserver: permission denied",
            ];
            let methods = [
                path::STATUS,
                path::ALARM,
                path::COMPACT,
                path::LEASE_GRANT,
                path::LEASE_LEASES,
                path::LEASE_TIME_TO_LIVE,
                path::LEASE_REVOKE,
                path::LEASE_KEEP_ALIVE,
                path::MEMBER_LIST,
                path::DOWNGRADE,
                path::MOVE_LEADER,
            ];
            methods.contains(&mismatch.path)
                && auth_errors.contains(&mismatch.answers[0].status.1.as_str())
                && !auth_errors.contains(&mismatch.answers[1].status.1.as_str())
        },
        reason: "since 3.6 these methods need a valid user while authentication is enabled",
    },
    KnownDifference {
        name: "HashKV through the gateway",
        before: Some(Release(3, 6)),
        method: path::HASH_KV,
        applies: |mismatch, _| {
            mismatch.caller.gateway && mismatch.answers[1].status.1.starts_with("HTTP 404")
        },
        reason: "since 3.6 the gateway has a path for it",
    },
    KnownDifference {
        name: "error codes of authentication in Maintenance",
        before: Some(Release(3, 6)),
        method: "*",
        applies: |mismatch, _| {
            let [a, b] = mismatch.answers.each_ref().map(|answer| answer.status.1.as_str());
            let messages = a.strip_prefix("etcdserver: ").zip(b.strip_prefix("auth: "));
            mismatch.path.starts_with("/etcdserverpb.Maintenance/") && messages.is_some_and(|(a, b)| a == b)
        },
        reason: "before 3.6 these methods returned the internal error with the code Unknown",
    },
    KnownDifference {
        name: "permissions of the role root",
        before: Some(Release(3, 6)),
        method: path::ROLE_GET,
        applies: |mismatch, difference| {
            let role = mismatch.request.as_ref().and_then(|request| request.get_field_by_name("role"));
            difference.kind().starts_with(".perm") && role.is_some_and(|role| role.as_str() == Some("root"))
        },
        reason: "since 3.6 RoleGet shows all permissions for it",
    },
    KnownDifference {
        name: "status with an alarm of type NONE",
        before: Some(Release(3, 5)),
        method: path::STATUS,
        applies: |_, difference| {
            difference.kind() == ".errors" && difference.b.as_ref().is_some_and(|b| !b.contains("alarm:"))
        },
        reason: "since 3.5 such an alarm is ignored",
    },
    KnownDifference {
        name: "whitespace in errors",
        before: None,
        method: path::STATUS,
        applies: |_, difference| {
            let words = |side: &Option<String>| {
                let side = side.as_deref().unwrap_or_default();
                side.replace('"', " ").split_whitespace().map(str::to_owned).collect::<Vec<_>>()
            };
            difference.kind() == ".errors" && words(&difference.a) == words(&difference.b)
        },
        reason: "protobuf for Go varies the whitespace of its text format between builds, and etcd before 3.7 appends a space",
    },
    KnownDifference {
        name: "AuthStatus without root",
        before: Some(Release(3, 7)),
        method: path::AUTH_STATUS,
        applies: |mismatch, _| {
            mismatch.auth_enabled && mismatch.answers[0].is_ok() && !mismatch.answers[1].is_ok()
        },
        reason: "before 3.7 only root could call it",
    },
    KnownDifference {
        name: "lease of a key without value",
        before: None,
        method: "*",
        applies: |mismatch, difference| {
            let is_newer = mismatch.release >= Release(3, 7);
            is_newer && difference.kind().ends_with(".kvs.lease") && difference.b.is_none()
        },
        reason: "since 3.7 etcd answers such ranges from its index, which has no leases; detcd returns them",
    },
    KnownDifference {
        name: "alarms of 3.4",
        before: Some(Release(3, 5)),
        method: path::ALARM,
        applies: |mismatch, difference| {
            [".header", ".alarms"].contains(&difference.kind().as_str())
                && mismatch.answers[1].messages.iter().all(|answer| !answer.has_field_by_name("header"))
        },
        reason: "since 3.5 the response has a header, and an alarm of type NONE is ignored",
    },
    KnownDifference {
        name: "downgrade",
        before: Some(Release(3, 7)),
        method: path::DOWNGRADE,
        applies: |mismatch, difference| {
            let side = |at: usize| mismatch.answers[at].status.1.as_str();
            let of_target =
                |text: &str| text.is_empty() || text == "etcdserver: invalid downgrade target version";
            difference.kind() == ".version"
                || side(1).starts_with("unknown method")
                || side(1) == "etcdserver: no inflight downgrade job" && mismatch.answers[0].is_ok()
                || of_target(side(0)) && of_target(side(1))
        },
        reason: "servers of different versions accept different targets; since 3.6 a cancellation without a downgrade is not an error; a method since 3.5",
    },
    KnownDifference {
        name: "version",
        before: Some(Release(3, 7)),
        method: path::STATUS,
        applies: |_, difference| difference.kind() == ".version",
        reason: "each server reports its own version",
    },
    KnownDifference {
        name: "new status fields",
        before: Some(Release(3, 6)),
        method: path::STATUS,
        applies: |_, difference| {
            [".storageVersion", ".dbSizeQuota", ".downgradeInfo"].contains(&difference.kind().as_str())
        },
        reason: "fields since 3.6",
    },
    KnownDifference {
        name: "watch of an open-ended range",
        before: Some(Release(3, 6)),
        method: path::WATCH,
        applies: |mismatch, difference| {
            let is_open = create_request(mismatch)
                .and_then(|create| Some(create.get_field_by_name("range_end")?.as_bytes()? == &b"\0"[..]));
            let is_denied =
                cancel_reason(&mismatch.answers[0]).is_some_and(|reason| reason.ends_with(DENIED));
            mismatch.auth_enabled
                && is_open == Some(true)
                && is_denied
                && [".watch_id", ".canceled", ".cancel_reason"].contains(&difference.kind().as_str())
        },
        reason: "before a security fix, read permission for the first key was sufficient",
    },
    KnownDifference {
        name: "order of many permissions",
        before: None,
        method: path::ROLE_GET,
        applies: |mismatch, difference| {
            let has_many = |answer: &Answer| {
                let role = answer.messages.first();
                let held = role.and_then(|role| Some(role.get_field_by_name("perm")?.as_list()?.len()));
                held.is_some_and(|held| held > 12)
            };
            difference.kind().starts_with(".perm") && mismatch.answers.iter().any(has_many)
        },
        reason: "from twelve permissions on, etcd's sort is unstable, and its search for an existing permission finds only the first with the same key",
    },
    KnownDifference {
        name: "storage version",
        before: None,
        method: "*",
        applies: |mismatch, difference| {
            let fields = [(path::STATUS, ".storageVersion"), (path::SNAPSHOT, ".version")];
            // The field is missing at first, then 3.5.0, then the server's own version.
            fields.contains(&(mismatch.path, difference.kind().as_str()))
                && (difference.a.is_none() || difference.b < difference.a)
        },
        reason: "a new member determines it some time after it starts to serve",
    },
    KnownDifference {
        name: "compacted revision of a watch",
        before: None,
        method: path::WATCH,
        applies: |_, difference| {
            difference.kind() == ".compact_revision" && difference.a.is_some() && difference.b.is_some()
        },
        reason: "etcd may report the revision of a later compaction, since it checks the watcher some time after its creation",
    },
    KnownDifference {
        name: "watch from a negative revision",
        before: Some(Release(3, 6)),
        method: path::WATCH,
        applies: |mismatch, difference| {
            let start = create_request(mismatch)
                .and_then(|create| create.get_field_by_name("start_revision")?.as_i64());
            start.is_some_and(|start| start < 0)
                && [".watch_id", ".canceled", ".cancel_reason"].contains(&difference.kind().as_str())
        },
        reason: "since 3.6 it is rejected as compacted",
    },
    KnownDifference {
        name: "permission for an empty range",
        before: None,
        method: "*",
        applies: |mismatch, difference| {
            let denied = match difference.kind().as_str() {
                "status" => mismatch.answers.each_ref().map(|answer| answer.status.1 == DENIED),
                // A watch reports the error in its own reply.
                ".cancel_reason" | ".watch_id" => mismatch
                    .answers
                    .each_ref()
                    .map(|answer| cancel_reason(answer).is_some_and(|reason| reason.ends_with(DENIED))),
                _ => return false,
            };
            mismatch.auth_enabled
                && denied[0] != denied[1]
                && mismatch.request.as_ref().is_some_and(asks_for_no_key)
        },
        reason: "no key is affected; etcd's result depends on the shape of its interval tree",
    },
];

impl KnownDifference {
    /// Whether the difference exists with a server of this release.
    pub fn concerns(&self, release: Release) -> bool {
        self.before.is_none_or(|before| release < before)
    }
}

const DENIED: &str = "etcdserver: permission denied";

/// Whether the request or a nested one has a range that ends at or before its start.
fn asks_for_no_key(request: &DynamicMessage) -> bool {
    let bytes = |name: &str| {
        request.get_field_by_name(name).and_then(|value| value.as_bytes().cloned()).unwrap_or_default()
    };
    let (key, end) = (bytes("key"), bytes("range_end"));
    let is_empty = !end.is_empty() && end[..] != [0] && end <= key;
    is_empty || request.fields().any(|(_, value)| holds_no_key(value))
}

fn holds_no_key(value: &Value) -> bool {
    match value {
        Value::Message(message) => asks_for_no_key(message),
        Value::List(values) => values.iter().any(holds_no_key),
        _ => false,
    }
}

/// The reason why the server cancelled a watcher at its creation.
fn cancel_reason(answer: &Answer) -> Option<String> {
    let reply = answer.messages.first()?;
    Some(reply.get_field_by_name("cancel_reason")?.as_str()?.to_owned())
}

fn create_request(mismatch: &Mismatch) -> Option<DynamicMessage> {
    let create = mismatch.request.as_ref()?.get_field_by_name("create_request")?;
    create.as_message().cloned()
}

fn request_i64(mismatch: &Mismatch, field: &str) -> Option<i64> {
    mismatch.request.as_ref()?.get_field_by_name(field)?.as_i64()
}

/// Errors of single operations in a transaction.
const IN_TXN: [&str; 4] = [
    "etcdserver: key not found",
    "etcdserver: requested lease not found",
    "etcdserver: mvcc: required revision has been compacted",
    "etcdserver: mvcc: required revision is a future revision",
];

fn a_reports(difference: &Difference, text: &str) -> bool {
    difference.kind() == "status" && difference.a.as_ref().is_some_and(|a| a.contains(text))
}

/// The name of the table entry that explains each difference, or `None` if any difference is unexplained.
pub fn explain(mismatch: &Mismatch) -> Option<Vec<&'static str>> {
    let explain = |difference: &Difference| {
        let fits = |entry: &&KnownDifference| {
            entry.concerns(mismatch.release)
                && (entry.method == "*" || entry.method == mismatch.path)
                && (entry.applies)(mismatch, difference)
        };
        KNOWN.iter().find(fits).map(|entry| entry.name)
    };
    mismatch.differences.iter().map(explain).collect()
}
