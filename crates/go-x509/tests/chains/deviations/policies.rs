//! Certificate policies, which large organisations use.

use super::super::der;
use super::super::draw::Draw;
use super::super::plan::{Extension, Plan};
use super::{Deviate, authority, target};

pub const KINDS: &[(usize, Deviate)] = &[(5, one_certificate), (6, whole_chain)];

const POLICIES: &str = "2.5.29.32";
const MAPPINGS: &str = "2.5.29.33";
const CONSTRAINTS: &str = "2.5.29.36";
const INHIBIT_ANY: &str = "2.5.29.54";

const ANY: &str = "2.5.29.32.0";
const KNOWN: [&str; 5] = ["1.2.3.4", "1.2.3.4", "1.2.3.5", "1.2.3.6", ANY];

fn one_certificate(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    add(plan, draw, at)
}

/// Policies have a meaning only if most certificates have some, and one requires them.
fn whole_chain(plan: &mut Plan, draw: &mut Draw) -> String {
    let mut text = Vec::new();
    if plan.authorities().len() < 3 && draw.percent(60) {
        text.push(super::chain::intermediates(plan, draw));
    }
    let above = plan.authorities();
    for at in std::iter::once(0).chain(above.iter().copied()) {
        let policies = if draw.percent(60) { vec!["1.2.3.4"] } else { some(draw) };
        let extension = Extension::new(POLICIES, list(&policies));
        if draw.percent(90) {
            plan.certificates[at].set(extension);
            text.push(format!("{at}: {policies:?}"));
        }
        if draw.percent(30) {
            text.push(add(plan, draw, at));
        }
    }
    if draw.percent(70) {
        let at = authority(plan, draw);
        let (explicit, mapping) =
            draw.pick(&[(0, None), (0, None), (1, None), (2, None), (0, Some(0)), (1, Some(1))]);
        let explicit = der::element(der::context(0), &[explicit]);
        let mapping = mapping.map_or(vec![], |number| der::element(der::context(1), &[number]));
        let value = der::sequence([explicit, mapping]);
        text.push(format!("{at} requires them: {value:02x?}"));
        plan.certificates[at].set(Extension::new(CONSTRAINTS, value).critical());
    }
    format!("policies: {}", text.join(", "))
}

fn some(draw: &mut Draw) -> Vec<&'static str> {
    let mut policies: Vec<&str> = (0..draw.below(4)).map(|_| draw.pick(&KNOWN)).collect();
    if draw.percent(90) {
        policies.sort_unstable();
        policies.dedup();
    }
    policies
}

fn list(policies: &[&str]) -> Vec<u8> {
    der::sequence(policies.iter().map(|policy| der::sequence([der::oid(policy)])))
}

fn add(plan: &mut Plan, draw: &mut Draw, at: usize) -> String {
    let (id, value, text) = match draw.below(8) {
        0 | 1 => {
            let policies = some(draw);
            (POLICIES, list(&policies), format!("has policies {policies:?}"))
        }
        // With a qualifier, with numbers that a program need not know, and with none.
        2 => {
            let long = der::oid("2.25.9223372036854775807");
            let broken = der::element(der::OID, &[0x2a, 0x80, 1]);
            let qualifier =
                der::sequence([der::sequence([der::oid("1.3.6.1.5.5.7.2.2"), der::sequence([])])]);
            let information = [vec![der::oid("1.2.3.4"), qualifier], vec![long], vec![broken], vec![]];
            let value = der::sequence([der::sequence(draw.pick(&information))]);
            let text = format!("has policies {value:02x?}");
            (POLICIES, value, text)
        }
        3 | 4 => {
            let pairs: Vec<[&str; 2]> =
                (0..draw.below(4)).map(|_| [draw.pick(&KNOWN), draw.pick(&KNOWN)]).collect();
            let value = der::sequence(pairs.iter().map(|pair| der::sequence(pair.map(der::oid))));
            (MAPPINGS, value, format!("maps policies {pairs:?}"))
        }
        5 | 6 => {
            let number = |draw: &mut Draw, tag| {
                let long = [[1; 8].to_vec(), [1; 9].to_vec(), vec![0xff], vec![0, 1], vec![]];
                let usual = vec![draw.pick(&[0, 0, 1, 2, 3])];
                der::element(der::context(tag), &if draw.percent(85) { usual } else { draw.pick(&long) })
            };
            let numbers = [number(draw, 0), number(draw, 1)];
            let value = der::sequence(match draw.below(4) {
                0 => numbers[..1].to_vec(),
                1 => numbers[1..].to_vec(),
                2 => vec![],
                _ => numbers.to_vec(),
            });
            let text = format!("has policy constraints {value:02x?}");
            (CONSTRAINTS, value, text)
        }
        _ => {
            let number = draw.pick(&[0, 0, 1, 2, -1, i64::MAX]);
            (INHIBIT_ANY, der::integer(number), format!("inhibits any policy after {number}"))
        }
    };
    let extension = Extension::new(id, value);
    let is_critical = draw.percent(50);
    plan.certificates[at].set(if is_critical { extension.critical() } else { extension });
    format!("certificate {at} {text} (critical: {is_critical})")
}
