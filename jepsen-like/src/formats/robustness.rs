//! Reports of etcd's own robustness tests: a directory with `client-N/operations.json`, `client-N/watch.json` and the
//! members' data in `server-NAME`.
//!
//! The files hold a sequence of JSON values, with the fields of the packages `report` and `model` in etcd's
//! `tests/robustness`. This module reads their text; finding the files, and reading the members' logs, is up to the
//! caller.
//!
//! ```
//! use detcd_jepsen_like::{check::{self, etcd::Options}, formats::robustness::Report};
//!
//! let mut report = Report::default();
//! report.operations(r#"
//!     {"ClientId": 1, "Call": 10, "Return": 20,
//!      "Input": {"Type": "txn", "Txn": {"OperationsOnSuccess": [{"Type": "put-operation", "Put": {"Key": "a", "Value": {"Value": "1"}}}]}},
//!      "Output": {"Txn": {"Results": [{}]}, "Revision": 2}}
//!     {"ClientId": 1, "Call": 30, "Return": 40,
//!      "Input": {"Type": "range", "Range": {"Start": "a"}},
//!      "Output": {"Range": {"KVs": [], "Count": 0}, "Revision": 2}}
//! "#)?;
//! let verdict = check::check_all(&report.history(), &Options::default()).verdict;
//! assert_eq!(verdict.violation().expect("the read is stale").ops[0], 1);
//! # Ok::<(), detcd_jepsen_like::formats::ReadError>(())
//! ```
//!
//! Reports have a 32-bit hash of values from twenty bytes on, and no create revisions and leases of pairs: [`value`]
//! makes other values comparable, and [`KeyValue::NOT_RECORDED`] stands for missing numbers.

use serde::{Deserialize, Deserializer, de::DeserializeOwned};

pub use super::left_out::{FIRST_READ, LeftOut, is_unmarked_export};

use super::ReadError;
use crate::history::{
    Change, ClientError, Compare, CompareResult, CompareTarget, DeleteRequest, DeleteResponse, Event,
    History, KeyValue, Operation, Outcome, PutRequest, PutResponse, RangeRequest, RangeResponse, Request,
    Response, TxnRequest, TxnResponse, Watch, WatchPayload, WatchReply,
};

#[derive(Clone, Debug, Default)]
pub struct Report {
    ops: Vec<Operation>,
    watches: Vec<Watch>,
}

impl Report {
    /// Adds the text of a client's `operations.json`.
    pub fn operations(&mut self, text: &str) -> Result<(), ReadError> {
        each(text, |operation: json::Operation| {
            if let Some(op) = operation.translate()? {
                self.ops.push(op);
            }
            Ok(())
        })
    }

    /// Adds the text of a client's `watch.json`.
    pub fn watches(&mut self, client: u32, text: &str) -> Result<(), ReadError> {
        each(text, |watch: json::Watch| {
            self.watches.push(watch.translate(client)?);
            Ok(())
        })
    }

    /// The whole history, in the order of the calls.
    pub fn history(mut self) -> History {
        self.ops.sort_by_key(|op| (op.call, op.client));
        fill_compaction_revisions(&mut self.ops);
        let mut history: History = self.ops.into_iter().collect();
        self.watches.into_iter().for_each(|watch| history.watch(watch));
        history
    }
}

/// A value as in these reports: itself if it is short, else its hash.
pub fn value(value: &[u8]) -> Vec<u8> {
    const SHORT: usize = 20;
    if value.len() < SHORT { value.to_vec() } else { sum(fnv1a(value)) }
}

fn sum(sum: u32) -> Vec<u8> {
    format!("#fnv1a-{sum:08x}").into_bytes()
}

fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(2_166_136_261, |sum, &byte| (sum ^ u32::from(byte)).wrapping_mul(16_777_619))
}

/// Fills in the header revisions of compactions, which reports omit. Such a revision is at least the compacted
/// revision, and at least the newest revision seen before the call.
fn fill_compaction_revisions(ops: &mut [Operation]) {
    let mut seen: Vec<(u64, i64)> =
        ops.iter().filter_map(|op| Some((op.ret?, op.response()?.revision()))).collect();
    seen.sort_unstable();
    let mut newest = 0;
    for (_, revision) in &mut seen {
        newest = newest.max(*revision);
        *revision = newest;
    }
    for op in ops {
        if let (Request::Compact { revision: wanted }, Outcome::Ok(Response::Compact { revision })) =
            (&op.request, &mut op.outcome)
        {
            let before = seen.partition_point(|(ret, _)| *ret < op.call);
            *revision = seen[..before].last().map_or(0, |(_, newest)| *newest).max(*wanted).max(1);
        }
    }
}

