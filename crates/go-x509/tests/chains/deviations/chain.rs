//! Which certificates there are, who has issued them, and where they are.

use super::super::der;
use super::super::draw::Draw;
use super::super::file::{Block, Content};
use super::super::name::Name;
use super::super::plan::{BASIC_CONSTRAINTS, DAY, EXTENDED_USAGE, Extension, KEY_ID, NOW, Plan};
use super::super::time::Time;
use super::{Deviate, authority};

pub const KINDS: &[(usize, Deviate)] = &[
    (30, intermediates),
    (3, self_signed),
    (3, trusted_leaf),
    (4, intermediate_in_the_file),
    (2, missing),
    (4, order),
    (2, repeated),
    (4, stranger_between),
    (6, renewed),
    (4, other_key),
    (4, cross_signed),
    (2, root_below_another),
    (2, circle),
    (2, impostor),
    (2, issued_by_a_leaf),
    (1, root_without_extensions),
    (1, many_alike),
];

pub fn intermediates(plan: &mut Plan, draw: &mut Draw) -> String {
    let count = draw.pick(&[1, 1, 1, 1, 2, 2, 3, 4]);
    for number in 1..=count {
        let issuer = plan.certificates[0].issuer;
        let new = plan.add_authority(&format!("office {number}"), issuer);
        plan.certificates[0].issuer = new;
        plan.shown.insert(1, new);
    }
    format!("{count} intermediates")
}

fn self_signed(plan: &mut Plan, draw: &mut Draw) -> String {
    let leaf = &mut plan.certificates[0];
    leaf.issuer = 0;
    if draw.percent(50) {
        let yes = der::element(der::BOOLEAN, &[0xff]);
        leaf.set(Extension::new(BASIC_CONSTRAINTS, der::sequence([yes])));
        leaf.set(Extension::new("2.5.29.15", der::flags(0b10_0001)));
    }
    if draw.percent(60) {
        plan.file.add(0);
        return "signed by itself, and trusted".to_owned();
    }
    "signed by itself".to_owned()
}

fn trusted_leaf(plan: &mut Plan, draw: &mut Draw) -> String {
    if draw.percent(50) {
        plan.file.blocks.clear();
    }
    plan.file.add(0);
    "the leaf is in the trusted file".to_owned()
}

fn intermediate_in_the_file(plan: &mut Plan, draw: &mut Draw) -> String {
    if plan.shown.len() < 2 {
        intermediates(plan, draw);
    }
    let at = plan.shown[1 + draw.below(plan.shown.len() - 1)];
    let (is_alone, is_shown) = (draw.percent(50), draw.percent(30));
    if is_alone {
        plan.file.blocks.clear();
    }
    if !is_shown {
        plan.shown.retain(|shown| *shown != at);
    }
    plan.file.add(at);
    format!("intermediate {at} in the trusted file (alone: {is_alone}, shown too: {is_shown})")
}

fn missing(plan: &mut Plan, draw: &mut Draw) -> String {
    if plan.shown.len() < 2 {
        intermediates(plan, draw);
    }
    let at = 1 + draw.below(plan.shown.len() - 1);
    format!("certificate {} is not shown", plan.shown.remove(at))
}

fn order(plan: &mut Plan, draw: &mut Draw) -> String {
    if plan.shown.len() < 3 {
        intermediates(plan, draw);
    }
    let first = if draw.percent(15) { 0 } else { 1 };
    draw.shuffle(&mut plan.shown[first..]);
    format!("shown in the order {:?}", plan.shown)
}

fn repeated(plan: &mut Plan, draw: &mut Draw) -> String {
    let again = draw.pick(&[plan.shown.clone(), vec![0], vec![1]]);
    plan.shown.extend(again);
    format!("shown: {:?}", plan.shown)
}

fn stranger_between(plan: &mut Plan, draw: &mut Draw) -> String {
    let own = plan.certificates.len();
    let stranger = plan.add_authority("stranger", own);
    let at = 1 + draw.below(plan.shown.len());
    if draw.percent(30) {
        plan.file.blocks.insert(0, Block::new(Content::Certificate(stranger)));
        return "another authority before it in the file".to_owned();
    }
    plan.shown.insert(at, stranger);
    "a foreign certificate between those shown".to_owned()
}

/// Adds `new` where `old` is, before or behind it.
fn add_beside(plan: &mut Plan, draw: &mut Draw, old: usize, new: usize) {
    let later = draw.below(2);
    if let Some(at) = plan.shown.iter().position(|shown| *shown == old) {
        plan.shown.insert(at + if at == 0 { 1 } else { later }, new);
    } else {
        let is_old = |block: &Block| matches!(block.content, Content::Certificate(at) if at == old);
        let at = plan.file.blocks.iter().position(is_old).map_or(0, |at| at + later);
        plan.file.blocks.insert(at, Block::new(Content::Certificate(new)));
    }
}

