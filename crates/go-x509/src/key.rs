//! Public keys and signatures. `aws-lc-rs` does the arithmetic.
use crate::{
    Certificate, Error,
    der::{INTEGER, NULL, Reader, SEQUENCE, constructed},
};
use aws_lc_rs::{
    digest::{Algorithm as Digest, SHA256, SHA384, SHA512},
    rsa::KeySize,
    signature::{
        ED25519, EcdsaCurve, EcdsaSignatureFormat, EcdsaVerificationAlgorithm, ParsedPublicKey,
        RsaParameters, RsaPublicKeyComponents, RsaSignaturePadding, UnparsedPublicKey, VerificationAlgorithm,
    },
};

/// The longest key in a certificate that TLS accepts from others.
pub const RSA_BITS_MAX: u32 = 8192;
const RSA_BITS_MIN: u32 = 2048;
const RSA_EXPONENT_MAX: i64 = (1 << 31) - 1;

/// The prefix of RSA's object identifiers, which differ in their last byte.
const OF_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
const MASK_GENERATION: u8 = 8;
const OF_ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4];
const OF_SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

const RSA_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const DSA_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 1];
const ECDSA_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
/// The object identifier of Ed25519, for both keys and signatures.
const ED25519_ID: &[u8] = &[0x2b, 0x65, 0x70];

const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const P224: &[u8] = &[0x2b, 0x81, 4, 0, 0x21];
const P384: &[u8] = &[0x2b, 0x81, 4, 0, 0x22];
const P521: &[u8] = &[0x2b, 0x81, 4, 0, 0x23];

const SHA1_WITH_RSA_OF_ISO: &[u8] = &[0x2b, 0x0e, 3, 2, 0x1d];
const SHA1_WITH_DSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 3];
const SHA256_WITH_DSA: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3, 2];

/// The hash of a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    fn digest(self) -> &'static Digest {
        match self {
            Hash::Sha256 => &SHA256,
            Hash::Sha384 => &SHA384,
            Hash::Sha512 => &SHA512,
        }
    }
}

/// How a handshake is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Rsa(Hash),
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

/// An algorithm's object identifier and parameters.
pub struct Identifier<'a> {
    pub object: &'a [u8],
    /// The parameters with their tag and length; empty if absent.
    pub parameters: &'a [u8],
}

pub fn identifier<'a>(mut input: Reader<'a>) -> Result<Identifier<'a>, Error> {
    let object = input.object_identifier().ok_or(Error::new("x509: malformed OID"))?;
    let parameters = match input.is_empty() {
        true => &[][..],
        false => input.any().ok_or(Error::new("x509: malformed parameters"))?.whole,
    };
    Ok(Identifier { object, parameters })
}

