//! Alternative names, and the hosts that they are compared with.

use super::super::der;
use super::super::draw::Draw;
use super::super::plan::{ALTERNATIVE_NAMES, Extension, Plan};
use super::{Deviate, target};

pub const KINDS: &[(usize, Deviate)] = &[(25, alternative_names), (10, dialled)];

const LABELS: &[&str] = &["etcd", "etcd", "m1", "M1", "*", "my_etcd", "node-", "-node", "1", "e*", "*e"];
const DOMAINS: &[&str] =
    &["internal", "internal", "INTERNAL", "office.internal", "office.internal", "example", ""];

/// Names that no grammar makes.
const ODD_HOSTS: &[&str] = &[
    "",
    ".",
    "*",
    "*.",
    "*.*.internal",
    "etcd..internal",
    ".internal",
    "etcd.internal:2379",
    "büro.internal",
    "bücher",
    "xn--bcher-kva.internal",
    "etcd .internal",
    "etcd.internal\0",
    "K.internal",
    "[etcd.internal]",
    "etcd.internal..",
    "a.very.long.name.with.many.labels.below.internal",
];

const ADDRESSES: &[&str] = &[
    "10.0.0.1",
    "10.0.0.1",
    "10.0.0.2",
    "[10.0.0.1]",
    "10.0.0.1.",
    "010.0.0.1",
    "10.0.1",
    "10.0.0.1:2379",
    "::ffff:10.0.0.1",
    "::FFFF:a00:1",
    "::10.0.0.1",
    "::1",
    "[::1]",
    "[::1",
    "[]",
    "0:0:0:0:0:0:0:1",
    "0000:0:0::1",
    "00000::1",
    "fe80::1",
    "fe80::1%eth0",
    "[fe80::1%eth0]",
    "1:2:3:4:5:6:7::",
    "1::2::3",
    "256.0.0.1",
];

const ADDRESS_BYTES: &[&[u8]] = &[
    &[10, 0, 0, 1],
    &[10, 0, 0, 1],
    &[10, 0, 0, 2],
    &[192, 168, 1, 1],
    &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1],
    &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1],
    &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10, 0, 0, 1],
    &[0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1],
];

const NO_ADDRESSES: &[&[u8]] = &[&[], &[10, 0, 0], &[10, 0, 0, 1, 255, 255, 255, 0]];

const MAILBOXES: &[&str] =
    &["ann@internal", "ann@internal", "Ann@Internal", "bob@office.internal", "a+b@example"];

const ODD_MAILBOXES: &[&str] = &[
    "ann",
    "@internal",
    "ann@",
    "a..b@internal",
    ".a@internal",
    "a.@internal",
    "\"a b\"@internal",
    "\"a\\\"b\"@internal",
    "\"a\\\n\"@internal",
    "\"a\\",
    "\"a\n\"@internal",
    "\"a",
    "\"a\"internal",
    "a\\ b@internal",
    "a\\",
    "a b@internal",
    "ann@internal.",
    "ann@.internal",
    "ann@a b",
    "ann@@internal",
    "jürgen@internal",
    "",
];

/// The parts of a URI.
const SCHEMES: &[&str] = &["https://", "https://", "http://", "spiffe://", "HTTP://", "db+x://", "//"];
const USERS: &[&str] = &["ann@", "ann:secret@", "A_1:b:c@", "a%20b@", "a%zz@", "a:%zz@", "a b@", "a@b@", "@"];
const PORTS: &[&str] = &[":2379", ":2379", ":", ":x", ":1:2", ":1,b:2"];
const PATHS: &[&str] =
    &["/a", "/a b", "/%zz", "/a%2Fb", "/[a]", "?b=%zz", "/a?b=c#d", "#%zz", "/a#b%20c", "/ä", "/a;b?"];

const ODD_URIS: &[&str] = &[
    "urn:uuid:1",
    "mailto:ann@internal",
    "etcd.internal",
    "etcd.internal:2379",
    "/a",
    "1a:b",
    ":a",
    "a:b:c",
    "a/b:c",
    "a%zz:b",
    "https:",
    "https:///a",
    "///a",
    "https://a%20b/",
    "https://a%25b/",
    "https://[::1/",
    "https://a[::1]/",
    "https://[::1]x/",
    "https://[10.0.0.1]/",
    "https://[a]/",
    "https://[fe80::1%25eth0]/",
    "https://[fe80::1%25]/",
    "https://[fe80::1%zz]/",
    "https://[::1%25%41]/",
    "https://a\"b<c>/",
    "https://a^b/",
    "https://a/\u{7f}",
    "*",
    "",
];

/// Kinds of names that certificates and constraints have, with their tags.
pub const DNS: u8 = der::context(2);
pub const ADDRESS: u8 = der::context(7);
pub const EMAIL: u8 = der::context(1);
pub const URI: u8 = der::context(6);

pub fn host(draw: &mut Draw) -> String {
    if draw.percent(15) {
        return draw.pick(ODD_HOSTS).to_owned();
    }
    let (label, domain) = (draw.pick(LABELS), draw.pick(DOMAINS));
    let dot = if domain.is_empty() { "" } else { "." };
    format!("{label}{dot}{domain}{}", if draw.percent(8) { "." } else { "" })
}

