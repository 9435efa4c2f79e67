//! A replica with its pacer, as the driver runs them.
use detcd_core::{Config, Effects, Input, Moment, Pacer, Replica, replica::Recovered};
use std::ops::Deref;

pub struct Paced {
    replica: Replica,
    pacer: Pacer,
}

impl Paced {
    pub fn boot(
        config: Config,
        recovered: Option<Recovered>,
        seed: u64,
        now: Moment,
        effects: &mut Effects,
    ) -> Paced {
        Paced { replica: Replica::boot(config, recovered, seed, now, effects), pacer: Pacer::default() }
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
        let (wake, due) = self.one_turn(now, inputs, effects);
        let has_caused = (has_inputs || applied != self.replica.applied()) && !self.replica.is_mid_entry();
        let (wake, due) = match due == Some(now) && has_caused {
            true => self.one_turn(now, std::iter::empty(), effects),
            false => (wake, due),
        };
        wake.into_iter().chain(due).min()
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

impl Deref for Paced {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}
