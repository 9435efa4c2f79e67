//! `/health`, `/livez`, `/readyz`, `/version` and `/debug/vars`. The responses match etcd's byte for byte.
use crate::{
    Tokio,
    api::metrics::{Metrics, open_files_max},
    peer::VersionJson,
    process::{arguments::arguments, log::log},
    protocol::{
        encoding,
        response::{self, HttpResponse, json, plain_text, text_line},
    },
    transport::percent,
};
use detcd_driver::{HealthProbe, Level, Node};
use http::{HeaderValue, Method, Request, StatusCode, header};
use std::{collections::BTreeSet, time::SystemTime};

pub async fn serve_client_page<B>(
    node: &Node<Tokio>,
    metrics: &Metrics,
    pod: Option<&ReadinessCheck>,
    request: &Request<B>,
    has_certificate: bool,
) -> HttpResponse {
    match request.uri().path() {
        "/version" | "/debug/vars" if request.method() != Method::GET => response::method_not_allowed("GET"),
        "/version" => version(node),
        "/debug/vars" => debug_vars(),
        _ => serve_metrics_page(node, metrics, pod, request, has_certificate).await,
    }
}

/// Serves `/metrics` and the health endpoints, which are also available on `--listen-metrics-urls`.
pub async fn serve_metrics_page<B>(
    node: &Node<Tokio>,
    metrics: &Metrics,
    pod: Option<&ReadinessCheck>,
    request: &Request<B>,
    has_certificate: bool,
) -> HttpResponse {
    let query = request.uri().query().unwrap_or_default();
    let path = request.uri().path();
    let is_get = request.method() == Method::GET;
    let (page, checks, name) = match path.strip_prefix('/').unwrap_or_default().split_once('/') {
        None if path == "/health" && is_get => return health(node, query).await,
        None if path == "/health" => return response::method_not_allowed("GET"),
        None if path == "/metrics" => {
            return encoding::compress(metrics.scrape(has_certificate), request.headers()).await;
        }
        None if path == "/livez" => ("livez", &LIVENESS_CHECKS[..], None),
        None if path == "/readyz" => ("readyz", &READINESS_CHECKS[..], None),
        Some(("livez", name)) => ("livez", &LIVENESS_CHECKS[..], Some(name)),
        Some(("readyz", name)) => ("readyz", &READINESS_CHECKS[..], Some(name)),
        _ => return response::not_found(),
    };
    // `exclude` does not apply to a check requested by name.
    let (checks, exclude): (_, Vec<String>) = match name {
        None => (checks, query_values(query, "exclude").collect()),
        Some(name) => match checks.iter().position(|check| check.0 == name) {
            Some(at) => (checks.get(at..=at).unwrap_or_default(), Vec::new()),
            None => return response::not_found(),
        },
    };
    if !is_get {
        return response::method_not_allowed("GET");
    }
    let unknown: BTreeSet<&String> =
        exclude.iter().filter(|excluded| !checks.iter().any(|(name, _)| excluded == name)).collect();
    if !unknown.is_empty() {
        let names = unknown.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(",");
        crate::warn_throttled!("missing-health-checks" = names, "some health checks cannot be excluded");
    }
    if let Some(Err(reason)) = pod.filter(|_| path == "/readyz").map(|check| check()) {
        return text_line(StatusCode::SERVICE_UNAVAILABLE, &format!("[-]pod failed: {reason}\n"));
    }
    let record_result = |name: &str, is_ok| metrics.health_check_result(page, name, is_ok);
    let checks = checks.iter().filter(|(name, _)| !exclude.iter().any(|excluded| excluded == name));
    run_checks(node, checks, query, record_result).await
}

/// Adds a `Date` header with this machine's time, which `etcdctl diagnose` uses to compare clocks. hyper's own `Date`
/// stops advancing after the clock is set back.
pub fn with_date_header(mut response: HttpResponse) -> HttpResponse {
    let now = httpdate::fmt_http_date(SystemTime::now());
    if let Ok(now) = HeaderValue::from_str(&now) {
        response.headers_mut().insert(header::DATE, now);
    }
    response
}

fn version(node: &Node<Tokio>) -> HttpResponse {
    json(response::to_json(&VersionJson::from(node.versions())))
}

/// Serves `/debug/vars` in Go's expvar format: the command line and the file descriptor limit. etcd's other variables
/// are omitted, as they describe Go's runtime and its Raft library.
fn debug_vars() -> HttpResponse {
    let mut lines = vec![format!("\"cmdline\": {}", response::to_json(&arguments()))];
    lines.push(format!("\"file_descriptor_limit\": {}", open_files_max()));
    let mut response = json(format!("{{\n{}\n}}\n", lines.join(",\n")));
    let content_type = HeaderValue::from_static("application/json; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

async fn health(node: &Node<Tokio>, query: &str) -> HttpResponse {
    let exclude: Vec<String> = query_values(query, "exclude").collect();
    let serializable = query_values(query, "serializable").next().is_some_and(|value| value == "true");
    response::health(node.health(&exclude, serializable).await)
}

/// The condition that `--pods-file` adds to `/readyz`.
pub type ReadinessCheck = std::sync::Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

type HealthCheck = (&'static str, HealthProbe);

const LIVENESS_CHECKS: [HealthCheck; 1] = [("serializable_read", HealthProbe::SerializableRead)];
const READINESS_CHECKS: [HealthCheck; 4] = [
    ("data_corruption", HealthProbe::DataCorruption),
    ("serializable_read", HealthProbe::SerializableRead),
    ("linearizable_read", HealthProbe::LinearizableRead),
    ("non_learner", HealthProbe::NonLearner),
];

async fn run_checks<'a>(
    node: &Node<Tokio>,
    checks: impl Iterator<Item = &'a HealthCheck>,
    query: &str,
    record_result: impl Fn(&str, bool),
) -> HttpResponse {
    let (mut lines, mut failed) = (String::new(), false);
    for (name, probe) in checks {
        let outcome = node.probe(*probe).await;
        record_result(name, outcome.is_ok());
        match outcome {
            Ok(()) => lines += &format!("[+]{name} ok\n"),
            Err(reason) => {
                log(Level::Error, format_args!("health check {name} fails: {reason}"));
                failed = true;
                lines += &format!("[-]{name} failed: {reason}\n");
            }
        }
    }
    if failed {
        return text_line(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    let verbose = query.split('&').any(|pair| pair == "verbose" || pair.starts_with("verbose="));
    plain_text(StatusCode::OK, if verbose { lines + "ok\n" } else { "ok\n".to_string() })
}

/// All non-empty values of a query parameter.
fn query_values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .filter(move |(key, value)| *key == name && !value.is_empty())
        .map(|(_, value)| percent::decode(value).into_owned())
}
