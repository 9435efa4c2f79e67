//! Enforces `grpc-timeout` on the server: a client that lost its connection cannot cancel its call.
use crate::protocol::expiring::expire_at;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, Response};
use hyper::body::{Frame, SizeHint};
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tonic::{Status, body::Body};

pub const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("grpc-timeout");
/// Maximum length of a `grpc-timeout` value: eight digits and a unit.
const TIMEOUT_LEN_MAX: usize = 9;

/// Parses `grpc-timeout` into a deadline. Error messages match grpc-go.
pub fn parse(headers: &HeaderMap) -> Result<Option<Instant>, Status> {
    let Some(value) = headers.get(TIMEOUT_HEADER) else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let timeout = match text.len() {
        0 | 1 => Err("string is too short"),
        2..=TIMEOUT_LEN_MAX => parse_duration(&text).ok_or("unit is not recognized"),
        _ => Err("string is too long"),
    };
    match timeout {
        Ok(timeout) => Ok(Instant::now().checked_add(timeout)),
        Err(reason) => {
            let text = format!("malformed grpc-timeout: transport: timeout {reason}: {text:?}");
            Err(Status::internal(text))
        }
    }
}

/// Parses digits and a unit, as in `500m`. Saturates at Go's longest duration, which an `Instant` can always add.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (amount, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let amount = u64::try_from(amount.parse::<i64>().ok()?).ok()?;
    let timeout = match unit {
        "H" => Duration::from_secs(amount.saturating_mul(3600)),
        "M" => Duration::from_secs(amount.saturating_mul(60)),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    };
    Some(timeout.min(Duration::from_nanos(i64::MAX as u64)))
}

/// Drops the call at its deadline and returns DeadlineExceeded. A proposal that the call already made may still commit.
pub async fn enforce<T>(
    deadline: Option<Instant>,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(deadline) = deadline else { return call.await };
    if deadline <= Instant::now() {
        return Err(deadline_exceeded());
    }
    timeout_at(deadline, call).await.unwrap_or_else(|_| Err(deadline_exceeded()))
}

/// Terminates a response stream at the deadline: with DeadlineExceeded, or with a stream reset if the client is not
/// reading.
pub fn enforce_on_stream(deadline: Option<Instant>, response: Response<Body>) -> Response<Body> {
    let Some(deadline) = deadline else { return response };
    response.map(|body| {
        Body::new(DeadlineBody {
            body,
            deadline: Box::pin(sleep_until(deadline)),
            is_expired: false,
            _expiry: expire_at(deadline),
        })
    })
}

fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// A response body that ends with DeadlineExceeded at the deadline.
struct DeadlineBody {
    body: Body,
    deadline: Pin<Box<Sleep>>,
    is_expired: bool,
    _expiry: Arc<()>,
}

impl hyper::body::Body for DeadlineBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.is_expired {
            return Poll::Ready(None);
        }
        if this.deadline.as_mut().poll(context).is_pending() {
            return Pin::new(&mut this.body).poll_frame(context);
        }
        this.is_expired = true;
        // Drop the stream now, so that its producer stops.
        this.body = Body::empty();
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(deadline_exceeded().add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_expired || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn a_timeout_has_a_unit() {
        let cases = [
            ("500m", Some(Duration::from_millis(500))),
            ("1H", Some(Duration::from_secs(3600))),
            ("7n", Some(Duration::from_nanos(7))),
            ("", None),
            ("m", None),
            ("5", None),
            ("-5S", None),
            ("5é", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_duration(text), expected, "{text}");
        }
    }

    #[test]
    fn a_malformed_timeout_is_an_error() {
        for (text, reason) in [("", "too short"), ("10", "unit is not"), ("1000000000S", "too long")] {
            let headers = HeaderMap::from_iter([(TIMEOUT_HEADER, HeaderValue::from_static(text))]);
            let rejection = parse(&headers).expect_err(text);
            assert!(rejection.message().contains(reason), "{text}: {rejection}");
        }
        assert!(parse(&HeaderMap::new()).expect("none is no error").is_none());
    }
}