/// Reads a sequence of JSON values. An error of `take` is reported with the line of its value.
fn each<T: DeserializeOwned>(
    text: &str,
    mut take: impl FnMut(T) -> Result<(), String>,
) -> Result<(), ReadError> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<T>();
    let (mut at, mut line) = (0, 1);
    loop {
        let begin = text[at..].find(|c: char| !c.is_whitespace()).map_or(text.len(), |skipped| at + skipped);
        line += text[at..begin].matches('\n').count();
        let value = match values.next() {
            None => return Ok(()),
            Some(Ok(value)) => value,
            Some(Err(error)) => return Err(ReadError::of_json(error.line(), &error)),
        };
        take(value).map_err(|why| ReadError::Line { line, why })?;
        at = values.byte_offset();
        line += text[begin..at].matches('\n').count();
    }
}

/// Reads `null` as the default value, since Go writes it for an empty slice.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The JSON schema of the report files.
mod json {
    use super::*;

    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    pub struct Operation {
        #[serde(default)]
        client_id: i64,
        input: Input,
        call: i64,
        output: Output,
        r#return: i64,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Input {
        r#type: String,
        #[serde(default)]
        lease_grant: Option<Lease>,
        #[serde(default)]
        lease_revoke: Option<Lease>,
        #[serde(default)]
        range: Option<Range>,
        #[serde(default)]
        txn: Option<Txn>,
        #[serde(default)]
        compact: Option<Compact>,
    }

    #[derive(Deserialize)]
    struct Lease {
        #[serde(default, rename = "LeaseID")]
        id: i64,
    }

