//! Key ranges: one key, `[key, end)`, a prefix, or all keys from one on.

use bytes::Bytes;

use crate::cli::Exit;

/// The `range_end` of an open range.
const OPEN: &[u8] = b"\0";

/// A key and its `range_end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySpan {
    pub key: Bytes,
    /// Empty for a single key.
    pub end: Bytes,
}

impl KeySpan {
    /// Combines the arguments with `--prefix` and `--from-key`, of which at most one is set.
    pub fn chosen(key: Bytes, end: Option<Bytes>, prefix: bool, from_key: bool) -> Result<KeySpan, Exit> {
        if end.is_some() && (prefix || from_key) {
            return Err(Exit::bad_args(
                "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
            ));
        }
        Ok(if prefix {
            KeySpan::prefix(key)
        } else if from_key {
            KeySpan::from_key(key)
        } else {
            KeySpan::between(key, end)
        })
    }

    pub fn between(key: Bytes, end: Option<Bytes>) -> KeySpan {
        KeySpan { key, end: end.unwrap_or_default() }
    }

    /// All keys with this prefix; the empty prefix means all keys.
    pub fn prefix(prefix: Bytes) -> KeySpan {
        if prefix.is_empty() {
            return KeySpan::from_key(prefix);
        }
        let end = prefix_end(&prefix);
        KeySpan { key: prefix, end }
    }

    /// All keys greater than or equal to `key`; the empty key means all keys.
    pub fn from_key(key: Bytes) -> KeySpan {
        let key = if key.is_empty() { Bytes::from_static(OPEN) } else { key };
        KeySpan { key, end: Bytes::from_static(OPEN) }
    }
}

/// The smallest key above all keys with this prefix; open if the prefix consists of 0xff bytes.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte != 0xff) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        }
        None => Bytes::from_static(OPEN),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(span: KeySpan, key: &'static [u8], end: &'static [u8]) {
        assert_eq!((&span.key[..], &span.end[..]), (key, end));
    }

    fn bytes(text: &'static [u8]) -> Bytes {
        Bytes::from_static(text)
    }

    #[test]
    fn range_ends() {
        check(KeySpan::between(bytes(b"a"), None), b"a", b"");
        check(KeySpan::between(bytes(b"a"), Some(bytes(b"c"))), b"a", b"c");
        check(KeySpan::prefix(bytes(b"foo")), b"foo", b"fop");
        check(KeySpan::prefix(bytes(b"a\xff\xff")), b"a\xff\xff", b"b");
        check(KeySpan::prefix(bytes(b"\xff\xff")), b"\xff\xff", b"\0");
        check(KeySpan::prefix(bytes(b"")), b"\0", b"\0");
        check(KeySpan::from_key(bytes(b"b")), b"b", b"\0");
        check(KeySpan::from_key(bytes(b"")), b"\0", b"\0");
    }
}
