//! Detects requests from newer etcd versions in the log. Protobuf decoding would silently drop their unknown fields.
use alloc::{format, string::String};
use bytes::Buf;
use prost::encoding::{DecodeContext, decode_key, skip_field};

// Not in `Limits` (3 constants): part of a format, or a unit.
/// The `id` and `header` fields of `InternalRaftRequest` are metadata, and do not select a request type.
const ID_FIELD: u32 = 1;
const HEADER_FIELD: u32 = 100;
/// A no-op field that only etcd's tests write.
const DOWNGRADE_VERSION_TEST_FIELD: u32 = 9900;

#[derive(Debug, PartialEq, Eq)]
pub enum RequestSupport {
    Supported,
    NoOp,
    Unsupported(String),
}

/// Classifies an encoded `InternalRaftRequest` by its first field that is not metadata.
pub fn classify_request(mut request: &[u8]) -> RequestSupport {
    while request.has_remaining() {
        // Not simulated: a malformed key or field; the caller has decoded the whole request.
        let Ok((field, wire_type)) = decode_key(&mut request) else { break };
        match field {
            ID_FIELD | HEADER_FIELD => {}
            2..=11 | 1000 | 1011..=1013 | 1100..=1107 | 1200..=1204 | 1300..=1302 => {
                return RequestSupport::Supported;
            }
            DOWNGRADE_VERSION_TEST_FIELD => return RequestSupport::NoOp,
            _ => {
                return RequestSupport::Unsupported(format!(
                    "it holds request {field}, which this version does not know"
                ));
            }
        }
        if skip_field(wire_type, field, &mut request, DecodeContext::default()).is_err() {
            break;
        }
    }
    RequestSupport::Unsupported("it asks for nothing".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use detcd_proto::{
        Message,
        etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader},
    };

    #[test]
    fn a_request_from_a_newer_etcd_is_detected() {
        let header = Some(RequestHeader { id: 7, ..Default::default() });
        let empty = InternalRaftRequest { id: 1, header, ..Default::default() };
        let put = InternalRaftRequest { put: Some(PutRequest::default()), ..empty.clone() };
        assert_eq!(classify_request(&put.encode_to_vec()), RequestSupport::Supported);
        let classify_with_field = |field: u32| {
            let mut data: Vec<u8> = empty.encode_to_vec();
            prost::encoding::bytes::encode(field, &Vec::new(), &mut data);
            classify_request(&data)
        };
        assert_eq!(
            (classify_with_field(1302), classify_with_field(9900)),
            (RequestSupport::Supported, RequestSupport::NoOp)
        );
        assert!(
            matches!(classify_with_field(1400), RequestSupport::Unsupported(reason) if reason.contains("request 1400"))
        );
        assert!(matches!(classify_request(&empty.encode_to_vec()), RequestSupport::Unsupported(_)));
    }
}
