//! The key prefix under which a request is counted.

// Not in `Limits`: a scenario exceeds the real value.
const PREFIX_BYTES_MAX: usize = 63;

/// Stored inline, so that counting a request allocates nothing and retains no request buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    /// Zero beyond `len`.
    bytes: [u8; PREFIX_BYTES_MAX],
    len: u8,
}

impl Prefix {
    pub const EMPTY: Prefix = Prefix { bytes: [0; PREFIX_BYTES_MAX], len: 0 };

    /// The first two directories of a key, or three if the second has a dot, as Kubernetes' API groups do. Of a key
    /// without a directory, the first word.
    pub fn of_key(key: &[u8]) -> Prefix {
        let key = key.get(..PREFIX_BYTES_MAX).unwrap_or(key);
        let (mut len, mut depth, mut depth_max) = (0, 0, 2);
        for (at, byte) in key.iter().enumerate().skip(1) {
            match byte {
                // Not simulated: a key with a dot in its first two directories.
                b'.' if depth == 1 => depth_max = 3,
                b'/' => (len, depth) = (at + 1, depth + 1),
                _ => {}
            }
            if depth == depth_max {
                break;
            }
        }
        if len == 0 {
            let is_word = |byte: &&u8| byte.is_ascii_alphabetic() || matches!(byte, b'/' | b'_');
            len = key.iter().take_while(is_word).count();
        }
        Prefix::from_start(key, len)
    }

    fn from_start(key: &[u8], len: usize) -> Prefix {
        let mut prefix = Prefix::EMPTY;
        // Not simulated: a `len` beyond the key or the buffer; callers stay within both.
        if let (Some(to), Some(from)) = (prefix.bytes.get_mut(..len), key.get(..len)) {
            to.copy_from_slice(from);
            prefix.len = len as u8;
        }
        prefix
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..usize::from(self.len)).unwrap_or_default()
    }

    pub fn truncated(&self, len: usize) -> Prefix {
        if len < usize::from(self.len) { Prefix::from_start(&self.bytes, len) } else { *self }
    }

    /// The enclosing directory. The chain of parents ends with the empty prefix.
    pub fn parent(&self) -> Prefix {
        let name = self.as_bytes().split_last().map_or(&[][..], |(_, name)| name);
        self.truncated(name.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1))
    }

    /// The nearest of this prefix and its parents that passes the test, else the empty prefix.
    pub fn widened_until(mut self, mut is_wide_enough: impl FnMut(&Prefix) -> bool) -> Prefix {
        while self.len > 0 && !is_wide_enough(&self) {
            self = self.parent();
        }
        self
    }
}
