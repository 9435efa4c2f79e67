//! Writes DER.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const NULL: u8 = 0x05;
pub const OID: u8 = 0x06;
pub const UTF8: u8 = 0x0c;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
pub const NUMERIC: u8 = 0x12;
pub const PRINTABLE: u8 = 0x13;
pub const T61: u8 = 0x14;
pub const IA5: u8 = 0x16;
pub const UTC_TIME: u8 = 0x17;
pub const GENERALIZED_TIME: u8 = 0x18;
pub const VISIBLE: u8 = 0x1a;
pub const UNIVERSAL: u8 = 0x1c;
pub const BMP: u8 = 0x1e;

/// The tag of `[number]`, for contents without parts.
pub const fn context(number: u8) -> u8 {
    0x80 | number
}

/// The tag of `[number]`, for contents that are elements.
pub const fn context_of_parts(number: u8) -> u8 {
    0xa0 | number
}

pub fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
    let mut out = vec![tag];
    out.extend(length(contents.len()));
    out.extend(contents);
    out
}

pub fn length(length: usize) -> Vec<u8> {
    if length < 0x80 {
        return vec![length as u8];
    }
    let bytes = shortest(length as u64);
    [vec![0x80 | bytes.len() as u8], bytes].concat()
}

/// Big-endian, without zeros before.
fn shortest(number: u64) -> Vec<u8> {
    number.to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect()
}

pub fn sequence(parts: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    element(SEQUENCE, &parts.into_iter().flatten().collect::<Vec<u8>>())
}

pub fn integer(number: i64) -> Vec<u8> {
    let bytes = number.to_be_bytes();
    let sign = if number < 0 { 0xff } else { 0 };
    let is_spare = |at: &usize| bytes[*at] == sign && (bytes[at + 1] ^ sign) & 0x80 == 0;
    element(INTEGER, &bytes[(0..7).take_while(is_spare).count()..])
}

/// An integer that is not negative, from its big-endian bytes.
pub fn unsigned(bytes: &[u8]) -> Vec<u8> {
    let bytes: Vec<u8> = bytes.iter().copied().skip_while(|byte| *byte == 0).collect();
    let sign = bytes.first().is_none_or(|first| *first >= 0x80).then_some(0);
    element(INTEGER, &sign.into_iter().chain(bytes).collect::<Vec<u8>>())
}

/// An object identifier from its text, such as `2.5.29.17`.
pub fn oid(text: &str) -> Vec<u8> {
    let numbers: Vec<u64> = text.split('.').map(|number| number.parse().expect("it is a number")).collect();
    let first = [numbers[0] * 40 + numbers[1]];
    let mut contents = Vec::new();
    for number in first.iter().chain(&numbers[2..]) {
        let groups = (64 - number.leading_zeros()).div_ceil(7).max(1);
        for group in (0..groups).rev() {
            contents.push((number >> (7 * group)) as u8 & 0x7f | if group > 0 { 0x80 } else { 0 });
        }
    }
    element(OID, &contents)
}

pub fn bits(bytes: &[u8]) -> Vec<u8> {
    element(BIT_STRING, &[&[0], bytes].concat())
}

/// Flags as a bit string without zeros at its end, the first flag first.
pub fn flags(set: u16) -> Vec<u8> {
    let reversed = set.reverse_bits();
    let unused = reversed.trailing_zeros().min(16) as u8;
    let bytes = reversed.to_be_bytes();
    let used = (16 - usize::from(unused)).div_ceil(8);
    element(BIT_STRING, &[&[if used == 0 { 0 } else { unused % 8 }], &bytes[..used]].concat())
}
