//! The bodies of `POST /leases/batch`: big-endian 64-bit integers. The request has lease IDs. The response has one TTL
//! for each, in the same order: 0 for an unknown lease, and -1 if the leader has no result yet.

pub const PATH: &str = "/leases/batch";
/// Maximum size of a request: 131,072 leases.
pub const BYTES_MAX: usize = 1 << 20;

pub fn write_leases(leases: &[i64]) -> Vec<u8> {
    leases.iter().flat_map(|lease| lease.to_be_bytes()).collect()
}

pub fn read_leases(body: &[u8]) -> Option<Vec<i64>> {
    let (numbers, rest) = body.as_chunks();
    rest.is_empty().then(|| numbers.iter().copied().map(i64::from_be_bytes).collect())
}

pub fn write_ttls(ttls: &[Option<i64>]) -> Vec<u8> {
    ttls.iter().flat_map(|ttl| ttl.unwrap_or(-1).to_be_bytes()).collect()
}

pub fn read_ttls(body: &[u8]) -> Option<Vec<Option<i64>>> {
    Some(read_leases(body)?.into_iter().map(|ttl| (ttl >= 0).then_some(ttl)).collect())
}
