//! Decodes text in UTF-8 and UTF-16, with or without a byte-order mark, and in old code pages.

/// The text of a file, without its byte-order mark. Lines end with a line feed, also where the file has carriage
/// returns only.
///
/// ```
/// use detcd_jepsen_like::formats::decode;
///
/// assert_eq!(decode(b"\xef\xbb\xbf{:f :read}".to_vec()), "{:f :read}");
/// assert_eq!(decode(b"\xff\xfe{\0}\0".to_vec()), "{}");
/// ```
pub fn decode(bytes: Vec<u8>) -> String {
    let text = match Unit::of(&bytes) {
        Some(unit) => unit.decode(&bytes),
        // The BOM declares UTF-8, so a stray byte must not change how the other characters are decoded.
        None if bytes.starts_with(super::UTF8_MARK) => bytes
            .utf8_chunks()
            .flat_map(|chunk| chunk.valid().chars().chain(chunk.invalid().iter().copied().map(char::from)))
            .collect(),
        // In an unknown code page, one character per byte keeps different values different.
        None => String::from_utf8(bytes)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect()),
    };
    let text = text.strip_prefix(MARK).map(str::to_owned).unwrap_or(text);
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

pub(super) const MARK: char = '\u{feff}';

/// The width of a code unit, where it is more than a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Two { is_big_endian: bool },
    Four { is_big_endian: bool },
}

impl Unit {
    /// Detected by the byte-order mark, else by the zeros around the first character, which is ASCII in every history.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        Some(match bytes {
            [0xff, 0xfe, 0, 0, ..] | [1..=255, 0, 0, 0, ..] => Self::Four { is_big_endian: false },
            [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=255, ..] => Self::Four { is_big_endian: true },
            [0xff, 0xfe, ..] | [1..=255, 0, ..] => Self::Two { is_big_endian: false },
            [0xfe, 0xff, ..] | [0, 1..=255, ..] => Self::Two { is_big_endian: true },
            _ => return None,
        })
    }

    fn decode(self, bytes: &[u8]) -> String {
        match self {
            Self::Two { is_big_endian } => {
                let unit = |pair: &[u8; 2]| {
                    if is_big_endian { u16::from_be_bytes(*pair) } else { u16::from_le_bytes(*pair) }
                };
                let units = bytes.as_chunks().0.iter().map(unit);
                char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
            }
            Self::Four { is_big_endian } => {
                let unit = |four: &[u8; 4]| {
                    if is_big_endian { u32::from_be_bytes(*four) } else { u32::from_le_bytes(*four) }
                };
                let units = bytes.as_chunks().0.iter().map(unit);
                units.map(|unit| char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn all_encodings_decode_to_the_same_text() {
        let text = "{:f :read, :value \"ü😀\"}\r\n";
        let two = |to: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to).collect::<Vec<u8>>();
        let four = |to: fn(u32) -> [u8; 4]| text.chars().map(u32::from).flat_map(to).collect::<Vec<u8>>();
        for (mark, bytes) in [
            (&b"\xef\xbb\xbf"[..], text.as_bytes().to_vec()),
            (b"\xff\xfe", two(u16::to_le_bytes)),
            (b"\xfe\xff", two(u16::to_be_bytes)),
            (b"\xff\xfe\0\0", four(u32::to_le_bytes)),
            (b"\0\0\xfe\xff", four(u32::to_be_bytes)),
        ] {
            assert_eq!(decode([mark, &bytes].concat()), text);
            assert_eq!(decode(bytes), text);
        }
    }

    #[test]
    fn different_bytes_of_a_code_page_stay_different() {
        assert_ne!(decode(b"\"\xe9\"".to_vec()), decode(b"\"\xe8\"".to_vec()));
        assert_eq!(decode(Vec::new()), "");
    }

    #[test]
    fn carriage_returns_alone_end_lines() {
        assert_eq!(decode(b"{}\r{}\r".to_vec()), "{}\n{}\n");
        assert_eq!(decode(b"{}\r\n{}\r\n".to_vec()), "{}\r\n{}\r\n");
    }
}
