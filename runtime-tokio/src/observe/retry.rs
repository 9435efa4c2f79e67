//! The OTLP retry policy: which export errors are retried, and with what backoff.
use prost::Message;
use std::time::Duration;
use tonic::{Code, Status};

/// The growth factor of the retry delay. Each delay also gets ±50 % jitter, as in etcd.
const BACKOFF_MULTIPLIER: f64 = 1.5;
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The `details` field of the protobuf message `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
struct StatusDetails {
    #[prost(message, repeated, tag = "3")]
    details: Vec<ProtobufAny>,
}

/// The protobuf message `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct ProtobufAny {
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
pub struct Backoff {
    base_delay: Duration,
}

impl Backoff {
    /// `first` is the first retry delay, before jitter.
    pub fn new(first: Duration) -> Backoff {
        Backoff { base_delay: first }
    }

    /// The delay before the next attempt, or `None` if `error` is not retryable. `jitter` is a random number between 0
    /// and 1.
    pub fn next_delay(&mut self, error: &Status, jitter: f64) -> Option<Duration> {
        let requested = requested_delay(error);
        let is_retryable = match error.code() {
            Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss => true,
            // `ResourceExhausted` is retryable only if the collector sends `RetryInfo`.
            Code::ResourceExhausted => requested.is_some(),
            _ => false,
        };
        let pause = self.base_delay.mul_f64(0.5 + jitter);
        self.base_delay = self.base_delay.mul_f64(BACKOFF_MULTIPLIER).min(BACKOFF_MAX);
        is_retryable.then(|| pause.max(requested.unwrap_or_default()))
    }
}

/// The minimum retry delay from the collector's `RetryInfo`, if any.
fn requested_delay(error: &Status) -> Option<Duration> {
    let details = StatusDetails::decode(error.details()).ok()?.details;
    let detail = details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(&*detail.value).ok()?.delay.unwrap_or_default();
    let (seconds, nanos) = (u64::try_from(delay.seconds).ok()?, u32::try_from(delay.nanos).ok()?);
    Some(Duration::from_secs(seconds).saturating_add(Duration::from_nanos(nanos.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_with_retry_info(code: Code, seconds: i64) -> Status {
        let info = RetryInfo { delay: Some(Delay { seconds, nanos: 500_000_000 }) };
        let detail = ProtobufAny {
            type_url: "type.googleapis.com/google.rpc.RetryInfo".to_string(),
            value: info.encode_to_vec(),
        };
        Status::with_details(code, "", StatusDetails { details: vec![detail] }.encode_to_vec().into())
    }

    #[test]
    fn only_transient_errors_are_retried() {
        let first = Duration::from_secs(5);
        let pause = |error: &Status| Backoff::new(first).next_delay(error, 0.5);
        for code in [Code::Unavailable, Code::DeadlineExceeded, Code::Aborted, Code::Cancelled] {
            assert_eq!(pause(&Status::new(code, "")), Some(first));
        }
        for code in [Code::InvalidArgument, Code::Unauthenticated, Code::Internal, Code::ResourceExhausted] {
            assert_eq!(pause(&Status::new(code, "")), None);
        }
        assert_eq!(
            pause(&status_with_retry_info(Code::ResourceExhausted, 7)),
            Some(Duration::from_millis(7500))
        );
        assert_eq!(pause(&status_with_retry_info(Code::Unavailable, 1)), Some(first));
        assert_eq!(pause(&status_with_retry_info(Code::InvalidArgument, 1)), None);
    }

    #[test]
    fn backoff_grows_up_to_its_maximum() {
        let mut backoff = Backoff::new(Duration::from_secs(4));
        let mut next = |jitter| backoff.next_delay(&Status::unavailable(""), jitter).unwrap().as_secs();
        assert_eq!([next(0.0), next(0.5), next(1.0)], [2, 6, 13]);
        assert_eq!((0..9).map(|_| next(0.5)).last(), Some(30));
    }
}
