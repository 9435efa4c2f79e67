//! `/health`, `/livez`, `/readyz`, `/version` and `/debug/vars`. The responses match etcd's byte for byte.
use crate::{
    Tokio,
    api::metrics::{Metrics, open_files_max},
    peer::VersionJson,
    process::{arguments::arguments, log::log},
    protocol::{
        encoding,
        response::{self, Answer, json, plain, text},
    },
    transport::percent,
};
use detcd_driver::{Level, Node, Probe};
use http::{HeaderValue, Method, Request, StatusCode, header};
use std::{collections::BTreeSet, time::SystemTime};

pub async fn for_clients<B>(node: &Node<Tokio>, metrics: &Metrics, request: &Request<B>) -> Answer {
    match request.uri().path() {
        "/version" | "/debug/vars" if request.method() != Method::GET => response::method_not_allowed("GET"),
        "/version" => version(node),
        "/debug/vars" => variables(),
        _ => for_metrics(node, metrics, request).await,
    }
}

/// Serves `/metrics` and the health endpoints, which are also available on `--listen-metrics-urls`.
pub async fn for_metrics<B>(node: &Node<Tokio>, metrics: &Metrics, request: &Request<B>) -> Answer {
    let query = request.uri().query().unwrap_or_default();
    let path = request.uri().path();
    let is_get = request.method() == Method::GET;
    let (page, checks, name) = match path.strip_prefix('/').unwrap_or_default().split_once('/') {
        None if path == "/health" && is_get => return health(node, query).await,
        None if path == "/health" => return response::method_not_allowed("GET"),
        None if path == "/metrics" => return encoding::compress(metrics.page(), request.headers()).await,
        None if path == "/livez" => ("livez", &LIVE[..], None),
        None if path == "/readyz" => ("readyz", &READY[..], None),
        Some(("livez", name)) => ("livez", &LIVE[..], Some(name)),
        Some(("readyz", name)) => ("readyz", &READY[..], Some(name)),
        _ => return response::not_found(),
    };
    // `exclude` does not apply to a check requested by name.
    let (checks, exclude): (_, Vec<String>) = match name {
        None => (checks, values(query, "exclude").collect()),
        Some(name) => match checks.iter().position(|check| check.0 == name) {
            Some(at) => (checks.get(at..=at).unwrap_or_default(), Vec::new()),
            None => return response::not_found(),
        },
    };
    if !is_get {
        return response::method_not_allowed("GET");
    }
    let unknown: BTreeSet<&String> =
        exclude.iter().filter(|skip| !checks.iter().any(|(name, _)| skip == name)).collect();
    if !unknown.is_empty() {
        let names = unknown.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(",");
        crate::warn_throttled!("missing-health-checks" = names, "some health checks cannot be excluded");
    }
    let count = |name: &str, is_ok| metrics.checked(page, name, is_ok);
    let checks = checks.iter().filter(|(name, _)| !exclude.iter().any(|skip| skip == name));
    run_checks(node, checks, query, count).await
}

/// Adds a `Date` header with this machine's time, which `etcdctl diagnose` uses to compare clocks. hyper's own `Date`
/// stops advancing after the clock is set back.
pub fn dated(mut answer: Answer) -> Answer {
    let now = httpdate::fmt_http_date(SystemTime::now());
    if let Ok(now) = HeaderValue::from_str(&now) {
        answer.headers_mut().insert(header::DATE, now);
    }
    answer
}

fn version(node: &Node<Tokio>) -> Answer {
    json(response::to_json(&VersionJson::from(node.versions())))
}

/// Serves `/debug/vars` in Go's expvar format: the command line and the file descriptor limit. etcd's other variables
/// are omitted, as they describe Go's runtime and its Raft library.
fn variables() -> Answer {
    let mut lines = vec![format!("\"cmdline\": {}", response::to_json(&arguments()))];
    lines.push(format!("\"file_descriptor_limit\": {}", open_files_max()));
    let mut answer = json(format!("{{\n{}\n}}\n", lines.join(",\n")));
    let kind = HeaderValue::from_static("application/json; charset=utf-8");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

async fn health(node: &Node<Tokio>, query: &str) -> Answer {
    let exclude: Vec<String> = values(query, "exclude").collect();
    let serializable = values(query, "serializable").next().is_some_and(|value| value == "true");
    response::health(node.health(&exclude, serializable).await)
}

type Check = (&'static str, Probe);

const LIVE: [Check; 1] = [("serializable_read", Probe::SerializableRead)];
const READY: [Check; 4] = [
    ("data_corruption", Probe::DataCorruption),
    ("serializable_read", Probe::SerializableRead),
    ("linearizable_read", Probe::LinearizableRead),
    ("non_learner", Probe::NonLearner),
];

async fn run_checks<'a>(
    node: &Node<Tokio>,
    checks: impl Iterator<Item = &'a Check>,
    query: &str,
    count: impl Fn(&str, bool),
) -> Answer {
    let (mut lines, mut failed) = (String::new(), false);
    for (name, probe) in checks {
        let outcome = node.probe(*probe).await;
        count(name, outcome.is_ok());
        match outcome {
            Ok(()) => lines += &format!("[+]{name} ok\n"),
            Err(why) => {
                log(Level::Error, format_args!("health check {name} fails: {why}"));
                failed = true;
                lines += &format!("[-]{name} failed: {why}\n");
            }
        }
    }
    if failed {
        return text(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    let verbose = query.split('&').any(|pair| pair == "verbose" || pair.starts_with("verbose="));
    plain(StatusCode::OK, if verbose { lines + "ok\n" } else { "ok\n".to_string() })
}

/// All non-empty values of a query parameter.
fn values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .filter(move |(key, value)| *key == name && !value.is_empty())
        .map(|(_, value)| percent::decode(value).into_owned())
}
