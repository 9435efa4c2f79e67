//! Permanent failures: members that the run loses, never more than a minority, or Raft promises nothing.
use super::{Fault, FaultKind, Names, crash, damage, lying_disk, partition};
use detcd_runtime_sim::{Rng, Slot};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The last fault of the storm. It hits the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FinalFault {
    #[default]
    None,
    /// The leader fails permanently.
    Beheads,
    /// The leader hears nothing any more, and is still heard.
    Deafens,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermanentFailures {
    /// Members whose disks may destroy synced data. A member that finds such damage fails permanently.
    pub damaged: Vec<Slot>,
    /// Members that fail permanently at the end of the storm.
    pub leaving: Vec<Slot>,
    #[serde(rename = "last_blow", default)]
    pub final_fault: FinalFault,
    /// A member whose disk may report a sync that did not happen. Such a disk can lose committed entries of the whole
    /// cluster, so these runs have no other permanent failures, and most rules do not apply to them.
    pub liar: Option<Slot>,
}

impl PermanentFailures {
    /// Checks that a majority is left, and that only these members have faults that destroy synced data.
    pub fn check(&self, members: usize, faults: &[Fault]) -> Result<(), String> {
        let forgetful = faults.iter().filter(|fault| matches!(fault.kind, FaultKind::ImagesRot(_)));
        let forgetful: Vec<Slot> = forgetful.flat_map(|fault| fault.kind.members()).collect();
        let lost = (0..members)
            .filter(|slot| [&self.damaged, &self.leaving, &forgetful].iter().any(|who| who.contains(slot)))
            .count()
            + usize::from(self.final_fault != FinalFault::None);
        if lost > members.saturating_sub(1) / 2 {
            return Err(format!("{lost} of {members} members fail permanently"));
        }
        let bad = faults.iter().find(|fault| match &fault.kind {
            FaultKind::BitRot(_) | FaultKind::Misdirected(_) => {
                !fault.kind.members().iter().all(|slot| self.damaged.contains(slot))
            }
            FaultKind::LyingDisk(_) => fault.kind.members() != Vec::from_iter(self.liar),
            _ => false,
        });
        bad.map_or(Ok(()), |fault| Err(format!("the plan allows no damage to this disk: {fault}")))
    }
}

impl fmt::Display for PermanentFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            ("damaged disk of", self.damaged.clone()),
            ("dead in the end", self.leaving.clone()),
            ("lying disk of", Vec::from_iter(self.liar)),
        ];
        let mut between = "";
        for (what, who) in parts.iter().filter(|(_, who)| !who.is_empty()) {
            write!(f, "{between}{what} {}", Names(who))?;
            between = "; ";
        }
        match self.final_fault {
            FinalFault::None if between.is_empty() => f.write_str("none"),
            FinalFault::None => Ok(()),
            FinalFault::Beheads => write!(f, "{between}the last leader dies"),
            FinalFault::Deafens => write!(f, "{between}the last leader hears nothing any more"),
        }
    }
}

/// Draws permanent failures, and adds the faults that cause them.
pub fn draw_permanent(
    rng: &mut Rng,
    members: usize,
    storm_ns: u64,
    election_ns: u64,
    faults: &mut Vec<Fault>,
) -> PermanentFailures {
    let mut permanent = PermanentFailures::default();
    let minority = members.saturating_sub(1) / 2;
    if minority == 0 {
        return permanent;
    }
    let lost = rng.between(1, minority as u64) as usize;
    match rng.weighted(&[64, 10, 12, 2, 4, 4, 4]) {
        1 => {
            permanent.damaged = rng.subset(members, lost);
            for &member in &permanent.damaged {
                for _ in 0..rng.between(1, 2) {
                    let kind =
                        if rng.coin() { damage::rot(rng, member) } else { damage::misdirected(rng, member) };
                    // Not before there is something to damage. Only a boot reads the log, so most members crash.
                    let at_ns = rng.between(storm_ns / 4, storm_ns - 1);
                    faults.push(Fault { at_ns, lasting_ns: 0, kind });
                    if rng.permille(700) {
                        let lasting_ns = rng.between(1_000_000, election_ns);
                        let at_ns = rng.between(at_ns, storm_ns);
                        faults.push(Fault { at_ns, lasting_ns, kind: crash::of(member) });
                    }
                }
            }
        }
        2 => permanent.leaving = rng.subset(members, lost),
        3 => {
            let member = rng.index(members);
            permanent.liar = Some(member);
            let times = rng.between(1, 3);
            lie(rng, member, times, storm_ns, election_ns, faults);
        }
        4 => permanent.final_fault = FinalFault::Beheads,
        5 => {
            permanent.final_fault = FinalFault::Beheads;
            leave_behind(rng, members, storm_ns, election_ns, faults);
        }
        6 => permanent.final_fault = FinalFault::Deafens,
        _ => {}
    }
    faults.sort_by_key(|fault| fault.at_ns);
    permanent
}

/// The disk of a member lies several times. Each time, a power loss shows what is missing.
pub(super) fn lie(
    rng: &mut Rng,
    member: Slot,
    times: u64,
    storm_ns: u64,
    election_ns: u64,
    faults: &mut Vec<Fault>,
) {
    for _ in 0..times {
        let lasting_ns = rng.between(election_ns / 4, election_ns * 4);
        faults.push(Fault { at_ns: rng.below(storm_ns), lasting_ns, kind: lying_disk::of(member) });
    }
}

/// Partitions a member at the end of the storm while the others elect two more leaders: it is terms behind when the
/// last leader dies.
fn leave_behind(rng: &mut Rng, members: usize, storm_ns: u64, election_ns: u64, faults: &mut Vec<Fault>) {
    let member = rng.index(members);
    let from = storm_ns.saturating_sub(election_ns * 9);
    let kind = partition::alone(member, members);
    faults.push(Fault { at_ns: from, lasting_ns: storm_ns - from + 1, kind });
    for back in [8, 4] {
        let at_ns = storm_ns.saturating_sub(election_ns * back);
        for other in (0..members).filter(|&other| other != member) {
            faults.push(Fault { at_ns, lasting_ns: 1_000_000, kind: crash::of(other) });
        }
    }
}
