//! Parses, compares and resolves members' URLs.
pub mod bootstrap;

use detcd_core::urls::BadUrl;
use detcd_runtime_tokio::transport::{dns::Resolver, socket};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

/// Parses comma-separated URLs: sorted, without duplicates, schemes in lowercase.
pub fn parse(text: &str) -> Result<Vec<String>, String> {
    let mut urls = BTreeSet::new();
    for url in text.split(',').map(str::trim).filter(|url| !url.is_empty()) {
        let url = detcd_core::urls::normalize(url);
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
    let (host, port) = socket::split_host_port(authority)?;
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

/// The addresses to bind, without duplicates and Unix sockets. A name means its first IPv4 address, if it has any.
pub fn addresses(urls: &[String]) -> Result<Vec<SocketAddr>, String> {
    let mut addresses: Vec<SocketAddr> = Vec::new();
    for url in urls.iter().filter(|url| !is_socket(url)) {
        let address = socket::listen_address(&socket::unescape_zone(authority(url)))?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Whether each URL of either list shares an address with a URL of the other list. Resolves names only if the texts differ,
/// and fails if a lookup fails.
pub fn same(one: &[String], other: &[String]) -> Result<bool, String> {
    if one == other || one.len() != other.len() || one.iter().chain(other).all(|url| is_socket(url)) {
        return Ok(one == other);
    }
    let resolve = |url: &String| -> Result<BTreeSet<String>, String> {
        let authority = socket::unescape_zone(authority(url));
        let Some((host, port)) = split(&authority).filter(|_| !is_socket(url)) else {
            return Ok(BTreeSet::from([url.clone()]));
        };
        let found = Resolver::from_system().addresses_blocking(host)?;
        Ok(found.iter().map(|address| format!("{} {port}", address.ip().to_canonical())).collect())
    };
    let [one, other] = [one, other].map(|urls| urls.iter().map(resolve).collect::<Result<Vec<_>, _>>());
    let (one, other) = (one?, other?);
    let covers = |these: &[BTreeSet<String>], those: &[BTreeSet<String>]| {
        these.iter().all(|this| those.iter().any(|that| !this.is_disjoint(that)))
    };
    Ok(covers(&one, &other) && covers(&other, &one))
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
        let same = |one: &[String], other: &[String]| same(one, other).unwrap();
        // The name may have an IPv6 address too.
        assert!(same(&of("http://localhost:1"), &of("http://127.0.0.1:1")));
        assert!(same(&of("http://[fe80::1%25lo]:1"), &of("http://[FE80:0::1%25lo]:1")));
        assert!(same(&of("http://127.0.0.1:1"), &of("http://127.0.0.1:1")));
        assert!(!same(&of("http://127.0.0.1:1"), &of("http://127.0.0.1:2")));
        assert!(!same(&of("http://127.0.0.1:1,http://127.0.0.1:2"), &of("http://127.0.0.1:1")));
        // Equal texts need no lookup.
        assert!(same(&of("http://no.such.host.invalid:1"), &of("http://no.such.host.invalid:1")));
    }
}
