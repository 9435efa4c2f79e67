//! Extensions: those that say what a key is for, and the forms that all extensions have.

use super::super::damage::Damage;
use super::super::der;
use super::super::draw::Draw;
use super::super::plan::{
    ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, CLIENT, EXTENDED_USAGE, Extension, KEY_USAGE, Plan, SERVER,
};
use super::{Deviate, authority, target};

pub const KINDS: &[(usize, Deviate)] = &[
    (8, extended_usage),
    (5, key_usage),
    (7, basic_constraints),
    (3, none_at_all),
    (3, unknown),
    (3, twice),
    (5, critical),
    (3, addresses_of_lists),
    (6, damaged),
];

const ANY: &str = "2.5.29.37.0";

fn extended_usage(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    // Time stamps, signed programs, an unknown one, and those of Netscape and Microsoft.
    let others = ["1.3.6.1.5.5.7.3.8", "1.3.6.1.5.5.7.3.3", "1.2.3.4.5"];
    let old = ["2.16.840.1.113730.4.1", "1.3.6.1.4.1.311.10.3.3"];
    let one = [CLIENT, SERVER, ANY, others[0], others[2], old[0], old[1]];
    let usages = match draw.below(6) {
        0 => vec![],
        1 => vec![CLIENT, SERVER],
        2 | 3 => vec![draw.pick(&one)],
        _ => (0..2 + draw.below(2)).map(|_| draw.pick(&one)).collect(),
    };
    let extension = Extension::new(EXTENDED_USAGE, der::sequence(usages.iter().map(|usage| der::oid(usage))));
    let is_critical = draw.percent(30);
    plan.certificates[at].set(if is_critical { extension.critical() } else { extension });
    format!("certificate {at} is for {usages:?} (critical: {is_critical})")
}

fn key_usage(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    if draw.percent(25) {
        plan.certificates[at].remove(KEY_USAGE);
        return format!("certificate {at} has no key usage");
    }
    let flags =
        draw.pick(&[0, 1, 0b10_0000, 0b100_0000, 0b1_0000_0000, 0b1_0010_0000, 0b1_1111_1111, 0x8000]);
    let forms = [
        der::flags(flags),
        der::flags(flags),
        der::flags(flags),
        // With zeros at the end, and with bits that do not count.
        der::bits(&[4, 0]),
        der::element(der::BIT_STRING, &[1, 5]),
        der::element(der::BIT_STRING, &[8, 4]),
        der::element(der::BIT_STRING, &[]),
    ];
    let value = draw.pick(&forms);
    let text = format!("certificate {at} has key usage {value:02x?}");
    plan.certificates[at].set(Extension::new(KEY_USAGE, value).critical());
    text
}

fn basic_constraints(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = if draw.percent(30) { 0 } else { authority(plan, draw) };
    if draw.percent(15) {
        plan.certificates[at].remove(BASIC_CONSTRAINTS);
        return format!("certificate {at} has no basic constraints");
    }
    let ca = [vec![], der::element(der::BOOLEAN, &[0]), der::element(der::BOOLEAN, &[1])];
    let yes = der::element(der::BOOLEAN, &[0xff]);
    let ca = if draw.percent(75) { yes } else { draw.pick(&ca) };
    let length = match draw.below(4) {
        0 | 1 => vec![],
        2 => der::integer(draw.pick(&[0, 0, 1, 2])),
        _ => draw.pick(&[
            der::integer(-1),
            der::integer(i64::MAX),
            der::unsigned(&[0xff; 8]),
            der::unsigned(&[0xff; 9]),
            der::element(der::INTEGER, &[0, 1]),
            der::element(der::INTEGER, &[]),
        ]),
    };
    let value = der::sequence([ca, length]);
    let text = format!("certificate {at} has basic constraints {value:02x?}");
    let extension = Extension::new(BASIC_CONSTRAINTS, value);
    plan.certificates[at].set(if draw.percent(50) { extension.critical() } else { extension });
    text
}

/// As small scripts issue certificates.
fn none_at_all(plan: &mut Plan, draw: &mut Draw) -> String {
    plan.certificates[0].extensions.clear();
    let version = draw.pick(&[None, None, Some(2)]);
    plan.certificates[0].version = version;
    format!("no extensions, version {version:?}")
}

