//! The operator's limits for single clients. They are local to a member, and never reach the log.
use detcd_core::{Moment, Span};
use std::collections::BTreeMap;

// Not in `Limits` (2 constants): a scenario exceeds the real value.
/// A client may use this much of its rate at once.
const BURST: Span = Span::secs(1);
/// The size of a response is known only afterwards, so bytes are a debt. It bars a client for at most this time.
const DEBT_MAX: Span = Span::secs(60);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientLimits {
    /// By user name, certificate name or IP address.
    pub by_name: BTreeMap<String, ClientLimit>,
    /// For each client that is not named.
    pub default: ClientLimit,
}

/// `None` is unlimited, and 0 refuses everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientLimit {
    pub calls_per_second: Option<u64>,
    /// Requests and responses together.
    pub bytes_per_second: Option<u64>,
    pub calls_in_flight: Option<u64>,
    pub watchers: Option<u64>,
    /// Count and log what exceeds a limit, but serve it.
    pub report_only: bool,
}

impl ClientLimits {
    pub(super) fn of(&self, name: &str) -> ClientLimit {
        *self.by_name.get(name).unwrap_or(&self.default)
    }
}

impl ClientLimit {
    pub(super) fn limits_calls(&self) -> bool {
        self.calls_per_second.or(self.bytes_per_second).or(self.calls_in_flight).is_some()
    }
}

/// One client's limit and its use. A rate is kept as the time at which all use so far is paid off.
#[derive(Default)]
pub struct Limiter {
    pub limit: ClientLimit,
    calls_paid_at: Moment,
    bytes_paid_at: Moment,
    /// Bytes since the last `settle`. Transports count bytes without reading the clock.
    pub unsettled_bytes: u64,
    pub calls_in_flight: u64,
    pub watchers: u64,
}

fn time_for(amount: u64, per_second: u64) -> Span {
    Span(
        (u128::from(amount) * u128::from(Span::secs(1).0) / u128::from(per_second.max(1)))
            .min(DEBT_MAX.0.into()) as u64,
    )
}

impl Limiter {
    /// A changed limit forgives debts, so that raising a limit takes effect immediately.
    pub fn set_limit(&mut self, limit: ClientLimit) {
        if limit != self.limit {
            let Limiter { calls_in_flight, watchers, .. } = *self;
            *self = Limiter { limit, calls_in_flight, watchers, ..Limiter::default() };
        }
    }

    /// Returns whether the client has paid off all its use.
    pub fn settle(&mut self, now: Moment) -> bool {
        let bytes = std::mem::take(&mut self.unsettled_bytes);
        if let Some(rate) = self.limit.bytes_per_second {
            self.bytes_paid_at = (self.bytes_paid_at.max(now) + time_for(bytes, rate)).min(now + DEBT_MAX);
        }
        self.calls_paid_at.max(self.bytes_paid_at) <= now
    }

    /// Counts a call, or returns the name of the limit that it exceeds.
    pub fn admit_call(&mut self, now: Moment, counts_in_flight: bool) -> Result<(), &'static str> {
        self.settle(now);
        if self.limit.calls_in_flight.is_some_and(|max| self.calls_in_flight >= max) {
            return Err("calls-in-flight");
        }
        if self.limit.bytes_per_second == Some(0) || self.bytes_paid_at > now + BURST {
            return Err("bytes-per-second");
        }
        if let Some(rate) = self.limit.calls_per_second {
            let paid_at = self.calls_paid_at.max(now) + time_for(1, rate);
            if rate == 0 || paid_at > now + BURST {
                return Err("calls-per-second");
            }
            self.calls_paid_at = paid_at;
        }
        self.calls_in_flight += u64::from(counts_in_flight);
        Ok(())
    }
}
