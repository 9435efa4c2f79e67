//! Clients that each send a request, wait for its response, and send the next one.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crate::messages::{RANGE_KEYS, Request};
use crate::{Amount, DISTURBED, DONE, Latencies, Load, MEASURED, Random, Shared, Socket, WARMING_UP, http2};

/// A request without its whole response.
struct Call {
    stream: u32,
    begun: Instant,
    phase: u8,
    response_bytes: usize,
}

/// Runs the clients of one connection.
pub fn run(load: &Load, request: Request, shared: &Shared, number: u32) -> Result<Latencies, String> {
    let mut socket = Socket::connect(&load.address)?;
    let mut http = http2::Connection::new(&load.address, request.path());
    let mut random = Random::new(number + 1, load.value_bytes);
    let clients = load.clients / load.connections + u32::from(number < load.clients % load.connections);
    let least = request.response_bytes(load.value_bytes);
    let (mut calls, mut body, mut latencies) = (Vec::new(), Vec::new(), Latencies::default());
    let (mut idle, mut next_at) = (clients, Instant::now());
    let interval = load.rate.map(|rate| std::time::Duration::from_secs(load.connections.into()) / rate.get());
    // The connections take turns. In step, their requests would share each fsync.
    next_at += interval.unwrap_or_default() * number / load.connections;
    loop {
        // etcd sends a window update ahead of its response. A pause after that would count as latency.
        if let Some(interval) = interval.filter(|_| idle > 0) {
            std::thread::sleep(next_at.saturating_duration_since(Instant::now()));
            next_at += interval * idle;
        }
        for _ in 0..std::mem::take(&mut idle) {
            let phase = shared.phase.load(Relaxed);
            let Some(key) = next_key(load, request, shared, &mut random).filter(|_| phase != DONE) else {
                break;
            };
            body.clear();
            request.write(&mut body, key, random.value());
            let stream = http.call(&body, true);
            calls.push(Call { stream, begun: Instant::now(), phase, response_bytes: 0 });
        }
        if calls.is_empty() {
            return Ok(latencies);
        }
        socket.exchange(&mut http, |frame| {
            let Some(at) = calls.iter().position(|call| call.stream == frame.stream) else { return Ok(()) };
            calls[at].response_bytes += frame.data.len();
            if !frame.is_last {
                return Ok(());
            }
            let call = calls.swap_remove(at);
            if call.response_bytes < least {
                let got = call.response_bytes;
                return Err(format!("{request:?} failed: a response of {got} bytes, not {least} or more"));
            }
            let microseconds = u32::try_from(call.begun.elapsed().as_micros()).unwrap_or(u32::MAX);
            match (call.phase, shared.phase.load(Relaxed)) {
                (MEASURED, MEASURED) => latencies.quiet.push(microseconds),
                (WARMING_UP, _) | (_, DONE) => {}
                (DISTURBED, _) | (_, DISTURBED) => latencies.disturbed.push(microseconds),
                _ => latencies.unclassified += 1,
            }
            idle += 1;
            Ok(())
        })?;
        if !load.pause.is_zero() && idle > 0 {
            std::thread::sleep(load.pause);
        }
    }
}

/// The key of the next request; None if all keys of [`Amount::Keys`] are used.
fn next_key(load: &Load, request: Request, shared: &Shared, random: &mut Random) -> Option<u32> {
    match load.amount {
        Amount::Keys(_, end) => Some(shared.next_key.fetch_add(1, Relaxed)).filter(|key| *key < end),
        Amount::For(_) if request == Request::Range => {
            Some(random.below(load.keys.saturating_sub(RANGE_KEYS) + 1))
        }
        Amount::For(_) => Some(random.below(load.keys)),
    }
}
