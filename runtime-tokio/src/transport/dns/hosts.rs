//! Parses `/etc/hosts`, and the lookup order in `/etc/nsswitch.conf`.
use crate::transport::socket::parse_ip;
use std::net::{IpAddr, SocketAddr};

/// The entries of `/etc/hosts`, as pairs of address and lowercase name. An address can have several lines, and a line
/// several names.
#[derive(Clone, Debug, Default)]
pub struct Hosts(Vec<(SocketAddr, String)>);

/// The `hosts` line of `/etc/nsswitch.conf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NsSwitch {
    pub has_files: bool,
    pub has_dns: bool,
    pub is_dns_first: bool,
    /// The `hosts` line names a source that only libc can query, such as `myhostname` or `mdns`.
    pub has_libc_sources: bool,
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split('#').next().unwrap_or_default().split_ascii_whitespace()
}

impl Hosts {
    pub fn parse(text: &str) -> Hosts {
        let mut pairs = Vec::new();
        for mut words in text.lines().map(words) {
            if let Some(address) = words.next().and_then(parse_ip) {
                pairs.extend(words.map(|name| (address, name.trim_end_matches('.').to_ascii_lowercase())));
            }
        }
        Hosts(pairs)
    }

    pub fn addresses(&self, name: &str) -> Vec<SocketAddr> {
        let name = name.trim_end_matches('.');
        self.0
            .iter()
            .filter(|(_, known)| known.eq_ignore_ascii_case(name))
            .map(|(address, _)| *address)
            .collect()
    }

    pub fn names(&self, address: IpAddr) -> Vec<String> {
        self.0.iter().filter(|(known, _)| known.ip() == address).map(|(_, name)| name.clone()).collect()
    }
}

impl NsSwitch {
    pub fn parse(text: &str) -> NsSwitch {
        let line = text.lines().find_map(|line| line.trim_start().strip_prefix("hosts:")).unwrap_or_default();
        let mut sources: Vec<&str> = words(line).filter(|word| !word.contains(['[', '=', ']'])).collect();
        if sources.is_empty() {
            sources = vec!["files", "dns"];
        }
        let position_of = |wanted: &str| sources.iter().position(|source| *source == wanted);
        let has_libc_sources = sources.iter().any(|source| !["files", "dns"].contains(source));
        NsSwitch {
            // systemd's NSS sources also read `/etc/hosts`, and Go queries DNS in their place.
            has_files: position_of("files").is_some() || has_libc_sources,
            has_dns: position_of("dns").is_some() || has_libc_sources,
            is_dns_first: position_of("dns").is_some_and(|dns| Some(dns) < position_of("files")),
            has_libc_sources,
        }
    }
}