#[derive(Clone, Copy, Debug)]
pub enum Algorithm {
    Rsa(&'static Digest),
    RsaPss(&'static Digest),
    Ecdsa(&'static Digest),
    Ed25519,
    Dsa,
    /// An algorithm that Go rejects as insecure, with Go's name for it.
    Insecure(&'static str),
    Unknown,
}

impl Algorithm {
    pub fn new(of: &Identifier<'_>) -> Algorithm {
        match of.object {
            ED25519_ID if of.parameters.is_empty() => Algorithm::Ed25519,
            SHA1_WITH_RSA_OF_ISO => Algorithm::Insecure("SHA1-RSA"),
            SHA1_WITH_DSA => Algorithm::Insecure("DSA-SHA1"),
            SHA256_WITH_DSA => Algorithm::Dsa,
            object => match (object.strip_prefix(OF_RSA), object.strip_prefix(OF_ECDSA)) {
                (Some([4]), _) => Algorithm::Insecure("MD5-RSA"),
                (Some([5]), _) => Algorithm::Insecure("SHA1-RSA"),
                (Some([10]), _) => pss_digest(of.parameters).map_or(Algorithm::Unknown, Algorithm::RsaPss),
                (Some([11]), _) => Algorithm::Rsa(&SHA256),
                (Some([12]), _) => Algorithm::Rsa(&SHA384),
                (Some([13]), _) => Algorithm::Rsa(&SHA512),
                (_, Some([1])) => Algorithm::Insecure("ECDSA-SHA1"),
                (_, Some([3, 2])) => Algorithm::Ecdsa(&SHA256),
                (_, Some([3, 3])) => Algorithm::Ecdsa(&SHA384),
                (_, Some([3, 4])) => Algorithm::Ecdsa(&SHA512),
                _ => Algorithm::Unknown,
            },
        }
    }

    fn of_scheme(scheme: Scheme) -> Algorithm {
        match scheme {
            Scheme::Rsa(hash) => Algorithm::Rsa(hash.digest()),
            Scheme::RsaPss(hash) => Algorithm::RsaPss(hash.digest()),
            Scheme::Ecdsa(hash) => Algorithm::Ecdsa(hash.digest()),
            Scheme::Ed25519 => Algorithm::Ed25519,
        }
    }

    /// Go's name of the keys that make such signatures.
    fn key_kind(self) -> &'static str {
        match self {
            Algorithm::Rsa(_) | Algorithm::RsaPss(_) => "RSA",
            Algorithm::Ecdsa(_) => "ECDSA",
            Algorithm::Ed25519 => "Ed25519",
            Algorithm::Dsa => "DSA",
            Algorithm::Insecure(_) | Algorithm::Unknown => "",
        }
    }
}

/// Enters the parameter with this number. Like Go, parsing continues behind the element in it, whatever the outer length
/// says.
fn part<'a, 'b>(all: &'b mut Reader<'a>, number: u8) -> Option<&'b mut Reader<'a>> {
    let (tag, length) = all.header()?;
    (tag == constructed(number) && length > 0).then_some(all)
}

/// The digest of PSS parameters, if the message, the mask and the length of the salt all agree on it.
fn pss_digest(parameters: &[u8]) -> Option<&'static Digest> {
    let digest = |identifier: Identifier<'_>| {
        let has_none = identifier.parameters.is_empty() || identifier.parameters == NULL;
        match identifier.object.strip_prefix(OF_SHA2)? {
            [1] if has_none => Some(&SHA256),
            [2] if has_none => Some(&SHA384),
            [3] if has_none => Some(&SHA512),
            _ => None,
        }
    };
    let mut all = Reader(parameters).read(SEQUENCE)?;
    let of_message = digest(identifier(part(&mut all, 0)?.read(SEQUENCE)?).ok()?)?;
    let mask = identifier(part(&mut all, 1)?.read(SEQUENCE)?).ok()?;
    let of_mask = digest(identifier(Reader(mask.parameters).read(SEQUENCE)?).ok()?)?;
    let salt = part(&mut all, 2)?.number(INTEGER)?;
    let trailer = match all.is_empty() {
        true => 1,
        false => {
            let (tag, length) = all.header()?;
            match tag == constructed(3) {
                _ if all.is_empty() => return None,
                true if length == 0 => return None,
                true => all.number(INTEGER)?,
                // Elements with other tags are ignored.
                false => 1,
            }
        }
    };
    let is_usual = mask.object.strip_prefix(OF_RSA) == Some(&[MASK_GENERATION])
        && of_message == of_mask
        && usize::try_from(salt) == Ok(of_message.output_len())
        && trailer == 1;
    is_usual.then_some(of_message)
}

#[derive(Clone, Debug)]
pub enum PublicKey {
    Rsa {
        bits: u32,
        /// Not the DER, in which Go ignores trailing bytes and `aws-lc-rs` does not.
        components: RsaPublicKeyComponents<Vec<u8>>,
        /// The reason why no signature by this key is valid, if there is one.
        fault: Option<&'static str>,
    },
    Ecdsa {
        curve: EcdsaCurve,
        point: Vec<u8>,
    },
    Ed25519(Vec<u8>),
    /// A key on P-224, a curve that `aws-lc-rs` does not have.
    P224,
    /// A DSA key, which makes no signatures in TLS.
    Dsa,
}

impl PublicKey {
    /// Returns `None` for an unknown algorithm.
    pub fn new(of: &Identifier<'_>, key: &[u8]) -> Result<Option<PublicKey>, Error> {
        Ok(Some(match of.object {
            RSA_KEY => rsa(of.parameters, key)?,
            ECDSA_KEY => ecdsa(of.parameters, key)?,
            ED25519_ID if !of.parameters.is_empty() => {
                return Err(Error::new("x509: Ed25519 key encoded with illegal parameters"));
            }
            ED25519_ID if key.len() != 32 => return Err(Error::new("x509: wrong Ed25519 public key size")),
            ED25519_ID => PublicKey::Ed25519(key.to_vec()),
            DSA_KEY => dsa(of.parameters, key)?,
            _ => return Ok(None),
        }))
    }

