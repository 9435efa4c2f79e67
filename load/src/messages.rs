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
}

/// Keys in the response to [`Request::Range`].
pub const RANGE_KEYS: u32 = 1_000;

pub const WATCH: &str = "/etcdserverpb.Watch/Watch";

impl Request {
    pub const ALL: [(&str, Request); 5] = [
        ("put", Request::Put),
        ("get", Request::Get),
        ("serializable-get", Request::SerializableGet),
        ("txn", Request::Txn),
        ("range", Request::Range),
    ];

    pub fn path(self) -> &'static str {
        match self {
            Request::Put => "/etcdserverpb.KV/Put",
            Request::Txn => "/etcdserverpb.KV/Txn",
            Request::Get | Request::SerializableGet | Request::Range => "/etcdserverpb.KV/Range",
        }
    }

    /// The minimum size of a successful response, if all values have `value` bytes.
    pub fn response_bytes(self, value: usize) -> usize {
        match self {
            Request::Put | Request::Txn => 1,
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
    while let Some((&[_, a, b, c, d], after)) = rest.split_first_chunk() {
        let Some((body, after)) = after.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize) else {
            break;
        };
        each(read_watched(body).ok_or("a watch response cannot be read")?);
        rest = after;
    }
    let taken = received.len() - rest.len();
    received.drain(..taken);
    Ok(())
}

fn read_watched(mut rest: &[u8]) -> Option<Watched> {
    let mut read = Watched::default();
    while !rest.is_empty() {
        let tag = read_integer(&mut rest)?;
        let value = read_integer(&mut rest)?;
        match tag & 7 {
            0 => {}
            2 => rest = rest.get(usize::try_from(value).ok()?..)?,
            _ => return None,
        }
        match tag >> 3 {
            3 => read.is_created = value != 0,
            4 => read.is_canceled = value != 0,
            11 => read.events += 1,
            _ => {}
        }
    }
    Some(read)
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
    fn keys_are_in_the_order_of_their_numbers() {
        assert_eq!((&key(0), &key(1_234_567)), (b"k0000000", b"k1234567"));
    }
}
