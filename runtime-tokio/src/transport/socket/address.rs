//! Hosts, ports and IPv6 zones in Go's syntax.
use detcd_platform::interface_index;
use std::{
    borrow::Cow,
    net::{Ipv6Addr, SocketAddr, SocketAddrV6},
};

/// Splits `host:port` like Go's `net.SplitHostPort`. The host has no brackets.
pub fn split_host_port(authority: &str) -> Option<(&str, &str)> {
    let (host, port) = authority.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(host) => Some((host.strip_suffix(']')?, port)),
        None => (!host.contains([':', ']'])).then_some((host, port)),
    }
}

/// Parses `host:port`, with Go's error messages. An empty port is port 0.
pub(super) fn parse(authority: &str) -> Result<(&str, u16), String> {
    let Some((host, port)) = split_host_port(authority) else {
        let is_bare_ipv6 = !authority.starts_with('[') && authority.contains(':');
        let reason = if is_bare_ipv6 { "too many colons" } else { "missing port" };
        return Err(format!("address {authority}: {reason} in address"));
    };
    match port.parse() {
        Ok(port) => Ok((host, port)),
        Err(_) if port.is_empty() => Ok((host, 0)),
        Err(_) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(format!("address {port}: invalid port"))
        }
        Err(_) => Err(format!("lookup tcp/{port}: unknown port")),
    }
}

/// Parses an IP address; the port of the result is 0. An IPv6 address can have a zone: the name or the index of an
/// interface. As in Go, an unknown interface leaves the address without a zone.
pub fn parse_ip(host: &str) -> Option<SocketAddr> {
    let Some((address, zone)) = host.split_once('%') else {
        return Some(SocketAddr::new(host.parse().ok()?, 0));
    };
    let address: Ipv6Addr = address.parse().ok()?;
    let index = interface_index(zone).or_else(|| zone.parse().ok());
    Some(SocketAddrV6::new(address, 0, 0, index.unwrap_or(0)).into())
}

/// Unescapes the IPv6 zone in a URL's authority for dialling: URLs write its `%` as `%25` (RFC 6874).
pub fn unescape_zone(authority: &str) -> Cow<'_, str> {
    match authority.starts_with('[') && authority.contains("%25") {
        true => authority.replacen("%25", "%", 1).into(),
        false => authority.into(),
    }
}

/// Strips the IPv6 zone for a `Host` header. A zone has a meaning only on this machine (RFC 6874, section 4).
pub fn without_zone(authority: &str) -> Cow<'_, str> {
    let parts =
        authority.split_once('%').and_then(|(address, rest)| Some((address, rest.split_once(']')?.1)));
    parts.map_or(authority.into(), |(address, port)| format!("{address}]{port}").into())
}

/// A dual-stack socket reports an IPv4 address as `::ffff:a.b.c.d`. Logs and comparisons need the IPv4 form.
pub(super) fn to_canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}
