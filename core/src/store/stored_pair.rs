//! Zero-copy decoding of the rows that [`Record::write_backend_value`](super::Record::write_backend_value) writes.
#![deny(clippy::indexing_slicing)]
use detcd_proto::{Message, mvccpb::KeyValue};

/// A `KeyValue` that borrows from a backend row. Absent fields are empty or 0.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredKeyValue<'a> {
    pub key: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: &'a [u8],
    pub lease: i64,
}

impl<'a> StoredKeyValue<'a> {
    /// Accepts only etcd's canonical encoding. Any other encoding would make this member's keyspace hash differ from
    /// its peers'.
    pub fn decode(row: &'a [u8]) -> Result<StoredKeyValue<'a>, &'static str> {
        StoredKeyValue::decode_canonical(row).ok_or_else(|| match KeyValue::decode(row) {
            Ok(_) => "a pair in another encoding than etcd's",
            Err(_) => "a pair that cannot be read",
        })
    }

    fn decode_canonical(row: &'a [u8]) -> Option<StoredKeyValue<'a>> {
        let mut rest = row;
        let key = take_bytes_field(&mut rest, 1)?;
        let create_revision = take_varint_field(&mut rest, 2)?;
        let mod_revision = take_varint_field(&mut rest, 3)?;
        let version = take_varint_field(&mut rest, 4)?;
        let value = take_bytes_field(&mut rest, 5)?;
        let lease = take_varint_field(&mut rest, 6)?;
        rest.is_empty().then_some(StoredKeyValue {
            key,
            create_revision,
            mod_revision,
            version,
            value,
            lease,
        })
    }
}

/// Consumes bytes field `tag`, or returns an empty slice if it is absent. Returns `None` if the field is truncated or
/// explicitly empty, which is not canonical.
fn take_bytes_field<'a>(rest: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let Some(field) = rest.strip_prefix(&[tag << 3 | 2]) else { return Some(&[]) };
    *rest = field;
    // Not simulated: a length beyond `usize`, which is impossible on a 64-bit target.
    let len = usize::try_from(take_canonical_varint(rest)?).ok()?;
    let (bytes, after) = rest.split_at_checked(len)?;
    *rest = after;
    (len > 0).then_some(bytes)
}

fn take_varint_field(rest: &mut &[u8], tag: u8) -> Option<i64> {
    let Some(field) = rest.strip_prefix(&[tag << 3]) else { return Some(0) };
    *rest = field;
    take_canonical_varint(rest).filter(|number| *number != 0).map(|number| number as i64)
}

/// Consumes a varint. Returns `None` unless it is minimally encoded.
fn take_canonical_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, after) = rest.split_first()?;
        *rest = after;
        let bits = u64::from(byte & 0x7f);
        if bits << shift >> shift != bits {
            return None;
        }
        number |= bits << shift;
        if byte & 0x80 == 0 {
            return (bits != 0 || shift == 0).then_some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decode_to_kv(row: &[u8]) -> Option<KeyValue> {
        let pair = StoredKeyValue::decode(row).ok()?;
        Some(KeyValue {
            key: pair.key.to_vec().into(),
            create_revision: pair.create_revision,
            mod_revision: pair.mod_revision,
            version: pair.version,
            value: pair.value.to_vec().into(),
            lease: pair.lease,
        })
    }

    fn numbers() -> impl Strategy<Value = i64> {
        prop_oneof![Just(0), 0..300i64, any::<i64>()]
    }

    proptest! {
        #[test]
        fn only_canonically_encoded_rows_are_accepted(
            (key, value) in (prop::collection::vec(any::<u8>(), 0..4), prop::collection::vec(any::<u8>(), 0..200)),
            numbers in [numbers(), numbers(), numbers(), numbers()],
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let [create_revision, mod_revision, version, lease] = numbers;
            let (key, value) = (key.into(), value.into());
            let pair = KeyValue { key, create_revision, mod_revision, version, value, lease };
            let mut row = pair.encode_to_vec();
            prop_assert_eq!(decode_to_kv(&row), Some(pair));
            if !row.is_empty() {
                let at = at.index(row.len());
                *row.get_mut(at).expect("an index of the row") = byte;
                let expected = KeyValue::decode(&row[..]).ok().filter(|pair| pair.encode_to_vec() == row);
                prop_assert_eq!(decode_to_kv(&row), expected);
            }
        }
    }
}
