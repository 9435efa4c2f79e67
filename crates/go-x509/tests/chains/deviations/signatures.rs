//! Keys, algorithms and signatures.

use super::super::damage::{Change, Damage};
use super::super::der;
use super::super::draw::Draw;
use super::super::keys::{self, Hash, KEYS, Kind, Scheme};
use super::super::plan::Plan;
use super::{Deviate, authority, target};

pub const KINDS: &[(usize, Deviate)] = &[
    (12, kind_of_key),
    (6, scheme),
    (3, parameters),
    (2, different_algorithms),
    (4, damaged_signature),
    (5, unusual_key),
    (2, length_of_rsa_key),
    (4, key_ids),
];

const HASHES: [Hash; 5] = [Hash::Md5, Hash::Sha1, Hash::Sha256, Hash::Sha384, Hash::Sha512];

fn kind_of_key(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let kind = draw.pick(&[
        Kind::P224,
        Kind::P384,
        Kind::P384,
        Kind::P521,
        Kind::Ed25519,
        Kind::Ed25519,
        Kind::Rsa(1024, 65537),
        Kind::Rsa(2048, 65537),
        Kind::Rsa(2048, 65537),
        Kind::Rsa(2048, 65537),
        Kind::Rsa(2048, 3),
        Kind::Rsa(2048, 4_294_967_311),
        Kind::Rsa(3072, 65537),
        Kind::Rsa(4096, 65537),
    ]);
    plan.certificates[at].key = draw.pick(&keys::of(kind));
    format!("certificate {at} has a key of kind {kind:?}")
}

/// Another algorithm than the authority's usual one.
fn scheme(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let issuer = plan.certificates[at].issuer;
    let hash = draw.pick(&HASHES);
    let fitting = match KEYS[plan.certificates[issuer].key].kind {
        Kind::Ed25519 => Scheme::Ed25519,
        Kind::Rsa(..) => draw.pick(&[Scheme::Rsa(hash), Scheme::Pss(hash), Scheme::Pss(hash)]),
        _ => Scheme::Ecdsa(hash),
    };
    let any = draw.pick(&[Scheme::Ecdsa(hash), Scheme::Rsa(hash), Scheme::Pss(hash), Scheme::Ed25519]);
    let scheme = if draw.percent(70) { fitting } else { any };
    plan.certificates[at].scheme = Some(scheme);
    format!("certificate {at} is signed with {scheme:?}")
}

/// Unusual forms of the algorithm's identifier.
fn parameters(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let issuer = plan.certificates[at].issuer;
    let scheme = plan.certificates[at].scheme.unwrap_or(KEYS[plan.certificates[issuer].key].usual_scheme());
    let null = der::element(der::NULL, &[]);
    let identifier = match draw.below(8) {
        // The identifier without and with parameters.
        0 | 1 => match scheme {
            Scheme::Rsa(_) => der::sequence([der::oid("1.2.840.113549.1.1.11")]),
            Scheme::Ed25519 => der::sequence([der::oid("1.3.101.112"), null]),
            _ => der::sequence([der::oid("1.2.840.10045.4.3.2"), null]),
        },
        // One that only Microsoft's `makecert` writes, DSA, MD2, Ed448, SHA3.
        2 => der::sequence([der::oid(draw.pick(&[
            "1.3.14.3.2.29",
            "1.2.840.10040.4.3",
            "2.16.840.1.101.3.4.3.2",
            "1.2.840.113549.1.1.2",
            "1.3.101.113",
            "2.16.840.1.101.3.4.3.10",
        ]))]),
        3..=5 => {
            let root = plan.authorities().last().copied().unwrap_or(0);
            plan.certificates[root].key = keys::of(Kind::Rsa(2048, 65537))[0];
            plan.certificates[at].issuer = root;
            let hash = draw.pick(&HASHES[1..]);
            plan.certificates[at].scheme = Some(Scheme::Pss(hash));
            let mask = if draw.percent(80) { hash } else { draw.pick(&HASHES) };
            let salt = if draw.percent(80) { hash.length() as i64 } else { draw.pick(&[0, 20, 222]) };
            let identifier =
                der::sequence([der::oid("1.2.840.113549.1.1.10"), keys::pss_parameters(hash, mask, salt)]);
            if draw.percent(60) { Damage::draw(draw).apply(&identifier) } else { identifier }
        }
        _ => Damage::draw(draw).apply(&scheme.identifier()),
    };
    let text = format!("certificate {at} has the signature algorithm {identifier:02x?}");
    plan.certificates[at].algorithms = Some([identifier.clone(), identifier]);
    text
}

fn different_algorithms(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let [usual, other] = [Scheme::Ecdsa(Hash::Sha256), Scheme::Ecdsa(Hash::Sha384)].map(Scheme::identifier);
    plan.certificates[at].algorithms = Some(if draw.percent(50) { [usual, other] } else { [other, usual] });
    format!("certificate {at} names two algorithms")
}

fn damaged_signature(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let change = match draw.below(5) {
        0 => Change::Append(vec![0]),
        1 => Change::CutOff(1),
        2 => Change::Contents(vec![0]),
        3 => Change::Prepend(vec![0]),
        _ => Change::Byte(1 + draw.below(40), draw.pick(&[0, 1, 0x55, 0xff])),
    };
    let damage = Damage { at: draw.below(4), change };
    plan.certificates[at].signature_damage = Some(damage.clone());
    format!("certificate {at} has a damaged signature: {damage:?}")
}

