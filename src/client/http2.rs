//! The HTTP/2 settings of connections to a cluster, with grpc-go's defaults in place of tonic's.

use std::time::Duration;

use tonic::transport::Endpoint;

/// Minimum interval of pings. etcd's servers permit one ping per five seconds.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);
const PING_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);
/// Maximum size of a response's headers or trailers in bytes. They hold the error message.
const HEADER_BYTES_MAX: u32 = 16 << 20;
/// Flow control in bytes. A slow reader holds up only its own stream. h2 closes the connection when the overhead of
/// unread small frames exceeds half of the connection's window.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// A `ping_interval` of zero disables pings. A `ping_timeout` of zero means the default.
pub fn with_http2_settings(endpoint: Endpoint, ping_interval: Duration, ping_timeout: Duration) -> Endpoint {
    let endpoint = endpoint
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        // Each response that crosses the cancellation of its call counts, over the lifetime of the connection.
        .http2_max_local_error_reset_streams(None);
    match pings(ping_interval, ping_timeout) {
        Some((interval, timeout)) => endpoint.http2_keep_alive_interval(interval).keep_alive_timeout(timeout),
        None => endpoint,
    }
}

fn pings(interval: Duration, timeout: Duration) -> Option<(Duration, Duration)> {
    let timeout = if timeout.is_zero() { PING_TIMEOUT_DEFAULT } else { timeout };
    (!interval.is_zero()).then_some((interval.max(PING_INTERVAL_MIN), timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_disables_pings_or_means_the_default_timeout() {
        let secs = Duration::from_secs;
        assert_eq!(pings(secs(0), secs(6)), None);
        assert_eq!(pings(secs(2), secs(6)), Some((secs(10), secs(6))));
        assert_eq!(pings(secs(30), secs(0)), Some((secs(30), secs(20))));
    }
}
