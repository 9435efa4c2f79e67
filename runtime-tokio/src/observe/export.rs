//! Exports spans to an OpenTelemetry collector over gRPC, in batches. If the collector does not respond, spans are
//! dropped and calls are unaffected.
use super::{
    otlp::{
        EXPORT, ExportRequest, ExportResponse, Resource, ResourceSpans, Scope, ScopeSpans, Span, attribute,
    },
    retry::Pauses,
    route::Route,
    variables::Variables,
};
use crate::protocol::codec::Codec;
use http::uri::PathAndQuery;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{Instant, sleep, timeout_at},
};
use tonic::{
    Request, Status, client::Grpc, codec::CompressionEncoding, metadata::MetadataMap, transport::Channel,
};

/// The mean delay before the first retry of a batch, as in etcd.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// A batch is sent early once it reaches this size. Collectors accept 4 MiB by default, and one call's spans add less
/// than 1 MiB.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// etcd's OpenTelemetry instrumentation scope name.
const SCOPE: &str = "go.etcd.io/etcd";

/// The trace collector's address, and the service identity that this member reports to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    /// The collector's host and port.
    pub address: String,
    pub service_name: String,
    /// The instance ID that spans carry; empty for none.
    pub instance_id: String,
}

pub enum Job {
    /// The spans of one call, and their share of the byte budget.
    Send(Vec<Span>, OwnedSemaphorePermit),
    /// Requests an ack once all earlier spans are sent or dropped.
    Flush(oneshot::Sender<()>),
}

/// Spawns the exporter task. `lost_spans` counts the spans that never reach the collector.
pub fn start(collector: Collector, lost: Arc<AtomicU64>, on: &Handle) -> Result<mpsc::Sender<Job>, String> {
    start_with(collector, lost, on, Variables::of_environment(), FIRST_PAUSE)
}

fn start_with(
    collector: Collector,
    lost: Arc<AtomicU64>,
    on: &Handle,
    variables: Variables,
    first_pause: Duration,
) -> Result<mpsc::Sender<Job>, String> {
    let route = Route::new(&collector.address, variables.tls.clone())?;
    let (jobs, waiting) = mpsc::channel(variables.waiting_max.min(tokio::sync::Semaphore::MAX_PERMITS));
    on.spawn(async move {
        let mut client = Grpc::new(route.channel());
        if variables.is_compressed {
            client = client.send_compressed(CompressionEncoding::Gzip);
        }
        Exporter { collector, variables, client, first_pause, lost, is_down: false }.run(waiting).await;
    });
    Ok(jobs)
}

struct Exporter {
    collector: Collector,
    variables: Variables,
    client: Grpc<Channel>,
    first_pause: Duration,
    lost: Arc<AtomicU64>,
    /// Whether the last export failed. Ensures that an outage is logged only once.
    is_down: bool,
}