fn unknown(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    // Names of the issuer, a newest revocation list, a comment of Netscape, one of Kubernetes' kind, and ones that differ
    // from known ones in their last or only number.
    let id = draw.pick(&[
        "2.5.29.18",
        "2.5.29.46",
        "2.16.840.1.113730.1.13",
        "1.3.6.1.4.1.57683.2",
        "2.5.29.15.1",
        "2.5.28.15",
        "1.3.6.1.5.5.7.1.24",
        "2.5.29.4294967296",
        "0.0",
    ]);
    let value = draw.pick(&[vec![], vec![5, 0], vec![0xff; 200]]);
    let is_critical = draw.percent(40);
    let extension = Extension::new(id, value);
    plan.certificates[at].set(if is_critical { extension.critical() } else { extension });
    format!("certificate {at} has an extension {id} (critical: {is_critical})")
}

fn twice(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let certificate = &mut plan.certificates[at];
    if certificate.extensions.is_empty() {
        return "nothing".to_owned();
    }
    let extension = draw.pick(&certificate.extensions);
    let id = extension.id;
    certificate.extensions.push(extension);
    format!("certificate {at} has the extension {id} twice")
}

/// Another extension is critical, or the boolean has another form.
fn critical(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let certificate = &mut plan.certificates[at];
    if certificate.extensions.is_empty() {
        return "nothing".to_owned();
    }
    let place = draw.below(certificate.extensions.len());
    let byte = draw.pick(&[Some(0xff), Some(0xff), Some(0xff), None, Some(0), Some(1)]);
    certificate.extensions[place].critical = byte;
    format!("certificate {at}: extension {} has {byte:02x?} for critical", certificate.extensions[place].id)
}

/// One element of an extension of any kind is not as it should be.
fn damaged(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let address = der::element(der::context(6), b"http://ca.internal/list");
    let policy = || der::oid("1.2.3.4");
    let point = der::element(der::context_of_parts(0), &der::element(der::context_of_parts(0), &address));
    let tree = der::sequence([der::element(der::context(2), b"internal")]);
    let numbers = [0, 1].map(|number| der::element(der::context(number), &[1]));
    let (id, value) = draw.pick(&[
        ("2.5.29.14", der::element(der::OCTET_STRING, &[7; 20])),
        ("2.5.29.15", der::flags(1)),
        ("2.5.29.17", der::sequence([address.clone()])),
        ("2.5.29.19", der::sequence([der::element(der::BOOLEAN, &[0xff]), der::integer(1)])),
        ("2.5.29.30", der::sequence([der::element(der::context_of_parts(0), &tree)])),
        ("2.5.29.31", der::sequence([der::sequence([point])])),
        ("2.5.29.32", der::sequence([der::sequence([policy()])])),
        ("2.5.29.33", der::sequence([der::sequence([policy(), policy()])])),
        ("2.5.29.35", der::sequence([der::element(der::context(0), &[7; 20])])),
        ("2.5.29.36", der::sequence(numbers)),
        ("2.5.29.37", der::sequence([der::oid(CLIENT), der::oid(SERVER)])),
        ("2.5.29.54", der::integer(1)),
        ("1.3.6.1.5.5.7.1.1", der::sequence([der::sequence([der::oid("1.3.6.1.5.5.7.48.1"), address])])),
    ]);
    let damage = Damage::draw(draw);
    plan.certificates[at].set(Extension::new(id, damage.apply(&value)));
    format!("certificate {at}: extension {id} is damaged by {damage:?}")
}

/// Where to find revocation lists and the authority's certificate.
fn addresses_of_lists(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let address = der::element(der::context(6), b"http://ca.internal/list");
    let directory = der::element(der::context_of_parts(4), &plan.certificates[0].subject.to_der());
    let name = draw.pick(&[address.clone(), directory]);
    let (id, value) = if draw.percent(50) {
        let full = der::element(der::context_of_parts(0), &name);
        let point = der::element(der::context_of_parts(0), &full);
        let reasons = der::element(der::context(1), &[0, 0x60]);
        let issuer = der::element(der::context_of_parts(2), &name);
        let points = [vec![point.clone()], vec![point, reasons], vec![issuer], vec![], vec![address]];
        ("2.5.29.31", der::sequence([der::sequence(draw.pick(&points))]))
    } else {
        let method = der::oid(draw.pick(&["1.3.6.1.5.5.7.48.1", "1.3.6.1.5.5.7.48.2", "1.2.3"]));
        let descriptions = [vec![method.clone(), name], vec![method], vec![address], vec![]];
        ("1.3.6.1.5.5.7.1.1", der::sequence([der::sequence(draw.pick(&descriptions))]))
    };
    let extension = Extension::new(id, value.clone());
    let is_critical = draw.percent(15);
    plan.certificates[at].set(if is_critical { extension.critical() } else { extension });
    // Alternative names stay last, as most programs write them.
    plan.certificates[at].extensions.sort_by_key(|extension| extension.id == ALTERNATIVE_NAMES);
    format!("certificate {at}: extension {id} is {value:02x?} (critical: {is_critical})")
}
