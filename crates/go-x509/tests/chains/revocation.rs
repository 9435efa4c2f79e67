//! Revocation lists, most of them with one fault or none.

use super::damage::Damage;
use super::der;
use super::draw::Draw;
use super::keys::{Hash, Scheme};
use super::name::Name;
use super::plan::{AUTHORITY_KEY_ID, DAY, NOW};
use super::time::Time;

const REASON: &str = "2.5.29.21";
const NUMBER: &str = "2.5.29.20";

fn extension(id: &str, value: Vec<u8>, draw: &mut Draw) -> Vec<u8> {
    let critical = draw.pick(&[vec![], vec![], vec![], der::element(der::BOOLEAN, &[0xff])]);
    der::sequence([der::oid(id), critical, der::element(der::OCTET_STRING, &value)])
}

fn entry(draw: &mut Draw) -> Vec<u8> {
    let serial =
        draw.pick(&[&[5][..], &[0x10, 0], &[0, 0x80], &[0], &[0xfb], &[0xff, 0x7f], &[0x80, 0], &[1; 20]]);
    let reason = extension(REASON, der::element(0x0a, &[draw.pick(&[1, 5])]), draw);
    let other = extension(NUMBER, vec![5, 0], draw);
    let extensions =
        draw.pick(&[vec![], vec![], der::sequence([reason.clone()]), der::sequence([reason, other])]);
    der::sequence([der::element(der::INTEGER, serial), Time::new(NOW - DAY).to_der(), extensions])
}

pub fn list(draw: &mut Draw) -> Vec<u8> {
    let version = if draw.percent(90) {
        der::integer(1)
    } else {
        draw.pick(&[vec![], der::integer(0), der::integer(2)])
    };
    let algorithm = Scheme::Ecdsa(Hash::Sha256).identifier();
    let next = if draw.percent(80) { Time::new(NOW + DAY).to_der() } else { vec![] };
    let entries: Vec<Vec<u8>> = (0..draw.below(4)).map(|_| entry(draw)).collect();
    let entries = if entries.is_empty() && draw.percent(70) { vec![] } else { der::sequence(entries) };
    let key_id = der::sequence([der::element(der::context(0), &[7; 20])]);
    let extensions = [extension(NUMBER, der::integer(7), draw), extension(AUTHORITY_KEY_ID, key_id, draw)];
    let extensions = der::element(der::context_of_parts(0), &der::sequence(extensions));
    let extensions = if draw.percent(70) { extensions } else { vec![] };
    let update = Time::new(NOW - DAY).to_der();
    let issuer = Name::new("root").to_der();
    let signed = der::sequence([version, algorithm.clone(), issuer, update, next, entries, extensions]);
    let list = der::sequence([signed, algorithm, der::bits(&[5; 64])]);
    if draw.percent(60) { Damage::draw(draw).apply(&list) } else { list }
}
