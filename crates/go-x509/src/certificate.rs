//! A certificate, as Go's `ParseCertificate` reads it.
use crate::{
    Error,
    constraints::Constraints,
    der::{INTEGER, Reader, SEQUENCE, constructed, context},
    extensions::{self, BasicConstraints, Use},
    key::{self, Algorithm, PublicKey},
    name,
    policy::Policies,
    time::{self, Time},
};
use std::net::IpAddr;

#[derive(Clone, Debug)]
pub struct Certificate {
    pub der: Vec<u8>,
    /// The version of X.509, from 1 to 3.
    pub version: i64,
    /// The bytes of the serial number, without its sign.
    pub serial: Vec<u8>,
    /// The last common name of the subject; empty if it has none.
    pub common_name: String,
    pub(crate) organization: String,
    /// The beginning and the end of the validity, in seconds since 1970.
    pub not_before: i64,
    pub not_after: i64,
    /// The same times with their zones, for error texts.
    pub(crate) validity: [Time; 2],
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub(crate) emails: Vec<String>,
    pub(crate) uris: Vec<String>,
    /// The raw extension from which the DNS names, addresses, emails and URIs were read.
    pub(crate) alternative_names: Option<Vec<u8>>,
    /// The subject's name in DER.
    pub subject: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    /// The public key with its algorithm, in DER.
    pub public_key_info: Vec<u8>,
    /// `None` for an unknown algorithm.
    pub(crate) public_key: Option<PublicKey>,
    pub(crate) signed: Vec<u8>,
    pub(crate) algorithm: Algorithm,
    pub(crate) signature: Vec<u8>,
    pub(crate) basic_constraints: Option<BasicConstraints>,
    pub(crate) may_sign_certificates: bool,
    /// The extended key usages; empty permits all.
    pub(crate) uses: Vec<Use>,
    pub(crate) constraints: Option<Constraints>,
    pub(crate) policies: Policies,
    pub(crate) subject_key_id: Vec<u8>,
    pub(crate) authority_key_id: Vec<u8>,
    pub(crate) has_unknown_critical_extension: bool,
}

/// Shifts a bit string to the right, so that its unused bits are at the beginning.
fn right_align((bytes, unused): (&[u8], u8)) -> Vec<u8> {
    let mut before = 0u16;
    let shifted = bytes.iter().map(|byte| {
        before = before << 8 | u16::from(*byte);
        (before >> unused) as u8
    });
    shifted.collect()
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Result<Certificate, Error> {
        let malformed = |what: &str| Error(format!("x509: malformed {what}"));
        let mut input = Reader(der);
        let mut outer = input.read(SEQUENCE).ok_or(malformed("certificate"))?;
        let signed = outer.element(SEQUENCE).ok_or(malformed("tbs certificate"))?;
        let mut fields = signed.content;
        let version = match fields.optional(constructed(0)).ok_or(malformed("version"))? {
            None => 1,
            Some(mut version) => {
                let number = version.number(INTEGER).filter(|number| *number >= 0 && version.is_empty());
                number.ok_or(malformed("version"))?.saturating_add(1)
            }
        };
        if version > 3 {
            return Err(Error::new("x509: invalid version"));
        }
        let serial = fields.integer(INTEGER).ok_or(malformed("serial number"))?;
        if serial[0] >= 0x80 {
            return Err(Error::new("x509: negative serial number"));
        }
        let algorithm = fields.read(SEQUENCE).ok_or(malformed("signature algorithm identifier"))?;
        if outer.read(SEQUENCE).ok_or(malformed("algorithm identifier"))? != algorithm {
            return Err(Error::new("x509: inner and outer signature algorithm identifiers don't match"));
        }
        let algorithm = Algorithm::new(&key::identifier(algorithm)?);
        let name = |fields: &mut Reader<'_>| {
            let mut whole = Reader(fields.element(SEQUENCE).ok_or(malformed("issuer"))?.whole);
            Ok::<_, Error>((whole.0.to_vec(), name::read(&mut whole)?))
        };
        let (issuer, _) = name(&mut fields)?;
        let mut validity = fields.read(SEQUENCE).ok_or(malformed("validity"))?;
        let validity = [time::read(&mut validity)?, time::read(&mut validity)?];
        let (subject, names) = name(&mut fields)?;
        let info = fields.element(SEQUENCE).ok_or(malformed("spki"))?;
        let mut parts = info.content;
        let key_algorithm = parts.read(SEQUENCE).ok_or(malformed("public key algorithm identifier"))?;
        let key_algorithm = key::identifier(key_algorithm)?;
        let bits = parts.bits().ok_or(malformed("subjectPublicKey"))?;
        let public_key = PublicKey::new(&key_algorithm, &right_align(bits))?;
        let mut certificate = Certificate {
            der: der.to_vec(),
            version,
            serial: serial.strip_prefix(&[0]).unwrap_or(serial).to_vec(),
            common_name: names.common_name,
            organization: names.organization,
            not_before: validity[0].seconds,
            not_after: validity[1].seconds,
            validity,
            dns_names: Vec::new(),
            addresses: Vec::new(),
            emails: Vec::new(),
            uris: Vec::new(),
            alternative_names: None,
            subject,
            issuer,
            public_key_info: info.whole.to_vec(),
            public_key,
            signed: signed.whole.to_vec(),
            algorithm,
            signature: Vec::new(),
            basic_constraints: None,
            may_sign_certificates: true,
            uses: Vec::new(),
            constraints: None,
            policies: Policies::default(),
            subject_key_id: Vec::new(),
            authority_key_id: Vec::new(),
            has_unknown_critical_extension: false,
        };
        if version > 1 {
            fields.optional(context(1)).ok_or(malformed("issuerUniqueID"))?;
            fields.optional(context(2)).ok_or(malformed("subjectUniqueID"))?;
        }
        if version == 3
            && let Some(mut list) = fields.optional(constructed(3)).ok_or(malformed("extensions"))?
        {
            extensions::read(list.read(SEQUENCE).ok_or(malformed("extensions"))?, &mut certificate)?;
        }
        certificate.signature = right_align(outer.bits().ok_or(malformed("signature"))?);
        match input.is_empty() {
            true => Ok(certificate),
            false => Err(Error::new("x509: trailing data")),
        }
    }

    /// Whether the certificate is valid at this time, in seconds since 1970.
    pub fn check_time(&self, now: i64) -> Result<(), Error> {
        let invalid = |relation: &str, border| {
            let (now, border) = (time::rfc3339(Time { seconds: now, zone: 0 }), time::rfc3339(border));
            Err(Error(format!(
                "x509: certificate has expired or is not yet valid: current time {now} is {relation} {border}"
            )))
        };
        match () {
            () if now < self.not_before => invalid("before", self.validity[0]),
            () if now > self.not_after => invalid("after", self.validity[1]),
            () => Ok(()),
        }
    }
}
