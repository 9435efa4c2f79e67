//! A member halts only if its disk fails, and always if its disk has corrupted synced data. It must then name the file,
//! and never continue with partial data. Any other corruption that a member reports is a bug: either the member caused
//! it, or it cannot recover from a crash.
use crate::world::nemesis::{BOOTED, lacks_memory, names_damage, names_flip};
use detcd_core::{replica::RESTART_FOR_SNAPSHOT, store::CORRUPT_VALUE_MESSAGE};
use detcd_runtime_sim::{Slot, World, observer};
use detcd_testkit::wal::is_log;

/// The error message of a failed disk. A full disk has a different message, and is no reason to halt.
const EIO_MESSAGE: &str = "input/output error";

pub struct HaltsWithReason {
    /// Whether the WAL was damaged at each member's boot.
    damaged: Vec<bool>,
    /// Report a member that starts despite a flipped bit, and not only the resulting data loss.
    causes: bool,
    /// A member may halt because its data exceeds its memory limit.
    has_little_memory: bool,
}

impl HaltsWithReason {
    pub fn new(members: usize, causes: bool, has_little_memory: bool) -> HaltsWithReason {
        HaltsWithReason { damaged: vec![false; members], causes, has_little_memory }
    }

    fn booting(&mut self, member: Slot, world: &World) {
        // A damaged checkpoint is no reason to halt: the member can recover from another checkpoint or from the WAL.
        self.damaged[member] = world.disk(member).damaged().any(is_log);
    }

    fn noted(&self, member: Slot, line: &str, world: &mut World) {
        if let Some((flip, Some(name))) = world.disk(member).flipped()
            && flip.changes_meaning
            && self.causes
            && line.contains(BOOTED)
        {
            let text =
                format!("m{} boots, and {} is damaged at byte {} of {name}", member + 1, flip.field, flip.at);
            world.report_violation("damage", text);
        }
        if !self.damaged[member] || !line.contains(BOOTED) {
            return;
        }
        // A power loss can bring back a purged segment. If that was the damaged file, recovery has removed it again by
        // now.
        let damaged = world.disk(member).damaged().filter(|name| is_log(name));
        let files: Vec<String> = damaged.map(str::to_owned).collect();
        if !files.is_empty() {
            let text = format!("m{} boots, and {} is damaged", member + 1, files.join(" "));
            world.report_violation("damage", text);
        }
    }
}

fn halted(member: Slot, why: &str, world: &mut World) {
    let has_changed_value = why == CORRUPT_VALUE_MESSAGE
        && (world.disk(member).has_changed_pages() || world.disk(member).was_damaged());
    let names_file = names_damage(world, member, why) || names_flip(world, member, why);
    if !why.contains(EIO_MESSAGE) && !names_file && !has_changed_value {
        world.report_violation("recovery", format!("m{} gives up: {why}", member + 1));
    }
}

observer! {
    impl Observer for HaltsWithReason (&mut self, world) {
        Booting { member } => { self.booting(member, world) }
        Noted { member, line } => { self.noted(member, line, world) }
        Halted { why, .. } if self.has_little_memory && (lacks_memory(why) || why == RESTART_FOR_SNAPSHOT) => {}
        Halted { member, why } => { halted(member, why, world) }
    }
}
