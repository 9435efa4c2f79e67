//! `/metrics` in Prometheus's text format, under etcd's names. Each scrape collects the counters of the core, the
//! driver and the runtime.
mod archive;
mod family;
mod load;
mod member;
mod memory;
mod placeholders;
mod process;
mod proxy;
mod snapshots;

use crate::{
    Tokio,
    api::grpc::Services,
    peer::Net,
    process::{log::log, reload::Reload},
    protocol::response::{self, HttpResponse},
};
use detcd_driver::{Level, Node};
use family::MetricFamilies;
use http::{HeaderValue, StatusCode, header};
pub use process::open_files_max;
use prometheus::{
    Encoder as _, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder, proto::MetricFamily,
};
pub use proxy::ProxyMetrics;
use std::{collections::BTreeMap, sync::Arc};

/// The content type that etcd sends.
const PROMETHEUS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub struct Metrics {
    node: Node<Tokio>,
    net: Net,
    registry: Registry,
    scrapes: IntCounterVec,
    scrapes_in_flight: IntGauge,
    health_checks: IntCounterVec,
    health_check_result: IntGaugeVec,
    /// The process's start time, in Unix seconds.
    start_time_secs: f64,
    certificates: Vec<Arc<dyn Reload>>,
    gates: Vec<member::FeatureGate>,
}

impl Metrics {
    /// Fails if a metric is registered twice.
    pub fn new(
        services: &Services,
        net: Net,
        certificates: Vec<Arc<dyn Reload>>,
        gates: Vec<member::FeatureGate>,
    ) -> Result<Metrics, prometheus::Error> {
        let registry = Registry::new();
        services.call_metrics().register(&registry)?;
        let scrapes = IntCounterVec::new(
            Opts::new("promhttp_metric_handler_requests_total", "Responses of /metrics, by HTTP status."),
            &["code"],
        )?;
        for code in ["200", "500", "503"] {
            scrapes.with_label_values(&[code]);
        }
        let scrapes_in_flight = IntGauge::new(
            "promhttp_metric_handler_requests_in_flight",
            "Requests for /metrics in progress.",
        )?;
        let health_checks = IntCounterVec::new(
            Opts::new("etcd_server_healthchecks_total", "Runs of each health check, by result."),
            &["name", "status", "type"],
        )?;
        let health_check_result = IntGaugeVec::new(
            Opts::new("etcd_server_healthcheck", "1 if the last run of the health check succeeded."),
            &["name", "type"],
        )?;
        registry.register(Box::new(scrapes.clone()))?;
        registry.register(Box::new(scrapes_in_flight.clone()))?;
        registry.register(Box::new(health_checks.clone()))?;
        registry.register(Box::new(health_check_result.clone()))?;
        let node = services.node().clone();
        let start_time_secs = detcd_platform::start_time_seconds();
        Ok(Metrics {
            node,
            net,
            registry,
            scrapes,
            scrapes_in_flight,
            health_checks,
            health_check_result,
            start_time_secs,
            certificates,
            gates,
        })
    }

    /// Counts one check of `/livez` or `/readyz`.
    pub fn health_check_result(&self, metrics_response: &str, name: &str, is_ok: bool) {
        let status = if is_ok { "success" } else { "error" };
        self.health_checks.with_label_values(&[name, status, metrics_response]).inc();
        self.health_check_result.with_label_values(&[name, metrics_response]).set(i64::from(is_ok));
    }

    pub fn scrape(&self, has_certificate: bool) -> HttpResponse {
        self.scrapes_in_flight.inc();
        let response = metrics_response(self.families(has_certificate));
        self.scrapes_in_flight.dec();
        self.scrapes.with_label_values(&[response.status().as_str()]).inc();
        response
    }

    fn add_certificate_expiries(&self, families: &mut MetricFamilies) {
        let expiries = self.certificates.iter().flat_map(|item| item.expiries());
        let expiry_by_file: BTreeMap<String, u64> =
            expiries.map(|expiry| (expiry.file, expiry.at_secs)).collect();
        let labels: Vec<_> =
            expiry_by_file.iter().map(|(file, at_secs)| ([("file", file.as_str())], *at_secs)).collect();
        families.gauges(
            "etcd_tls_cert_expiry_timestamp_seconds",
            "End of validity of the certificate in a file, in seconds since 1970; of a bundle, the earliest.",
            labels.iter().map(|(labels, at_secs)| (&labels[..], *at_secs as f64)),
        );
    }

    fn families(&self, has_certificate: bool) -> Vec<MetricFamily> {
        let mut families = MetricFamilies::default();
        member::add(&mut families, &self.node);
        member::add_feature_gates(&mut families, &self.gates);
        member::add_peer_metrics(&mut families, &self.node, &self.net);
        snapshots::add(&mut families, self.node.meters());
        archive::add(&mut families, &self.node);
        load::add(&mut families, &self.node, has_certificate);
        memory::add(&mut families, &self.node);
        process::add(&mut families, self.start_time_secs);
        placeholders::add(&mut families);
        self.add_certificate_expiries(&mut families);
        for gauge in self.certificates.iter().filter_map(|item| item.status_gauge()) {
            families.gauge(gauge.name, gauge.help, f64::from(gauge.has_failed));
        }
        families.0.extend(self.registry.gather());
        families.0
    }
}

fn metrics_response(families: Vec<MetricFamily>) -> HttpResponse {
    match text(families) {
        Ok(text) => {
            let mut response = response::plain_text(StatusCode::OK, text);
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROMETHEUS_CONTENT_TYPE));
            headers.remove(header::X_CONTENT_TYPE_OPTIONS);
            response
        }
        Err(error) => {
            log(Level::Error, format_args!("cannot encode metrics: {error}"));
            response::text_line(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string())
        }
    }
}

fn text(mut families: Vec<MetricFamily>) -> Result<String, prometheus::Error> {
    families.sort_by(|a, b| a.name().cmp(b.name()));
    let mut text = Vec::new();
    TextEncoder::new().encode(&families, &mut text)?;
    String::from_utf8(text).map_err(|error| prometheus::Error::Msg(error.to_string()))
}
