//! Subjects and issuers, and the small fields before and behind them.

use super::super::der;
use super::super::draw::Draw;
use super::super::name::{Attribute, COMMON_NAME, Name, ORGANIZATION};
use super::super::plan::{ALTERNATIVE_NAMES, HOST, Plan};
use super::{Deviate, authority, target};

pub const KINDS: &[(usize, Deviate)] = &[
    (8, common_names),
    (8, string_type),
    (3, other_subject),
    (4, issuer_spelled_differently),
    (2, host_as_common_name),
    (2, version),
    (2, serial),
    (2, unique_ids),
];

/// Texts of the string types, right and wrong ones.
const TEXTS: &[(u8, &[u8])] = &[
    (der::UTF8, "jürgen".as_bytes()),
    (der::UTF8, b"ann\0"),
    (der::UTF8, b"\xff\xfe"),
    (der::UTF8, b"\xed\xa0\x80"),
    (der::UTF8, b"\xc0\x80"),
    (der::UTF8, b"a\nb\"c\\"),
    (der::UTF8, "\u{200b}\u{85}\u{1f600}\u{feff}\u{fffd}".as_bytes()),
    (der::PRINTABLE, b"ann"),
    (der::PRINTABLE, b"*.internal & sons"),
    (der::PRINTABLE, b"a '()+,-./:=?"),
    (der::PRINTABLE, b"ann_1"),
    (der::PRINTABLE, b"ann@internal"),
    (der::PRINTABLE, "jürgen".as_bytes()),
    (der::T61, b"j\xfcrgen"),
    (der::T61, b"ann"),
    (der::T61, b"\x00\x1b\x80\xff"),
    (der::BMP, b"\0a\0n\0n"),
    (der::BMP, b"\0a\0n\0n\0\0"),
    (der::BMP, b"\0a\0n\0"),
    (der::BMP, b"\0\0"),
    (der::BMP, b"\0\0\0\0"),
    (der::BMP, b"\0j\0\xfc\x20\xac"),
    (der::BMP, b"\0a\xd8\x3d\xde\x00"),
    (der::BMP, b"\xff\xfe"),
    (der::BMP, b"\xfd\xd0"),
    (der::BMP, b"\xfd\xf0\xff\xfd"),
    (der::IA5, b"ann@internal"),
    (der::IA5, b"ann\x7f"),
    (der::IA5, b"ann\x80"),
    (der::IA5, "jürgen".as_bytes()),
    (der::NUMERIC, b"12 34"),
    (der::NUMERIC, b"12a"),
    (der::UNIVERSAL, b"\0\0\0a"),
    (der::VISIBLE, b"ann"),
    (der::OCTET_STRING, b"ann"),
    (der::INTEGER, b"\x05"),
    (der::SEQUENCE, b""),
    (der::context(2), b"ann"),
];

const ATTRIBUTES: &[&str] = &[
    COMMON_NAME,
    ORGANIZATION,
    "2.5.4.5",
    "2.5.4.6",
    "2.5.4.11",
    "2.5.4.3.1",
    "0.9.2342.19200300.100.1.25",
    "1.2.840.113549.1.9.1",
    "2.999.268435455",
    "2.999.4294967296",
];

/// Several common names, in one set or in several. A directory service writes the one that counts last.
fn common_names(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let count = draw.pick(&[0, 1, 2, 2, 3]);
    let texts = ["Users", "ann", "", "root", "\u{20ac}"];
    let names: Vec<Attribute> = (0..count).map(|_| Attribute::new(COMMON_NAME, draw.pick(&texts))).collect();
    let in_one_set = draw.percent(30);
    let mut sets = if in_one_set { vec![names] } else { names.into_iter().map(|name| vec![name]).collect() };
    if draw.percent(30) {
        let organization = vec![Attribute::new(ORGANIZATION, "Example")];
        let place = draw.below(sets.len() + 1);
        sets.insert(place, organization);
    }
    let text = format!("certificate {at} has {count} common names (one set: {in_one_set})");
    plan.certificates[at].subject = Name(sets);
    text
}

fn string_type(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let (tag, text) = draw.pick(TEXTS);
    let id = if draw.percent(80) { COMMON_NAME } else { draw.pick(ATTRIBUTES) };
    let sets = &mut plan.certificates[at].subject.0;
    sets.retain(|set| set.iter().all(|attribute| attribute.id != id));
    sets.push(vec![Attribute { id, tag, text: text.to_vec() }]);
    format!("certificate {at}: attribute {id} with tag {tag:#x} is {:?}", String::from_utf8_lossy(text))
}

fn other_subject(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let sets = match draw.below(5) {
        0 | 1 => vec![],
        2 => vec![vec![]],
        3 => vec![vec![], vec![Attribute::new(COMMON_NAME, "ann")]],
        _ => (0..30).map(|_| vec![Attribute::new(draw.pick(ATTRIBUTES), "part")]).collect(),
    };
    plan.certificates[at].subject = Name(sets);
    format!("certificate {at} has a subject of {} sets", plan.certificates[at].subject.0.len())
}

/// Equal as text, and different as bytes.
fn issuer_spelled_differently(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = if draw.percent(80) { 0 } else { authority(plan, draw) };
    let mut name = plan.certificates[plan.certificates[at].issuer].subject.clone();
    let change = draw.below(4);
    for attribute in name.0.iter_mut().flatten() {
        match change {
            0 | 1 => attribute.tag = der::PRINTABLE,
            2 => attribute.text.make_ascii_uppercase(),
            _ => attribute.text.push(b' '),
        }
    }
    plan.certificates[at].issuer_name = Some(name);
    let how = ["another string type", "another string type", "upper case", "a space more"][change];
    format!("certificate {at} spells its issuer with {how}")
}

/// The time before alternative names.
fn host_as_common_name(plan: &mut Plan, draw: &mut Draw) -> String {
    let name = draw.pick(&[HOST, HOST, "*.internal", "ETCD.internal", "etcd.internal."]);
    plan.certificates[0].subject = Name::new(name);
    let has_others = draw.percent(20);
    if !has_others {
        plan.certificates[0].remove(ALTERNATIVE_NAMES);
    }
    format!("the common name is the host {name:?} (alternative names: {has_others})")
}

fn version(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let version = draw.pick(&[None, Some(0), Some(1), Some(1), Some(3), Some(-1), Some(1 << 40)]);
    plan.certificates[at].version = version;
    let has_extensions = draw.percent(50);
    if !has_extensions {
        plan.certificates[at].extensions.clear();
    }
    format!("certificate {at} has version {version:?} (extensions: {has_extensions})")
}

fn serial(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let long = [vec![0x7f], draw.bytes(40)].concat();
    let serials = [&[0][..], &[], &[0x80], &[0xff], &[0, 1], &[0, 0x80], &[0xff, 0xff], &[0x80; 20], &long];
    let serial = draw.pick(&serials).to_vec();
    plan.certificates[at].serial = serial.clone();
    format!("certificate {at} has the serial number {serial:02x?}")
}

fn unique_ids(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let [first, second] = [1, 2].map(|number| der::element(der::context(number), &[0, 5]));
    let ids = draw.pick(&[
        first.clone(),
        second.clone(),
        [first.clone(), second.clone()].concat(),
        [second, first].concat(),
        der::element(der::context_of_parts(1), &der::bits(&[5])),
    ]);
    plan.certificates[at].unique_ids = ids.clone();
    format!("certificate {at} has unique ids {ids:02x?}")
}