impl Exporter {
    async fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(mut job) = jobs.recv().await {
            let (mut batch, mut permits, mut bytes, mut flushed) = (Vec::new(), Vec::new(), 0, None);
            let end = Instant::now() + self.variables.batch_interval;
            loop {
                match job {
                    Job::Send(spans, permit) => {
                        batch.extend(spans);
                        bytes += permit.num_permits();
                        permits.push(permit);
                    }
                    Job::Flush(done_sender) => {
                        flushed = Some(done_sender);
                        break;
                    }
                }
                if batch.len() >= self.variables.batch_spans || bytes >= BATCH_BYTES {
                    break;
                }
                match timeout_at(end, jobs.recv()).await {
                    Ok(Some(next)) => job = next,
                    Ok(None) | Err(_) => break,
                }
            }
            if !batch.is_empty() {
                self.send(batch).await;
            }
            drop(permits);
            if let Some(done_sender) = flushed {
                // The flush may have timed out and dropped its receiver.
                done_sender.send(()).ok();
            }
        }
    }

    async fn send(&mut self, spans: Vec<Span>) {
        let count = spans.len() as u64;
        let request = self.request(spans);
        let outcome = self.export(request).await;
        let address = &self.collector.address;
        match outcome {
            Ok(()) => {
                self.is_down = false;
                let lost = self.lost.swap(0, Ordering::Relaxed);
                if lost > 0 {
                    tracing::warn!(address, spans = lost, "the trace collector lacks spans");
                }
            }
            Err(error) => {
                self.lost.fetch_add(count, Ordering::Relaxed);
                if !std::mem::replace(&mut self.is_down, true) {
                    let error = error.message();
                    tracing::warn!(address, error, "cannot send traces; calls go on without them");
                }
            }
        }
    }

    fn request(&self, mut spans: Vec<Span>) -> ExportRequest {
        let Collector { service_name, instance_id, .. } = &self.collector;
        // Command-line flags override attributes from environment variables.
        let mut attributes = self.variables.attributes.clone();
        attributes.insert("service.name".to_string(), service_name.clone());
        if !instance_id.is_empty() {
            attributes.insert("service.instance.id".to_string(), instance_id.clone());
        }
        let attributes = attributes.into_iter().map(|(name, value)| attribute(&name, value)).collect();
        spans.iter_mut().for_each(|span| self.variables.limit(span));
        let scope = Scope { name: SCOPE.to_string(), version: String::new() };
        let resource_spans = vec![ResourceSpans {
            resource: Some(Resource { attributes }),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans }],
        }];
        ExportRequest { resource_spans }
    }

    /// Exports a batch, and retries transient errors with backoff until the export timeout.
    async fn export(&mut self, request: ExportRequest) -> Result<(), Status> {
        let end = Instant::now() + self.variables.timeout;
        let mut pauses = Pauses::new(self.first_pause);
        loop {
            let sent = timeout_at(end, self.export_once(request.clone())).await;
            let error = match sent
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("the collector does not answer")))
            {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            // Jitter keeps many members from retrying at the same time.
            let chance = f64::from(getrandom::u32().unwrap_or_default()) / f64::from(u32::MAX);
            match pauses.after(&error, chance) {
                Some(pause) if pause < end.saturating_duration_since(Instant::now()) => sleep(pause).await,
                _ => return Err(error),
            }
        }
    }

    async fn export_once(&mut self, request: ExportRequest) -> Result<(), Status> {
        self.client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec = Codec::<ExportRequest, ExportResponse>::default();
        let mut request = Request::new(request);
        *request.metadata_mut() = MetadataMap::from_headers(self.variables.headers.clone());
        self.client.unary(request, PathAndQuery::from_static(EXPORT), codec).await.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderMap, HeaderValue, Response};
    use http_body_util::{BodyExt as _, Full};
    use hyper::{body::Incoming, server::conn::http2, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message as _;
    use std::{convert::Infallible, sync::Mutex};
    use tokio::net::TcpListener;

    type Seen = Arc<Mutex<Vec<(HeaderMap, ExportRequest)>>>;

    /// Starts a mock collector that responds with the given gRPC status codes in order.
    async fn collector(codes: Vec<&'static str>) -> (String, Seen) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, seen) = (listener.local_addr().unwrap().to_string(), Seen::default());
        let (kept, codes) = (seen.clone(), Arc::new(Mutex::new(codes.into_iter())));
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let service = service_fn(|request: http::Request<Incoming>| {
                let (seen, codes) = (seen.clone(), codes.clone());
                async move {
                    let (head, body) = request.into_parts();
                    let body = body.collect().await.unwrap().to_bytes();
                    seen.lock().unwrap().push((head.headers, ExportRequest::decode(&body[5..]).unwrap()));
                    let code = codes.lock().unwrap().next().unwrap();
                    let trailers = HeaderMap::from_iter([(
                        "grpc-status".parse().unwrap(),
                        HeaderValue::from_static(code),
                    )]);
                    let body = Full::<bytes::Bytes>::from(vec![0; 5])
                        .with_trailers(async { Some(Ok::<_, Infallible>(trailers)) });
                    let answer = Response::builder().header("content-type", "application/grpc").body(body);
                    Ok::<_, Infallible>(answer.unwrap())
                }
            });
            http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service)
                .await
                .ok();
        });
        (address, kept)
    }

    #[tokio::test]
    async fn a_batch_is_sent_again_after_a_temporary_error() {
        // Unavailable and DeadlineExceeded are retried until OK. InvalidArgument is not retried.
        let (address, seen) = collector(vec!["14", "4", "0", "3"]).await;
        let text = str::to_string;
        let attributes =
            [("service.name", "env"), ("region", "north")].map(|(name, value)| (text(name), text(value)));
        let headers = HeaderMap::from_iter([("x-key".parse().unwrap(), HeaderValue::from_static("secret"))]);
        let variables = Variables { headers, attributes: attributes.into(), ..Variables::of_environment() };
        let (collector, lost) =
            (Collector { address, service_name: text("shop"), instance_id: String::new() }, Arc::default());
        let pause = Duration::from_millis(1);
        let jobs = start_with(collector, Arc::clone(&lost), &Handle::current(), variables, pause).unwrap();
        for name in ["first", "second"] {
            let permit = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
            let spans = vec![Span { name: text(name), ..Span::default() }];
            jobs.send(Job::Send(spans, permit)).await.unwrap();
            let (done_sender, done) = oneshot::channel();
            jobs.send(Job::Flush(done_sender)).await.unwrap();
            done.await.unwrap();
        }
        let seen = seen.lock().unwrap();
        let names = seen.iter().map(|(_, export)| &*export.resource_spans[0].scope_spans[0].spans[0].name);
        assert_eq!(names.collect::<Vec<_>>(), ["first", "first", "first", "second"]);
        assert_eq!(lost.load(Ordering::Relaxed), 1);
        let (headers, export) = &seen[0];
        assert_eq!(headers["x-key"], "secret");
        let resource = export.resource_spans[0].resource.as_ref().unwrap();
        assert_eq!(resource.attributes, [attribute("region", "north"), attribute("service.name", "shop")]);
    }
}
