//! Revocation lists, as Go's `ParseRevocationList` reads them.
use crate::{
    Error,
    der::{GENERALIZED_TIME, INTEGER, Reader, SEQUENCE, UTC_TIME, constructed},
    extensions::{Extension, authority_key_id},
    key, name, time,
};

/// The encoded number of version 2. Version 1 has none; `openssl ca` writes that unless its configuration names
/// `crl_extensions`.
const VERSION_2: i64 = 1;

const ENUMERATED: u8 = 0x0a;
const NUMBER: &[u8] = &[0x55, 0x1d, 20];
const REASON: &[u8] = &[0x55, 0x1d, 21];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];

/// The serial numbers in a revocation list, in the form of [`crate::Certificate::serial`].
pub fn revoked_serials(der: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let malformed = |what: &str| Error(format!("x509: malformed {what}"));
    let mut outer = Reader(der).read(SEQUENCE).ok_or(malformed("crl"))?;
    let mut fields = outer.read(SEQUENCE).ok_or(malformed("tbs crl"))?;
    if !fields.next_is(INTEGER) {
        return Err(Error::new("x509: unsupported crl version"));
    }
    let version = fields.number(INTEGER).ok_or(malformed("crl"))?;
    if version != VERSION_2 {
        return Err(Error(format!("x509: unsupported crl version: {version}")));
    }
    let algorithm = fields.read(SEQUENCE).ok_or(malformed("signature algorithm identifier"))?;
    if outer.read(SEQUENCE).ok_or(malformed("algorithm identifier"))? != algorithm {
        return Err(Error::new("x509: inner and outer signature algorithm identifiers don't match"));
    }
    key::identifier(algorithm)?;
    outer.bits().ok_or(malformed("signature"))?;
    let issuer = fields.element(SEQUENCE).ok_or(malformed("issuer"))?;
    name::read(&mut Reader(issuer.whole))?;
    time::read(&mut fields)?;
    if fields.next_is(UTC_TIME) || fields.next_is(GENERALIZED_TIME) {
        time::read(&mut fields)?;
    }
    let mut entries = fields.optional(SEQUENCE).ok_or(malformed("crl"))?.unwrap_or_default();
    let mut serials = Vec::new();
    while !entries.is_empty() {
        let mut entry = entries.read(SEQUENCE).ok_or(malformed("crl"))?;
        let serial = entry.integer(INTEGER).ok_or(malformed("serial number"))?;
        time::read(&mut entry)?;
        let mut extensions = entry.optional(SEQUENCE).ok_or(malformed("extensions"))?.unwrap_or_default();
        while !extensions.is_empty() {
            let Extension { id, mut value, .. } = Extension::read(&mut extensions)?;
            if id == REASON {
                value.number(ENUMERATED).ok_or(malformed("reasonCode extension"))?;
            }
        }
        serials.push(magnitude(serial));
    }
    if let Some(mut extensions) = fields.optional(constructed(0)).ok_or(malformed("extensions"))? {
        let mut extensions = extensions.read(SEQUENCE).ok_or(malformed("extensions"))?;
        while !extensions.is_empty() {
            let Extension { id, is_critical, mut value } = Extension::read(&mut extensions)?;
            match id {
                AUTHORITY_KEY_ID => drop(authority_key_id(is_critical, value)?),
                NUMBER => drop(value.integer(INTEGER).ok_or(malformed("crl number"))?),
                _ => {}
            }
        }
    }
    Ok(serials)
}

/// The bytes of a number without its sign, which Go drops from serial numbers.
fn magnitude(number: &[u8]) -> Vec<u8> {
    let mut bytes = number.to_vec();
    if number[0] >= 0x80 {
        let zeros = number.iter().rev().take_while(|byte| **byte == 0).count();
        let last = number.len() - zeros - 1;
        bytes[..last].iter_mut().for_each(|byte| *byte = !*byte);
        bytes[last] = bytes[last].wrapping_neg();
    }
    bytes.into_iter().skip_while(|byte| *byte == 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_loses_its_sign() {
        for (number, expected) in [
            (&[0][..], &[][..]),
            (&[0, 0x80], &[0x80]),
            (&[0xfb], &[5]),
            (&[0xff, 0], &[1, 0]),
            (&[0x80, 0], &[0x80, 0]),
        ] {
            assert_eq!(magnitude(number), expected);
        }
    }

    #[test]
    fn a_revocation_list_of_version_1_has_a_clear_error() {
        // The list's outer parts, then the signature algorithm in place of the version.
        let begin = [0x30, 4, 0x30, 2, 0x30, 0];
        assert_eq!(revoked_serials(&begin), Err(Error::new("x509: unsupported crl version")));
    }
}
