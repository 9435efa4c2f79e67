//! Limits the rate of a warning that a remote host can cause at will.
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The number of lines logged before throttling starts. etcd's logger allows this many per second.
const BURST_LINES: u32 = 100;
/// The time between two lines once the burst is used up.
const REFILL_INTERVAL: Duration = Duration::from_secs(1);

/// Like `tracing::warn!`, with a [`Throttle`](crate::process::log::Throttle) for each call site. The first line after a gap has
/// the number of omitted lines in the field `suppressed`. `as error:` sets another level.
#[macro_export]
macro_rules! warn_throttled {
    (as $level:ident: $($event:tt)+) => {{
        static THROTTLE: $crate::process::log::Throttle = $crate::process::log::Throttle::new();
        match THROTTLE.admit(::std::time::Instant::now()) {
            None => {}
            Some(0) => ::tracing::$level!($($event)+),
            Some(suppressed) => ::tracing::$level!(suppressed, $($event)+),
        }
    }};
    ($($event:tt)+) => { $crate::warn_throttled!(as warn: $($event)+) };
}

/// A token bucket for log lines.
#[derive(Default)]
pub struct Throttle(Mutex<Bucket>);

#[derive(Default)]
struct Bucket {
    /// The time at which the token bucket is full again.
    full_at: Option<Instant>,
    suppressed: u64,
}

impl Throttle {
    pub const fn new() -> Throttle {
        Throttle(Mutex::new(Bucket { full_at: None, suppressed: 0 }))
    }

    /// `None` if the line must be omitted, or else the number of lines omitted since the last admitted line.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let mut bucket = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let full_at = bucket.full_at.map_or(now, |full_at| full_at.max(now)) + REFILL_INTERVAL;
        if full_at > now + REFILL_INTERVAL * BURST_LINES {
            bucket.suppressed += 1;
            return None;
        }
        bucket.full_at = Some(full_at);
        Some(std::mem::take(&mut bucket.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_logged_once_a_second_with_its_size() {
        let (throttle, start) = (Throttle::new(), Instant::now());
        let admitted = |now| (0..1000).filter_map(|_| throttle.admit(now)).collect::<Vec<_>>();
        assert_eq!(admitted(start), [0; 100]);
        assert_eq!(admitted(start + REFILL_INTERVAL), [900]);
        assert_eq!(admitted(start + REFILL_INTERVAL * 1000).len(), 100);
        warn_throttled!("remote-addr" = "a", error = %1, "the macro takes {} fields", "tracing's");
    }
}
