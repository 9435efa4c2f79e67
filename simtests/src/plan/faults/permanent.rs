//! Permanent failures: members that the run loses. They are never more than a minority, or Raft promises nothing.
use super::{Fault, FaultKind, Names};
use detcd_runtime_sim::Slot;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The last fault of the storm. It hits the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FinalFault {
    #[default]
    None,
    /// The leader fails permanently.
    #[serde(rename = "Beheads")]
    KillLeader,
    /// The leader permanently stops receiving messages, but can still send.
    #[serde(rename = "Deafens")]
    DeafenLeader,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermanentFailures {
    /// Members whose disks may destroy fsynced data. A member that finds such damage fails permanently.
    pub damaged: Vec<Slot>,
    /// Members that fail permanently at the end of the storm.
    pub leaving: Vec<Slot>,
    #[serde(rename = "last_blow", default)]
    pub final_fault: FinalFault,
    /// A member whose disk may report an fsync that did not happen. Such a disk can lose committed entries of the whole
    /// cluster, so these runs have no other permanent failures, and most rules do not apply to them.
    pub liar: Option<Slot>,
}

impl PermanentFailures {
    /// Checks that a majority is left, and that only these members have faults that destroy fsynced data.
    pub fn check(&self, members: usize, faults: &[Fault]) -> Result<(), String> {
        let forgetful = faults.iter().filter(|fault| matches!(fault.kind, FaultKind::ImagesRot { .. }));
        let forgetful: Vec<Slot> = forgetful.flat_map(|fault| fault.kind.members()).collect();
        let lost = (0..members)
            .filter(|slot| [&self.damaged, &self.leaving, &forgetful].iter().any(|who| who.contains(slot)))
            .count()
            + usize::from(self.final_fault != FinalFault::None);
        if lost > members.saturating_sub(1) / 2 {
            return Err(format!("{lost} of {members} members fail permanently"));
        }
        let bad = faults.iter().find(|fault| match &fault.kind {
            FaultKind::BitRot { .. } | FaultKind::Misdirected { .. } => {
                !fault.kind.members().iter().all(|slot| self.damaged.contains(slot))
            }
            FaultKind::LyingDisk { .. } => fault.kind.members() != Vec::from_iter(self.liar),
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
            FinalFault::KillLeader => write!(f, "{between}the last leader dies"),
            FinalFault::DeafenLeader => write!(f, "{between}the last leader hears nothing any more"),
        }
    }
}
