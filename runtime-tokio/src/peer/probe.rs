//! Measures the round-trip time and clock drift to a peer. Both are used only for metrics and warnings.
use super::{client::Connection, links::Net};
use crate::{process::clock, warn_throttled};
use bytes::Bytes;
use chrono::DateTime;
use detcd_core::{MemberId, Span};
use detcd_driver::observe::meters::LinkMeters;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde::Deserialize;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// The probe interval, as in etcd: one second less than the default read timeout.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// As in etcd, a larger clock drift is logged, once per `DRIFT_WARNING_INTERVAL`.
const DRIFT_MAX: Duration = Duration::from_secs(1);
const DRIFT_WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 4096;
/// The value of the `round-tripper-name` field in etcd's probe warnings.
const ROUND_TRIPPER: &str = "ROUND_TRIPPER_RAFT_MESSAGE";

#[derive(Deserialize)]
struct Health {
    #[serde(rename = "Now")]
    now: String,
}

struct Sample {
    rtt: Duration,
    drift: Option<Duration>,
}

/// Probes the peer periodically, forever.
pub async fn probe(net: Net, peer: MemberId, meters: Arc<LinkMeters>) {
    let (mut idle_connection, mut rtt, mut next_warning) = (None, Duration::ZERO, Instant::now());
    loop {
        sleep(PROBE_INTERVAL).await;
        match measure(&net, peer, &mut idle_connection).await {
            Ok(sample) => {
                rtt = sample.rtt;
                meters.round_trip.observe(Span(u64::try_from(rtt.as_nanos()).unwrap_or(u64::MAX)));
                if let Some(drift) = sample.drift.filter(|_| next_warning <= Instant::now()) {
                    next_warning = Instant::now() + DRIFT_WARNING_INTERVAL;
                    warn_throttled!(
                        "round-tripper-name" = ROUND_TRIPPER,
                        "remote-peer-id" = %peer,
                        "clock-drift" = ?drift,
                        ?rtt,
                        "prober found high clock drift"
                    );
                }
            }
            Err(error) => warn_throttled!(
                "round-tripper-name" = ROUND_TRIPPER,
                "remote-peer-id" = %peer,
                ?rtt,
                error,
                "prober detected unhealthy status"
            ),
        }
    }
}

async fn measure(
    net: &Net,
    peer: MemberId,
    idle_connection: &mut Option<Connection>,
) -> Result<Sample, String> {
    let usable = match idle_connection.take() {
        Some(mut connection) => connection.is_usable().await.then_some(connection),
        None => None,
    };
    let mut connection = match usable {
        Some(connection) => connection,
        None => net.connect(&net.url(peer).ok_or("the peer has no URL")?).await.map_err(error_message)?,
    };
    let (started_at, sent_nanos) = (Instant::now(), clock::wall_nanos());
    let response = connection.request(
        net.identity(),
        Method::GET,
        "/raft/probing",
        &[],
        Bytes::new(),
        net.read_timeout(),
    );
    let response = response.await.map_err(error_message)?;
    let rtt = started_at.elapsed();
    if response.status() != StatusCode::OK {
        return Err(format!("got unexpected HTTP status code {}", response.status()));
    }
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
    let body =
        timeout(net.read_timeout(), body).await.map_err(error_message)?.map_err(error_message)?.to_bytes();
    *idle_connection = Some(connection);
    Ok(Sample { rtt, drift: high_drift(&body, sent_nanos, rtt) })
}

fn error_message(error: impl ToString) -> String {
    error.to_string()
}

/// Estimates how far the peer's clock is behind, if that exceeds [`DRIFT_MAX`] even with asymmetric latency. A peer
/// whose clock is ahead logs the warning itself.
fn high_drift(body: &[u8], sent_nanos: u64, rtt: Duration) -> Option<Duration> {
    let Health { now } = serde_json::from_slice(body).ok()?;
    let peer_nanos = u64::try_from(DateTime::parse_from_rfc3339(&now).ok()?.timestamp_nanos_opt()?).ok()?;
    let drift_min = Duration::from_nanos(sent_nanos.checked_sub(peer_nanos)?);
    (drift_min > DRIFT_MAX).then(|| drift_min + rtt / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_behind_is_high_drift_and_a_slow_probe_is_not() {
        let drift = |now: &str, rtt_ms| {
            let body = format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n");
            high_drift(body.as_bytes(), 10_000_000_000, Duration::from_millis(rtt_ms))
                .map(|it| it.as_millis())
        };
        assert_eq!(drift("1970-01-01T00:00:08.5Z", 200), Some(1600));
        assert_eq!(drift("1970-01-01T02:00:07+02:00", 0), Some(3000));
        assert_eq!(drift("1970-01-01T00:00:09.5Z", 4000), None);
        assert_eq!(drift("1970-01-01T00:01:00Z", 0), None);
        assert_eq!(drift("yesterday", 0), None);
    }
}