/// An authority with two certificates for one key.
fn renewed(plan: &mut Plan, draw: &mut Draw) -> String {
    let old = authority(plan, draw);
    let (before, after) =
        draw.pick(&[(-800, -400), (-400, -1), (10, 400), (-20, 700), (-20, 700), (-900, 900)]);
    let without_key_id = draw.percent(30);
    let is_for_others = draw.percent(15);
    let new = plan.add_copy(old, |copy| {
        copy.not_before = Time::new(NOW + before * DAY);
        copy.not_after = Time::new(NOW + after * DAY);
        if without_key_id {
            copy.remove(KEY_ID);
        }
        if is_for_others {
            copy.set(Extension::new(EXTENDED_USAGE, der::sequence([der::oid("1.3.6.1.5.5.7.3.8")])));
        }
    });
    if plan.certificates[new].issuer == old {
        plan.certificates[new].issuer = new;
    }
    add_beside(plan, draw, old, new);
    format!(
        "authority {old} again, valid from day {before} to day {after} (for time stamps: {is_for_others})"
    )
}

/// An authority that has changed its key and kept its name.
fn other_key(plan: &mut Plan, draw: &mut Draw) -> String {
    let old = authority(plan, draw);
    let key = plan.free_key();
    let has_same_id = draw.percent(40);
    let new = plan.add_copy(old, |copy| {
        copy.key = key;
        if !has_same_id {
            copy.key_id = vec![9; 20];
        }
    });
    if plan.certificates[new].issuer == old {
        plan.certificates[new].issuer = new;
    }
    add_beside(plan, draw, old, new);
    format!("authority {old} again with another key (same id: {has_same_id})")
}

/// The root is certified by a second one.
fn cross_signed(plan: &mut Plan, draw: &mut Draw) -> String {
    let Some(root) = plan.authorities().last().copied() else { return "nothing".to_owned() };
    let second = plan.certificates.len();
    plan.add_authority("second root", second);
    let bridge = plan.add_copy(root, |copy| copy.issuer = second);
    plan.shown.push(bridge);
    let is_old_trusted = draw.percent(40);
    if !is_old_trusted {
        plan.file.remove(root);
    }
    let is_new_trusted = draw.percent(85);
    if is_new_trusted {
        plan.file.add(second);
    }
    format!("root signed by a second one (trusted: {is_old_trusted} and {is_new_trusted})")
}

fn root_below_another(plan: &mut Plan, _: &mut Draw) -> String {
    let Some(root) = plan.authorities().last().copied() else { return "nothing".to_owned() };
    let own = plan.certificates.len();
    plan.certificates[root].issuer = plan.add_authority("unknown root", own);
    "the trusted authority is not signed by itself".to_owned()
}

/// Two authorities that have signed each other.
fn circle(plan: &mut Plan, draw: &mut Draw) -> String {
    let issuer = plan.certificates[0].issuer;
    let other = plan.certificates.len();
    plan.add_authority("other", issuer);
    let back = plan.add_copy(issuer, |copy| copy.issuer = other);
    plan.shown.extend([other, back]);
    if draw.percent(50) {
        plan.file.remove(issuer);
    }
    "two authorities that signed each other".to_owned()
}

/// Another authority has the name of the real one.
fn impostor(plan: &mut Plan, _: &mut Draw) -> String {
    let real = plan.certificates[0].issuer;
    let key = plan.free_key();
    let new = plan.add_copy(real, |copy| copy.key = key);
    plan.certificates[0].issuer = new;
    "signed with another key than the authority's".to_owned()
}

fn issued_by_a_leaf(plan: &mut Plan, draw: &mut Draw) -> String {
    let key = plan.free_key();
    let issuer = plan.add_copy(0, |copy| {
        copy.key = key;
        copy.subject = Name::new("bob");
    });
    if draw.percent(50) {
        plan.certificates[issuer].remove("2.5.29.15");
    }
    if draw.percent(30) {
        let no = der::sequence([]);
        plan.certificates[issuer].set(Extension::new(BASIC_CONSTRAINTS, no));
    }
    plan.certificates[0].issuer = issuer;
    plan.shown.insert(1, issuer);
    "signed by another leaf".to_owned()
}

/// As `openssl x509 -req` writes it: version 1.
fn root_without_extensions(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = authority(plan, draw);
    plan.certificates[at].extensions.clear();
    let version = draw.pick(&[None, None, Some(1), Some(2)]);
    plan.certificates[at].version = version;
    format!("authority {at} without extensions, version {version:?}")
}

/// More authorities of one name than a verifier tries.
fn many_alike(plan: &mut Plan, draw: &mut Draw) -> String {
    let real = plan.certificates[0].issuer;
    let count = draw.pick(&[30, 98, 99, 100, 101]);
    for _ in 0..count {
        let key = plan.free_key();
        let new = plan.add_copy(real, |copy| copy.key = key);
        plan.shown.push(new);
    }
    format!("{count} authorities of the same name")
}
