//! Clocks of members, each with its own origin and speed. Members must not rely on synchronised clocks.
use detcd_core::{Moment, Span};
use serde::{Deserialize, Serialize};

/// The settings of a member's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// The clock's value at the beginning of a run.
    pub origin_ns: u64,
    /// Parts per million by which the clock runs fast, or slow if negative. Above -1,000,000.
    pub drift_ppm: i64,
    /// The wall clock minus the world's time, in nanoseconds.
    pub wall_offset_ns: u64,
}

impl Clock {
    pub const TRUE: Clock = Clock { origin_ns: 0, drift_ppm: 0, wall_offset_ns: 0 };
}

/// A running clock. Only its wall clock can go back; its monotonic clock never does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningClock {
    /// The reference point: at world time `set_at_ns` the clock showed `shown_ns`.
    set_at_ns: u64,
    shown_ns: u64,
    drift_ppm: i64,
    frozen_at_ns: Option<u64>,
    jumped_ns: u64,
    wall_offset_ns: i64,
}

impl RunningClock {
    pub fn new(clock: Clock) -> RunningClock {
        RunningClock {
            set_at_ns: 0,
            shown_ns: clock.origin_ns,
            drift_ppm: clock.drift_ppm,
            frozen_at_ns: None,
            jumped_ns: 0,
            wall_offset_ns: i64::try_from(clock.wall_offset_ns).unwrap_or(i64::MAX),
        }
    }

    /// The clock's speed, in millionths of the speed of world time.
    fn speed(&self) -> u64 {
        if self.frozen_at_ns.is_some() { 0 } else { (1_000_000 + self.drift_ppm) as u64 }
    }

    /// The time that this clock counts while `ns` pass in the world.
    fn counted(&self, ns: u64) -> u64 {
        let speed = self.speed();
        match ns.checked_mul(speed) {
            Some(product) => product / 1_000_000,
            // The product overflows after five hours. Only then divide in 128 bits: that is slow, and clocks are read often.
            None => (u128::from(ns) * u128::from(speed) / 1_000_000) as u64,
        }
    }

    /// Moves the reference point to now.
    fn set(&mut self, now: u64) {
        self.shown_ns = self.read(now).0;
        self.set_at_ns = now;
    }

    pub fn step(&mut self, now: u64, by_ns: u64) {
        self.set(now);
        self.shown_ns += by_ns;
        self.jumped_ns += by_ns;
    }

    /// Skips `ns` without simulating them. Unlike a step, a skip is not a clock fault, and advances the wall clock too.
    pub fn skip(&mut self, now: u64, ns: u64) {
        self.set(now);
        self.shown_ns += ns;
        self.step_wall(ns.cast_signed());
    }

    pub fn freeze(&mut self, now: u64) {
        self.set(now);
        self.frozen_at_ns.get_or_insert(now);
    }

    /// Resumes a frozen clock. With `catches_up`, it also jumps forward by the time that it missed.
    pub fn thaw(&mut self, now: u64, catches_up: bool) {
        let Some(since) = self.frozen_at_ns.take() else { return };
        self.set_at_ns = now;
        if catches_up {
            let missed = self.counted(now - since);
            self.shown_ns += missed;
            self.jumped_ns += missed;
        }
    }

    /// The sum of all jumps, including those of a frozen clock that caught up.
    pub fn jumped(&self) -> Span {
        Span(self.jumped_ns)
    }

    pub fn step_wall(&mut self, by_ns: i64) {
        self.wall_offset_ns = self.wall_offset_ns.saturating_add(by_ns);
    }

    /// Nanoseconds since the wall clock's value at the beginning of a run; never negative.
    pub fn wall_ns(&self, world_ns: u64) -> u64 {
        world_ns.saturating_add_signed(self.wall_offset_ns)
    }

    pub fn read(&self, world_ns: u64) -> Moment {
        Moment(self.shown_ns + self.counted(world_ns.saturating_sub(self.set_at_ns)))
    }

    /// The earliest world time at which this clock shows `at`, unless the clock is adjusted first.
    pub fn world_ns(&self, at: Moment) -> u64 {
        let (member, speed) = (at.0.saturating_sub(self.shown_ns), self.speed());
        if member == 0 {
            return self.set_at_ns;
        }
        if speed == 0 {
            return u64::MAX;
        }
        let passed = match member.checked_mul(1_000_000) {
            Some(product) => product.div_ceil(speed),
            None => {
                let passed = (u128::from(member) * 1_000_000).div_ceil(u128::from(speed));
                u64::try_from(passed).unwrap_or(u64::MAX)
            }
        };
        self.set_at_ns.saturating_add(passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_shows_a_moment_at_its_world_time_and_not_before() {
        for drift_ppm in [-250_000, -333, 0, 7, 1000, 300_001] {
            let clock = RunningClock::new(Clock { origin_ns: 12_345, drift_ppm, wall_offset_ns: 0 });
            for at in [0, 1, 12_345, 12_346, 999_999_937, 3_600_000_000_123] {
                let wake = clock.world_ns(Moment(at));
                assert!(clock.read(wake) >= Moment(at), "drift {drift_ppm}, at {at}");
                assert!(
                    wake == 0 || clock.read(wake - 1) < Moment(at),
                    "drift {drift_ppm}, at {at}: too late"
                );
            }
            assert_eq!(clock.world_ns(Moment(u64::MAX)).max(1_000_000), clock.world_ns(Moment(u64::MAX)));
        }
    }

    #[test]
    fn a_clock_never_goes_back() {
        for drift_ppm in [-50_000, 0, 50_000] {
            let mut clock = RunningClock::new(Clock { origin_ns: 99, drift_ppm, wall_offset_ns: 7 });
            let mut shown = clock.read(0);
            for now in 1..400_u64 {
                let now = now * 1_000_003;
                match now % 7 {
                    0 => clock.step(now, 5_000_000),
                    1 => clock.freeze(now),
                    2 => clock.step(now, 1),
                    3 => clock.thaw(now, now % 2 == 0),
                    4 => clock.step_wall(if now % 2 == 0 { -3_600_000_000_000 } else { 86_400_000_000_000 }),
                    _ => {}
                }
                assert!(clock.read(now) >= shown, "at {now}");
                shown = clock.read(now);
                let later = shown + Span::millis(3);
                let wake = clock.world_ns(later);
                assert!(wake == u64::MAX || clock.read(wake) >= later);
                assert!(wake == u64::MAX || clock.read(wake - 1) < later);
            }
        }
    }

    #[test]
    fn a_frozen_clock_continues_or_catches_up() {
        let clock = RunningClock::new(Clock { origin_ns: 10, drift_ppm: 500_000, wall_offset_ns: 0 });
        for (catches_up, shown) in [(false, 10 + 150), (true, 10 + 1_500)] {
            let mut clock = clock;
            clock.freeze(100);
            assert_eq!((clock.read(1_000), clock.world_ns(Moment(161))), (Moment(160), u64::MAX));
            clock.thaw(1_000, catches_up);
            assert_eq!(clock.read(1_000), Moment(shown));
            assert_eq!(clock.jumped(), Span(shown - 160));
        }
    }
}
