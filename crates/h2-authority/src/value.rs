//! Repairs one `:authority` value in a header block.
//!
//! Header fields can enter HPACK's dynamic table (RFC 7541), whose evictions depend on the sizes of its entries. The
//! replacement therefore has as many characters in as many bytes as the original: neither the table nor the frames change.
//! Its text does not matter, since this server does not read the authority of a gRPC call.
use http::uri::Authority;

/// Number of symbols by code length in HPACK's Huffman code. The last symbol is EOS, which must not occur.
const COUNTS: [u16; 31] =
    [0, 0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19, 29, 0, 4];
const END: usize = 256;
/// Symbols in the order of their codes, up to the last one that an authority can contain.
const LETTERS: &[u8] =
    b"012aceiost %-./3456789=A_bdfghlmnpru:BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz&*,;XZ!\"()?'+|#>\0$@[]~";
/// The decoder returns this for every symbol that is not in `LETTERS`.
const OTHER: u8 = b' ';

/// A symbol, its code and the code's length in bits, and a second code. They differ by eight bits, so a mix of the two
/// encodes any number of characters in any number of bytes.
const SHORT: (u8, u32, usize) = (b'a', 0x3, 5);
const LONG: (u32, usize) = (0x1ffd, 13);

/// Replaces a value that the HTTP/2 library would reject. `huffman`: the value is Huffman-coded. An invalid code stays, and
/// is rejected.
pub fn repair(huffman: bool, value: &mut [u8]) {
    if !huffman {
        if Authority::try_from(&*value).is_err() {
            value.fill(SHORT.0);
        }
    } else if let Some(letters) = decode_huffman(value)
        && Authority::try_from(letters.as_slice()).is_err()
    {
        fill_huffman(value, letters.len());
    }
}

/// Decodes a Huffman-coded value. The code is canonical: the counts by length define it.
fn decode_huffman(value: &[u8]) -> Option<Vec<u8>> {
    let mut letters = Vec::new();
    // The current code with its length, and the first code and symbol of that length.
    let (mut code, mut length, mut first, mut letter) = (0, 0, 0, 0);
    for bit in value.iter().flat_map(|byte| (0..8).rev().map(move |place| usize::from(byte >> place & 1))) {
        (code, length, first) = (code << 1 | bit, length + 1, first << 1);
        let count = usize::from(*COUNTS.get(length)?);
        if code - first < count {
            let number = letter + code - first;
            if number == END {
                return None;
            }
            letters.push(LETTERS.get(number).copied().unwrap_or(OTHER));
            (code, length, first, letter) = (0, 0, 0, 0);
        } else {
            (first, letter) = (first + count, letter + count);
        }
    }
    // Padding consists of ones.
    (length < 8 && code + 1 == 1 << length).then_some(letters)
}

/// Fills `value` with the codes of this many characters.
fn fill_huffman(value: &mut [u8], letters: usize) {
    let (_, short, short_bits) = SHORT;
    let (long, long_bits) = LONG;
    let longs = (8 * value.len() - short_bits * letters) / 8;
    if longs > letters {
        // Only characters beyond ASCII need that many bits, and clients do not use the Huffman code when it is longer.
        return;
    }
    let (mut bits, mut count) = (0u32, 0);
    let mut places = value.iter_mut();
    for number in 0..letters {
        let (code, length) = if number < longs { (long, long_bits) } else { (short, short_bits) };
        (bits, count) = (bits << length | code, count + length);
        while count >= 8 {
            count -= 8;
            *places.next().expect("the letters were chosen to fill it") = (bits >> count) as u8;
        }
    }
    if let Some(last) = places.next() {
        *last = (bits << (8 - count) | 0xff >> count) as u8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    #[test]
    fn huffman_codes_are_decoded() {
        for (huffman, letters) in [
            ("ffa35464987451ea0ffd844eae05c0b86e09975fffe7", "#initially=[127.0.0.1:2379]"),
            ("9d29aee30c044eae05c0b86e09975f", "http://127.0.0.1:2379"),
            ("089d5c0b8170dc132ebf", "127.0.0.1:2379"),
            ("fffe3fffeea7fff8ffffbb703f", "  t  :1"),
            ("", ""),
        ] {
            assert_eq!(decode_huffman(&bytes(huffman)), Some(letters.into()), "{letters}");
        }
        // Padded with zeros, with more than a byte, and with EOS inside.
        for broken in ["08", "1fff", "3ffffffff8"] {
            assert_eq!(decode_huffman(&bytes(broken)), None, "{broken}");
        }
    }

    #[test]
    fn valid_values_stay() {
        for letters in ["127.0.0.1:2379", "[::1]:2379", "etcd.example", "localhost", "a@b:1"] {
            let mut value = letters.as_bytes().to_vec();
            repair(false, &mut value);
            assert_eq!(value, letters.as_bytes());
        }
        let mut value = bytes("089d5c0b8170dc132ebf");
        repair(true, &mut value);
        assert_eq!(value, bytes("089d5c0b8170dc132ebf"));
    }

    #[test]
    fn invalid_values_of_real_clients_become_valid() {
        for letters in [
            "#initially=[127.0.0.1:2379;127.0.0.1:22379]",
            "127.0.0.1:1,127.0.0.1:2",
            "run%2Fetcd.sock",
            "http://127.0.0.1:2379",
            "a b",
            "%",
            "\u{e9}",
        ] {
            let mut value = letters.as_bytes().to_vec();
            repair(false, &mut value);
            assert_eq!(value.len(), letters.len());
            assert!(Authority::try_from(value.as_slice()).is_ok(), "{letters}");
        }
    }

    #[test]
    fn a_replacement_keeps_the_number_of_characters_and_bytes() {
        for count in 1..60usize {
            // From five to thirteen bits a character, with at most seven bits of padding.
            for length in (5 * count).div_ceil(8)..=13 * count / 8 {
                let mut value = vec![0; length];
                fill_huffman(&mut value, count);
                let letters = decode_huffman(&value).unwrap();
                assert_eq!(letters.len(), count, "{length}");
                assert!(Authority::try_from(letters.as_slice()).is_ok(), "{letters:?}");
            }
        }
    }
}
