//! Keys and values as text for people.
use detcd_runtime_sim::transcript::StableHasher;
use std::fmt;

/// Longer values are shown by their beginning, their size and a checksum, so that two of them can still be told apart.
const BYTES_MAX: usize = 32;

/// Bytes in quotes: text as it is, everything else as `\xNN`. A quote inside is escaped by its number, too, so that the
/// text ends at the next quote.
pub struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Quoted(bytes) = *self;
        let shown = &bytes[..bytes.len().min(BYTES_MAX)];
        f.write_str("\"")?;
        for chunk in shown.utf8_chunks() {
            for c in chunk.valid().chars() {
                match c {
                    '"' | '\\' => write!(f, "\\x{:02x}", u32::from(c))?,
                    c if c.is_control() => write!(f, "{}", c.escape_default())?,
                    c => write!(f, "{c}")?,
                }
            }
            for byte in chunk.invalid() {
                write!(f, "\\x{byte:02x}")?;
            }
        }
        if shown.len() == bytes.len() {
            return f.write_str("\"");
        }
        write!(f, "…\" ({} bytes, sum {:08x})", bytes.len(), StableHasher::of(bytes) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_other_bytes_are_escaped() {
        let shown = |bytes: &[u8]| Quoted(bytes).to_string();
        assert_eq!(shown(b"k3"), "\"k3\"");
        assert_eq!(shown("clé".as_bytes()), "\"clé\"");
        assert_eq!(shown(b"a\0b\xff\n"), "\"a\\u{0}b\\xff\\n\"");
        assert_eq!(shown(b"say \"x\""), "\"say \\x22x\\x22\"");
    }

    #[test]
    fn long_values_that_differ_at_the_end_look_different() {
        let (one, mut other) = (vec![b'a'; 4096], vec![b'a'; 4096]);
        other[4095] = b'b';
        let (one, other) = (Quoted(&one).to_string(), Quoted(&other).to_string());
        assert!(one.starts_with("\"aaaa") && one.contains("…\" (4096 bytes, sum "), "{one}");
        assert_ne!(one, other);
    }
}
