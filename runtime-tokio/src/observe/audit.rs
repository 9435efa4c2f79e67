//! `--audit-log`: one JSON line per call. A dedicated thread writes the lines, so that a slow or full disk never delays
//! a call.
use super::budget::ByteBudget;
use crate::{process::clock, protocol::descriptors};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::StatusCode;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MethodDescriptor, Value};
use serde::Serialize;
use serde_json::{Map, Value as Json};
use std::{
    io::{self, Write},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// Maximum number of queued audit lines. Further lines are dropped.
const QUEUED_LINES_MAX: usize = 16 * 1024;
/// The delay between attempts to enqueue a flush while the queue is full.
const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The string and bytes fields of requests that hold no secrets and may be logged. Numbers and booleans are always
/// logged.
const LOGGED_STRING_FIELDS: [&str; 7] = ["key", "name", "peerURLs", "range_end", "role", "user", "version"];

/// One audit log line. The request's `key` and `range_end` follow the method, and its other fields are nested in
/// `request`.
#[derive(Debug, Default, Serialize)]
pub struct AuditLine<'a> {
    /// The time at which the call began.
    pub ts: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    pub method: String,
    #[serde(flatten)]
    pub keys: Map<String, Json>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub request: Map<String, Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_in: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_out: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<f64>,
}

impl AuditLine<'_> {
    /// Builds an audit line from a method and its encoded request, which may be empty.
    pub fn from_request(method: &MethodDescriptor, request: &[u8]) -> Self {
        let request = DynamicMessage::decode(method.input(), request);
        let mut request = request.map(|request| loggable_fields(&request)).unwrap_or_default();
        // A watch request nests its fields in `create_request`.
        if let Some(Json::Object(create)) = request.remove("create_request") {
            request = create;
        }
        let (keys, request) = request.into_iter().partition(|(name, _)| {
            let name = name.strip_suffix(BASE64_SUFFIX).unwrap_or(name);
            name == "key" || name == "range_end"
        });
        AuditLine { method: descriptors::path(method), keys, request, ..AuditLine::default() }
    }
}

/// Appended to the name of a field that is base64-encoded because it is not UTF-8.
const BASE64_SUFFIX: &str = "_base64";

fn loggable_fields(message: &DynamicMessage) -> Map<String, Json> {
    let mut fields = Map::new();
    for (field, value) in message.fields() {
        let mut name = field.name().to_string();
        if matches!(value, Value::Bytes(bytes) if std::str::from_utf8(bytes).is_err()) {
            name += BASE64_SUFFIX;
        }
        if let Some(value) = json(&field, value) {
            fields.insert(name, value);
        }
    }
    fields
}

fn json(field: &FieldDescriptor, value: &Value) -> Option<Json> {
    let is_loggable = || LOGGED_STRING_FIELDS.contains(&field.name());
    Some(match value {
        Value::Bool(value) => (*value).into(),
        Value::I32(value) => (*value).into(),
        Value::U32(value) => (*value).into(),
        // 64-bit integers are strings, as in protobuf's JSON.
        Value::I64(value) => value.to_string().into(),
        Value::U64(value) => value.to_string().into(),
        Value::EnumNumber(number) => match field.kind() {
            Kind::Enum(kind) => kind.get_value(*number).map_or((*number).into(), |value| value.name().into()),
            _ => (*number).into(),
        },
        Value::String(text) if is_loggable() => text.as_str().into(),
        Value::Bytes(bytes) if is_loggable() => match std::str::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(_) => STANDARD.encode(bytes).into(),
        },
        Value::Message(inner) => loggable_fields(inner).into(),
        Value::List(items) => items.iter().filter_map(|item| json(field, item)).collect(),
        _ => return None,
    })
}

enum Job {
    /// A line and its share of the [`ByteBudget`].
    Write(String, OwnedSemaphorePermit),
    /// Requests an ack once all earlier lines are written.
    Flush(oneshot::Sender<()>),
}

