//! Redacts client values, passwords and tokens, so that a recording can be shared.
//!
//! Redaction preserves length and equality. Equality compares therefore give the same result in a replay; ordering
//! compares and ranges sorted by value may not.
use crate::{Rng, varint};
use alloc::vec::Vec;
use core::fmt;
use sha1::{Digest, Sha1};

/// Redacts values with a keyed hash. Once the random key is discarded, a guessed value cannot be confirmed.
pub struct Hider {
    key: [u8; 32],
    /// A permutation of all 256 bytes, used to redact one-byte values.
    bytes: Vec<u8>,
}

/// The length of a SHA-1 digest. Values up to this length are permuted, because truncated digests would collide.
const DIGEST: usize = 20;
const ROUNDS: u8 = 4;

impl Hider {
    pub fn new(key: [u8; 32]) -> Hider {
        let seed = u64::from_le_bytes(*key.first_chunk().expect("the key is longer"));
        let (mut rng, mut bytes) = (Rng::from_seed(seed), (0..=u8::MAX).collect::<Vec<u8>>());
        for upto in (1..bytes.len()).rev() {
            bytes.swap(upto, rng.below(upto as u64 + 1) as usize);
        }
        Hider { key, bytes }
    }

    fn digest(&self, round: u8, of: &[u8]) -> [u8; DIGEST] {
        let mut sum = Sha1::new();
        sum.update(self.key);
        sum.update([round]);
        sum.update(of);
        let mut digest = [0; DIGEST];
        digest.copy_from_slice(&sum.finalize());
        digest
    }

    pub fn hide_value(&self, value: &mut [u8]) {
        if let [byte] = value {
            *byte = self.bytes[usize::from(*byte)];
        } else if value.len() <= DIGEST {
            // A Feistel network: a permutation of all values of this length.
            let (left, right) = value.split_at_mut(value.len() / 2);
            for round in 0..ROUNDS {
                let (from, into) = if round & 1 == 0 { (&*left, &mut *right) } else { (&*right, &mut *left) };
                let digest = self.digest(round, from);
                into.iter_mut().zip(digest).for_each(|(byte, with)| *byte ^= with);
            }
        } else {
            let digest = self.digest(ROUNDS, value);
            let seed = u64::from_le_bytes(*digest.first_chunk().expect("a digest is longer"));
            let mut rng = Rng::from_seed(seed);
            let (first, rest) = value.split_at_mut(DIGEST);
            first.copy_from_slice(&digest);
            for bytes in rest.chunks_mut(8) {
                bytes.copy_from_slice(&rng.u64().to_le_bytes()[..bytes.len()]);
            }
        }
    }

    /// Redacts a string field with lowercase letters, so that it stays valid UTF-8.
    fn hide_text(&self, text: &mut [u8]) {
        let digest = self.digest(ROUNDS + 1, text);
        for (byte, with) in text.iter_mut().zip(digest.iter().cycle()) {
            *byte = b'a' + with % 26;
        }
    }

    /// Redacts in place the fields that `schema` lists in an encoded protobuf message. Malformed bytes stay unchanged.
    pub(super) fn hide_in(&self, mut message: &mut [u8], schema: &'static Schema) {
        let mut has_requests = true;
        while !message.is_empty() {
            let Some((field, content, end)) = next_field(message) else { return };
            let (this, rest) = core::mem::take(&mut message).split_at_mut(end);
            let bytes = &mut this[content..];
            match schema.0.iter().find(|(number, _)| *number == field) {
                Some((_, Field::Value)) => self.hide_value(bytes),
                Some((_, Field::Text)) => self.hide_text(bytes),
                Some((_, Field::Within(schema))) => self.hide_in(bytes, schema),
                Some((_, Field::Unless(types))) => {
                    has_requests = this.last().is_none_or(|number| !types.contains(number));
                }
                Some((_, Field::Requests(schema))) if has_requests => self.hide_in(bytes, schema),
                Some((_, Field::Requests(_))) | None => {}
            }
            message = rest;
        }
    }
}

impl fmt::Debug for Hider {
    /// Omits the secret key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hider")
    }
}

/// Returns the first protobuf field's number and the start and end offsets of its payload. The payload is empty unless
/// the field is length-delimited.
fn next_field(message: &[u8]) -> Option<(u32, usize, usize)> {
    let mut rest = message;
    let tag = varint::take(&mut rest)?;
    let field = u32::try_from(tag >> 3).ok().filter(|field| *field > 0)?;
    let (skipped, len) = match tag & 7 {
        0 => varint::take(&mut rest).map(|_| (0, 0))?,
        1 => (8, 0),
        2 => (0, usize::try_from(varint::take(&mut rest)?).ok()?),
        5 => (4, 0),
        _ => return None,
    };
    let content = message.len() - rest.len() + skipped;
    let end = content.checked_add(len).filter(|end| *end <= message.len())?;
    Some((field, content, end))
}

