//! Keys and signatures. The keys are in `keys.txt`, so a seed gives the same certificates every time. Its lines:
//!
//! - `curve`, its name, its order, and the first coordinate of its generator
//! - `ec`, a curve, a public key, and its `share` of signatures
//! - `short`, modulus and secret exponent of an RSA key
//! - `rsa`, a public exponent, and the key in PKCS#8
//!
//! They are for tests only.

use super::der;
use aws_lc_rs::{digest, rand::SystemRandom, rsa, signature};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::sync::LazyLock;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    P224,
    P256,
    P384,
    P521,
    Ed25519,
    /// With the length in bits and the public exponent.
    Rsa(usize, u64),
}

pub struct Key {
    pub kind: Kind,
    /// The `SubjectPublicKeyInfo`.
    pub info: Vec<u8>,
    secret: Secret,
}

enum Secret {
    Curve(Curve, Vec<u64>),
    Ed25519(signature::Ed25519KeyPair),
    Rsa(rsa::KeyPair),
    /// Modulus and secret exponent of a key that `aws-lc-rs` finds too short.
    ShortRsa(Vec<u64>, Vec<u8>),
}

/// The order of a curve, and the first half of all signatures.
#[derive(Clone)]
struct Curve {
    bytes: usize,
    order: Vec<u64>,
    half: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Md5,
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Ecdsa(Hash),
    Rsa(Hash),
    Pss(Hash),
    Ed25519,
}

pub static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let mut curves = Vec::new();
    let mut keys = Vec::new();
    for line in include_str!("keys.txt").lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        match fields[0] {
            "curve" => {
                let (order, half) = (bytes(fields[2]), bytes(fields[3]));
                curves.push((fields[1], Curve { bytes: order.len(), order: limbs(&order), half }));
            }
            "ec" => {
                let (kind, id) = match fields[1] {
                    "P224" => (Kind::P224, "1.3.132.0.33"),
                    "P256" => (Kind::P256, "1.2.840.10045.3.1.7"),
                    "P384" => (Kind::P384, "1.3.132.0.34"),
                    _ => (Kind::P521, "1.3.132.0.35"),
                };
                let curve =
                    curves.iter().find(|(name, _)| *name == fields[1]).expect("curves come first").1.clone();
                let secret = Secret::Curve(curve, limbs(&bytes(fields[3])));
                keys.push(Key { kind, info: curve_key(id, &bytes(fields[2])), secret });
            }
            "short" => {
                let (modulus, exponent) = (bytes(fields[1]), bytes(fields[2]));
                let info = rsa_key(der::unsigned(&modulus), der::integer(65537));
                let kind = Kind::Rsa(modulus.len() * 8, 65537);
                keys.push(Key { kind, info, secret: Secret::ShortRsa(limbs(&modulus), exponent) });
            }
            _ => {
                let secret = STANDARD.decode(fields[2]).expect("it is base64");
                let pair = rsa::KeyPair::from_pkcs8(&secret).expect("it is a key");
                let kind =
                    Kind::Rsa(pair.public_modulus_len() * 8, fields[1].parse().expect("it is a number"));
                let info = key_info(rsa_identifier(), signature::KeyPair::public_key(&pair).as_ref());
                keys.push(Key { kind, info, secret: Secret::Rsa(pair) });
            }
        }
    }
    for number in 1..=2 {
        let pair = signature::Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("any seed is a key");
        let public = signature::KeyPair::public_key(&pair).as_ref().to_vec();
        let info = key_info(der::sequence([der::oid("1.3.101.112")]), &public);
        keys.push(Key { kind: Kind::Ed25519, info, secret: Secret::Ed25519(pair) });
    }
    keys
});

/// The keys of one kind.
pub fn of(kind: Kind) -> Vec<usize> {
    (0..KEYS.len()).filter(|at| KEYS[*at].kind == kind).collect()
}

pub fn key_info(algorithm: Vec<u8>, key: &[u8]) -> Vec<u8> {
    der::sequence([algorithm, der::bits(key)])
}

pub fn curve_key(curve: &str, point: &[u8]) -> Vec<u8> {
    key_info(der::sequence([der::oid("1.2.840.10045.2.1"), der::oid(curve)]), point)
}

/// An RSA key from two integers in DER.
pub fn rsa_key(modulus: Vec<u8>, exponent: Vec<u8>) -> Vec<u8> {
    key_info(rsa_identifier(), &der::sequence([modulus, exponent]))
}

fn rsa_identifier() -> Vec<u8> {
    der::sequence([der::oid("1.2.840.113549.1.1.1"), der::element(der::NULL, &[])])
}