    /// Whether TLS knows signatures by such a key.
    pub fn can_sign(&self) -> bool {
        !matches!(self, PublicKey::P224 | PublicKey::Dsa)
    }

    pub fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> Result<(), Error> {
        let failed = |why: &str| Err(Error::new(why));
        let check =
            |algorithm: &'static dyn VerificationAlgorithm, key: &[u8], why| match UnparsedPublicKey::new(
                algorithm, key,
            )
            .verify(message, signature)
            {
                Ok(()) => Ok(()),
                Err(_) => failed(why),
            };
        match (self, algorithm) {
            (_, Algorithm::Insecure(name)) => {
                Err(Error(format!("x509: cannot verify signature: insecure algorithm {name}")))
            }
            (_, Algorithm::Unknown) | (PublicKey::Dsa, _) => {
                failed("x509: cannot verify signature: algorithm unimplemented")
            }
            (PublicKey::P224, Algorithm::Ecdsa(_)) => failed("x509: unsupported elliptic curve P-224"),
            (PublicKey::Rsa { bits, .. }, Algorithm::Rsa(_) | Algorithm::RsaPss(_)) if *bits < 1024 => {
                Err(Error(format!(
                    "crypto/rsa: {bits}-bit keys are insecure (see \
                     https://go.dev/pkg/crypto/rsa#hdr-Minimum_key_size)"
                )))
            }
            (PublicKey::Rsa { bits, .. }, Algorithm::Rsa(_) | Algorithm::RsaPss(_))
                if *bits < RSA_BITS_MIN =>
            {
                Err(Error(format!(
                    "x509: RSA key of {bits} bits is too short, at least {RSA_BITS_MIN} are needed"
                )))
            }
            (PublicKey::Rsa { fault: Some(why), .. }, Algorithm::Rsa(_) | Algorithm::RsaPss(_)) => {
                failed(why)
            }
            (PublicKey::Rsa { components, .. }, Algorithm::Rsa(digest) | Algorithm::RsaPss(digest)) => {
                let padding = match algorithm {
                    Algorithm::Rsa(_) => RsaSignaturePadding::PKCS1,
                    _ => RsaSignaturePadding::PSS,
                };
                match RsaParameters::get(padding, digest, KeySize::Rsa2048) {
                    Some(parameters) => components
                        .verify(parameters, message, signature)
                        .or_else(|_| failed("crypto/rsa: verification error")),
                    None => failed("x509: cannot verify signature: algorithm unimplemented"),
                }
            }
            (PublicKey::Ecdsa { curve, point }, Algorithm::Ecdsa(digest)) => {
                match EcdsaVerificationAlgorithm::get(*curve, digest, EcdsaSignatureFormat::ASN1) {
                    Some(parameters) => check(parameters, point, "x509: ECDSA verification failure"),
                    None => failed("x509: cannot verify signature: algorithm unimplemented"),
                }
            }
            (PublicKey::Ed25519(key), Algorithm::Ed25519) => {
                check(&ED25519, key, "x509: Ed25519 verification failure")
            }
            (key, algorithm) => Err(Error(format!(
                "x509: signature algorithm specifies an {} public key, but have public key of type {}",
                algorithm.key_kind(),
                key.go_type()
            ))),
        }
    }

    pub fn go_type(&self) -> &'static str {
        match self {
            PublicKey::Rsa { .. } => "*rsa.PublicKey",
            PublicKey::Ecdsa { .. } | PublicKey::P224 => "*ecdsa.PublicKey",
            PublicKey::Ed25519(_) => "ed25519.PublicKey",
            PublicKey::Dsa => "*dsa.PublicKey",
        }
    }
}

impl Certificate {
    pub(crate) fn has_long_key(&self) -> bool {
        matches!(&self.public_key, Some(PublicKey::Rsa { bits, .. }) if *bits > RSA_BITS_MAX)
    }

