//! The key that a log entry will probably look up, found without decoding the entry.
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The numbers of the fields from an `InternalRaftRequest` to the key of a put, and to that of a transaction's first
/// comparison.
const WAYS: [&[u32]; 2] = [&[4, 1], &[6, 1, 3]];

/// `request` may be any bytes. The result is only a hint.
pub fn likely_key(request: &[u8]) -> Option<&[u8]> {
    WAYS.iter().find_map(|way| way.iter().try_fold(request, |message, number| field(message, *number)))
}

/// The content of a field with a length. Encoders write fields in the order of their numbers.
fn field(mut message: &[u8], number: u32) -> Option<&[u8]> {
    while !message.is_empty() {
        let (found, wire) = decode_key(&mut message).ok().filter(|(found, _)| *found <= number)?;
        if (found, wire) == (number, WireType::LengthDelimited) {
            let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            return message.get(..len);
        }
        skip_field(wire, found, &mut message, DecodeContext::default()).ok()?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::{
        Message as _,
        etcdserverpb::{Compare, InternalRaftRequest, PutRequest, RequestHeader, TxnRequest},
    };

    #[test]
    fn the_keys_of_puts_and_comparisons_are_found_and_cut_requests_have_none() {
        let header = Some(RequestHeader { id: 7, ..Default::default() });
        let empty = InternalRaftRequest { id: 1, header, ..Default::default() };
        assert_eq!(likely_key(&empty.encode_to_vec()), None);
        let put = Some(PutRequest { key: "key".into(), value: "value".into(), ..Default::default() });
        let compare = [Compare { result: 1, target: 2, key: "key".into(), ..Default::default() }].into();
        let txn = Some(TxnRequest { compare, ..Default::default() });
        for request in [InternalRaftRequest { put, ..empty.clone() }, InternalRaftRequest { txn, ..empty }] {
            let data = request.encode_to_vec();
            assert_eq!(likely_key(&data), Some(&b"key"[..]));
            assert!((0..10).all(|len| likely_key(&data[..len]).is_none()));
        }
    }
}
