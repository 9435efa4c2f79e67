//! Parts that several services share: headers, pairs, and intervals of keys.

use bytes::Bytes;
use detcd_proto::{etcdserverpb as pb, mvccpb};

#[derive(Debug, Clone)]
pub struct ResponseHeader(pb::ResponseHeader);

impl ResponseHeader {
    pub(crate) fn new(header: pb::ResponseHeader) -> ResponseHeader {
        ResponseHeader(header)
    }

    pub const fn cluster_id(&self) -> u64 {
        self.0.cluster_id
    }

    pub const fn member_id(&self) -> u64 {
        self.0.member_id
    }

    pub const fn revision(&self) -> i64 {
        self.0.revision
    }

    pub const fn raft_term(&self) -> u64 {
        self.0.raft_term
    }
}

#[derive(Debug, Clone)]
pub struct KeyValue(mvccpb::KeyValue);

impl KeyValue {
    pub(crate) fn new(kv: mvccpb::KeyValue) -> KeyValue {
        KeyValue(kv)
    }

    pub fn key(&self) -> &[u8] {
        &self.0.key
    }

    text_getters!(key => key_str, key_str_unchecked; "key");

    pub fn value(&self) -> &[u8] {
        &self.0.value
    }

    text_getters!(value => value_str, value_str_unchecked; "value");

    pub fn into_key_value(self) -> (Vec<u8>, Vec<u8>) {
        (self.0.key.into(), self.0.value.into())
    }

    pub const fn create_revision(&self) -> i64 {
        self.0.create_revision
    }

    pub const fn mod_revision(&self) -> i64 {
        self.0.mod_revision
    }

    pub const fn version(&self) -> i64 {
        self.0.version
    }

    pub const fn lease(&self) -> i64 {
        self.0.lease
    }
}

pub(crate) fn bytes(of: impl Into<Vec<u8>>) -> Bytes {
    let of: Vec<u8> = of.into();
    of.into()
}

pub(crate) fn pairs(kvs: Vec<mvccpb::KeyValue>) -> Vec<KeyValue> {
    kvs.into_iter().map(KeyValue::new).collect()
}

/// The end of the interval of all keys with a prefix.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|&byte| byte < 0xff) else { return vec![0] };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}

/// A key, and which others belong to the request.
#[derive(Debug, Default, Clone)]
pub(crate) struct KeyRange {
    pub key: Vec<u8>,
    pub extent: Extent,
}

#[derive(Debug, Default, Clone)]
pub(crate) enum Extent {
    #[default]
    Key,
    Until(Vec<u8>),
    FromKey,
    Prefix,
    All,
}

impl KeyRange {
    pub const fn new() -> KeyRange {
        KeyRange { key: Vec::new(), extent: Extent::Key }
    }

    /// `key` and `range_end` of a request.
    pub fn build(self) -> (Bytes, Bytes) {
        let KeyRange { key, extent } = self;
        let first = || vec![0];
        let (key, end) = match extent {
            Extent::Key => (key, Vec::new()),
            Extent::Until(end) => (key, end),
            Extent::All => (first(), vec![0]),
            Extent::FromKey | Extent::Prefix if key.is_empty() => (first(), vec![0]),
            Extent::FromKey => (key, vec![0]),
            Extent::Prefix => {
                let end = prefix_end(&key);
                (key, end)
            }
        };
        (key.into(), end.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_selects_the_keys_that_its_options_name() {
        let built = |key: &str, extent| {
            let (key, end) = KeyRange { key: key.into(), extent }.build();
            (key.to_vec(), end.to_vec())
        };
        let bytes = |key: &[u8], end: &[u8]| (key.to_vec(), end.to_vec());
        assert_eq!(built("a", Extent::Key), bytes(b"a", b""));
        assert_eq!(built("a", Extent::Until(b"c".to_vec())), bytes(b"a", b"c"));
        assert_eq!(built("a", Extent::FromKey), bytes(b"a", b"\0"));
        assert_eq!(built("", Extent::FromKey), bytes(b"\0", b"\0"));
        assert_eq!(built("ab", Extent::Prefix), bytes(b"ab", b"ac"));
        assert_eq!(built("", Extent::Prefix), bytes(b"\0", b"\0"));
        assert_eq!(built("a", Extent::All), bytes(b"\0", b"\0"));
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff\xff"), b"\0");
    }
}
