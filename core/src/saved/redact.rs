//! Redacts client values, passwords and tokens, so that a recording can be shared.
//!
//! Redaction preserves length and equality. Equality compares therefore give the same result in a replay; ordering
//! compares and ranges sorted by value may not.
use crate::{Rng, auth::base64, varint};
use alloc::vec::Vec;
use core::fmt;
use sha1::{Digest, Sha1};

/// Redacts values with a keyed hash. Once the random key is discarded, a guessed value cannot be confirmed.
pub struct Redactor {
    key: [u8; 32],
    /// A permutation of all 256 bytes, used to redact one-byte values.
    byte_permutation: Vec<u8>,
}

// Not in `Limits`: part of a format, or a unit.
/// The length of a SHA-1 digest. Values up to this length are permuted, because truncated digests would collide.
const DIGEST_BYTES: usize = 20;
const FEISTEL_ROUNDS: u8 = 4;

impl Redactor {
    pub fn new(key: [u8; 32]) -> Redactor {
        let seed = u64::from_le_bytes(*key.first_chunk().expect("the key is longer"));
        let (mut rng, mut byte_permutation) = (Rng::from_seed(seed), (0..=u8::MAX).collect::<Vec<u8>>());
        for upto in (1..byte_permutation.len()).rev() {
            byte_permutation.swap(upto, rng.below(upto as u64 + 1) as usize);
        }
        Redactor { key, byte_permutation }
    }

    fn digest(&self, round: u8, input: &[u8]) -> [u8; DIGEST_BYTES] {
        let mut hasher = Sha1::new();
        hasher.update(self.key);
        hasher.update([round]);
        hasher.update(input);
        let mut digest = [0; DIGEST_BYTES];
        digest.copy_from_slice(&hasher.finalize());
        digest
    }

    pub fn redact_value(&self, value: &mut [u8]) {
        if let [byte] = value {
            *byte = self.byte_permutation[usize::from(*byte)];
        } else if value.len() <= DIGEST_BYTES {
            // A Feistel network: a permutation of all values of this length.
            let (left, right) = value.split_at_mut(value.len() / 2);
            for round in 0..FEISTEL_ROUNDS {
                let (from, into) = if round & 1 == 0 { (&*left, &mut *right) } else { (&*right, &mut *left) };
                let digest = self.digest(round, from);
                into.iter_mut().zip(digest).for_each(|(byte, digest_byte)| *byte ^= digest_byte);
            }
        } else {
            let digest = self.digest(FEISTEL_ROUNDS, value);
            let seed = u64::from_le_bytes(*digest.first_chunk().expect("a digest is longer"));
            let mut rng = Rng::from_seed(seed);
            let (first, rest) = value.split_at_mut(DIGEST_BYTES);
            first.copy_from_slice(&digest);
            for bytes in rest.chunks_mut(8) {
                bytes.copy_from_slice(&rng.u64().to_le_bytes()[..bytes.len()]);
            }
        }
    }

    /// Redacts a string field with lowercase letters, so that it stays valid UTF-8.
    fn redact_string(&self, text: &mut [u8]) {
        let digest = self.digest(FEISTEL_ROUNDS + 1, text);
        for (byte, digest_byte) in text.iter_mut().zip(digest.iter().cycle()) {
            *byte = b'a' + digest_byte % 26;
        }
    }

    /// Redacts a password hash. A request fails if its hash is not base64, so the result is base64 only if `hash` was.
    fn redact_password_hash(&self, hash: &mut [u8]) {
        let is_base64 = core::str::from_utf8(hash).ok().and_then(base64::decode).is_some();
        self.redact_string(hash);
        if is_base64 {
            // The decoder skips line breaks, and needs groups of four symbols.
            hash.chunks_exact_mut(4).into_remainder().fill(b'\n');
        } else {
            hash.fill(b'!');
        }
    }

