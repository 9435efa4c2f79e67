//! CRC-32C (Castagnoli), which etcd uses for WAL records, files and hashes.

/// Extends the running checksum `crc` over `data`. Pass 0 to start a new checksum.
#[cfg(not(target_os = "none"))]
pub fn chain(crc: u32, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc, data)
}

#[cfg(target_os = "none")]
pub fn chain(sum: u32, data: &[u8]) -> u32 {
    static CASTAGNOLI: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);
    // The library takes the register's initial value unreflected and without the final inversion.
    let mut digest = CASTAGNOLI.digest_with_initial((!sum).reverse_bits());
    digest.update(data);
    digest.finalize()
}

pub fn checksum(data: &[u8]) -> u32 {
    chain(0, data)
}

/// The checksum of two concatenated buffers, computed from their checksums. `len` is the second buffer's length.
pub fn combine(first: u32, second: u32, len: u32) -> u32 {
    let digits = len.to_le_bytes().into_iter().zip(&SHIFT_FACTORS).filter(|(digit, _)| *digit != 0);
    digits.fold(first, |crc, (digit, shifts)| product(crc, shifts[usize::from(digit)])) ^ second
}

/// The CRC register before it was advanced over a zero byte.
pub(crate) fn rewind_zero_byte(register: u32) -> u32 {
    (0..8).fold(register, |register, _| {
        let carry = register >> 31;
        (register ^ (POLYNOMIAL & carry.wrapping_neg())) << 1 | carry
    })
}

// Not in `Limits` (2 constants): part of a format, or a unit.
/// The polynomial 1. Polynomials are bit-reflected, so the highest bit is the constant term.
const POLYNOMIAL_ONE: u32 = 1 << 31;
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// `SHIFT_FACTORS[place][digit]` is the factor that advances a checksum over `digit * 256^place` bytes.
static SHIFT_FACTORS: [[u32; 256]; 4] = {
    let mut shifts = [[POLYNOMIAL_ONE; 256]; 4];
    let (mut unit, mut place) = (POLYNOMIAL_ONE >> 8, 0);
    while place < shifts.len() {
        let mut digit = 1;
        while digit < 256 {
            shifts[place][digit] = product(shifts[place][digit - 1], unit);
            digit += 1;
        }
        unit = product(shifts[place][255], unit);
        place += 1;
    }
    shifts
};

/// Multiplies two polynomials modulo the CRC-32C polynomial.
const fn product(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    while a != 0 {
        product ^= b & (a >> 31).wrapping_neg();
        b = (b >> 1) ^ (POLYNOMIAL & (b & 1).wrapping_neg());
        a <<= 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn combined_checksums_equal_the_checksum_of_the_concatenation() {
        let data: Vec<u8> = (0..(1u32 << 24) + 600).map(|at| (at % 251) as u8).collect();
        for len in [0, 1, 255, 256, 257, 1_000, 65_536, 70_001, (1 << 24) + 300] {
            let (first, second) = data[..17 + len].split_at(17);
            assert_eq!(
                combine(checksum(first), checksum(second), len as u32),
                chain(checksum(first), second),
                "{len}"
            );
        }
    }
}