    /// Verifies a signature by the certificate's owner.
    pub fn verify_signature(&self, scheme: Scheme, message: &[u8], signature: &[u8]) -> Result<(), Error> {
        match &self.public_key {
            Some(key) => key.verify(Algorithm::of_scheme(scheme), message, signature),
            None => Err(Error::new("x509: cannot verify signature: algorithm unimplemented")),
        }
    }
}

fn is_positive(integer: &[u8]) -> bool {
    integer[0] < 0x80 && integer != [0]
}

fn rsa(parameters: &[u8], key: &[u8]) -> Result<PublicKey, Error> {
    if parameters != NULL {
        return Err(Error::new("x509: RSA key missing NULL parameters"));
    }
    let mut parts = Reader(key).read(SEQUENCE).ok_or(Error::new("x509: invalid RSA public key"))?;
    let modulus = parts.integer(INTEGER).ok_or(Error::new("x509: invalid RSA modulus"))?;
    let exponent = parts.number(INTEGER).ok_or(Error::new("x509: invalid RSA public exponent"))?;
    if !is_positive(modulus) {
        return Err(Error::new("x509: RSA modulus is not a positive number"));
    }
    if exponent <= 0 {
        return Err(Error::new("x509: RSA public exponent is not a positive number"));
    }
    let digits = modulus.strip_prefix(&[0]).unwrap_or(modulus);
    let bits = digits.len() * 8 - digits[0].leading_zeros() as usize;
    let fault = match exponent {
        _ if digits.last().is_none_or(|last| last % 2 == 0) => Some("crypto/rsa: public modulus is even"),
        1 => Some("crypto/rsa: public exponent too small or negative"),
        _ if exponent % 2 == 0 => Some("crypto/rsa: public exponent is even"),
        _ if exponent > RSA_EXPONENT_MAX => Some("crypto/rsa: public exponent too large"),
        _ => None,
    };
    let e = exponent.to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let components = RsaPublicKeyComponents { n: digits.to_vec(), e };
    Ok(PublicKey::Rsa { bits: u32::try_from(bits).unwrap_or(u32::MAX), components, fault })
}

fn ecdsa(parameters: &[u8], key: &[u8]) -> Result<PublicKey, Error> {
    let curve = Reader(parameters).object_identifier().ok_or(Error::new("x509: invalid ECDSA parameters"))?;
    let (curve, name, coordinate) = match curve {
        P224 => (None, "P224", 28),
        P256 => (Some(EcdsaCurve::P256), "P256", 32),
        P384 => (Some(EcdsaCurve::P384), "P384", 48),
        P521 => (Some(EcdsaCurve::P521), "P521", 66),
        _ => return Err(Error::new("x509: unsupported elliptic curve")),
    };
    if key.first() != Some(&4) {
        return Err(Error::new("ecdsa: invalid uncompressed public key"));
    }
    if key.len() != 1 + 2 * coordinate {
        return Err(Error(format!("invalid {name} point encoding")));
    }
    let Some(curve) = curve else { return Ok(PublicKey::P224) };
    let algorithm = EcdsaVerificationAlgorithm::get(curve, &SHA256, EcdsaSignatureFormat::ASN1);
    match algorithm.is_some_and(|algorithm| ParsedPublicKey::new(algorithm, key).is_ok()) {
        true => Ok(PublicKey::Ecdsa { curve, point: key.to_vec() }),
        false => Err(Error(format!("{name} point not on curve"))),
    }
}

fn dsa(parameters: &[u8], key: &[u8]) -> Result<PublicKey, Error> {
    let y = Reader(key).integer(INTEGER).ok_or(Error::new("x509: invalid DSA public key"))?;
    let shared = || {
        let mut parts = Reader(parameters).read(SEQUENCE)?;
        Some([parts.integer(INTEGER)?, parts.integer(INTEGER)?, parts.integer(INTEGER)?])
    };
    let shared = shared().ok_or(Error::new("x509: invalid DSA parameters"))?;
    match is_positive(y) && shared.into_iter().all(is_positive) {
        true => Ok(PublicKey::Dsa),
        false => Err(Error::new("x509: zero or negative DSA parameter")),
    }
}
