//! Detects requests from newer etcd versions in the log. Protobuf decoding would silently drop their unknown fields.
use alloc::{format, string::String};
use bytes::Buf;
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// The `id` and `header` fields of `InternalRaftRequest` are metadata, and do not select a request type.
const ID: u32 = 1;
const HEADER: u32 = 100;
/// A no-op field that only etcd's tests write.
const DOWNGRADE_VERSION_TEST: u32 = 9900;

#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    Known,
    None,
    Unknown(String),
}

/// Classifies an encoded `InternalRaftRequest` by its first field that is not metadata.
pub fn content(mut request: &[u8]) -> Content {
    while request.has_remaining() {
        let Ok((field, wire)) = decode_key(&mut request) else { break };
        match field {
            ID | HEADER => {}
            2..=11 | 1000 | 1011..=1013 | 1100..=1107 | 1200..=1204 | 1300..=1302 => return Content::Known,
            DOWNGRADE_VERSION_TEST => return Content::None,
            _ => {
                return Content::Unknown(format!(
                    "it holds request {field}, which this version does not know"
                ));
            }
        }
        if skip_field(wire, field, &mut request, DecodeContext::default()).is_err() {
            break;
        }
    }
    Content::Unknown("it asks for nothing".into())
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
    fn a_request_of_a_later_version_is_noticed() {
        let header = Some(RequestHeader { id: 7, ..Default::default() });
        let empty = InternalRaftRequest { id: 1, header, ..Default::default() };
        let put = InternalRaftRequest { put: Some(PutRequest::default()), ..empty.clone() };
        assert_eq!(content(&put.encode_to_vec()), Content::Known);
        let with = |field: u32| {
            let mut data: Vec<u8> = empty.encode_to_vec();
            prost::encoding::bytes::encode(field, &Vec::new(), &mut data);
            content(&data)
        };
        assert_eq!((with(1302), with(9900)), (Content::Known, Content::None));
        assert!(matches!(with(1400), Content::Unknown(why) if why.contains("request 1400")));
        assert!(matches!(content(&empty.encode_to_vec()), Content::Unknown(_)));
    }
}
