//! The methods that the clients called, from the server's metrics.

use std::collections::{BTreeMap, BTreeSet};

/// Returns the counts of `grpc_server_started_total` by `service/method`, without zeros.
pub fn parse(metrics: &str) -> BTreeMap<String, u64> {
    metrics.lines().filter_map(line).filter(|(_, calls)| *calls > 0).collect()
}

fn line(text: &str) -> Option<(String, u64)> {
    let (labels, count) = text.strip_prefix("grpc_server_started_total{")?.rsplit_once("} ")?;
    let label = |name: &str| {
        labels.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
    };
    Some((format!("{}/{}", label("grpc_service")?, label("grpc_method")?), count.parse().ok()?))
}

/// Formats one row per method and one column per client.
pub fn table(clients: &[(&'static str, BTreeMap<String, u64>)]) -> String {
    let methods: BTreeSet<&String> = clients.iter().flat_map(|(_, calls)| calls.keys()).collect();
    let width = methods.iter().map(|method| method.len()).max().unwrap_or(0).max("CALLS".len());
    let wide = |client: &str| client.len().max(6);
    let heads: String = clients.iter().map(|(client, _)| format!("  {client:>0$}", wide(client))).collect();
    let mut rows = vec![format!("{:width$}{heads}", "CALLS")];
    for method in methods {
        let cells = clients.iter().map(|(client, calls)| {
            let cell = calls.get(method).map_or(String::new(), u64::to_string);
            format!("  {cell:>0$}", wide(client))
        });
        rows.push(format!("{method:width$}{}", cells.collect::<String>()).trim_end().to_owned());
    }
    rows.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_read_from_the_metrics() {
        let metrics = "HTTP/1.1 200 OK\n# TYPE grpc_server_started_total counter\n\
            grpc_server_started_total{grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 12\n\
            grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 0\n\
            grpc_server_handled_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\"} 3\n";
        let calls = parse(metrics);
        assert_eq!(calls, BTreeMap::from([("etcdserverpb.KV/Range".to_owned(), 12)]));
        let text = table(&[("go", calls), ("etcd3gw", BTreeMap::new())]);
        assert_eq!(text, "CALLS                      go  etcd3gw\netcdserverpb.KV/Range      12");
    }
}
