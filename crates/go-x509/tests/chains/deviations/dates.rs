//! Validity, and the time at which it is checked.

use super::super::der::{GENERALIZED_TIME, UTC_TIME, UTF8};
use super::super::draw::Draw;
use super::super::plan::{DAY, NOW, Plan};
use super::super::time::Time;
use super::{Deviate, target};

pub const KINDS: &[(usize, Deviate)] = &[(5, moment), (5, other_dates), (4, other_form)];

/// The check comes at an end of the validity, or beside it.
fn moment(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let certificate = &plan.certificates[at];
    let by = draw.pick(&[-1, 0, 1]);
    let (end, name) =
        draw.pick(&[(certificate.not_before.seconds, "start"), (certificate.not_after.seconds, "end")]);
    plan.now = end + by;
    format!("checked {by} s from the {name} of certificate {at}")
}

fn other_dates(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let long_ago = [-70 * 365 * DAY, -30 * 365 * DAY, -1, 0];
    let later = [NOW + 400 * 365 * DAY, 253_402_300_799, 2_524_607_999, 2_524_608_000, NOW + DAY];
    // The year 1, which Go's programs write if they leave the date out.
    let first = -62_135_596_800;
    let (before, after) = match draw.below(5) {
        0 => (draw.pick(&long_ago), NOW + DAY),
        1 => (NOW - DAY, draw.pick(&later)),
        2 => (first, draw.pick(&later)),
        3 => (NOW + DAY, NOW - DAY),
        _ => draw.pick(&[(NOW - 9 * DAY, NOW - 1), (NOW + 1, NOW + DAY), (NOW, NOW), (first, first)]),
    };
    plan.certificates[at].not_before = Time::new(before);
    plan.certificates[at].not_after = Time::new(after);
    format!("certificate {at} valid from {} to {}", Time::new(before).digits(), Time::new(after).digits())
}

fn other_form(plan: &mut Plan, draw: &mut Draw) -> String {
    let at = target(plan, draw);
    let certificate = &mut plan.certificates[at];
    let time = if draw.percent(50) { &mut certificate.not_before } else { &mut certificate.not_after };
    let digits = time.digits();
    let year = if draw.percent(30) { "" } else { &digits[..2] };
    let rest = &digits[2..];
    let text = match draw.below(18) {
        0 => format!("{digits}Z"),
        1 => format!("{year}{}Z", &rest[..10]),
        2 => format!("{year}{rest}"),
        3 => format!("{year}{rest}+0000"),
        4 => format!("{year}{rest}+0130"),
        5 => format!("{year}{rest}-1100"),
        6 => format!("{year}{}+0200", &rest[..10]),
        7 => format!("{year}{rest}.5Z"),
        8 => format!("{year}{rest}z"),
        9 => format!("{year}{}60Z", &rest[..10]),
        10 => format!("{year}{}0230000000Z", &rest[..2]),
        11 => format!("{year}{}0229000000Z", &rest[..2]),
        12 => format!("{year}{}1301000000Z", &rest[..2]),
        13 => format!("{year}{rest}+2400"),
        14 => format!("{year}{rest}-0060"),
        15 => format!("{year}{rest}-0000"),
        16 => format!("{year}{rest}+01"),
        _ => format!("{year} {}Z", &rest[1..]),
    };
    let usual = if text.len() >= 15 { GENERALIZED_TIME } else { UTC_TIME };
    let tag = draw.pick(&[usual, usual, usual, GENERALIZED_TIME, UTC_TIME, UTF8]);
    time.written = Some((tag, text.clone()));
    format!("certificate {at} has the date {text} with tag {tag:#x}")
}
