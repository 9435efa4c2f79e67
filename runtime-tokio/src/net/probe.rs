//! Measures the round-trip time to a peer.
use super::{client::Connection, links::Net};
use bytes::Bytes;
use detcd_core::{MemberId, Span};
use detcd_driver::meters::LinkMeters;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;

/// The time between two probes, as in etcd: a second less than a stream may be silent.
const INTERVAL: Duration = Duration::from_secs(4);
/// Maximum size of a response in bytes.
const ANSWER_BYTES_MAX: usize = 4096;

/// Probes the peer periodically, forever.
pub async fn probe(net: Net, peer: MemberId, meters: Arc<LinkMeters>) {
    let mut kept = None;
    loop {
        sleep(INTERVAL).await;
        // Failures are ignored here: the streams report an unreachable peer.
        kept = measure(&net, peer, &meters, kept).await;
    }
}

async fn measure(
    net: &Net,
    peer: MemberId,
    meters: &LinkMeters,
    kept: Option<Connection>,
) -> Option<Connection> {
    let usable = match kept {
        Some(mut connection) => connection.is_usable().await.then_some(connection),
        None => None,
    };
    let mut connection = match usable {
        Some(connection) => connection,
        None => net.connect(&net.url(peer)?).await.ok()?,
    };
    let silence_max = net.read_timeout();
    let begun = Instant::now();
    let path = "/raft/probing";
    let answer =
        connection.request(net.identity(), Method::GET, path, &[], Bytes::new(), silence_max).await.ok()?;
    let took = begun.elapsed();
    if answer.status() != StatusCode::OK {
        return None;
    }
    let rest = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect();
    tokio::time::timeout(silence_max, rest).await.ok()?.ok()?;
    meters.round_trip.observe(Span(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX)));
    Some(connection)
}
