//! Compares a peer's address with the names in its certificate, as etcd does on peer connections: a stolen certificate is
//! of no use on another machine.
use crate::transport::dns::Resolver;
use detcd_go_x509::Certificate;
use std::net::IpAddr;

/// Checks that a SAN of the certificate matches `address`. A certificate without IP or DNS SANs is valid from any
/// address.
pub async fn check(certificate: &Certificate, address: IpAddr) -> Result<(), String> {
    let address = address.to_canonical();
    let Certificate { addresses, dns_names, .. } = certificate;
    if addresses.contains(&address) || (addresses.is_empty() && dns_names.is_empty()) {
        return Ok(());
    }
    if dns_names.is_empty() {
        let valid: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {address}", valid.join(", ")));
    }
    let resolver = Resolver::from_system();
    let names = resolver.names(address).await.unwrap_or_default();
    if names.iter().any(|name| dns_names.iter().any(|pattern| matches(pattern, name))) {
        return Ok(());
    }
    for name in dns_names.iter().filter(|name| !name.starts_with("*.")) {
        if let Ok(found) = resolver.addresses(name).await
            && found.iter().any(|found| found.ip().to_canonical() == address)
        {
            return Ok(());
        }
    }
    Err(format!("tls: \"{address}\" does not match any of DNSNames {dns_names:?}"))
}

/// Whether a host name matches a DNS SAN. As in etcd, a wildcard here covers any number of labels.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let pattern = pattern.to_ascii_lowercase();
    match pattern.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => name.ends_with(suffix),
        _ => name == pattern,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_subdomains_at_any_depth() {
        for (pattern, name, is_match) in [
            ("*.etcd.svc", "etcd-0.etcd.svc.", true),
            ("*.etcd.svc", "a.etcd-0.etcd.svc", true),
            ("*.etcd.svc", "etcd.svc", false),
            ("Etcd-0", "etcd-0.", true),
            ("*", "etcd-0", false),
        ] {
            assert_eq!(matches(pattern, name), is_match, "{pattern} {name}");
        }
    }
}
