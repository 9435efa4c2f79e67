//! The requests in protobuf, with gRPC's five bytes before each.

/// The kind of request that a load consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Put,
    Get,
    /// A read that the member answers from its own state.
    SerializableGet,
    /// Puts a key if it exists.
    Txn,
    /// Reads [`RANGE_KEYS`] keys in a row.
    Range,
    /// Puts [`BATCH_KEYS`] keys in one transaction: those from that multiple of the request's number on.
    Batch,
}

/// Keys in the response to [`Request::Range`].
pub const RANGE_KEYS: u32 = 1_000;

/// Keys that [`Request::Batch`] puts.
pub const BATCH_KEYS: u32 = 100;

pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const RENEW: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";

impl Request {
    pub const ALL: [(&str, Request); 6] = [
        ("put", Request::Put),
        ("get", Request::Get),
        ("serializable-get", Request::SerializableGet),
        ("txn", Request::Txn),
        ("range", Request::Range),
        ("batch", Request::Batch),
    ];

    pub fn path(self) -> &'static str {
        match self {
            Request::Put => "/etcdserverpb.KV/Put",
            Request::Txn | Request::Batch => "/etcdserverpb.KV/Txn",
            Request::Get | Request::SerializableGet | Request::Range => "/etcdserverpb.KV/Range",
        }
    }

    /// The minimum size of a successful response, if all values have `value` bytes.
    pub fn response_bytes(self, value: usize) -> usize {
        match self {
            Request::Put | Request::Txn | Request::Batch => 1,
            Request::Get | Request::SerializableGet => value,
            Request::Range => value * RANGE_KEYS as usize,
        }
    }

    /// Writes the request for a key into `out`.
    pub fn write(self, out: &mut Vec<u8>, number: u32, value: &[u8]) {
        let key = key(number);
        message(out, |out| match self {
            Request::Put => put(out, &key, value),
            Request::Get => bytes(out, 1, &key),
            Request::SerializableGet => {
                bytes(out, 1, &key);
                integer(out, 7, 1);
            }
            Request::Range => {
                bytes(out, 1, &key);
                bytes(out, 2, &self::key(number + RANGE_KEYS));
            }
            Request::Batch => puts(out, number, 0, || value),
            Request::Txn => {
                nested(out, 1, |compare| {
                    // The comparison: the key's version is greater than 0.
                    integer(compare, 1, 1);
                    bytes(compare, 3, &key);
                    integer(compare, 4, 0);
                });
                nested(out, 2, |operation| nested(operation, 2, |request| put(request, &key, value)));
            }
        });
    }
}

/// The key with this number. Keys have eight bytes and sort like their numbers.
pub fn key(mut number: u32) -> [u8; 8] {
    let mut key = *b"k0000000";
    for digit in key[1..].iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
    key
}

fn put(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    bytes(out, 1, key);
    bytes(out, 2, value);
}

fn puts<V: AsRef<[u8]>>(out: &mut Vec<u8>, batch: u32, lease: u64, mut value: impl FnMut() -> V) {
    for number in batch * BATCH_KEYS..(batch + 1) * BATCH_KEYS {
        nested(out, 2, |operation| {
            nested(operation, 2, |request| {
                put(request, &key(number), value().as_ref());
                integer(request, 3, lease);
            });
        });
    }
}

pub fn framed(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    message(&mut out, write);
    out
}

/// [`Request::Batch`] with a value for each key, and a lease unless that is 0.
pub fn batch(number: u32, lease: u64, value: impl FnMut() -> Vec<u8>) -> Vec<u8> {
    framed(|out| puts(out, number, lease, value))
}

/// A put and a get of a key outside the numbered keys.
pub fn probe() -> [Vec<u8>; 2] {
    [framed(|out| put(out, b"probe", b"value")), framed(|out| bytes(out, 1, b"probe"))]
}

/// The fields `key` and `range_end` for all numbered keys.
fn all_keys(out: &mut Vec<u8>) {
    bytes(out, 1, b"k");
    bytes(out, 2, b"l");
}

fn top_ten(out: &mut Vec<u8>) {
    const DESCEND: u64 = 2;
    const VALUE: u64 = 4;
    all_keys(out);
    integer(out, 3, 10);
    integer(out, 5, DESCEND);
    integer(out, 6, VALUE);
}

/// A range request for all numbered keys.
pub fn list() -> Vec<u8> {
    framed(all_keys)
}

/// A range request for the ten highest values.
pub fn sorted() -> Vec<u8> {
    framed(top_ten)
}

/// A transaction of such ranges.
pub fn sorted_txn(ranges: usize) -> Vec<u8> {
    framed(|out| (0..ranges).for_each(|_| nested(out, 2, |operation| nested(operation, 1, top_ten))))
}

/// Deletes all numbered keys, with `prev_kv`.
pub fn delete_all() -> Vec<u8> {
    framed(|out| {
        all_keys(out);
        integer(out, 3, 1);
    })
}

pub fn grant(id: u64, seconds: u64) -> Vec<u8> {
    framed(|out| {
        integer(out, 1, seconds);
        integer(out, 2, id);
    })
}

