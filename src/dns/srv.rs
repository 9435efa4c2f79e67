//! The names of etcd's SRV records, and the endpoints for clients in them. Errors have etcd's texts.
use super::{Resolver, SrvRecord};

/// The endpoint URLs of `_etcd-client-ssl._tcp` and `_etcd-client._tcp` in a domain. `service_name`: a suffix of the service's
/// name, or empty.
pub async fn clients(domain: &str, service_name: &str) -> Result<Vec<String>, String> {
    let (domain, service_name) = (domain.to_string(), service_name.to_string());
    blocking(move || clients_at(&Resolver::from_system(), &domain, &service_name)).await
}

/// Like [`clients`], with the name servers of `resolver`. Blocks its thread.
pub fn clients_at(resolver: &Resolver, domain: &str, service_name: &str) -> Result<Vec<String>, String> {
    let endpoints = |service: &str, scheme: &str| -> Result<Vec<String>, String> {
        let records = resolver.lookup_srv(&record_name(&with_suffix(service, service_name), domain))?;
        Ok(records.iter().map(|record| url(scheme, record)).collect())
    };
    match (endpoints("etcd-client-ssl", "https"), endpoints("etcd-client", "http")) {
        (Err(one), Err(other)) => Err(format!("dns lookup errors: {one} and {other}")),
        (secure, plain) => Ok([secure.unwrap_or_default(), plain.unwrap_or_default()].concat()),
    }
}

/// The service's name with the suffix of `--discovery-srv-name`.
pub fn with_suffix(service: &str, name: &str) -> String {
    if name.is_empty() { service.to_string() } else { format!("{service}-{name}") }
}

pub fn record_name(service: &str, domain: &str) -> String {
    format!("_{service}._tcp.{domain}")
}

pub fn url(scheme: &str, record: &SrvRecord) -> String {
    format!("{scheme}://{}:{}", record.host, record.port)
}

/// Runs a lookup on a thread that may block.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::mock::NameServer;

    #[test]
    fn endpoints_with_tls_come_first() {
        let server = NameServer::start(&[
            ("_etcd-client._tcp.a.example", &[(0, "m1.example", 2379)]),
            ("_etcd-client-ssl._tcp.a.example", &[(0, "m2.example", 2379)]),
            ("_etcd-client-x._tcp.b.example", &[(0, "m3.example", 1)]),
        ]);
        let endpoints = |domain, service_name| clients_at(&server.resolver(), domain, service_name);
        assert_eq!(
            endpoints("a.example", "").unwrap(),
            ["https://m2.example:2379", "http://m1.example:2379"]
        );
        assert_eq!(endpoints("b.example", "x").unwrap(), ["http://m3.example:1"]);
        let address = server.address;
        let why = format!(
            "dns lookup errors: lookup _etcd-client-ssl._tcp.b.example on {address}: no such host \
             and lookup _etcd-client._tcp.b.example on {address}: no such host"
        );
        assert_eq!(endpoints("b.example", ""), Err(why));
    }
}
