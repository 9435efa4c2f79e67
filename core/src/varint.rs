//! Protobuf's varints: seven bits in each byte, the lowest first; the highest bit says that another byte follows.
use alloc::vec::Vec;

/// Appends a varint. Faster than prost's `encode_varint`, which appends each byte as a slice.
#[inline]
pub fn append(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

/// Consumes a varint from the start of `rest`. Bits beyond the 64th are ignored.
#[inline]
pub fn take(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    // Not simulated: a varint longer than ten bytes.
    None
}
