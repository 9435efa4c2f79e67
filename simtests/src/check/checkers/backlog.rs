//! Compaction keeps up with writers under any settings: compacted records are removed before clients have written the
//! same number again.
use detcd_core::{Limits, StateUpdate};
use detcd_runtime_sim::Slot;
use std::collections::BTreeMap;

/// The minimum number of records that a running compaction visits per put.
fn visits_per_put_min() -> u64 {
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
    /// The number of revisions that no put or delete of this life created. It grows when the member installs a
    /// snapshot, which restarts the compaction.
    foreign: i64,
    bound: i64,
    /// The deadline, in puts applied during this life, for removing the records up to `bound`.
    puts_max: u64,
    /// The put count of the previous state. The compaction work that a turn's puts earn runs in the next turn.
    puts_before: u64,
}

impl Backlogs {
    /// Checks a member's published state. The states of one member must come in order.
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
        // One pass over the records for the running compaction, plus one per batch of pending compactions.
        let walks = 1 + keyspace.pending_compactions().div_ceil(joined_max) as u64;
        let visits = keyspace.record_count() as u64 + keyspace.bytes_total() / BYTES_PER_VISIT;
        let puts_max = puts + walks * visits / visits_per_put_min();
        self.0.insert(
            slot,
            Backlog { life, foreign, bound: keyspace.compact_revision(), puts_max, puts_before: puts },
        );
        None
    }
}
