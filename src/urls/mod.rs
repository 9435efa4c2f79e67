//! Parses, compares and resolves members' URLs.
pub mod bootstrap;

use detcd_core::urls::BadUrl;
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
};

/// Parses comma-separated URLs: sorted, without duplicates, schemes in lowercase.
pub fn parse(text: &str) -> Result<Vec<String>, String> {
    let mut urls = BTreeSet::new();
    for url in text.split(',').map(str::trim).filter(|url| !url.is_empty()) {
        let url = detcd_core::urls::normal(url);
        let checked = detcd_core::urls::check(&url);
        // Listening and dialling need a port.
        let has_port = is_socket(&url) || split(authority(&url)).is_some();
        checked
            .and(if has_port { Ok(()) } else { Err(BadUrl::HostPort) })
            .map_err(|bad| format!("{bad}: {url}"))?;
        urls.insert(url);
    }
    if urls.is_empty() {
        return Err("no valid URLs given".to_string());
    }
    Ok(urls.into_iter().collect())
}

/// The URL without its scheme.
pub fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}

/// Host, without the brackets of an IPv6 address, and port.
pub fn split(authority: &str) -> Option<(&str, u16)> {
    let (host, port) = authority.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    Some((host, port.parse().ok()?))
}

/// Fails unless each URL has an IP address, `localhost` or a Unix socket.
pub fn require_bindable(urls: &[String]) -> Result<(), String> {
    for url in urls.iter().filter(|url| !is_socket(url)) {
        let (host, _) = split(authority(url)).expect("the URLs were validated");
        if host != "localhost" && host.parse::<IpAddr>().is_err() {
            return Err(format!("expected IP in URL for binding ({url})"));
        }
    }
    Ok(())
}

/// Whether connections to this URL use TLS.
pub fn is_secure(url: &str) -> bool {
    url.starts_with("https:") || url.starts_with("unixs:")
}

fn is_socket(url: &str) -> bool {
    ["unix", "unixs"]
        .iter()
        .any(|scheme| url.split(':').next().is_some_and(|it| it.eq_ignore_ascii_case(scheme)))
}

/// The addresses to bind, without duplicates and Unix sockets. `localhost` means its first address.
pub fn addresses(urls: &[String]) -> io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<SocketAddr> = Vec::new();
    for url in urls.iter().filter(|url| !is_socket(url)) {
        let mut found: Vec<SocketAddr> = authority(url).to_socket_addrs()?.collect();
        // Go prefers IPv4.
        found.sort_by_key(SocketAddr::is_ipv6);
        if let Some(address) = found.first().filter(|address| !addresses.contains(address)) {
            addresses.push(*address);
        }
    }
    Ok(addresses)
}

/// Whether two lists resolve to the same addresses. Resolves names only if the texts differ.
pub fn same(one: &[String], other: &[String]) -> bool {
    let places = |urls: &[String]| -> Option<BTreeSet<SocketAddr>> {
        let mut places = BTreeSet::new();
        for url in urls {
            places.extend(authority(url).to_socket_addrs().ok()?);
        }
        Some(places)
    };
    one == other
        || (one.len() == other.len() && places(one).is_some_and(|places_of| places(other) == Some(places_of)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_as_in_etcd() {
        let parsed = parse("http://b:2,HTTP://a:1, http://b:2,").unwrap();
        assert_eq!(parsed, ["http://a:1", "http://b:2"]);
        for (bad, why) in [
            ("", "no valid URLs given"),
            ("a:1", "URL scheme must be http, https, unix, or unixs: a:1"),
            ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
            ("http://a", "URL address does not have the form \"host:port\": http://a"),
            ("http://a:x", "URL address does not have the form \"host:port\": http://a:x"),
            ("http://::1:2", "URL address does not have the form \"host:port\": http://::1:2"),
            ("http://a:1/path", "URL must not contain a path: http://a:1/path"),
        ] {
            assert_eq!(parse(bad), Err(why.to_string()), "{bad}");
        }
        assert_eq!(split("[::1]:2379"), Some(("::1", 2379)));
    }

    #[test]
    fn only_addresses_and_localhost_can_be_bound() {
        let bindable = |url: &str| require_bindable(&[url.to_string()]);
        assert!(bindable("http://localhost:1").is_ok() && bindable("http://[::]:1").is_ok());
        let why = "expected IP in URL for binding (http://example.com:1)";
        assert_eq!(bindable("http://example.com:1"), Err(why.to_string()));
        assert!(bindable("unix:///run/etcd.sock").is_ok() && bindable("unixs://localhost:1").is_ok());
        let urls = parse("http://127.0.0.1:7,http://localhost:7,unix://localhost:7").unwrap();
        assert_eq!(addresses(&urls).unwrap(), ["127.0.0.1:7".parse().unwrap()]);
    }

    #[test]
    fn urls_are_compared_by_address() {
        let of = |text| parse(text).unwrap();
        assert!(same(&of("http://127.0.0.1:1"), &of("http://127.0.0.1:1")));
        assert!(!same(&of("http://127.0.0.1:1"), &of("http://127.0.0.1:2")));
        assert!(!same(&of("http://127.0.0.1:1,http://127.0.0.1:2"), &of("http://127.0.0.1:1")));
        // Equal texts need no lookup.
        assert!(same(&of("http://no.such.host.invalid:1"), &of("http://no.such.host.invalid:1")));
    }
}
