//! Watchers of one key, and the client that changes it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crate::messages::{self, Request, WATCH};
use crate::{DONE, Latencies, Load, POLL_INTERVAL, Random, SILENCE_MAX, Shared, Socket, http2};

/// The number of the key that all watchers watch.
const KEY: u32 = 0;
/// Changes that the watchers can be behind, so that the server always has events to send and never a slow watcher.
const BEHIND_MAX: u64 = 64;
/// The maximum number of puts in flight.
const WRITERS: usize = 8;

/// Opens the streams of one connection and counts their events until all changes have arrived.
pub fn listen(load: &Load, per_stream: u32, shared: &Shared, number: u32) -> Result<Latencies, String> {
    let mut socket = Socket::connect(&load.address)?;
    let mut http = http2::Connection::new(&load.address, WATCH);
    let streams = load.clients / load.connections + u32::from(number < load.clients % load.connections);
    let mut create = Vec::new();
    for _ in 0..per_stream {
        messages::watch(&mut create, KEY);
    }
    let mut received: Vec<(u32, Vec<u8>)> = Vec::new();
    for _ in 0..streams {
        received.push((http.call(&create, false), Vec::new()));
    }
    while shared.phase.load(Relaxed) != DONE {
        let (mut created, mut events) = (0, 0);
        socket.exchange(&mut http, |frame| {
            let Some((_, bytes)) = received.iter_mut().find(|it| it.0 == frame.stream) else { return Ok(()) };
            if frame.is_last {
                return Err("the server has ended a watch stream".to_owned());
            }
            bytes.extend_from_slice(frame.data);
            let mut is_canceled = false;
            messages::watched(bytes, |response| {
                created += u64::from(response.is_created);
                events += response.events;
                is_canceled |= response.is_canceled;
            })?;
            if is_canceled { Err("the server has cancelled a watcher".to_owned()) } else { Ok(()) }
        })?;
        shared.watchers.fetch_add(created, Relaxed);
        shared.events.fetch_add(events, Relaxed);
    }
    Ok(Latencies::default())
}

/// Changes the key as fast as the watchers receive the events.
pub fn change(load: &Load, per_stream: u32, shared: &Shared) -> Result<Latencies, String> {
    let watchers = u64::from(load.clients * per_stream);
    let is_done = || shared.phase.load(Relaxed) == DONE;
    while shared.watchers.load(Relaxed) < watchers && !is_done() {
        std::thread::sleep(POLL_INTERVAL);
    }
    let mut writer = Writer {
        socket: Socket::connect(&load.address)?,
        http: http2::Connection::new(&load.address, Request::Put.path()),
        random: Random::new(1, load.value_bytes),
        in_flight: 0,
    };
    let mut changes = 0;
    while !is_done() {
        while writer.in_flight < WRITERS
            && changes * watchers < shared.events.load(Relaxed) + BEHIND_MAX * watchers
        {
            writer.put();
            changes += 1;
        }
        if writer.in_flight == 0 {
            std::thread::sleep(POLL_INTERVAL);
        } else {
            writer.exchange()?;
        }
    }
    let begun = Instant::now();
    while shared.events.load(Relaxed) < changes * watchers && shared.ended.load(Relaxed) == 0 {
        if begun.elapsed() > SILENCE_MAX {
            return Err("events are missing".to_owned());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    // One more event wakes the threads that listen, so that they see the end.
    writer.put();
    while writer.in_flight > 0 {
        writer.exchange()?;
    }
    Ok(Latencies::default())
}

struct Writer {
    socket: Socket,
    http: http2::Connection,
    random: Random,
    in_flight: usize,
}

impl Writer {
    fn put(&mut self) {
        let mut body = Vec::new();
        Request::Put.write(&mut body, KEY, self.random.value());
        self.http.call(&body, true);
        self.in_flight += 1;
    }

    fn exchange(&mut self) -> Result<(), String> {
        self.socket.exchange(&mut self.http, |frame| {
            self.in_flight -= usize::from(frame.is_last);
            Ok(())
        })
    }
}
