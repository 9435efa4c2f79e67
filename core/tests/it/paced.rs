//! A replica with its pacer, as the driver runs them.
use detcd_core::{Config, Effects, Input, Moment, Pacer, Replica, replica::RecoveredData};
use std::ops::Deref;

pub struct PacedReplica {
    replica: Replica,
    pacer: Pacer,
}

impl PacedReplica {
    pub fn boot(
        config: Config,
        recovered: Option<RecoveredData>,
        seed: u64,
        now: Moment,
        effects: &mut Effects,
    ) -> PacedReplica {
        PacedReplica {
            replica: Replica::boot(config, recovered, seed, now, effects),
            pacer: Pacer::default(),
        }
    }

    /// Runs one turn, and a second turn if the first made the pacer's background work due immediately.
    pub fn turn(
        &mut self,
        now: Moment,
        inputs: impl Iterator<Item = Input>,
        effects: &mut Effects,
    ) -> Option<Moment> {
        let applied = self.replica.applied();
        let mut inputs = inputs.peekable();
        let has_inputs = inputs.peek().is_some();
        let (wake, pacer_wake) = self.one_turn(now, inputs, effects);
        let may_have_caused_work =
            (has_inputs || applied != self.replica.applied()) && !self.replica.is_entry_partly_applied();
        let (wake, pacer_wake) = match pacer_wake == Some(now) && may_have_caused_work {
            true => self.one_turn(now, std::iter::empty(), effects),
            false => (wake, pacer_wake),
        };
        wake.into_iter().chain(pacer_wake).min()
    }

    /// Returns when the replica and the pacer want the next turn.
    fn one_turn(
        &mut self,
        now: Moment,
        inputs: impl Iterator<Item = Input>,
        effects: &mut Effects,
    ) -> (Option<Moment>, Option<Moment>) {
        let pace = self.pacer.before_turn(now, &self.replica).map(Input::Pace);
        (self.replica.turn(now, inputs.chain(pace), effects), self.pacer.after_turn(now, &self.replica))
    }
}

impl Deref for PacedReplica {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}
