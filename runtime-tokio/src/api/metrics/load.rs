//! Metrics of the heaviest clients, of fair sharing and of client limits, which etcd lacks.
use super::family::MetricFamilies;
use crate::Tokio;
use detcd_core::Span;
use detcd_driver::{Node, load::LoadSummary};
use detcd_proto::detcdpb::Usage;
use std::net::IpAddr;

const RANKS: [&str; 5] = ["1", "2", "3", "4", "5"];
const WINDOW: Span = Span::millis(10_000);

/// `has_certificate`: the scraper has presented a verified certificate.
pub fn add(families: &mut MetricFamilies, node: &Node<Tokio>, has_certificate: bool) {
    let (summary, has_auth) = (node.load_summary(WINDOW), node.latest().view.auth.is_enabled());
    // `/metrics` needs no login. Only root may learn the names of users, and no stranger those in certificates.
    let is_address = |name: &str| name == "unix" || name.parse::<IpAddr>().is_ok();
    add_top_clients(families, &summary, |name| !has_auth && (has_certificate || is_address(name)));
    families.counter(
        "etcd_server_load_shed_requests_total",
        "Requests that were refused because the member was overloaded.",
        summary.shed,
    );
    families.counters(
        "etcd_server_load_over_limit_requests_total",
        "Calls and watchers that exceeded a client limit. The mode enforce refused them.",
        [(&[("mode", "enforce")][..], summary.refused), (&[("mode", "report")], summary.over_limit)],
    );
    families.gauges(
        "etcd_server_load_sharing",
        "1 while heavy clients are held back for light clients.",
        [
            (&[("resource", "reads")][..], f64::from(summary.sharing_reads)),
            (&[("resource", "writes")], f64::from(summary.sharing_writes)),
        ],
    );
    families.gauge(
        "etcd_server_load_writes_waiting",
        "Writes that wait for their client's turn.",
        summary.writes_waiting as f64,
    );
}

fn add_top_clients(families: &mut MetricFamilies, summary: &LoadSummary, is_shown: impl Fn(&str) -> bool) {
    let seconds = summary.window.as_millis().max(1) as f64 / 1e3;
    let named = summary.clients.iter().filter(|(name, _)| !name.is_empty());
    let top = Vec::from_iter(named.zip(RANKS).map(|((name, usage), rank)| {
        ([("client", if is_shown(name) { &**name } else { "" }), ("rank", rank)], usage)
    }));
    let mut add_rate = |name, help, amount: fn(&Usage) -> f64| {
        families.gauges(name, help, top.iter().map(|(labels, usage)| (&labels[..], amount(usage) / seconds)));
    };
    add_rate(
        "etcd_server_load_top_client_cost",
        "Estimated seconds of work per second for each of the heaviest clients.",
        |usage| usage.cost as f64 / 1e6,
    );
    add_rate(
        "etcd_server_load_top_client_calls_per_second",
        "Calls per second of each of the heaviest clients.",
        |usage| usage.calls as f64,
    );
    add_rate(
        "etcd_server_load_top_client_bytes_per_second",
        "Bytes per second from and to each of the heaviest clients.",
        |usage| (usage.bytes_in + usage.bytes_out) as f64,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_clients_are_listed_and_their_names_are_escaped() {
        let names = ["", "a\"\\\nb"].into_iter().chain(["light"; 100]);
        let clients = names.map(|name| (name.into(), Usage { calls: 20, ..Usage::default() })).collect();
        let mut families = MetricFamilies::default();
        add_top_clients(
            &mut families,
            &LoadSummary { clients, window: WINDOW, ..Default::default() },
            |_| true,
        );
        let text = super::super::text(families.0).unwrap();
        assert!(text.contains(r#"calls_per_second{client="a\"\\\nb",rank="1"} 2"#), "{text}");
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).count(), 3 * RANKS.len());
    }
}
