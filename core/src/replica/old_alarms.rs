//! Legacy logic that raises NOSPACE on low memory, for replaying recordings of layouts 3 to 5, which have no
//! [`Pressure`](crate::Pressure) inputs. Any change would break their replay.
use super::Replica;
use crate::{MemoryBudget, Moment, store::WriteStats};

impl Replica {
    fn legacy_memory_budget(&self) -> Option<MemoryBudget> {
        self.config.memory.filter(|_| !self.memory.is_governed)
    }

    pub(super) fn legacy_on_memory_pressure(&mut self, now: Moment) {
        if self.legacy_memory_budget().is_some() && self.memory.is_near_limit {
            self.raise_no_space(now);
        }
    }

    pub(super) fn legacy_check_memory(&mut self, now: Moment, written: WriteStats) {
        if written.puts > 0
            && self.legacy_memory_budget().is_some_and(|budget| self.legacy_memory_reaches(budget.state))
        {
            self.raise_no_space(now);
        }
    }

    pub(super) fn legacy_memory_has_room(&self) -> bool {
        self.legacy_memory_budget()
            .is_none_or(|budget| !self.legacy_memory_reaches(budget.state - budget.state / 100 * 10))
    }

    fn legacy_memory_reaches(&self, bytes: u64) -> bool {
        let keyspace = self.state.store.keyspace();
        let (all, records) = (keyspace.legacy_index_bytes(), keyspace.record_count().max(1) as u64);
        self.memory.is_near_limit
            || all >= bytes
                && all - all / records * keyspace.change_count_at_compact_revision() as u64 >= bytes
    }
}
