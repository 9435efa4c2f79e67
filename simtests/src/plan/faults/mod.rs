//! The faults of a plan, as plain data. A [`Fault`] begins at a time, a [`TriggeredFault`] waits for a moment.
mod field;
mod kind;
mod lasting;
mod permanent;
mod triggered;
pub mod words;

pub use field::{Field, FileKind};
pub use kind::{Extent, FaultKind, Shape};
pub use lasting::{Ailment, LastingFault};
pub use permanent::{FinalFault, PermanentFailures};
pub(crate) use triggered::neighbour;
pub use triggered::{Action, Moment, SecondStep, TriggeredFault};

use detcd_runtime_sim::Slot;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A fault with its time, in nanoseconds since the run began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub at_ns: u64,
    pub lasting_ns: u64,
    #[serde(rename = "trouble")]
    pub kind: FaultKind,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, lasting) = (self.at_ns / 1_000_000, self.lasting_ns / 1_000_000);
        write!(f, "at {at} ms for {lasting} ms: {}: {}", self.kind.name(), self.kind)
    }
}

/// Members by their names in transcripts.
struct Names<'a>(&'a [Slot]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, slot) in self.0.iter().enumerate() {
            write!(f, "{}m{}", if i == 0 { "" } else { " " }, slot + 1)?;
        }
        Ok(())
    }
}
