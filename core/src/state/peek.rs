//! Peeks at log entries without decoding them, to find the key to prefetch or the lease that an entry revokes.
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Protobuf field paths from an `InternalRaftRequest` to the key of a put, and to the key of a transaction's first
/// compare.
const KEY_FIELD_PATHS: [&[u32]; 2] = [&[4, 1], &[6, 1, 3]];

/// The key that applying `request` will probably look up. Only a prefetch hint, so `request` may be malformed.
pub fn key_to_prefetch(request: &[u8]) -> Option<&[u8]> {
    KEY_FIELD_PATHS
        .iter()
        .find_map(|path| path.iter().try_fold(request, |message, number| find_field(message, *number)))
}

// Not in `Limits`: part of a format, or a unit.
/// The field number of `lease_revoke` in `InternalRaftRequest`.
const LEASE_REVOKE_FIELD: u32 = 9;

/// The lease that applying this request can revoke. Unlike [`key_to_prefetch`], this does not rely on field order.
pub fn revoked_lease(request: &[u8]) -> Option<i64> {
    let mut rest = request;
    loop {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        if number == LEASE_REVOKE_FIELD {
            // Not simulated: a request with a malformed field, here or among the skipped fields.
            return Some(InternalRaftRequest::decode(request).ok()?.lease_revoke?.id);
        }
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
    }
}

/// Returns the payload of a length-delimited field. Stops at a higher field number, because encoders write fields in
/// ascending order.
fn find_field(mut message: &[u8], number: u32) -> Option<&[u8]> {
    while !message.is_empty() {
        let (found, wire_type) = decode_key(&mut message).ok().filter(|(found, _)| *found <= number)?;
        if (found, wire_type) == (number, WireType::LengthDelimited) {
            // Not simulated: a malformed length here, or a malformed field among the skipped fields.
            let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            return message.get(..len);
        }
        skip_field(wire_type, found, &mut message, DecodeContext::default()).ok()?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::etcdserverpb::{Compare, InternalRaftRequest, PutRequest, RequestHeader, TxnRequest};

    #[test]
    fn put_and_compare_keys_are_found_unless_the_request_is_truncated() {
        let header = Some(RequestHeader { id: 7, ..Default::default() });
        let empty = InternalRaftRequest { id: 1, header, ..Default::default() };
        assert_eq!(key_to_prefetch(&empty.encode_to_vec()), None);
        let put = Some(PutRequest { key: "key".into(), value: "value".into(), ..Default::default() });
        let compare = [Compare { result: 1, target: 2, key: "key".into(), ..Default::default() }].into();
        let txn = Some(TxnRequest { compare, ..Default::default() });
        for request in [InternalRaftRequest { put, ..empty.clone() }, InternalRaftRequest { txn, ..empty }] {
            let data = request.encode_to_vec();
            assert_eq!(key_to_prefetch(&data), Some(&b"key"[..]));
            assert!((0..10).all(|len| key_to_prefetch(&data[..len]).is_none()));
        }
    }

    #[test]
    fn a_revocation_is_found_in_any_order_of_fields() {
        let header = InternalRaftRequest { header: Some(RequestHeader::default()), ..Default::default() };
        let lease_revoke = Some(detcd_proto::etcdserverpb::LeaseRevokeRequest { id: -7 });
        let revoke = InternalRaftRequest { lease_revoke, ..Default::default() };
        let (header, revoke) = (header.encode_to_vec(), revoke.encode_to_vec());
        assert_eq!(revoked_lease(&header), None);
        assert_eq!(revoked_lease(&[&header[..], &revoke].concat()), Some(-7));
        assert_eq!(revoked_lease(&[revoke, header].concat()), Some(-7));
    }
}
