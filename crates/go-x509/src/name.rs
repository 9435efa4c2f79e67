//! Names of subjects and issuers.
use crate::{
    Error,
    der::{Reader, SEQUENCE, SET},
};

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];

const UTF8_STRING: u8 = 0x0c;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Name {
    /// The last common name: directory services write a name from the domain down to the person.
    pub common_name: String,
    /// The first organization.
    pub organization: String,
}

/// Reads all parts: a name with an unreadable part is an error, whether the part is used or not.
pub fn read(input: &mut Reader<'_>) -> Result<Name, Error> {
    let invalid = |what: &str| Error(format!("x509: invalid RDNSequence{what}"));
    let mut parts = input.read(SEQUENCE).ok_or(invalid(""))?;
    let mut name = Name::default();
    while !parts.is_empty() {
        let mut set = parts.read(SET).ok_or(invalid(""))?;
        while !set.is_empty() {
            let mut attribute = set.read(SEQUENCE).ok_or(invalid(": invalid attribute"))?;
            let kind = attribute.object_identifier().ok_or(invalid(": invalid attribute type"))?;
            let value = attribute.any().ok_or(invalid(": invalid attribute value"))?;
            let value = text(value.tag, value.content.0)
                .map_err(|why| invalid(&format!(": invalid attribute value: {why}")))?;
            match kind {
                COMMON_NAME => name.common_name = value,
                ORGANIZATION if name.organization.is_empty() => name.organization = value,
                _ => {}
            }
        }
    }
    Ok(name)
}

fn text(tag: u8, bytes: &[u8]) -> Result<String, String> {
    let checked = |kind: &str, is_allowed: fn(u8) -> bool| match bytes.iter().all(|byte| is_allowed(*byte)) {
        true => Ok(bytes.iter().map(|byte| char::from(*byte)).collect()),
        false => Err(format!("invalid {kind}")),
    };
    match tag {
        UTF8_STRING => String::from_utf8(bytes.to_vec()).map_err(|_| "invalid UTF-8 string".to_string()),
        PRINTABLE_STRING => checked("PrintableString", is_printable),
        IA5_STRING => checked("IA5String", |byte| byte.is_ascii()),
        NUMERIC_STRING => checked("NumericString", |byte| byte.is_ascii_digit() || byte == b' '),
        // Most programs write Latin-1 into a T61String.
        T61_STRING => checked("", |_| true),
        BMP_STRING => of_basic_plane(bytes).ok_or("invalid BMPString".to_string()),
        _ => Err(format!("unsupported string type: {tag}")),
    }
}

/// Whether a PrintableString may have this byte. The standard forbids `*` and `&`, but certificates contain them.
fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(&byte)
}

fn of_basic_plane(bytes: &[u8]) -> Option<String> {
    let (units, rest) = bytes.as_chunks::<2>();
    let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
    let letter = |unit: &[u8; 2]| {
        let code = u32::from(u16::from_be_bytes(*unit));
        char::from_u32(code).filter(|_| !matches!(code, 0xfdd0..=0xfdef | 0xfffe | 0xffff))
    };
    units.iter().map(letter).collect::<Option<_>>().filter(|_| rest.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_many_encodings() {
        for (tag, bytes, expected) in [
            (UTF8_STRING, "Änne".as_bytes(), Some("Änne")),
            (UTF8_STRING, b"\xff", None),
            (PRINTABLE_STRING, b"*.a & b", Some("*.a & b")),
            (PRINTABLE_STRING, b"a_b", None),
            (T61_STRING, b"\xc4nne", Some("Änne")),
            (IA5_STRING, b"ann@a", Some("ann@a")),
            (IA5_STRING, b"\xc4", None),
            (BMP_STRING, b"\0a\0b\0\0", Some("ab")),
            (BMP_STRING, b"\0a\0", None),
            (BMP_STRING, b"\xd8\0", None),
            (NUMERIC_STRING, b"1 2", Some("1 2")),
            (0x1c, b"\0\0\0a", None),
        ] {
            assert_eq!(text(tag, bytes).ok().as_deref(), expected, "{tag} {bytes:?}");
        }
    }
}
