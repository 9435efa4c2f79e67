//! Legacy logic that raises NOSPACE on low memory, for replaying recordings of layouts 3 to 5, which have no
//! [`Pressure`](crate::Pressure) inputs. Any change would break their replay.
use super::Replica;
use crate::{MemoryBudget, Moment, store::Written};

impl Replica {
    fn old_budget(&self) -> Option<MemoryBudget> {
        self.config.memory.filter(|_| !self.memory.is_governed)
    }

    pub(super) fn old_memory_tight(&mut self, now: Moment) {
        if self.old_budget().is_some() && self.memory.is_tight {
            self.raise_no_space(now);
        }
    }

    pub(super) fn old_check_memory(&mut self, now: Moment, written: Written) {
        if written.puts > 0 && self.old_budget().is_some_and(|budget| self.old_memory_reaches(budget.state)) {
            self.raise_no_space(now);
        }
    }

    pub(super) fn old_memory_has_room(&self) -> bool {
        self.old_budget()
            .is_none_or(|budget| !self.old_memory_reaches(budget.state - budget.state / 100 * 10))
    }

    fn old_memory_reaches(&self, bytes: u64) -> bool {
        let keyspace = self.state.store.keyspace();
        let (all, records) = (keyspace.old_index_bytes(), keyspace.records().max(1) as u64);
        self.memory.is_tight
            || all >= bytes && all - all / records * keyspace.changes_at_bound() as u64 >= bytes
    }
}
