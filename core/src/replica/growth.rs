//! Noticing the end of a burst of writes.
use crate::{Config, Moment};

/// The time between two looks, in election timeouts.
const LOOK_TIMEOUTS: u64 = 5;
/// Writes have slowed down if an amount has grown by less than one in so many between two looks.
const SLOW: u64 = 16;

/// Looks now and then at an amount that writes increase. Holds the time of the next look, and the amount at the last one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth(Option<(Moment, u64)>);

impl Growth {
    pub fn due(self) -> Option<Moment> {
        self.0.map(|(at, _)| at)
    }

    /// True at a look that finds little growth. Without an `amount` the looks end.
    pub fn has_slowed(&mut self, now: Moment, amount: Option<u64>, config: &Config) -> bool {
        if amount.is_some() && self.due().is_some_and(|at| now < at) {
            return false;
        }
        let next = amount.map(|amount| (now + config.election_timeout.times(LOOK_TIMEOUTS), amount));
        let looks = core::mem::replace(&mut self.0, next).zip(amount);
        looks.is_some_and(|((_, before), amount)| amount.saturating_sub(before) <= amount / SLOW)
    }

    /// So much was taken from the amount. Else the next look would find no growth, under any load.
    pub fn taken(&mut self, taken: u64) {
        if let Some((_, before)) = &mut self.0 {
            *before = before.saturating_sub(taken);
        }
    }
}

crate::saved::saved!(tuple Growth(look));
