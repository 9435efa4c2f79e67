//! Everything that distinguishes a case from the plain chain, in the order in which it is applied.

mod chain;
mod constraints;
mod dates;
mod extensions;
mod file;
mod hosts;
mod names;
mod policies;
mod signatures;

use super::draw::Draw;
use super::plan::Plan;
pub use hosts::place as host_or_address;

/// Changes a plan, and returns the change in words.
type Deviate = fn(&mut Plan, &mut Draw) -> String;

/// With their weights. Structure comes first, since the others choose among the certificates that are there.
const KINDS: &[&[(usize, Deviate)]] = &[
    chain::KINDS,
    names::KINDS,
    signatures::KINDS,
    extensions::KINDS,
    policies::KINDS,
    hosts::KINDS,
    constraints::KINDS,
    dates::KINDS,
    &[(16, damage)],
    file::KINDS,
];

/// A kind of deviation and the seed of its choices, so that it stays the same when others are left out.
#[derive(Clone, Copy, Debug)]
pub struct Deviation {
    kind: usize,
    seed: u64,
}

impl Deviation {
    /// One of all kinds, or of those in the file with this number.
    fn draw(only: Option<usize>, draw: &mut Draw) -> Deviation {
        let weights = KINDS.iter().enumerate().flat_map(|(file, kinds)| {
            let counts = usize::from(only.is_none_or(|only| only == file));
            kinds.iter().map(move |(weight, _)| weight * counts)
        });
        Deviation { kind: draw.weighted(weights), seed: draw.number() }
    }

    /// The deviations of a case, in their order.
    pub fn draw_all(draw: &mut Draw) -> Vec<Deviation> {
        let count = draw.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 3, 3, 3, 4, 5, 7]);
        // Rules of one kind depend on each other.
        let only = draw.percent(25).then(|| draw.below(KINDS.len()));
        let mut all: Vec<Deviation> = (0..count).map(|_| Deviation::draw(only, draw)).collect();
        all.sort_by_key(|deviation| deviation.kind);
        all
    }

    pub fn apply(self, plan: &mut Plan) -> String {
        let (_, deviate) = KINDS.iter().copied().flatten().nth(self.kind).expect("it was drawn");
        deviate(plan, &mut Draw::new(self.seed))
    }
}

/// The certificate that a deviation changes: mostly the first.
fn target(plan: &Plan, draw: &mut Draw) -> usize {
    if draw.percent(55) { 0 } else { authority(plan, draw) }
}

/// One of the authorities above it.
fn authority(plan: &Plan, draw: &mut Draw) -> usize {
    let above = plan.authorities();
    if above.is_empty() { 0 } else { draw.pick(&above) }
}

/// One element of a certificate that no longer is as it should be.
fn damage(plan: &mut Plan, draw: &mut Draw) -> String {
    use super::damage::Damage;
    let at = target(plan, draw);
    let damage = Damage::draw(draw);
    let certificate = &mut plan.certificates[at];
    let (place, is_late) = if draw.percent(20) {
        (&mut certificate.late_damage, "after")
    } else {
        (&mut certificate.damage, "before")
    };
    place.push(damage.clone());
    format!("certificate {at}: {damage:?} {is_late} the signature")
}
