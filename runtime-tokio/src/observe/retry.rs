//! The OTLP retry policy: which export errors are retried, and with what backoff.
use prost::Message;
use std::time::Duration;
use tonic::{Code, Status};

/// The growth factor of the retry delay. Each delay also gets ±50 % jitter, as in etcd.
const GROWTH: f64 = 1.5;
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The `details` field of the protobuf message `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
struct Details {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Detail>,
}

/// The protobuf message `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct Detail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// The protobuf message `google.rpc.RetryInfo`.
#[derive(Clone, PartialEq, Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    delay: Option<Delay>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Delay {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

/// Exponential backoff between the attempts to export one batch.
pub struct Pauses {
    next: Duration,
}

impl Pauses {
    /// `first` is the first retry delay, before jitter.
    pub fn new(first: Duration) -> Pauses {
        Pauses { next: first }
    }

    /// The delay before the next attempt, or `None` if `error` is not retryable. `jitter` is a random number between 0
    /// and 1.
    pub fn after(&mut self, error: &Status, chance: f64) -> Option<Duration> {
        let asked = asked_pause(error);
        let is_temporary = match error.code() {
            Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss => true,
            // `ResourceExhausted` is retryable only if the collector sends `RetryInfo`.
            Code::ResourceExhausted => asked.is_some(),
            _ => false,
        };
        let pause = self.next.mul_f64(0.5 + chance);
        self.next = self.next.mul_f64(GROWTH).min(PAUSE_MAX);
        is_temporary.then(|| pause.max(asked.unwrap_or_default()))
    }
}

/// The minimum retry delay from the collector's `RetryInfo`, if any.
fn asked_pause(error: &Status) -> Option<Duration> {
    let details = Details::decode(error.details()).ok()?.details;
    let detail = details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(&*detail.value).ok()?.delay.unwrap_or_default();
    let (seconds, nanos) = (u64::try_from(delay.seconds).ok()?, u32::try_from(delay.nanos).ok()?);
    Some(Duration::from_secs(seconds).saturating_add(Duration::from_nanos(nanos.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy(code: Code, seconds: i64) -> Status {
        let info = RetryInfo { delay: Some(Delay { seconds, nanos: 500_000_000 }) };
        let detail = Detail {
            type_url: "type.googleapis.com/google.rpc.RetryInfo".to_string(),
            value: info.encode_to_vec(),
        };
        Status::with_details(code, "", Details { details: vec![detail] }.encode_to_vec().into())
    }

    #[test]
    fn only_temporary_errors_are_worth_another_attempt() {
        let first = Duration::from_secs(5);
        let pause = |error: &Status| Pauses::new(first).after(error, 0.5);
        for code in [Code::Unavailable, Code::DeadlineExceeded, Code::Aborted, Code::Cancelled] {
            assert_eq!(pause(&Status::new(code, "")), Some(first));
        }
        for code in [Code::InvalidArgument, Code::Unauthenticated, Code::Internal, Code::ResourceExhausted] {
            assert_eq!(pause(&Status::new(code, "")), None);
        }
        assert_eq!(pause(&busy(Code::ResourceExhausted, 7)), Some(Duration::from_millis(7500)));
        assert_eq!(pause(&busy(Code::Unavailable, 1)), Some(first));
        assert_eq!(pause(&busy(Code::InvalidArgument, 1)), None);
    }

    #[test]
    fn pauses_grow() {
        let mut pauses = Pauses::new(Duration::from_secs(4));
        let mut next = |chance| pauses.after(&Status::unavailable(""), chance).unwrap().as_secs();
        assert_eq!([next(0.0), next(0.5), next(1.0)], [2, 6, 13]);
        assert_eq!((0..9).map(|_| next(0.5)).last(), Some(30));
    }
}