/// The fields of a protobuf message that need redaction, directly or in a nested message, by field number.
pub(super) struct Schema(&'static [(u32, Field)]);

enum Field {
    Value,
    Text,
    Within(&'static Schema),
    /// A type field that precedes the payload. If it has one of these values, the payload holds no requests.
    Unless(&'static [u8]),
    Requests(&'static Schema),
}

pub(super) static NOTHING: Schema = Schema(&[]);

pub(super) static REQUEST: Schema = Schema(&[
    (4, Field::Within(&PUT)),
    (6, Field::Within(&TXN)),
    (1012, Field::Within(&AUTHENTICATE)),
    (1100, Field::Within(&USER_ADD)),
    (1103, Field::Within(&CHANGE_PASSWORD)),
]);
static PUT: Schema = Schema(&[(2, Field::Value)]);
static TXN: Schema =
    Schema(&[(1, Field::Within(&COMPARE)), (2, Field::Within(&REQUEST_OP)), (3, Field::Within(&REQUEST_OP))]);
static COMPARE: Schema = Schema(&[(7, Field::Value)]);
static REQUEST_OP: Schema = Schema(&[(2, Field::Within(&PUT)), (4, Field::Within(&TXN))]);
static AUTHENTICATE: Schema = Schema(&[(2, Field::Text), (3, Field::Text)]);
static USER_ADD: Schema = Schema(&[(2, Field::Text), (4, Field::Text)]);
static CHANGE_PASSWORD: Schema = Schema(&[(2, Field::Text), (3, Field::Text)]);

/// Entry types 1 and 2 are membership changes, which hold no client request.
pub(super) static ENTRY: Schema = Schema(&[(1, Field::Unless(&[1, 2])), (4, Field::Requests(&REQUEST))]);
/// The entries of `MsgReadIndex` (15) and `MsgReadIndexResp` (16) hold numbers instead of requests.
pub(super) static MESSAGE: Schema = Schema(&[(1, Field::Unless(&[15, 16])), (7, Field::Requests(&ENTRY))]);

static PAIR: Schema = Schema(&[(5, Field::Value)]);
static RANGE_RESPONSE: Schema = Schema(&[(2, Field::Within(&PAIR))]);
pub(super) static PUT_RESPONSE: Schema = Schema(&[(2, Field::Within(&PAIR))]);
pub(super) static DELETE_RESPONSE: Schema = Schema(&[(3, Field::Within(&PAIR))]);
pub(super) static TXN_RESPONSE: Schema = Schema(&[(3, Field::Within(&RESPONSE_OP))]);
static RESPONSE_OP: Schema = Schema(&[
    (1, Field::Within(&RANGE_RESPONSE)),
    (2, Field::Within(&PUT_RESPONSE)),
    (3, Field::Within(&DELETE_RESPONSE)),
    (4, Field::Within(&TXN_RESPONSE)),
]);

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{collections::BTreeSet, vec};
    use detcd_proto::{
        Message as _,
        etcdserverpb::{InternalRaftRequest, PutRequest},
        raftpb::{Entry, EntryType},
    };

    fn hider() -> Hider {
        Hider::new([7; 32])
    }

    fn hidden(value: &[u8]) -> Vec<u8> {
        let mut value = value.to_vec();
        hider().hide_value(&mut value);
        value
    }

    #[test]
    fn equal_values_have_equal_stand_ins_and_different_ones_do_not() {
        let bytes: BTreeSet<Vec<u8>> = (0..=u8::MAX).map(|byte| hidden(&[byte])).collect();
        assert_eq!(bytes.len(), 256);
        let pairs: BTreeSet<Vec<u8>> = (0..=u16::MAX).map(|pair| hidden(&pair.to_le_bytes())).collect();
        assert_eq!(pairs.len(), 1 << 16);
        for len in [0, 1, 2, 3, 19, 20, 21, 28, 29, 5000] {
            let value = vec![b'x'; len];
            let stand_in = hidden(&value);
            assert_eq!(stand_in.len(), len);
            assert_eq!(stand_in, hidden(&value));
            assert!(len < 4 || !stand_in.windows(4).any(|four| four == b"xxxx"), "{len}");
        }
    }

    #[test]
    fn an_entry_keeps_everything_but_its_value() {
        let put = PutRequest { key: "key".into(), value: "a secret".into(), lease: 5, ..Default::default() };
        let request = InternalRaftRequest { id: 9, put: Some(put.clone()), ..Default::default() };
        let data = request.encode_to_vec();
        let mut entry = Entry { index: 3, term: 2, data: Some(data.clone().into()), ..Default::default() };
        let hide = |entry: &Entry| {
            let mut bytes = entry.encode_to_vec();
            hider().hide_in(&mut bytes, &ENTRY);
            Entry::decode(&bytes[..]).expect("it is still an entry")
        };
        let after = hide(&entry);
        assert_eq!((after.index, after.term), (3, 2));
        let request = InternalRaftRequest::decode(after.data.unwrap_or_default()).expect("and a request");
        let expected = PutRequest { value: hidden(b"a secret").into(), ..put };
        assert_eq!((request.id, request.put), (9, Some(expected)));

        entry.r#type = EntryType::EntryConfChange as i32;
        assert_eq!(hide(&entry).data, Some(data.into()), "this is no request");
    }
}
