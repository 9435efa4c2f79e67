//! The members' own corruption check, which compares state hashes, never finds a mismatch.
use detcd_runtime_sim::{Slot, World, observer};

pub struct NoCorruption;

observer! {
    impl Observer for NoCorruption (&mut self, world) {
        Noted { member, line } => { said(member, line, world) }
        Halted { member, why } => { said(member, why, world) }
    }
}

fn said(member: Slot, text: &str, world: &mut World) {
    if text.contains("found data inconsistency") {
        world.report_violation("corruption", format!("m{}: {text}", member + 1));
    }
}