impl Hash {
    fn digest(self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            // No program accepts it, whatever it signs.
            Hash::Md5 => return vec![0; 16],
            Hash::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message).as_ref().to_vec()
    }

    /// The object identifier of the hash.
    pub fn id(self) -> &'static str {
        match self {
            Hash::Md5 => "1.2.840.113549.2.5",
            Hash::Sha1 => "1.3.14.3.2.26",
            Hash::Sha256 => "2.16.840.1.101.3.4.2.1",
            Hash::Sha384 => "2.16.840.1.101.3.4.2.2",
            Hash::Sha512 => "2.16.840.1.101.3.4.2.3",
        }
    }

    pub fn length(self) -> usize {
        match self {
            Hash::Md5 => 16,
            Hash::Sha1 => 20,
            Hash::Sha256 => 32,
            Hash::Sha384 => 48,
            Hash::Sha512 => 64,
        }
    }

    /// An `AlgorithmIdentifier` with NULL as parameters.
    fn identifier(self) -> Vec<u8> {
        der::sequence([der::oid(self.id()), der::element(der::NULL, &[])])
    }
}

impl Scheme {
    /// The `AlgorithmIdentifier`, as most programs write it.
    pub fn identifier(self) -> Vec<u8> {
        let id = match self {
            Scheme::Ecdsa(Hash::Md5 | Hash::Sha1) => "1.2.840.10045.4.1",
            Scheme::Ecdsa(Hash::Sha256) => "1.2.840.10045.4.3.2",
            Scheme::Ecdsa(Hash::Sha384) => "1.2.840.10045.4.3.3",
            Scheme::Ecdsa(Hash::Sha512) => "1.2.840.10045.4.3.4",
            Scheme::Rsa(Hash::Md5) => "1.2.840.113549.1.1.4",
            Scheme::Rsa(Hash::Sha1) => "1.2.840.113549.1.1.5",
            Scheme::Rsa(Hash::Sha256) => "1.2.840.113549.1.1.11",
            Scheme::Rsa(Hash::Sha384) => "1.2.840.113549.1.1.12",
            Scheme::Rsa(Hash::Sha512) => "1.2.840.113549.1.1.13",
            Scheme::Pss(_) => "1.2.840.113549.1.1.10",
            Scheme::Ed25519 => "1.3.101.112",
        };
        let parameters = match self {
            Scheme::Ecdsa(_) | Scheme::Ed25519 => Vec::new(),
            Scheme::Rsa(_) => der::element(der::NULL, &[]),
            Scheme::Pss(hash) => pss_parameters(hash, hash, hash.length() as i64),
        };
        der::sequence([der::oid(id), parameters])
    }
}

pub fn pss_parameters(hash: Hash, mask: Hash, salt: i64) -> Vec<u8> {
    let mask = der::sequence([der::oid("1.2.840.113549.1.1.8"), mask.identifier()]);
    der::sequence([
        der::element(der::context_of_parts(0), &hash.identifier()),
        der::element(der::context_of_parts(1), &mask),
        der::element(der::context_of_parts(2), &der::integer(salt)),
    ])
}

impl Key {
    /// The scheme that programs choose for such a key.
    pub fn usual_scheme(&self) -> Scheme {
        match self.kind {
            Kind::P224 | Kind::P256 => Scheme::Ecdsa(Hash::Sha256),
            Kind::P384 => Scheme::Ecdsa(Hash::Sha384),
            Kind::P521 => Scheme::Ecdsa(Hash::Sha512),
            Kind::Ed25519 => Scheme::Ed25519,
            Kind::Rsa(..) => Scheme::Rsa(Hash::Sha256),
        }
    }

    /// A signature that holds if the scheme fits the key.
    pub fn sign(&self, scheme: Scheme, message: &[u8]) -> Vec<u8> {
        match (&self.secret, scheme) {
            (Secret::Curve(curve, share), Scheme::Ecdsa(hash)) => curve.sign(share, &hash.digest(message)),
            (Secret::Ed25519(pair), Scheme::Ed25519) => pair.sign(message).as_ref().to_vec(),
            (Secret::Rsa(pair), Scheme::Rsa(hash) | Scheme::Pss(hash)) => {
                let is_pss = matches!(scheme, Scheme::Pss(_));
                let padding: &dyn signature::RsaEncoding = match (is_pss, hash) {
                    (false, Hash::Sha256) => &signature::RSA_PKCS1_SHA256,
                    (false, Hash::Sha384) => &signature::RSA_PKCS1_SHA384,
                    (false, Hash::Sha512) => &signature::RSA_PKCS1_SHA512,
                    (true, Hash::Sha256) => &signature::RSA_PSS_SHA256,
                    (true, Hash::Sha384) => &signature::RSA_PSS_SHA384,
                    (true, Hash::Sha512) => &signature::RSA_PSS_SHA512,
                    (_, Hash::Md5 | Hash::Sha1) => return vec![1; pair.public_modulus_len()],
                };
                let mut out = vec![0; pair.public_modulus_len()];
                pair.sign(padding, &SystemRandom::new(), message, &mut out).expect("the length fits");
                out
            }
            (Secret::ShortRsa(modulus, exponent), Scheme::Rsa(hash)) => {
                let digest = der::element(der::OCTET_STRING, &hash.digest(message));
                let signed = der::sequence([hash.identifier(), digest]);
                let padding = vec![0xff; modulus.len() * 8 - signed.len() - 3];
                let padded = [vec![0, 1], padding, vec![0], signed].concat();
                big_endian(&power(&limbs(&padded), exponent, modulus))
            }
            _ => vec![1; 64],
        }
    }
}