/// Queues audit lines for the writer thread.
pub struct AuditLog {
    jobs: SyncSender<Job>,
    budget: ByteBudget,
    lost_lines: Arc<AtomicU64>,
}

impl AuditLog {
    /// Starts the writer thread, which passes one line to each `write` call on `output`.
    pub fn start(output: Box<dyn Write + Send>) -> io::Result<AuditLog> {
        let (jobs, receiver) = sync_channel(QUEUED_LINES_MAX);
        let lost_lines = Arc::new(AtomicU64::new(0));
        let writer = Writer { output, lost_lines: lost_lines.clone(), has_failed: false };
        thread::Builder::new().name("audit-log".to_string()).spawn(move || writer.run(&receiver))?;
        Ok(AuditLog { jobs, budget: ByteBudget::new(), lost_lines })
    }

    pub fn write(&self, line: &AuditLine<'_>) {
        let line = serde_json::to_string(line).expect("text and numbers serialize") + "\n";
        let permit = self.budget.reserve(line.len());
        if permit.is_none_or(|permit| self.jobs.try_send(Job::Write(line, permit)).is_err()) {
            self.lost_lines.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Starts auditing a plain HTTP (non-gRPC) request.
    pub fn begin(
        &self,
        client: Option<SocketAddr>,
        method: String,
        key: Option<String>,
    ) -> AuditedRequest<'_> {
        let keys = key.map(|key| ("key".to_string(), Json::from(key))).into_iter().collect();
        let line =
            AuditLine { ts: clock::rfc3339(clock::wall_nanos(), 6), method, keys, ..AuditLine::default() };
        let client = client.map(|address| address.to_string());
        AuditedRequest { log: self, started_at: Instant::now(), line, client, user: None, status: None }
    }

    /// Waits until all queued lines are written or dropped.
    pub async fn flush(&self) {
        let (done_sender, done) = oneshot::channel();
        let mut job = Job::Flush(done_sender);
        while let Err(TrySendError::Full(unsent)) = self.jobs.try_send(job) {
            job = unsent;
            tokio::time::sleep(FLUSH_RETRY_DELAY).await;
        }
        done.await.ok();
    }
}

/// An audited HTTP request. Its line is written on drop, so it is logged even if the client disconnects before the
/// response.
pub struct AuditedRequest<'a> {
    log: &'a AuditLog,
    started_at: Instant,
    line: AuditLine<'static>,
    client: Option<String>,
    pub user: Option<String>,
    pub status: Option<StatusCode>,
}

impl Drop for AuditedRequest<'_> {
    fn drop(&mut self) {
        self.log.write(&AuditLine {
            client: self.client.as_deref(),
            user: self.user.as_deref(),
            result: Some(self.status.as_ref().map_or("Canceled", StatusCode::as_str)),
            duration_ms: Some(self.started_at.elapsed().as_micros() as f64 / 1e3),
            ..std::mem::take(&mut self.line)
        });
    }
}

struct Writer {
    output: Box<dyn Write + Send>,
    lost_lines: Arc<AtomicU64>,
    /// Whether the last write failed, which may have left a partial line.
    has_failed: bool,
}

impl Writer {
    fn run(mut self, jobs: &Receiver<Job>) {
        for job in jobs {
            match job {
                Job::Write(line, permit) => {
                    self.write(line);
                    drop(permit);
                }
                Job::Flush(done_sender) => {
                    self.log_lost_lines();
                    // The flush may have timed out and dropped its receiver.
                    done_sender.send(()).ok();
                }
            }
        }
    }