    /// Redacts in place the fields that `schema` lists in an encoded protobuf message. Malformed bytes stay unchanged.
    pub(super) fn redact_message(&self, mut message: &mut [u8], schema: &'static RedactionSchema) {
        let mut has_requests = true;
        while !message.is_empty() {
            let Some((field, payload_start, end)) = next_field(message) else { return };
            let (encoded_field, rest) = core::mem::take(&mut message).split_at_mut(end);
            let bytes = &mut encoded_field[payload_start..];
            match schema.0.iter().find(|(number, _)| *number == field) {
                Some((_, FieldRule::Value)) => self.redact_value(bytes),
                Some((_, FieldRule::Text)) => self.redact_string(bytes),
                Some((_, FieldRule::PasswordHash)) => self.redact_password_hash(bytes),
                Some((_, FieldRule::Nested(schema))) => self.redact_message(bytes, schema),
                Some((_, FieldRule::TypesWithoutRequests(types))) => {
                    has_requests = encoded_field.last().is_none_or(|number| !types.contains(number));
                }
                Some((_, FieldRule::Requests(schema))) if has_requests => self.redact_message(bytes, schema),
                Some((_, FieldRule::Requests(_))) | None => {}
            }
            message = rest;
        }
    }
}

impl fmt::Debug for Redactor {
    /// Omits the secret key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redactor")
    }
}

/// Returns the first protobuf field's number and the start and end offsets of its payload. The payload is empty unless
/// the field is length-delimited.
fn next_field(message: &[u8]) -> Option<(u32, usize, usize)> {
    let mut rest = message;
    let tag = varint::take(&mut rest)?;
    let field = u32::try_from(tag >> 3).ok().filter(|field| *field > 0)?;
    let (fixed_len, len) = match tag & 7 {
        0 => varint::take(&mut rest).map(|_| (0, 0))?,
        1 => (8, 0),
        // Not simulated: a length that overflows `usize`; impossible on a 64-bit target.
        2 => (0, usize::try_from(varint::take(&mut rest)?).ok()?),
        5 => (4, 0),
        _ => return None,
    };
    let payload_start = message.len() - rest.len() + fixed_len;
    let end = payload_start.checked_add(len).filter(|end| *end <= message.len())?;
    Some((field, payload_start, end))
}