    #[derive(Deserialize)]
    struct Compact {
        #[serde(default, rename = "Revision")]
        revision: i64,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Range {
        start: String,
        end: String,
        limit: i64,
        keys_only: bool,
        revision: i64,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Txn {
        #[serde(deserialize_with = "or_default")]
        conditions: Vec<Condition>,
        #[serde(deserialize_with = "or_default")]
        operations_on_success: Vec<Step>,
        #[serde(deserialize_with = "or_default")]
        operations_on_failure: Vec<Step>,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Condition {
        key: String,
        expected_revision: i64,
        expected_version: i64,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Step {
        r#type: String,
        range: Range,
        put: Put,
        delete: Delete,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Put {
        key: String,
        value: ValueOrHash,
        #[serde(rename = "LeaseID")]
        lease: i64,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Delete {
        key: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct ValueOrHash {
        value: String,
        hash: u32,
    }

    impl ValueOrHash {
        fn bytes(&self) -> Vec<u8> {
            if self.hash == 0 { value(self.value.as_bytes()) } else { sum(self.hash) }
        }
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Output {
        txn: Option<TxnAnswer>,
        range: Option<Found>,
        lease_grant: Option<serde::de::IgnoredAny>,
        lease_revoke: Option<serde::de::IgnoredAny>,
        compact: Option<serde::de::IgnoredAny>,
        client_error: String,
        revision: i64,
        error: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct TxnAnswer {
        failure: bool,
        #[serde(deserialize_with = "or_default")]
        results: Vec<StepAnswer>,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct StepAnswer {
        #[serde(rename = "KVs", deserialize_with = "or_default")]
        kvs: Vec<Pair>,
        count: i64,
        deleted: i64,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Found {
        #[serde(rename = "KVs", deserialize_with = "or_default")]
        kvs: Vec<Pair>,
        count: i64,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Pair {
        key: String,
        value: ValueOrHash,
        mod_revision: i64,
        version: i64,
    }

    impl Pair {
        fn translate(&self) -> KeyValue {
            KeyValue {
                key: self.key.clone().into(),
                value: self.value.bytes(),
                create_revision: KeyValue::NOT_RECORDED,
                mod_revision: self.mod_revision,
                version: self.version,
                lease: KeyValue::NOT_RECORDED,
            }
        }
    }

    fn found(kvs: &[Pair], count: i64, revision: i64) -> RangeResponse {
        let more = i64::try_from(kvs.len()).is_ok_and(|shown| shown < count);
        RangeResponse { revision, kvs: kvs.iter().map(Pair::translate).collect(), more, count }
    }

    impl Range {
        fn translate(&self) -> RangeRequest {
            RangeRequest {
                key: self.start.clone().into(),
                range_end: self.end.clone().into(),
                revision: self.revision,
                limit: self.limit,
                keys_only: self.keys_only,
                ..RangeRequest::default()
            }
        }
    }

    impl Step {
        fn translate(&self) -> Result<Request, String> {
            Ok(match self.r#type.as_str() {
                "range-operation" => Request::Range(self.range.translate()),
                "put-operation" => Request::Put(PutRequest {
                    key: self.put.key.clone().into(),
                    value: self.put.value.bytes(),
                    lease: self.put.lease,
                    ..PutRequest::default()
                }),
                "delete-operation" => Request::Delete(DeleteRequest {
                    key: self.delete.key.clone().into(),
                    ..DeleteRequest::default()
                }),
                other => return Err(format!("{other:?} is not an operation of a transaction")),
            })
        }

        fn answer(&self, answer: &StepAnswer, revision: i64) -> Response {
            match self.r#type.as_str() {
                "range-operation" => Response::Range(found(&answer.kvs, answer.count, revision)),
                "put-operation" => Response::Put(PutResponse { revision, prev_kv: None }),
                _ => Response::Delete(DeleteResponse {
                    revision,
                    deleted: answer.deleted,
                    prev_kvs: Vec::new(),
                }),
            }
        }
    }

    impl Condition {
        /// Compares the version if there is one, else the revision.
        fn translate(&self) -> Compare {
            let target = match self.expected_version {
                version if version > 0 => CompareTarget::Version(version),
                _ => CompareTarget::ModRevision(self.expected_revision),
            };
            Compare {
                key: self.key.clone().into(),
                range_end: Vec::new(),
                target,
                result: CompareResult::Equal,
            }
        }
    }

    impl Txn {
        /// Reports keep a single put or delete as a transaction of one operation without conditions.
        fn only(&self) -> Option<&Step> {
            match self.operations_on_success.as_slice() {
                [only] if self.conditions.is_empty() => Some(only),
                _ => None,
            }
        }

        fn translate(&self) -> Result<Request, String> {
            if let Some(only) = self.only() {
                return only.translate();
            }
            let steps = |steps: &[Step]| steps.iter().map(Step::translate).collect::<Result<_, _>>();
            Ok(Request::Txn(TxnRequest {
                compares: self.conditions.iter().map(Condition::translate).collect(),
                success: steps(&self.operations_on_success)?,
                failure: steps(&self.operations_on_failure)?,
            }))
        }

        fn answer(&self, answer: &TxnAnswer, revision: i64) -> Result<Response, String> {
            let branch =
                if answer.failure { &self.operations_on_failure } else { &self.operations_on_success };
            if branch.len() != answer.results.len() {
                let (steps, results) = (branch.len(), answer.results.len());
                return Err(format!("a transaction of {steps} steps has {results} results"));
            }
            if let (Some(only), false) = (self.only(), answer.failure) {
                return Ok(only.answer(&answer.results[0], revision));
            }
            let answers = branch.iter().zip(&answer.results).map(|(step, answer)| step.answer(answer, 0));
            Ok(Response::Txn(TxnResponse {
                revision,
                succeeded: !answer.failure,
                responses: answers.collect(),
            }))
        }
    }

    impl Operation {
        /// The operation of a history, or `None` for a request that does not concern the store.
        pub fn translate(&self) -> Result<Option<super::Operation>, String> {
            let Input { r#type, lease_grant, lease_revoke, range, txn, compact } = &self.input;
            let Output { revision, .. } = self.output;
            let missing = || format!("a request of type {type:?} does not say what it asks for");
            let no_answer = || format!("a request of type {type:?} has neither an answer nor an error");
            let output = &self.output;
            let (request, answer) = match r#type.as_str() {
                "range" => {
                    let range = range.as_ref().ok_or_else(missing)?;
                    let answer = output.range.as_ref();
                    let answer =
                        answer.map(|answer| Response::Range(found(&answer.kvs, answer.count, revision)));
                    (Request::Range(range.translate()), answer)
                }
                "txn" => {
                    let txn = txn.as_ref().ok_or_else(missing)?;
                    let answer =
                        output.txn.as_ref().map(|answer| txn.answer(answer, revision)).transpose()?;
                    (txn.translate()?, answer)
                }
                "leaseGrant" => {
                    let id = lease_grant.as_ref().ok_or_else(missing)?.id;
                    let answer =
                        output.lease_grant.as_ref().map(|_| Response::LeaseGrant { revision, id, ttl: 0 });
                    (Request::LeaseGrant { id, ttl: 0 }, answer)
                }
                "leaseRevoke" => {
                    let id = lease_revoke.as_ref().ok_or_else(missing)?.id;
                    (
                        Request::LeaseRevoke { id },
                        output.lease_revoke.as_ref().map(|_| Response::LeaseRevoke { revision }),
                    )
                }
                "compact" => {
                    let revision = compact.as_ref().ok_or_else(missing)?.revision;
                    (
                        Request::Compact { revision },
                        output.compact.as_ref().map(|_| Response::Compact { revision }),
                    )
                }
                "defragment" => return Ok(None),
                other => return Err(format!("{other:?} is not a type of request")),
            };
            let outcome = match (answer, output.client_error.as_str()) {
                // The client may have retried the call, so the error does not tell whether it took effect.
                _ if !output.error.is_empty() => Outcome::Unknown(output.error.clone()),
                (_, error) if error.contains("required revision has been compacted") => {
                    Outcome::Failed(ClientError::Compacted)
                }
                (_, error) if error.contains("required revision is a future revision") => {
                    Outcome::Failed(ClientError::FutureRevision)
                }
                (_, error) if !error.is_empty() => Outcome::Unknown(error.into()),
                (Some(answer), _) => Outcome::Ok(answer),
                (None, _) => return Err(no_answer()),
            };
            let time = |time: i64| u64::try_from(time).map_err(|_| "a time is below zero".to_owned());
            let (call, ret) = (time(self.call)?, time(self.r#return)?);
            if ret < call {
                return Err("it is answered before it is called".into());
            }
            let client =
                u32::try_from(self.client_id).map_err(|_| "ClientId is not a valid client number")?;
            Ok(Some(super::Operation { client, call, ret: Some(ret), request, outcome }))
        }
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    pub struct Watch {
        request: WatchRequest,
        #[serde(default, deserialize_with = "or_default")]
        responses: Vec<WatchAnswer>,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct WatchRequest {
        key: String,
        revision: i64,
        with_prefix: bool,
        #[serde(rename = "WithPrevKV")]
        with_prev_kv: bool,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct WatchAnswer {
        #[serde(deserialize_with = "or_default")]
        events: Vec<WatchEvent>,
        is_progress_notify: bool,
        revision: i64,
        time: i64,
        error: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct WatchEvent {
        r#type: String,
        key: String,
        value: ValueOrHash,
        revision: i64,
        is_create: bool,
        prev_value: Option<Pair>,
    }

    impl Watch {
        pub fn translate(&self, client: u32) -> Result<super::Watch, String> {
            let WatchRequest { key, revision, with_prefix, with_prev_kv } = &self.request;
            let key = key.clone().into_bytes();
            let (key, range_end) = if *with_prefix { prefix(key) } else { (key, Vec::new()) };
            let replies = self.responses.iter().map(WatchAnswer::translate).collect::<Result<_, _>>()?;
            let (start_revision, prev_kv) = (*revision, *with_prev_kv);
            Ok(super::Watch { client, key, range_end, start_revision, prev_kv, replies })
        }
    }

    impl WatchAnswer {
        fn translate(&self) -> Result<WatchReply, String> {
            let told = if !self.error.is_empty() {
                WatchPayload::Cancelled(self.error.clone())
            } else if self.is_progress_notify {
                WatchPayload::Progress
            } else {
                WatchPayload::Events(self.events.iter().map(WatchEvent::translate).collect::<Result<_, _>>()?)
            };
            Ok(WatchReply { at: u64::try_from(self.time).unwrap_or_default(), revision: self.revision, told })
        }
    }

    impl WatchEvent {
        fn translate(&self) -> Result<Event, String> {
            let name = || self.key.clone().into_bytes();
            let prev_kv = self.prev_value.as_ref().map(|pair| KeyValue { key: name(), ..pair.translate() });
            let change = match (self.r#type.as_str(), self.is_create) {
                ("delete-operation", _) => return Ok(Event::delete(name(), self.revision, prev_kv)),
                ("put-operation", true) => Change::Create,
                ("put-operation", false) => Change::Update,
                (other, _) => return Err(format!("{other:?} is not a type of event")),
            };
            let kv = KeyValue {
                key: name(),
                value: self.value.bytes(),
                create_revision: KeyValue::NOT_RECORDED,
                mod_revision: self.revision,
                version: KeyValue::NOT_RECORDED,
                lease: KeyValue::NOT_RECORDED,
            };
            Ok(Event { change, kv, prev_kv })
        }
    }

    /// The range of all keys with a prefix.
    fn prefix(key: Vec<u8>) -> (Vec<u8>, Vec<u8>) {
        if key.is_empty() {
            return (vec![0], vec![0]);
        }
        let mut end = key.clone();
        while end.last() == Some(&0xff) {
            end.pop();
        }
        match end.last_mut() {
            Some(last) => *last += 1,
            None => end.push(0),
        }
        (key, end)
    }
}

#[cfg(test)]
mod tests;
