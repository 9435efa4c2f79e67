//! A well-behaved client beside a heavy one: a put, a get and a lease renewal every 10 ms, each on its own connection.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::messages::{self, Request};
use crate::{SILENCE_MAX, WARM_UP, percentile};

const INTERVAL: Duration = Duration::from_millis(10);
const LEASE: u64 = 1 << 40;
const LEASE_SECONDS: u64 = 3;

#[derive(Debug)]
pub struct Probed {
    /// The longest time until a put, a get and a renewal succeeded. Failed attempts count towards it.
    pub latencies_max: [Duration; 3],
    /// The p99 latency of each kind of call, in microseconds.
    pub p99: [u32; 3],
    pub is_lease_lost: bool,
}

/// Runs the probe while `work` runs, and a little before and after it.
pub fn beside<T>(address: &str, work: impl FnOnce() -> T) -> Result<(Probed, T), String> {
    Client::connect(address, messages::GRANT)?.call(&messages::grant(LEASE, LEASE_SECONDS))?;
    let [put, get] = messages::probe();
    let calls =
        [(Request::Put.path(), put), (Request::Get.path(), get), (messages::RENEW, messages::lease(LEASE))];
    let is_done = &AtomicBool::new(false);
    let (results, worked) = std::thread::scope(|scope| {
        let threads = calls.map(|(path, body)| scope.spawn(move || repeat(address, path, &body, is_done)));
        std::thread::sleep(WARM_UP);
        let worked = work();
        std::thread::sleep(WARM_UP);
        is_done.store(true, Relaxed);
        (
            threads.map(|thread| thread.join().unwrap_or_else(|_| Err("the probe has panicked".to_owned()))),
            worked,
        )
    });
    let [put, get, renewal] = results;
    let (put, get, renewal) = (put?, get?, renewal?);
    // An expired lease never comes back, so the last renewal tells.
    let is_lease_lost = messages::renewed(&renewal.1)? == 0;
    Client::connect(address, messages::REVOKE)?.try_call(&messages::lease(LEASE))?;
    let at =
        |percent| [&put.0, &get.0, &renewal.0].map(|latencies| percentile(latencies, percent).unwrap_or(0));
    Ok((
        Probed {
            latencies_max: at(100).map(|micros| Duration::from_micros(micros.into())),
            p99: at(99),
            is_lease_lost,
        },
        worked,
    ))
}

/// Returns the latencies in microseconds, ascending, and the last response.
fn repeat(
    address: &str,
    path: &'static str,
    body: &[u8],
    is_done: &AtomicBool,
) -> Result<(Vec<u32>, Vec<u8>), String> {
    let mut client = Client::connect(address, path)?;
    let (mut latencies, mut failing_since) = (Vec::new(), None);
    loop {
        let begun = failing_since.take().unwrap_or_else(Instant::now);
        let is_last = is_done.load(Relaxed);
        let response = client.try_call(body)?;
        latencies.push(begun.elapsed().as_micros() as u32);
        if response.is_empty() {
            if begun.elapsed() > SILENCE_MAX {
                return Err(format!("{path} keeps failing"));
            }
            failing_since = Some(begun);
        } else if is_last {
            latencies.sort_unstable();
            return Ok((latencies, response));
        }
        std::thread::sleep(INTERVAL);
    }
}
