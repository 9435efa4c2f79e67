//! The extensions of a certificate. One that cannot be read makes the certificate invalid, whether it is critical or not.
use crate::{
    Certificate, Error, Purpose,
    constraints::{ADDRESS, Constraints, DNS, EMAIL, URI, is_domain},
    der::{
        BOOLEAN, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, Reader, SEQUENCE, constructed, context, dotted,
    },
    network::address,
    quote::quote,
    uri,
};
use std::collections::BTreeSet;

/// The last byte of the object identifiers 2.5.29.x.
const SUBJECT_KEY_ID: u8 = 14;
const KEY_USAGE: u8 = 15;
const ALTERNATIVE_NAMES: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const NAME_CONSTRAINTS: u8 = 30;
const REVOCATION_LISTS: u8 = 31;
const POLICIES: u8 = 32;
const POLICY_MAPPINGS: u8 = 33;
const AUTHORITY_KEY_ID: u8 = 35;
const POLICY_CONSTRAINTS: u8 = 36;
const EXTENDED_KEY_USAGE: u8 = 37;
const INHIBIT_ANY_POLICY: u8 = 54;

const AUTHORITY_INFO: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];
const PURPOSES: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3];
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0];

/// The bit of the key usage that permits signing certificates, counted from the highest.
const SIGNS_CERTIFICATES: u8 = 5;

/// A use that a certificate permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    Only(Purpose),
    Any,
    Other,
}

#[derive(Clone, Copy, Debug)]
pub struct BasicConstraints {
    pub is_authority: bool,
    /// How many other authorities may stand below this one.
    pub path_length: Option<u64>,
}

pub struct Extension<'a> {
    pub id: &'a [u8],
    pub is_critical: bool,
    pub value: Reader<'a>,
}

