//! How much cost heavy clients may have in the log's pipeline while light clients are active.
//!
//! The pipeline is FIFO, so the backlog has to wait in front of it. A fixed window would be too large for a fast disk, or
//! would cripple a slow link. So the latency of a nearly empty pipeline is probed now and then, and the window is kept
//! where the latency is not much higher.
use detcd_core::{Moment, Span};

// Not in `Limits` (3 constants): relative to a setting or a measurement.
/// A probe lasts this many round trips, and other rounds two.
const PROBE_ROUND_TRIPS: u64 = 6;
const ROUNDS_BETWEEN_PROBES: u32 = 64;
/// The part of a round trip that is taken to be CPU time, which other writes cannot overlap.
const PROCESSING_TIME: Span = Span::millis(1);

pub struct WriteWindow {
    /// The window during a probe.
    size_min: u64,
    size_max: u64,
    size: u64,
    base_latency: Span,
    /// Zero during a probe.
    rounds_until_probe: u32,
    round: Round,
}

#[derive(Default)]
struct Round {
    started_at: Moment,
    cost: u64,
    writes: u64,
    was_full: bool,
    latency_sum: u64,
    latency_min: Option<Span>,
}

impl WriteWindow {
    pub fn new(size_min: u64, size_max: u64) -> WriteWindow {
        let round = Round::default();
        WriteWindow {
            size_min,
            size_max,
            size: size_min,
            base_latency: Span::ZERO,
            rounds_until_probe: 0,
            round,
        }
    }

    pub fn size(&self) -> u64 {
        if self.rounds_until_probe == 0 { self.size_min } else { self.size }.min(self.size_max)
    }

    /// Counts a completed write. Returns whether it ended a round, which may change the size.
    pub fn record(&mut self, cost: u64, has_waited: bool, admitted_at: Moment, now: Moment) -> bool {
        if admitted_at < self.round.started_at {
            return false;
        }
        let (size, latency, is_probe) = (self.size(), now - admitted_at, self.rounds_until_probe == 0);
        let round = &mut self.round;
        let latency_min = round.latency_min.map_or(latency, |least| least.min(latency));
        round.latency_min = Some(latency_min);
        round.cost += cost.min(size);
        round.writes += 1;
        round.was_full |= has_waited;
        round.latency_sum += latency.0;
        if round.cost < size * if is_probe { PROBE_ROUND_TRIPS } else { 2 } {
            return false;
        }
        let (mean, was_full) = (Span(round.latency_sum / round.writes), round.was_full);
        self.round = Round { started_at: now, ..Round::default() };
        if is_probe {
            // The first probe runs while the old backlog still drains, and measures too much.
            let is_first = self.base_latency == Span::ZERO;
            self.rounds_until_probe = if is_first { 2 } else { ROUNDS_BETWEEN_PROBES };
            // One stall during the probe must not open the window for all the following rounds.
            self.base_latency = mean.min(latency_min.times(2));
        } else {
            self.rounds_until_probe -= 1;
            self.base_latency = self.base_latency.min(mean);
            let has_headroom = mean.times(8) < self.base_latency.times(9);
            self.size = if has_headroom && was_full { size + size / 4 } else { size - size / 4 };
        }
        // Behind a slow disk, any overlap of writes doubles their latency. Work for half a round trip is always admitted.
        let half_round_trip = self.base_latency.0.saturating_sub(PROCESSING_TIME.0) / Span::micros(2).0;
        self.size = self.size.max(half_round_trip).max(self.size_min);
        true
    }
}