    fn write(&mut self, line: String) {
        let line = if self.has_failed { format!("\n{line}") } else { line };
        match self.output.write_all(line.as_bytes()).and_then(|()| self.output.flush()) {
            Ok(()) => {
                self.has_failed = false;
                self.log_lost_lines();
            }
            Err(error) => {
                if !std::mem::replace(&mut self.has_failed, true) {
                    tracing::warn!(%error, "cannot write the audit log; calls go on without it");
                }
                self.lost_lines.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Logs how many lines were lost since the last report.
    fn log_lost_lines(&self) {
        let lines = self.lost_lines.swap(0, Ordering::Relaxed);
        if lines > 0 {
            tracing::warn!(lines, "the audit log lacks lines");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::etcdserverpb::{
        AuthUserAddRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
        WatchRequest, request_op, watch_request,
    };
    use serde_json::json;
    use std::sync::Mutex;

    fn line(service: &str, method: &str, request: &impl detcd_proto::Message) -> Json {
        let method = descriptors::method(&format!("etcdserverpb.{service}"), method).unwrap();
        serde_json::to_value(AuditLine::from_request(&method, &request.encode_to_vec())).unwrap()
    }

    #[test]
    fn a_line_has_keys_and_no_secrets() {
        let put = PutRequest { key: "a\"ö".into(), value: "secret".into(), lease: 7, ..Default::default() };
        let method = "/etcdserverpb.KV/Put";
        assert_eq!(
            line("KV", "Put", &put),
            json!({"ts": "", "method": method, "key": "a\"ö", "request": {"lease": "7"}})
        );
        let range = RangeRequest { key: vec![0xff].into(), range_end: vec![0].into(), ..Default::default() };
        let method = "/etcdserverpb.KV/Range";
        assert_eq!(
            line("KV", "Range", &range),
            json!({"ts": "", "method": method, "key_base64": "/w==", "range_end": "\0"})
        );
        let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
        let text = line("KV", "Txn", &TxnRequest { success, ..Default::default() }).to_string();
        assert!(text.contains("a\\\"ö") && !text.contains("secret"), "{text}");
        let user = AuthUserAddRequest { name: "ann".into(), password: "secret".into(), ..Default::default() };
        assert_eq!(line("Auth", "UserAdd", &user)["request"], json!({"name": "ann"}));
        let create = WatchCreateRequest { key: "w".into(), ..Default::default() };
        let watch = WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) };
        assert_eq!(line("Watch", "Watch", &watch)["key"], "w");
    }

    /// A mock output whose writes fail with `StorageFull` while its flag is set.
    #[derive(Clone, Default)]
    struct MockDisk(Arc<Mutex<(bool, Vec<u8>)>>);

    impl Write for MockDisk {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            let mut disk = self.0.lock().unwrap();
            if disk.0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            disk.1.extend(line);
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A mock output whose writes block while its mutex is held, like a pipe that is not read.
    struct BlockingPipe(Arc<Mutex<()>>);

    impl Write for BlockingPipe {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            drop(self.0.lock().unwrap());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn queued_bytes_are_bounded_while_the_output_blocks() {
        let hanging = Arc::new(Mutex::new(()));
        let guard = hanging.lock().unwrap();
        let log = AuditLog::start(Box::new(BlockingPipe(hanging.clone()))).unwrap();
        let line = AuditLine { ts: "x".repeat(1 << 20), ..AuditLine::default() };
        (0..40).for_each(|_| log.write(&line));
        assert_eq!(log.lost_lines.load(Ordering::Relaxed), 25, "15 lines fit into 16 MiB");
        drop(guard);
    }

    #[tokio::test]
    async fn a_full_disk_only_drops_audit_lines() {
        let disk = MockDisk::default();
        let log = AuditLog::start(Box::new(disk.clone())).unwrap();
        let write = |ts: &str| log.write(&AuditLine { ts: ts.to_string(), ..AuditLine::default() });
        for (is_full, ts) in [(false, "1"), (true, "2"), (false, "3")] {
            disk.0.lock().unwrap().0 = is_full;
            write(ts);
            log.flush().await;
        }
        let text = String::from_utf8(disk.0.lock().unwrap().1.clone()).unwrap();
        assert_eq!(text, "{\"ts\":\"1\",\"method\":\"\"}\n\n{\"ts\":\"3\",\"method\":\"\"}\n");
        assert_eq!(log.lost_lines.load(Ordering::Relaxed), 0, "the loss was reported");
    }
}