impl<'a> Extension<'a> {
    pub fn read(list: &mut Reader<'a>) -> Result<Extension<'a>, Error> {
        let malformed = |what: &str| Error(format!("x509: malformed extension{what}"));
        let mut extension = list.read(SEQUENCE).ok_or(malformed(""))?;
        let id = extension.object_identifier().ok_or(malformed(" OID field"))?;
        let is_critical = match extension.next_is(BOOLEAN) {
            true => extension.boolean().ok_or(malformed(" critical field"))?,
            false => false,
        };
        let value = extension.read(OCTET_STRING).ok_or(malformed(" value field"))?;
        Ok(Extension { id, is_critical, value })
    }
}

pub fn read(mut list: Reader<'_>, certificate: &mut Certificate) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    let mut all = Vec::new();
    while !list.is_empty() {
        let extension = Extension::read(&mut list)?;
        if !seen.insert(extension.id) {
            let id = dotted(extension.id);
            return Err(Error(format!("x509: certificate contains duplicate extension with OID {id:?}")));
        }
        all.push(extension);
    }
    for Extension { id, is_critical, value } in all {
        let is_known = match id {
            [0x55, 0x1d, kind] => certificate.read_extension(*kind, is_critical, value)?,
            AUTHORITY_INFO => check_authority_info(is_critical, value)?,
            _ => false,
        };
        certificate.has_unknown_critical_extension |= is_critical && !is_known;
    }
    Ok(())
}

impl Certificate {
    /// Reads one extension. Returns false if it is not understood.
    fn read_extension(&mut self, kind: u8, is_critical: bool, mut value: Reader<'_>) -> Result<bool, Error> {
        let invalid = |what: &str| Error(format!("x509: invalid {what}"));
        match kind {
            KEY_USAGE => {
                let (bits, _) = value.bits().ok_or(invalid("key usage"))?;
                let first = bits.first().copied().unwrap_or_default();
                // The ninth bit is the last one with a meaning.
                let is_empty = first == 0 && bits.get(1).is_none_or(|second| second & 0x80 == 0);
                self.may_sign_certificates = is_empty || first & (0x80 >> SIGNS_CERTIFICATES) != 0;
            }
            BASIC_CONSTRAINTS => self.basic_constraints = Some(basic_constraints(value)?),
            ALTERNATIVE_NAMES => {
                self.alternative_names = Some(value.0.to_vec());
                return self.read_names(value);
            }
            NAME_CONSTRAINTS => {
                let constraints = Constraints::read(value.0)?;
                let is_known = !constraints.has_others;
                self.constraints = Some(constraints);
                return Ok(is_known);
            }
            REVOCATION_LISTS => {
                let points = value.read(SEQUENCE).ok_or(invalid("CRL distribution points"))?;
                check_revocation_lists(points).ok_or(invalid("CRL distribution point"))?;
            }
            AUTHORITY_KEY_ID => self.authority_key_id = authority_key_id(is_critical, value)?.to_vec(),
            SUBJECT_KEY_ID if is_critical => {
                return Err(Error::new("x509: subject key identifier incorrectly marked critical"));
            }
            SUBJECT_KEY_ID => {
                let id = value.read(OCTET_STRING).ok_or(invalid("subject key identifier"))?;
                self.subject_key_id = id.0.to_vec();
            }
            EXTENDED_KEY_USAGE => self.uses = uses(value).ok_or(invalid("extended key usages"))?,
            POLICIES => self.policies.listed = policies(value).ok_or(invalid("certificate policies"))?,
            POLICY_MAPPINGS => {
                let mut list = value.read(SEQUENCE).ok_or(invalid("policy mappings extension"))?;
                while !list.is_empty() {
                    let mut mapping = || {
                        let mut pair = list.read(SEQUENCE)?;
                        Some((
                            pair.read(OBJECT_IDENTIFIER)?.0.to_vec(),
                            pair.read(OBJECT_IDENTIFIER)?.0.to_vec(),
                        ))
                    };
                    let mapping = mapping().ok_or(invalid("policy mappings extension"))?;
                    self.policies.mappings.push(mapping);
                }
            }
            POLICY_CONSTRAINTS => {
                let mut parts = value.read(SEQUENCE).ok_or(invalid("policy constraints extension"))?;
                let mut number = |tag| match parts.next_is(tag) {
                    true => parts.number(tag).map(Some).ok_or(invalid("policy constraints extension")),
                    false => Ok(None),
                };
                self.policies.require_explicit = number(context(0))?;
                self.policies.inhibit_mapping = number(context(1))?;
            }
            INHIBIT_ANY_POLICY => {
                let number = value.number(INTEGER).ok_or(invalid("inhibit any policy extension"))?;
                self.policies.inhibit_any = Some(number);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads the alternative names. Returns whether there is one of a known kind.
    fn read_names(&mut self, mut value: Reader<'_>) -> Result<bool, Error> {
        let mut list = value.read(SEQUENCE).ok_or(Error::new("x509: invalid subject alternative names"))?;
        while !list.is_empty() {
            let name = list.any().ok_or(Error::new("x509: invalid subject alternative name"))?;
            let text = |kind: &str| match str::from_utf8(name.content.0) {
                Ok(text) if text.is_ascii() => Ok(text.to_string()),
                _ => Err(Error(format!("x509: SAN {kind} is malformed"))),
            };
            match name.tag {
                EMAIL => self.emails.push(text("rfc822Name")?),
                DNS => self.dns_names.push(text("dNSName")?),
                URI => {
                    let text = text("uniformResourceIdentifier")?;
                    let failed = |why: &str| Error(format!("x509: cannot parse URI {}: {why}", quote(&text)));
                    let host = uri::host(&text).map_err(|why| failed(&why))?;
                    if !is_domain(&host) || host.starts_with('.') {
                        return Err(failed("invalid domain"));
                    }
                    self.uris.push(text);
                }
                ADDRESS => {
                    let bytes = name.content.0;
                    let address = address(bytes).ok_or_else(|| {
                        Error(format!("x509: cannot parse IP address of length {}", bytes.len()))
                    })?;
                    self.addresses.push(address);
                }
                _ => {}
            }
        }
        let is_empty = self.emails.is_empty()
            && self.dns_names.is_empty()
            && self.uris.is_empty()
            && self.addresses.is_empty();
        Ok(!is_empty)
    }
}

/// The id of the issuer's key; empty if the extension names the key in another way.
pub fn authority_key_id(is_critical: bool, mut value: Reader<'_>) -> Result<&[u8], Error> {
    if is_critical {
        return Err(Error::new("x509: authority key identifier incorrectly marked critical"));
    }
    let id = value.read(SEQUENCE).and_then(|mut parts| parts.optional(context(0)));
    Ok(id.ok_or(Error::new("x509: invalid authority key identifier"))?.unwrap_or_default().0)
}

fn basic_constraints(mut value: Reader<'_>) -> Result<BasicConstraints, Error> {
    let invalid = || Error::new("x509: invalid basic constraints");
    let mut parts = value.read(SEQUENCE).ok_or_else(invalid)?;
    let is_authority = match parts.next_is(BOOLEAN) {
        true => parts.boolean().ok_or_else(invalid)?,
        false => false,
    };
    let path_length = match parts.next_is(INTEGER) {
        true => {
            Some(parts.number(INTEGER).and_then(|length| u64::try_from(length).ok()).ok_or_else(invalid)?)
        }
        false => None,
    };
    Ok(BasicConstraints { is_authority, path_length })
}

fn uses(mut value: Reader<'_>) -> Option<Vec<Use>> {
    let mut list = value.read(SEQUENCE)?;
    let mut uses = Vec::new();
    while !list.is_empty() {
        let id = list.object_identifier()?;
        uses.push(match id.strip_prefix(PURPOSES) {
            Some([1]) => Use::Only(Purpose::Server),
            Some([2]) => Use::Only(Purpose::Client),
            _ if id == ANY_PURPOSE => Use::Any,
            _ => Use::Other,
        });
    }
    Some(uses)
}

fn policies(mut value: Reader<'_>) -> Option<Vec<Vec<u8>>> {
    let mut list = value.read(SEQUENCE)?;
    let (mut policies, mut seen) = (Vec::new(), BTreeSet::new());
    while !list.is_empty() {
        let id = list.read(SEQUENCE)?.read(OBJECT_IDENTIFIER)?.0;
        let is_valid =
            id.last()? < &0x80 && id.split_inclusive(|byte| *byte < 0x80).all(|part| part[0] != 0x80);
        if !is_valid || !seen.insert(id) {
            return None;
        }
        policies.push(id.to_vec());
    }
    Some(policies)
}

fn check_revocation_lists(mut points: Reader<'_>) -> Option<()> {
    while !points.is_empty() {
        if let Some(mut name) = points.read(SEQUENCE)?.optional(constructed(0))? {
            let mut places = name.read(constructed(0))?;
            while places.next_is(URI) {
                places.any()?;
            }
        }
    }
    Some(())
}

fn check_authority_info(is_critical: bool, mut value: Reader<'_>) -> Result<bool, Error> {
    if is_critical {
        return Err(Error::new("x509: authority info access incorrectly marked critical"));
    }
    let mut check = || {
        let mut list = value.read(SEQUENCE)?;
        while !list.is_empty() {
            let mut access = list.read(SEQUENCE)?;
            access.object_identifier()?;
            access.optional(URI)?;
        }
        Some(true)
    };
    check().ok_or(Error::new("x509: invalid authority info access"))
}
