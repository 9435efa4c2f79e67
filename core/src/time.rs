//! Time as a plain number: the core reads no clock, and tests can construct any point in time.
use core::ops::{Add, Sub};

/// A point in time, in nanoseconds since an arbitrary origin that each process chooses at its start. Never stored and
/// never sent: moments of two members cannot be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

/// A duration in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub u64);

impl Span {
    // Not in `Limits`: part of a format, or a unit.
    pub const ZERO: Span = Span(0);

    pub const fn nanos(ns: u64) -> Span {
        Span(ns)
    }
    pub const fn micros(us: u64) -> Span {
        Span(us.saturating_mul(1_000))
    }
    pub const fn millis(ms: u64) -> Span {
        Span(ms.saturating_mul(1_000_000))
    }
    pub const fn secs(s: u64) -> Span {
        Span(s.saturating_mul(1_000_000_000))
    }
    pub const fn as_nanos(self) -> u64 {
        self.0
    }
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }
    /// Whole seconds, rounded down.
    pub const fn as_secs(self) -> u64 {
        self.0 / 1_000_000_000
    }
    pub const fn times(self, n: u64) -> Span {
        Span(self.0.saturating_mul(n))
    }
}

impl Add for Span {
    type Output = Span;
    fn add(self, other: Span) -> Span {
        Span(self.0.saturating_add(other.0))
    }
}

impl Add<Span> for Moment {
    type Output = Moment;
    fn add(self, span: Span) -> Moment {
        Moment(self.0.saturating_add(span.0))
    }
}

impl Sub for Moment {
    type Output = Span;
    /// The time since `earlier`; zero if `earlier` is later.
    fn sub(self, earlier: Moment) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }
}
