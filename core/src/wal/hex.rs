//! Numbers in the names of files: 16 lower-case hexadecimal digits, as etcd writes them.
use core::fmt;

// Not in `Limits`: part of a format, or a unit.
const HEX_DIGITS: usize = 16;

/// Displays a number as 16 zero-padded hex digits. Avoids `{:016x}`, which writes each padding zero separately.
pub struct Hex(pub u64);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits: [u8; HEX_DIGITS] = core::array::from_fn(|at| {
            let value = (self.0 >> (4 * (HEX_DIGITS - 1 - at))) as u8 & 0xf;
            if value < 10 { b'0' + value } else { b'a' + value - 10 }
        });
        f.write_str(core::str::from_utf8(&digits).expect("digits are ASCII"))
    }
}

/// Parses exactly 16 lowercase hexadecimal digits.
pub fn parse(digits: &str) -> Option<u64> {
    if digits.len() != HEX_DIGITS {
        return None;
    }
    digits.bytes().try_fold(0u64, |number, digit| {
        let value = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(number << 4 | u64::from(value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn numbers_round_trip_as_16_hex_digits() {
        for number in [0, 9, 0xa, 0x1f, 0x0123_4567_89ab_cdef, u64::MAX] {
            let digits = format!("{}", Hex(number));
            assert_eq!(digits, format!("{number:016x}"));
            assert_eq!(parse(&digits), Some(number));
        }
        for other in ["", "1f", "000000000000001F", "00000000000000001", "+000000000000001"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
