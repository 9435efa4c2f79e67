//! Writers do not outrun compactions: the records that one makes unreadable are gone before the clients have written as
//! many again, whatever the settings.
use detcd_core::{Limits, StateUpdate};
use detcd_runtime_sim::Slot;
use std::collections::BTreeMap;

/// For each put, a compaction under way visits at least this many records.
fn earned_min() -> u64 {
    let upkeep = Limits::ALL.iter().find(|limit| limit.name == "upkeep");
    upkeep.map_or(1, |limit| limit.least as u64)
}

/// A value of this many bytes costs one more visit.
const BYTES_PER_VISIT: u64 = 4096;

/// The records that each member has to remove, and by when.
#[derive(Default)]
pub struct Backlogs(BTreeMap<Slot, Backlog>);

struct Backlog {
    life: u64,
    /// Revisions that no put or deletion of this life made. There are more after a leader's snapshot, and then the
    /// compaction begins anew.
    foreign: i64,
    bound: i64,
    /// When this many puts were applied in this life, the records up to `bound` are gone.
    puts_max: u64,
    /// The puts in the last state. The work that a turn's puts earn is done in the next turn.
    puts_before: u64,
}

impl Backlogs {
    /// Checks what a member shows. The states of one member must come in order.
    pub fn check(
        &mut self,
        slot: Slot,
        life: u64,
        update: &StateUpdate,
        joined_max: usize,
    ) -> Option<String> {
        let (keyspace, puts) = (&update.view.keyspace, update.tally.puts);
        let made = (puts + update.tally.deletes).cast_signed();
        let foreign = keyspace.revision() - made;
        let known = self.0.get_mut(&slot).filter(|known| known.life == life && known.foreign >= foreign);
        if let Some(Backlog { bound, puts_max, foreign: before, puts_before, .. }) = known
            && keyspace.physical_compact_revision() < *bound
        {
            *before = foreign;
            let puts = std::mem::replace(puts_before, puts);
            return (puts > *puts_max).then(|| {
                let (name, late) = (slot + 1, puts - *puts_max);
                format!(
                    "m{name} applied {late} puts too many before it removed what is compacted up to {bound}"
                )
            });
        }
        // One walk over the records for the compaction under way, and more for those that wait.
        let walks = 1 + keyspace.pending_compactions().div_ceil(joined_max) as u64;
        let visits = keyspace.record_count() as u64 + keyspace.bytes_total() / BYTES_PER_VISIT;
        let puts_max = puts + walks * visits / earned_min();
        self.0.insert(
            slot,
            Backlog { life, foreign, bound: keyspace.compact_revision(), puts_max, puts_before: puts },
        );
        None
    }
}
