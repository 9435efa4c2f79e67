//! The metrics of `etcd grpc-proxy`.
use super::{family::MetricFamilies, metrics_response, process};
use crate::{api::grpc::call_metrics::CallMetrics, protocol::response::HttpResponse};
use prometheus::{IntCounter, IntGauge, Registry, core::Collector};

pub struct ProxyMetrics {
    pub watchers_coalescing: IntGauge,
    pub events_coalescing: IntCounter,
    pub cache_keys: IntGauge,
    pub cache_hits: IntGauge,
    pub cache_misses: IntGauge,
    registry: Registry,
    /// The process's start time, in Unix seconds.
    start_time_secs: f64,
}

impl ProxyMetrics {
    /// Fails if a metric is registered twice.
    pub fn new(calls: &CallMetrics) -> Result<ProxyMetrics, prometheus::Error> {
        let metrics = ProxyMetrics {
            watchers_coalescing: IntGauge::new(
                "etcd_grpc_proxy_watchers_coalescing_total",
                "Number of watchers that share the watch of another one.",
            )?,
            events_coalescing: IntCounter::new(
                "etcd_grpc_proxy_events_coalescing_total",
                "Total number of responses to watchers that cost the cluster nothing.",
            )?,
            cache_keys: IntGauge::new(
                "etcd_grpc_proxy_cache_keys_total",
                "Number of requests with a cached response.",
            )?,
            cache_hits: IntGauge::new("etcd_grpc_proxy_cache_hits_total", "Reads served from the cache.")?,
            cache_misses: IntGauge::new(
                "etcd_grpc_proxy_cache_misses_total",
                "Reads that the cache could not serve.",
            )?,
            registry: Registry::new(),
            start_time_secs: detcd_platform::start_time_seconds(),
        };
        calls.register(&metrics.registry)?;
        let counters: [Box<dyn Collector>; 5] = [
            Box::new(metrics.watchers_coalescing.clone()),
            Box::new(metrics.events_coalescing.clone()),
            Box::new(metrics.cache_keys.clone()),
            Box::new(metrics.cache_hits.clone()),
            Box::new(metrics.cache_misses.clone()),
        ];
        counters.into_iter().try_for_each(|counter| metrics.registry.register(counter))?;
        Ok(metrics)
    }

    pub fn scrape(&self) -> HttpResponse {
        let mut families = MetricFamilies::default();
        process::add(&mut families, self.start_time_secs);
        families.0.extend(self.registry.gather());
        metrics_response(families.0)
    }
}
