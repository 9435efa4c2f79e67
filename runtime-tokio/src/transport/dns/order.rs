//! The order in which to try the results of a lookup.
use std::{
    cmp::Reverse,
    hash::{BuildHasher as _, RandomState},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

/// An SRV record: a host that offers a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    pub priority: u16,
    pub weight: u16,
    /// The target's host name, without the final dot.
    pub host: String,
    pub port: u16,
}

/// Sorts SRV records by priority. Records of equal priority are shuffled by weight (RFC 2782).
pub fn sort_srv_records(records: Vec<SrvRecord>) -> Vec<SrvRecord> {
    let random = RandomState::new();
    let rank = |at: usize, record: &SrvRecord| {
        let chance = (random.hash_one(at) as f64 + 1.0) / (u64::MAX as f64 + 2.0);
        -chance.ln() / (f64::from(record.weight) + 0.01)
    };
    let mut ranked: Vec<(f64, SrvRecord)> =
        records.into_iter().enumerate().map(|(at, record)| (rank(at, &record), record)).collect();
    ranked.sort_by(|(one, first), (other, second)| {
        first.priority.cmp(&second.priority).then(one.total_cmp(other))
    });
    ranked.into_iter().map(|(_, record)| record).collect()
}

/// Sorts destinations by rules 1, 2, 5, 6 and 8 of RFC 6724, section 6. `source_for` returns the source address for a
/// destination, or `None` without a route.
pub fn sort(addresses: &mut [SocketAddr], source_for: impl Fn(SocketAddr) -> Option<IpAddr>) {
    addresses.sort_by_cached_key(|to| {
        let Some(from) = source_for(*to) else { return (true, false, false, Reverse(0), 0) };
        let ((precedence, label), to) = (precedence_and_label(to.ip()), to.ip());
        (
            false,
            scope(from) != scope(to),
            precedence_and_label(from).1 != label,
            Reverse(precedence),
            scope(to),
        )
    });
}

/// The source address that the kernel would use; `None` without a route. Sends no packet.
pub fn source_for(mut to: SocketAddr) -> Option<IpAddr> {
    // Use the discard port, because a socket cannot connect to port 0.
    to.set_port(9);
    let socket = UdpSocket::bind(wildcard_address_for(to)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

pub fn wildcard_address_for(to: SocketAddr) -> SocketAddr {
    if to.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() }
}

/// The address's precedence and label in the default policy table (RFC 6724, section 2.1), without the deprecated
/// prefixes.
fn precedence_and_label(address: IpAddr) -> (u8, u8) {
    let IpAddr::V6(address) = address else { return (35, 4) };
    match address.segments() {
        _ if address.is_loopback() => (50, 0),
        _ if address.is_unique_local() => (3, 13),
        [0x2002, ..] => (30, 2),
        [0x2001, 0, ..] => (5, 5),
        _ => (40, 1),
    }
}

/// The address's scope: 2 for link-local, 14 for global (RFC 6724, section 3.1).
fn scope(address: IpAddr) -> u8 {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if is_link_local || address.is_loopback() { 2 } else { 14 }
}