/// Keys with which no authority signs.
fn unusual_key(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = if draw.percent(80) { 0 } else { authority(plan, draw) };
    let algorithm = |id: &str, parameters: &[u8]| der::sequence([der::oid(id), parameters.to_vec()]);
    let (null, point) = (der::element(der::NULL, &[]), &KEYS[0].info[26..]);
    let [good, zero, negative] = [5, 0, -5].map(der::integer);
    let dsa =
        |numbers: [&Vec<u8>; 3]| algorithm("1.2.840.10040.4.1", &der::sequence(numbers.map(Clone::clone)));
    let modulus = der::unsigned(&[0xc1; 256]);
    let choices = [
        ("DSA", keys::key_info(dsa([&good, &good, &good]), &good)),
        ("DSA with a zero", keys::key_info(dsa([&good, &zero, &good]), &good)),
        ("DSA without parameters", keys::key_info(algorithm("1.2.840.10040.4.1", &null), &good)),
        ("X25519", keys::key_info(algorithm("1.3.101.110", &[]), &[9; 32])),
        ("X25519, short", keys::key_info(algorithm("1.3.101.110", &[]), &[9; 31])),
        ("X25519 with parameters", keys::key_info(algorithm("1.3.101.110", &null), &[9; 32])),
        ("Ed448", keys::key_info(algorithm("1.3.101.113", &[]), &[9; 57])),
        ("Ed25519, short", keys::key_info(algorithm("1.3.101.112", &[]), &[9; 31])),
        ("Ed25519 with parameters", keys::key_info(algorithm("1.3.101.112", &null), &[9; 32])),
        ("Ed25519 that is no point", keys::key_info(algorithm("1.3.101.112", &[]), &[2; 32])),
        ("a curve of blockchains", keys::curve_key("1.3.132.0.10", point)),
        ("a point that is not on its curve", keys::curve_key("1.2.840.10045.3.1.7", &[4; 65])),
        ("a point of another curve", keys::curve_key("1.3.132.0.34", point)),
        ("a compressed point", keys::curve_key("1.2.840.10045.3.1.7", &[&[3], &point[1..33]].concat())),
        ("the point at infinity", keys::curve_key("1.2.840.10045.3.1.7", &[0])),
        ("no curve", keys::key_info(algorithm("1.2.840.10045.2.1", &null), point)),
        ("RSA for PSS only", keys::key_info(algorithm("1.2.840.113549.1.1.10", &[]), &[5; 20])),
        ("RSA without parameters", keys::key_info(algorithm("1.2.840.113549.1.1.1", &[]), &[5; 20])),
        ("RSA with exponent 1", keys::rsa_key(modulus.clone(), der::integer(1))),
        ("RSA with an even exponent", keys::rsa_key(modulus.clone(), der::integer(65536))),
        ("RSA with exponent 0", keys::rsa_key(modulus.clone(), zero.clone())),
        ("RSA with a long exponent", keys::rsa_key(modulus.clone(), modulus.clone())),
        ("RSA with exponent 2^62", keys::rsa_key(modulus.clone(), der::integer((1 << 62) + 1))),
        ("RSA with a negative modulus", keys::rsa_key(negative, der::integer(65537))),
        ("RSA with an even modulus", keys::rsa_key(der::unsigned(&[0xc0; 256]), der::integer(65537))),
    ];
    let (name, info) = draw.pick(&choices);
    plan.certificates[at].key_info = Some(info);
    format!("certificate {at} has an unusual key: {name}")
}

fn length_of_rsa_key(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let (bytes, first) =
        draw.pick(&[(32, 0xff), (64, 0xff), (127, 0xff), (128, 0xff), (1024, 0xff), (1025, 1), (1025, 0xff)]);
    let modulus = [vec![first], vec![0xc1; bytes - 1]].concat();
    plan.certificates[at].key_info = Some(keys::rsa_key(der::unsigned(&modulus), der::integer(65537)));
    format!("certificate {at} has an RSA key of {bytes} bytes that begin with {first:#x}")
}

/// The key ids of an authority and of the certificates that it signs.
fn key_ids(plan: &mut Plan, draw: &mut Draw) -> String {
    use super::super::plan::{AUTHORITY_KEY_ID, Extension, KEY_ID};
    let at = target(plan, draw);
    let id = draw.pick(&[AUTHORITY_KEY_ID, AUTHORITY_KEY_ID, KEY_ID]);
    let own = der::element(der::context(0), &[7; 20]);
    let values = [
        None,
        None,
        Some(der::sequence([own.clone()])),
        Some(der::sequence([])),
        Some(der::sequence([der::element(der::context(2), &[1]), own.clone()])),
        Some(der::sequence([der::element(der::context_of_parts(0), &own)])),
        Some(der::element(der::OCTET_STRING, &[7; 20])),
        Some(der::element(der::OCTET_STRING, &[])),
        Some(vec![]),
    ];
    let value = draw.pick(&values);
    let text = format!("certificate {at}: extension {id} is {value:02x?}");
    let certificate = &mut plan.certificates[at];
    let Some(value) = value else {
        certificate.remove(id);
        return text;
    };
    let extension = Extension::new(id, value);
    let is_critical = draw.percent(20);
    certificate.set(if is_critical { extension.critical() } else { extension });
    format!("{text} (critical: {is_critical})")
}