impl Curve {
    /// ECDSA with 1 as the secret number of each signature. That gives the key away, which protects nothing, and needs no
    /// multiplication on the curve: `half` is the generator's first coordinate, and `share` is `half` times the key.
    fn sign(&self, share: &[u64], digest: &[u8]) -> Vec<u8> {
        let mut sum = limbs(&digest[..digest.len().min(self.bytes)]);
        sum.resize(self.order.len() + 1, 0);
        add(&mut sum, share);
        while !is_less(&sum, &self.order) {
            subtract(&mut sum, &self.order);
        }
        der::sequence([der::unsigned(&self.half), der::unsigned(&big_endian(&sum))])
    }
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hexadecimal"))
        .collect()
}

// Numbers are slices of 64 bits each, the lowest first.

fn limbs(bytes: &[u8]) -> Vec<u64> {
    bytes.rchunks(8).map(|limb| limb.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))).collect()
}

fn big_endian(number: &[u64]) -> Vec<u8> {
    number.iter().rev().flat_map(|limb| limb.to_be_bytes()).collect()
}

fn is_less(a: &[u64], b: &[u64]) -> bool {
    let limb = |number: &[u64], at| number.get(at).copied().unwrap_or(0);
    let at = (0..a.len().max(b.len())).rev().find(|at| limb(a, *at) != limb(b, *at));
    at.is_some_and(|at| limb(a, at) < limb(b, at))
}

fn add(a: &mut [u64], b: &[u64]) {
    let mut carry = 0;
    for (at, limb) in a.iter_mut().enumerate() {
        let sum = u128::from(*limb) + u128::from(b.get(at).copied().unwrap_or(0)) + carry;
        (*limb, carry) = (sum as u64, sum >> 64);
    }
}

fn subtract(a: &mut [u64], b: &[u64]) {
    let mut borrow = false;
    for (at, limb) in a.iter_mut().enumerate() {
        let (less, first) = limb.overflowing_sub(b.get(at).copied().unwrap_or(0));
        let (less, second) = less.overflowing_sub(u64::from(borrow));
        (*limb, borrow) = (less, first || second);
    }
}

/// `base` to the power of `exponent`, by Montgomery's multiplication.
fn power(base: &[u64], exponent: &[u8], modulus: &[u64]) -> Vec<u64> {
    let size = modulus.len();
    // Newton's iteration doubles the number of right bits.
    let inverse = (0..6)
        .fold(1_u64, |inverse, _| inverse.wrapping_mul(2_u64.wrapping_sub(modulus[0].wrapping_mul(inverse))));
    let multiply = |a: &[u64], b: &[u64]| {
        let mut out = vec![0_u64; size + 2];
        for limb in a {
            let mut accumulate = |factor: u64, number: &[u64]| {
                let mut carry = 0;
                for (at, limb) in out.iter_mut().enumerate() {
                    let product = u128::from(factor) * u128::from(number.get(at).copied().unwrap_or(0));
                    let sum = u128::from(*limb) + product + carry;
                    (*limb, carry) = (sum as u64, sum >> 64);
                }
                out[0]
            };
            let lowest = accumulate(*limb, b);
            accumulate(lowest.wrapping_mul(inverse.wrapping_neg()), modulus);
            out.rotate_left(1);
        }
        if !is_less(&out, modulus) {
            subtract(&mut out, modulus);
        }
        out.truncate(size);
        out
    };
    let shifted = |number: &[u64], bits: usize| {
        let mut out = number.to_vec();
        out.push(0);
        for _ in 0..bits {
            let same = out.clone();
            add(&mut out, &same);
            if !is_less(&out, modulus) {
                subtract(&mut out, modulus);
            }
        }
        out.truncate(size);
        out
    };
    let one: Vec<u64> = (0..size).map(|at| u64::from(at == 0)).collect();
    let base = shifted(base, 64 * size);
    let mut out = shifted(&one, 64 * size);
    for bit in exponent.iter().flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1)) {
        out = multiply(&out, &out);
        if bit == 1 {
            out = multiply(&out, &base);
        }
    }
    multiply(&out, &one)
}
