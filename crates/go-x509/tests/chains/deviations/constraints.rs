//! Name constraints.

use super::super::der;
use super::super::draw::Draw;
use super::super::plan::{Extension, NAME_CONSTRAINTS, Plan};
use super::{Deviate, authority, hosts, target};

pub const KINDS: &[(usize, Deviate)] = &[(18, name_constraints)];

const DOMAINS: &[&str] = &[
    "internal",
    "internal",
    "Internal",
    ".internal",
    "etcd.internal",
    "office.internal",
    ".office.internal",
    "m1.internal",
    "example",
    "etcd",
    "nternal",
    "",
    ".",
    "..internal",
    "internal.",
    "*.internal",
    "a b",
    "a..b",
    "büro",
    "10.0.0.1",
    "::1",
];

const MAILBOXES: &[&str] =
    &["ann@internal", "Ann@internal", "ann@INTERNAL", "bob@internal", "ann@", "@", "\"a b\"@internal"];

const RANGES: &[&[u8]] = &[
    &[10, 0, 0, 0, 255, 0, 0, 0],
    &[10, 0, 0, 0, 255, 0, 0, 0],
    &[10, 0, 0, 1, 255, 255, 255, 255],
    &[10, 0, 0, 9, 255, 255, 255, 0],
    &[10, 0, 0, 0, 255, 255, 0, 0],
    &[10, 0, 0, 9, 255, 255, 255, 248],
    &[192, 168, 0, 0, 255, 255, 0, 0],
    &[0; 8],
    &[0; 32],
    &[10, 0, 0, 0, 255, 0, 255, 0],
    &[10, 0, 0, 0, 251, 0, 0, 0],
    &[10, 0, 0, 0],
    &[],
    &[
        0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        0, 0,
    ],
    &[
        0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255,
        255, 255, 255, 255, 255, 255,
    ],
];

fn constraint(kind: u8, draw: &mut Draw) -> Vec<u8> {
    match kind {
        hosts::ADDRESS => draw.pick(RANGES).to_vec(),
        hosts::EMAIL if draw.percent(50) => draw.pick(MAILBOXES).into(),
        // Most authorities are for one domain, and invalid constraints hide the others.
        _ if draw.percent(40) => b"internal".to_vec(),
        _ if draw.percent(10) => hosts::slip(draw.pick(DOMAINS).to_owned(), draw).into(),
        _ => draw.pick(DOMAINS).into(),
    }
}

/// Constraints of one kind or several, and names of that kind below them.
fn name_constraints(plan: &mut Plan, draw: &mut Draw) -> String {
    if plan.authorities().len() == 1 && draw.percent(20) {
        super::chain::intermediates(plan, draw);
    }
    let at = if draw.percent(90) { authority(plan, draw) } else { target(plan, draw) };
    let kinds = [hosts::DNS, hosts::DNS, hosts::DNS, hosts::ADDRESS, hosts::EMAIL, hosts::URI];
    let main = draw.pick(&kinds);
    let counts =
        [(1, 0), (1, 0), (2, 0), (3, 0), (7, 0), (0, 1), (0, 1), (0, 2), (0, 3), (0, 7), (2, 2), (0, 0)];
    let (permitted, excluded) = draw.pick(&counts);
    let mut words = Vec::new();
    let mut parts = Vec::new();
    for (number, (count, verb)) in [(permitted, "permits"), (excluded, "excludes")].into_iter().enumerate() {
        if count == 0 && draw.percent(95) {
            continue;
        }
        let mut trees = Vec::new();
        for _ in 0..count {
            let kind = if draw.percent(80) { main } else { draw.pick(&kinds) };
            // A directory's name and an object identifier, which no program checks.
            let others = [(der::context_of_parts(4), der::sequence([])), (der::context(8), vec![0x2a, 3])];
            let (tag, value) =
                if draw.percent(5) { draw.pick(&others) } else { (kind, constraint(kind, draw)) };
            words.push(format!("{verb} {}", hosts::in_words(tag, &value)));
            // The smallest and largest number of labels below, which no certificate should limit.
            let limits = draw.pick(&[&[][..], &[], &[], &[], &[0x80, 1, 0]]).to_vec();
            trees.extend(der::sequence([der::element(tag, &value), limits]));
        }
        parts.push(der::element(der::context_of_parts(number as u8), &trees));
    }
    let extension = Extension::new(NAME_CONSTRAINTS, der::sequence(parts));
    let is_critical = draw.percent(60);
    plan.certificates[at].set(if is_critical { extension.critical() } else { extension });
    if draw.percent(60) {
        let mut names = vec![(hosts::DNS, plan.dialled.clone().into())];
        names.extend((0..1 + draw.below(2)).map(|_| (main, hosts::name(main, draw))));
        let (extension, names) = hosts::extension(&names, draw);
        plan.certificates[0].set(extension);
        words.push(format!("below it: {names}"));
    }
    format!("certificate {at} {} (critical: {is_critical})", words.join(", "))
}
