//! Exports spans to an OpenTelemetry collector over gRPC, in batches. If the collector does not respond, spans are
//! dropped and calls are unaffected.
use super::{
    connector::CollectorConnector,
    otlp::{
        EXPORT_PATH, ExportRequest, ExportResponse, Resource, ResourceSpans, Scope, ScopeSpans, Span,
        attribute,
    },
    retry::Backoff,
    settings::ExporterSettings,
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
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
/// A batch is sent early once it reaches this size. Collectors accept 4 MiB by default, and one call's spans add less
/// than 1 MiB.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// etcd's OpenTelemetry instrumentation scope name.
const INSTRUMENTATION_SCOPE: &str = "go.etcd.io/etcd";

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
pub fn start(
    collector: Collector,
    lost_spans: Arc<AtomicU64>,
    runtime: &Handle,
) -> Result<mpsc::Sender<Job>, String> {
    start_with(collector, lost_spans, runtime, ExporterSettings::from_env(), INITIAL_BACKOFF)
}

fn start_with(
    collector: Collector,
    lost_spans: Arc<AtomicU64>,
    runtime: &Handle,
    settings: ExporterSettings,
    initial_backoff: Duration,
) -> Result<mpsc::Sender<Job>, String> {
    let route = CollectorConnector::new(&collector.address, settings.tls.clone())?;
    let (jobs, receiver) = mpsc::channel(settings.queued_calls_max.min(tokio::sync::Semaphore::MAX_PERMITS));
    runtime.spawn(async move {
        let mut client = Grpc::new(route.channel());
        if settings.is_compressed {
            client = client.send_compressed(CompressionEncoding::Gzip);
        }
        Exporter { collector, settings, client, initial_backoff, lost_spans, is_collector_down: false }
            .run(receiver)
            .await;
    });
    Ok(jobs)
}

struct Exporter {
    collector: Collector,
    settings: ExporterSettings,
    client: Grpc<Channel>,
    initial_backoff: Duration,
    lost_spans: Arc<AtomicU64>,
    /// Whether the last export failed. Ensures that an outage is logged only once.
    is_collector_down: bool,
}

impl Exporter {
    async fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(mut job) = jobs.recv().await {
            let (mut batch, mut permits, mut bytes, mut flush_ack) = (Vec::new(), Vec::new(), 0, None);
            let deadline = Instant::now() + self.settings.batch_interval;
            loop {
                match job {
                    Job::Send(spans, permit) => {
                        batch.extend(spans);
                        bytes += permit.num_permits();
                        permits.push(permit);
                    }
                    Job::Flush(done_sender) => {
                        flush_ack = Some(done_sender);
                        break;
                    }
                }
                if batch.len() >= self.settings.batch_spans_max || bytes >= BATCH_BYTES {
                    break;
                }
                match timeout_at(deadline, jobs.recv()).await {
                    Ok(Some(next)) => job = next,
                    Ok(None) | Err(_) => break,
                }
            }
            if !batch.is_empty() {
                self.send(batch).await;
            }
            drop(permits);
            if let Some(done_sender) = flush_ack {
                // The flush may have timed out and dropped its receiver.
                done_sender.send(()).ok();
            }
        }
    }

    async fn send(&mut self, spans: Vec<Span>) {
        let count = spans.len() as u64;
        let request = self.build_request(spans);
        let outcome = self.export(request).await;
        let address = &self.collector.address;
        match outcome {
            Ok(()) => {
                self.is_collector_down = false;
                let lost_spans = self.lost_spans.swap(0, Ordering::Relaxed);
                if lost_spans > 0 {
                    tracing::warn!(address, spans = lost_spans, "the trace collector lacks spans");
                }
            }
            Err(error) => {
                self.lost_spans.fetch_add(count, Ordering::Relaxed);
                if !std::mem::replace(&mut self.is_collector_down, true) {
                    let error = error.message();
                    tracing::warn!(address, error, "cannot send traces; calls go on without them");
                }
            }
        }
    }

    fn build_request(&self, mut spans: Vec<Span>) -> ExportRequest {
        let Collector { service_name, instance_id, .. } = &self.collector;
        // Command-line flags override attributes from environment variables.
        let mut attributes = self.settings.attributes.clone();
        attributes.insert("service.name".to_string(), service_name.clone());
        if !instance_id.is_empty() {
            attributes.insert("service.instance.id".to_string(), instance_id.clone());
        }
        let attributes = attributes.into_iter().map(|(name, value)| attribute(&name, value)).collect();
        spans.iter_mut().for_each(|span| self.settings.truncate_attributes(span));
        let scope = Scope { name: INSTRUMENTATION_SCOPE.to_string(), version: String::new() };
        let resource_spans = vec![ResourceSpans {
            resource: Some(Resource { attributes }),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans }],
        }];
        ExportRequest { resource_spans }
    }

    /// Exports a batch, and retries transient errors with backoff until the export timeout.
    async fn export(&mut self, request: ExportRequest) -> Result<(), Status> {
        let deadline = Instant::now() + self.settings.timeout;
        let mut backoff = Backoff::new(self.initial_backoff);
        loop {
            let sent = timeout_at(deadline, self.export_once(request.clone())).await;
            let error = match sent
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("the collector does not answer")))
            {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            // Jitter keeps many members from retrying at the same time.
            let jitter = f64::from(getrandom::u32().unwrap_or_default()) / f64::from(u32::MAX);
            match backoff.next_delay(&error, jitter) {
                Some(delay) if delay < deadline.saturating_duration_since(Instant::now()) => {
                    sleep(delay).await
                }
                _ => return Err(error),
            }
        }
    }

    async fn export_once(&mut self, request: ExportRequest) -> Result<(), Status> {
        self.client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec = Codec::<ExportRequest, ExportResponse>::default();
        let mut request = Request::new(request);
        *request.metadata_mut() = MetadataMap::from_headers(self.settings.headers.clone());
        self.client.unary(request, PathAndQuery::from_static(EXPORT_PATH), codec).await.map(|_| ())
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

    type ReceivedExports = Arc<Mutex<Vec<(HeaderMap, ExportRequest)>>>;

    /// Starts a mock collector that responds with the given gRPC status codes in order.
    async fn collector(codes: Vec<&'static str>) -> (String, ReceivedExports) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, received) = (listener.local_addr().unwrap().to_string(), ReceivedExports::default());
        let (received_for_test, codes) = (received.clone(), Arc::new(Mutex::new(codes.into_iter())));
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let service = service_fn(|request: http::Request<Incoming>| {
                let (received, codes) = (received.clone(), codes.clone());
                async move {
                    let (parts, body) = request.into_parts();
                    let body = body.collect().await.unwrap().to_bytes();
                    received
                        .lock()
                        .unwrap()
                        .push((parts.headers, ExportRequest::decode(&body[5..]).unwrap()));
                    let code = codes.lock().unwrap().next().unwrap();
                    let trailers = HeaderMap::from_iter([(
                        "grpc-status".parse().unwrap(),
                        HeaderValue::from_static(code),
                    )]);
                    let body = Full::<bytes::Bytes>::from(vec![0; 5])
                        .with_trailers(async { Some(Ok::<_, Infallible>(trailers)) });
                    let response = Response::builder().header("content-type", "application/grpc").body(body);
                    Ok::<_, Infallible>(response.unwrap())
                }
            });
            http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service)
                .await
                .ok();
        });
        (address, received_for_test)
    }

    #[tokio::test]
    async fn a_batch_is_sent_again_after_a_temporary_error() {
        // Unavailable and DeadlineExceeded are retried until OK. InvalidArgument is not retried.
        let (address, received) = collector(vec!["14", "4", "0", "3"]).await;
        let text = str::to_string;
        let attributes =
            [("service.name", "env"), ("region", "north")].map(|(name, value)| (text(name), text(value)));
        let headers = HeaderMap::from_iter([("x-key".parse().unwrap(), HeaderValue::from_static("secret"))]);
        let variables =
            ExporterSettings { headers, attributes: attributes.into(), ..ExporterSettings::from_env() };
        let (collector, lost_spans) =
            (Collector { address, service_name: text("shop"), instance_id: String::new() }, Arc::default());
        let delay = Duration::from_millis(1);
        let jobs =
            start_with(collector, Arc::clone(&lost_spans), &Handle::current(), variables, delay).unwrap();
        for name in ["first", "second"] {
            let permit = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
            let spans = vec![Span { name: text(name), ..Span::default() }];
            jobs.send(Job::Send(spans, permit)).await.unwrap();
            let (done_sender, done) = oneshot::channel();
            jobs.send(Job::Flush(done_sender)).await.unwrap();
            done.await.unwrap();
        }
        let received = received.lock().unwrap();
        let names =
            received.iter().map(|(_, export)| &*export.resource_spans[0].scope_spans[0].spans[0].name);
        assert_eq!(names.collect::<Vec<_>>(), ["first", "first", "first", "second"]);
        assert_eq!(lost_spans.load(Ordering::Relaxed), 1);
        let (headers, export) = &received[0];
        assert_eq!(headers["x-key"], "secret");
        let resource = export.resource_spans[0].resource.as_ref().unwrap();
        assert_eq!(resource.attributes, [attribute("region", "north"), attribute("service.name", "shop")]);
    }
}