/// The fields of a protobuf message that need redaction, directly or in a nested message, by field number.
pub(super) struct RedactionSchema(&'static [(u32, FieldRule)]);

enum FieldRule {
    Value,
    Text,
    PasswordHash,
    Nested(&'static RedactionSchema),
    /// A type field that precedes the payload. If it has one of these values, the payload holds no requests.
    TypesWithoutRequests(&'static [u8]),
    Requests(&'static RedactionSchema),
}

pub(super) static NO_REDACTION: RedactionSchema = RedactionSchema(&[]);

pub(super) static REQUEST: RedactionSchema = RedactionSchema(&[
    (4, FieldRule::Nested(&PUT)),
    (6, FieldRule::Nested(&TXN)),
    (1012, FieldRule::Nested(&AUTHENTICATE)),
    (1100, FieldRule::Nested(&USER_ADD)),
    (1103, FieldRule::Nested(&CHANGE_PASSWORD)),
]);
static PUT: RedactionSchema = RedactionSchema(&[(2, FieldRule::Value)]);
static TXN: RedactionSchema = RedactionSchema(&[
    (1, FieldRule::Nested(&COMPARE)),
    (2, FieldRule::Nested(&REQUEST_OP)),
    (3, FieldRule::Nested(&REQUEST_OP)),
]);
static COMPARE: RedactionSchema = RedactionSchema(&[(7, FieldRule::Value)]);
static REQUEST_OP: RedactionSchema =
    RedactionSchema(&[(2, FieldRule::Nested(&PUT)), (4, FieldRule::Nested(&TXN))]);
static AUTHENTICATE: RedactionSchema = RedactionSchema(&[(2, FieldRule::Text), (3, FieldRule::Text)]);
static USER_ADD: RedactionSchema = RedactionSchema(&[(2, FieldRule::Text), (4, FieldRule::PasswordHash)]);
static CHANGE_PASSWORD: RedactionSchema =
    RedactionSchema(&[(2, FieldRule::Text), (3, FieldRule::PasswordHash)]);

/// Entry types 1 and 2 are membership changes, which hold no client request.
pub(super) static ENTRY: RedactionSchema =
    RedactionSchema(&[(1, FieldRule::TypesWithoutRequests(&[1, 2])), (4, FieldRule::Requests(&REQUEST))]);
/// The entries of `MsgReadIndex` (15) and `MsgReadIndexResp` (16) hold numbers instead of requests.
pub(super) static MESSAGE: RedactionSchema =
    RedactionSchema(&[(1, FieldRule::TypesWithoutRequests(&[15, 16])), (7, FieldRule::Requests(&ENTRY))]);

static KEY_VALUE: RedactionSchema = RedactionSchema(&[(5, FieldRule::Value)]);
static RANGE_RESPONSE: RedactionSchema = RedactionSchema(&[(2, FieldRule::Nested(&KEY_VALUE))]);
pub(super) static PUT_RESPONSE: RedactionSchema = RedactionSchema(&[(2, FieldRule::Nested(&KEY_VALUE))]);
pub(super) static DELETE_RESPONSE: RedactionSchema = RedactionSchema(&[(3, FieldRule::Nested(&KEY_VALUE))]);
pub(super) static TXN_RESPONSE: RedactionSchema = RedactionSchema(&[(3, FieldRule::Nested(&RESPONSE_OP))]);
static RESPONSE_OP: RedactionSchema = RedactionSchema(&[
    (1, FieldRule::Nested(&RANGE_RESPONSE)),
    (2, FieldRule::Nested(&PUT_RESPONSE)),
    (3, FieldRule::Nested(&DELETE_RESPONSE)),
    (4, FieldRule::Nested(&TXN_RESPONSE)),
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

    fn redactor() -> Redactor {
        Redactor::new([7; 32])
    }

    fn redacted(value: &[u8]) -> Vec<u8> {
        let mut value = value.to_vec();
        redactor().redact_value(&mut value);
        value
    }

    #[test]
    fn redaction_preserves_length_and_equality() {
        let bytes: BTreeSet<Vec<u8>> = (0..=u8::MAX).map(|byte| redacted(&[byte])).collect();
        assert_eq!(bytes.len(), 256);
        let pairs: BTreeSet<Vec<u8>> = (0..=u16::MAX).map(|pair| redacted(&pair.to_le_bytes())).collect();
        assert_eq!(pairs.len(), 1 << 16);
        for len in [0, 1, 2, 3, 19, 20, 21, 28, 29, 5000] {
            let value = vec![b'x'; len];
            let redacted_value = redacted(&value);
            assert_eq!(redacted_value.len(), len);
            assert_eq!(redacted_value, redacted(&value));
            assert!(len < 4 || !redacted_value.windows(4).any(|four| four == b"xxxx"), "{len}");
        }
    }

    #[test]
    fn redacting_an_entry_changes_only_its_value() {
        let put = PutRequest { key: "key".into(), value: "a secret".into(), lease: 5, ..Default::default() };
        let request = InternalRaftRequest { id: 9, put: Some(put.clone()), ..Default::default() };
        let data = request.encode_to_vec();
        let mut entry = Entry { index: 3, term: 2, data: Some(data.clone().into()), ..Default::default() };
        let redact = |entry: &Entry| {
            let mut bytes = entry.encode_to_vec();
            redactor().redact_message(&mut bytes, &ENTRY);
            Entry::decode(&bytes[..]).expect("it is still an entry")
        };
        let after = redact(&entry);
        assert_eq!((after.index, after.term), (3, 2));
        let request = InternalRaftRequest::decode(after.data.unwrap_or_default()).expect("and a request");
        let expected = PutRequest { value: redacted(b"a secret").into(), ..put };
        assert_eq!((request.id, request.put), (9, Some(expected)));

        entry.r#type = EntryType::EntryConfChange as i32;
        assert_eq!(redact(&entry).data, Some(data.into()), "this is no request");
    }
}