/// A host or an address.
pub fn place(draw: &mut Draw) -> String {
    let place = if draw.percent(75) { host(draw) } else { draw.pick(ADDRESSES).to_owned() };
    if draw.percent(15) { slip(place, draw) } else { place }
}

/// The text with one letter less, more or other.
pub fn slip(text: String, draw: &mut Draw) -> String {
    let mut letters: Vec<char> = text.chars().collect();
    let at = draw.below(letters.len());
    let letter = draw.pick(&"..::-_*@%[]/\\\"?# aA01fé\0".chars().collect::<Vec<_>>());
    match draw.below(3) {
        0 => letters.insert(at, letter),
        1 => drop(letters.drain(at..letters.len().min(at + 1))),
        _ => letters.splice(at..letters.len().min(at + 1), [letter]).for_each(drop),
    }
    letters.into_iter().collect()
}

fn uri(draw: &mut Draw) -> String {
    if draw.percent(20) {
        return draw.pick(ODD_URIS).to_owned();
    }
    let mut part =
        |parts: &[&'static str], percent| if draw.percent(percent) { draw.pick(parts) } else { "" };
    let (scheme, user, port, path) = (part(SCHEMES, 100), part(USERS, 12), part(PORTS, 20), part(PATHS, 60));
    let host = if draw.percent(60) { "etcd.internal".to_owned() } else { place(draw) };
    format!("{scheme}{user}{host}{port}{path}")
}

/// A name of this kind, which usually is valid.
pub fn name(kind: u8, draw: &mut Draw) -> Vec<u8> {
    let is_odd = draw.percent(if kind == EMAIL { 25 } else { 8 });
    if draw.percent(8) && kind != ADDRESS {
        let text = match kind {
            EMAIL => draw.pick(MAILBOXES).to_owned(),
            URI => uri(draw),
            _ => host(draw),
        };
        return slip(text, draw).into();
    }
    match kind {
        ADDRESS => draw.pick(if is_odd { NO_ADDRESSES } else { ADDRESS_BYTES }).to_vec(),
        EMAIL => draw.pick(if is_odd { ODD_MAILBOXES } else { MAILBOXES }).into(),
        URI => uri(draw).into(),
        _ if is_odd && draw.percent(30) => vec![b'a', 0xff],
        _ => host(draw).into(),
    }
}

/// Names that no program checks: one of Microsoft's directory, X.400, a directory's name, EDI and an object identifier;
/// and names with wrong tags.
fn unknown_name(draw: &mut Draw) -> (u8, Vec<u8>) {
    draw.pick(&[
        (der::context_of_parts(0), der::oid("1.3.6.1.4.1.311.20.2.3")),
        (der::context_of_parts(3), vec![]),
        (der::context_of_parts(4), der::sequence([])),
        (der::context_of_parts(5), vec![]),
        (der::context(8), vec![0x2a, 3]),
        (der::context_of_parts(2), b"etcd.internal".to_vec()),
        (der::UTF8, b"etcd.internal".to_vec()),
    ])
}

/// An extension with these names, and the first of them in words.
pub fn extension(names: &[(u8, Vec<u8>)], draw: &mut Draw) -> (Extension, String) {
    let value = der::sequence(names.iter().map(|(tag, text)| der::element(*tag, text)));
    let extension = Extension::new(ALTERNATIVE_NAMES, value);
    let is_critical = draw.percent(20);
    let words = names.iter().take(5).map(|(tag, text)| in_words(*tag, text)).collect::<Vec<_>>().join(", ");
    let words = format!("{} alternative names: {words} (critical: {is_critical})", names.len());
    (if is_critical { extension.critical() } else { extension }, words)
}

pub fn in_words(tag: u8, text: &[u8]) -> String {
    match str::from_utf8(text) {
        Ok(text) if tag != ADDRESS => format!("[{}] {text:?}", tag & 0x1f),
        _ => format!("[{}] {text:?}", tag & 0x1f),
    }
}

fn alternative_names(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = if draw.percent(70) { 0 } else { target(plan, draw) };
    let kinds = [DNS, DNS, DNS, DNS, DNS, ADDRESS, ADDRESS, EMAIL, URI];
    let mut names = Vec::new();
    if at == 0 && draw.percent(60) {
        names.push((DNS, plan.dialled.clone().into()));
    }
    if draw.percent(3) {
        // So many that an error only counts them.
        let (kind, text) = draw.pick(&[(DNS, b"m1.internal".to_vec()), (ADDRESS, vec![10, 0, 0, 9])]);
        names.extend((0..draw.pick(&[98, 99, 100, 101])).map(|_| (kind, text.clone())));
    }
    for _ in 0..draw.pick(&[0, 1, 1, 1, 2, 2, 3, 4]) {
        let kind = draw.pick(&kinds);
        names.push(if draw.percent(6) { unknown_name(draw) } else { (kind, name(kind, draw)) });
    }
    let (extension, words) = extension(&names, draw);
    plan.certificates[at].set(extension);
    format!("certificate {at} has {words}")
}

fn dialled(plan: &mut Plan, draw: &mut Draw) -> String {
    plan.dialled = place(draw);
    format!("dialled: {:?}", plan.dialled)
}