/// Renews or revokes a lease: both requests have only its id.
pub fn lease(id: u64) -> Vec<u8> {
    framed(|out| integer(out, 1, id))
}

/// The number of keep-alive responses whose lease exists.
pub fn renewed(mut responses: &[u8]) -> Result<u32, String> {
    const TTL: u64 = 3;
    let mut renewed = 0;
    while let Some(response) = take_message(&mut responses) {
        read_fields(response, |field, value| renewed += u32::from(field == TTL && value.cast_signed() > 0))
            .ok_or("a keep-alive response cannot be read")?;
    }
    Ok(renewed)
}

/// Watches one key from revision 1.
pub fn watch_history(number: u32) -> Vec<u8> {
    framed(|out| {
        nested(out, 1, |create| {
            bytes(create, 1, &key(number));
            integer(create, 3, 1);
        });
    })
}

/// Watches all numbered keys.
pub fn watch_all(start_revision: u64, prev_kv: bool) -> Vec<u8> {
    framed(|out| {
        nested(out, 1, |create| {
            all_keys(create);
            integer(create, 3, start_revision);
            integer(create, 6, prev_kv.into());
        });
    })
}

/// Writes the request for a watcher of one key.
pub fn watch(out: &mut Vec<u8>, number: u32) {
    message(out, |out| nested(out, 1, |create| bytes(create, 1, &key(number))));
}

/// The content of a watch response.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Watched {
    pub is_created: bool,
    pub is_canceled: bool,
    pub events: u64,
}

/// Takes the complete responses out of `received`.
pub fn watched(received: &mut Vec<u8>, mut each: impl FnMut(Watched)) -> Result<(), String> {
    let mut rest = &received[..];
    while let Some(body) = take_message(&mut rest) {
        each(read_watched(body).ok_or("a watch response cannot be read")?);
    }
    let taken = received.len() - rest.len();
    received.drain(..taken);
    Ok(())
}

/// Takes the first message out of `rest`, if it is complete.
pub fn take_message<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&[_, a, b, c, d], after) = rest.split_first_chunk()?;
    let (body, after) = after.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize)?;
    *rest = after;
    Some(body)
}

fn read_watched(body: &[u8]) -> Option<Watched> {
    let mut read = Watched::default();
    read_fields(body, |field, value| match field {
        3 => read.is_created = value != 0,
        4 => read.is_canceled = value != 0,
        11 => read.events += 1,
        _ => {}
    })?;
    Some(read)
}

/// Calls `each` with the number of each field, and its value or length.
fn read_fields(mut rest: &[u8], mut each: impl FnMut(u64, u64)) -> Option<()> {
    while !rest.is_empty() {
        let tag = read_integer(&mut rest)?;
        let value = read_integer(&mut rest)?;
        match tag & 7 {
            0 => {}
            2 => rest = rest.get(usize::try_from(value).ok()?..)?,
            _ => return None,
        }
        each(tag >> 3, value);
    }
    Some(())
}

fn read_integer(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, after) = rest.split_first()?;
        *rest = after;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn message(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 5]);
    write(out);
    let length = u32::try_from(out.len() - start - 5).expect("a request is small");
    out[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
}

fn nested(out: &mut Vec<u8>, field: u64, write: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    write(&mut inner);
    bytes(out, field, &inner);
}

fn bytes(out: &mut Vec<u8>, field: u64, value: &[u8]) {
    varint(out, (field << 3) | 2);
    varint(out, value.len() as u64);
    out.extend_from_slice(value);
}

fn integer(out: &mut Vec<u8>, field: u64, value: u64) {
    varint(out, field << 3);
    varint(out, value);
}

fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_responses_are_counted_across_frames() {
        let mut bytes = Vec::new();
        message(&mut bytes, |out| {
            nested(out, 1, |header| integer(header, 3, 300));
            integer(out, 3, 1);
        });
        message(&mut bytes, |out| {
            super::bytes(out, 11, &[0; 200]);
            super::bytes(out, 11, b"");
        });
        let (mut received, mut read) = (Vec::new(), Vec::new());
        for byte in bytes {
            received.push(byte);
            watched(&mut received, |response| read.push(response)).unwrap();
        }
        let created = Watched { is_created: true, ..Watched::default() };
        assert_eq!(read, [created, Watched { events: 2, ..Watched::default() }]);
        assert!(received.is_empty());
    }

    #[test]
    fn only_renewals_with_a_positive_ttl_count() {
        let response = |ttl: Option<u64>| {
            framed(|out| {
                nested(out, 1, |header| integer(header, 3, 300));
                integer(out, 2, 7);
                ttl.into_iter().for_each(|ttl| integer(out, 3, ttl));
            })
        };
        assert_eq!(renewed(&[Some(5), None, Some(u64::MAX), Some(1)].map(response).concat()), Ok(2));
    }

    #[test]
    fn keys_are_in_the_order_of_their_numbers() {
        assert_eq!((&key(0), &key(1_234_567)), (b"k0000000", b"k1234567"));
    }
}
