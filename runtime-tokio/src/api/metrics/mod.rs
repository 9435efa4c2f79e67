//! `/metrics` in Prometheus's text format, under etcd's names. Each scrape collects the counters of the core, the
//! driver and the runtime.
mod absent;
mod archive;
mod family;
mod member;
mod memory;
mod process;
mod proxy;
mod snapshots;

use crate::{
    Tokio,
    api::grpc::Services,
    peer::Net,
    process::{log::log, reload::Reload},
    protocol::response::{self, Answer},
};
use detcd_driver::{Level, Node};
use family::Families;
use http::{HeaderValue, StatusCode, header};
pub use process::open_files_max;
use prometheus::{
    Encoder as _, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder, proto::MetricFamily,
};
pub use proxy::ProxyMetrics;
use std::{collections::BTreeMap, sync::Arc};

/// The content type that etcd sends.
const TEXT_0_0_4: &str = "text/plain; version=0.0.4; charset=utf-8";

pub struct Metrics {
    node: Node<Tokio>,
    net: Net,
    registry: Registry,
    scrapes: IntCounterVec,
    scraping: IntGauge,
    checks: IntCounterVec,
    checked: IntGaugeVec,
    /// The process's start time, in Unix seconds.
    started: f64,
    certificates: Vec<Arc<dyn Reload>>,
}

impl Metrics {
    /// Fails if a metric is registered twice.
    pub fn new(
        services: &Services,
        net: Net,
        certificates: Vec<Arc<dyn Reload>>,
    ) -> Result<Metrics, prometheus::Error> {
        let registry = Registry::new();
        services.calls().register(&registry)?;
        let scrapes = IntCounterVec::new(
            Opts::new(
                "promhttp_metric_handler_requests_total",
                "Total number of scrapes by HTTP status code.",
            ),
            &["code"],
        )?;
        for code in ["200", "500", "503"] {
            scrapes.with_label_values(&[code]);
        }
        let scraping = IntGauge::new(
            "promhttp_metric_handler_requests_in_flight",
            "Current number of scrapes being served.",
        )?;
        let checks = IntCounterVec::new(
            Opts::new("etcd_server_healthchecks_total", "The total number of health checks by result."),
            &["name", "status", "type"],
        )?;
        let checked = IntGaugeVec::new(
            Opts::new("etcd_server_healthcheck", "1 if the last run of the health check succeeded."),
            &["name", "type"],
        )?;
        registry.register(Box::new(scrapes.clone()))?;
        registry.register(Box::new(scraping.clone()))?;
        registry.register(Box::new(checks.clone()))?;
        registry.register(Box::new(checked.clone()))?;
        let node = services.node().clone();
        let started = detcd_platform::start_time_seconds();
        Ok(Metrics { node, net, registry, scrapes, scraping, checks, checked, started, certificates })
    }

    /// Counts one check of `/livez` or `/readyz`.
    pub fn checked(&self, page: &str, name: &str, is_ok: bool) {
        let status = if is_ok { "success" } else { "error" };
        self.checks.with_label_values(&[name, status, page]).inc();
        self.checked.with_label_values(&[name, page]).set(i64::from(is_ok));
    }

    pub fn page(&self) -> Answer {
        self.scraping.inc();
        let answer = page(self.families());
        self.scraping.dec();
        self.scrapes.with_label_values(&[answer.status().as_str()]).inc();
        answer
    }

    fn add_expiries(&self, families: &mut Families) {
        let expiries = self.certificates.iter().flat_map(|item| item.expiries());
        let ends: BTreeMap<String, u64> = expiries.map(|expiry| (expiry.file, expiry.at_secs)).collect();
        let labels: Vec<_> =
            ends.iter().map(|(file, at_secs)| ([("file", file.as_str())], *at_secs)).collect();
        families.gauges(
            "etcd_tls_cert_expiry_timestamp_seconds",
            "End of validity of the certificate in a file, in seconds since 1970; of a bundle, the earliest.",
            labels.iter().map(|(labels, at_secs)| (&labels[..], *at_secs as f64)),
        );
    }

    fn families(&self) -> Vec<MetricFamily> {
        let mut families = Families::default();
        member::add(&mut families, &self.node);
        member::add_links(&mut families, &self.node, &self.net);
        snapshots::add(&mut families, self.node.meters());
        archive::add(&mut families, &self.node);
        memory::add(&mut families, &self.node);
        process::add(&mut families, self.started);
        absent::add(&mut families);
        self.add_expiries(&mut families);
        families.0.extend(self.registry.gather());
        families.0
    }
}

fn page(families: Vec<MetricFamily>) -> Answer {
    match text(families) {
        Ok(text) => {
            let mut answer = response::plain(StatusCode::OK, text);
            let headers = answer.headers_mut();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT_0_0_4));
            headers.remove(header::X_CONTENT_TYPE_OPTIONS);
            answer
        }
        Err(error) => {
            log(Level::Error, format_args!("cannot encode metrics: {error}"));
            response::text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string())
        }
    }
}

fn text(mut families: Vec<MetricFamily>) -> Result<String, prometheus::Error> {
    families.sort_by(|a, b| a.name().cmp(b.name()));
    let mut text = Vec::new();
    TextEncoder::new().encode(&families, &mut text)?;
    String::from_utf8(text).map_err(|error| prometheus::Error::Msg(error.to_string()))
}
