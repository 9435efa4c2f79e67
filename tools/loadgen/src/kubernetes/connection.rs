//! A TLS connection that multiplexes the calls and the watch of one resource.

use std::collections::BTreeMap;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::Fallible;
use super::profile::{Call, IN_FLIGHT_MAX, Objects};
use crate::{SILENCE_MAX, http2, messages};

struct Pending {
    call: Call,
    /// Latency counts from the scheduled time, which avoids coordinated omission.
    due: Instant,
    response: Vec<u8>,
}

#[derive(Default)]
struct Watch {
    stream: Option<u32>,
    received: Vec<u8>,
    is_created: bool,
    events: u64,
}

pub struct Connection {
    socket: TlsStream<TcpStream>,
    http: http2::Connection,
    received: Vec<u8>,
    objects: Objects,
    pending: BTreeMap<u32, Pending>,
    watch: Watch,
    /// Successful writes since the fill.
    pub writes: u64,
    /// In microseconds.
    pub latencies: Vec<u32>,
}

impl Connection {
    pub async fn open(tls: &TlsConnector, address: &str, objects: Objects) -> Fallible<Connection> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let name = ServerName::from(socket.peer_addr()?.ip());
        let mut connection = Connection {
            socket: timeout(SILENCE_MAX, tls.connect(name, socket)).await??,
            http: http2::Connection::new(address, messages::WATCH),
            received: Vec::with_capacity(1 << 16),
            objects,
            pending: BTreeMap::new(),
            watch: Watch::default(),
            writes: 0,
            latencies: Vec::new(),
        };
        connection.exchange(Instant::now() + SILENCE_MAX).await?;
        Ok(connection)
    }

    pub async fn fill(&mut self) -> Fallible<()> {
        for call in self.objects.initial_calls() {
            self.send(call, Instant::now());
            self.wait_until(|this| this.pending.is_empty()).await?;
        }
        self.writes = 0;
        self.latencies.clear();
        Ok(())
    }

    pub async fn watch(&mut self) -> Fallible<()> {
        // After a linearizable list, the member has applied the whole fill.
        self.send(self.objects.list(), Instant::now());
        self.wait_until(|this| this.pending.is_empty()).await?;
        self.latencies.clear();
        self.watch.stream = Some(self.http.call(&self.objects.watch(), false));
        self.wait_until(|this| this.watch.is_created).await
    }

    /// Sends this resource's share of `rate` requests per second.
    pub async fn send_paced(&mut self, rate: f64, start: Instant, end: Instant) -> Fallible<()> {
        let mut due = start;
        loop {
            due = self.objects.next_pause(rate).map_or(end, |pause| end.min(due + pause));
            while Instant::now() < due {
                self.exchange(due).await?;
            }
            if due == end {
                return self.wait_until(|this| this.pending.is_empty()).await;
            }
            self.wait_until(|this| this.pending.len() < IN_FLIGHT_MAX).await?;
            let call = self.objects.next_call().ok_or("all objects are in use")?;
            self.send(call, due);
        }
    }

    pub async fn expect_events(&mut self, writes: u64) -> Fallible<()> {
        let waited = self.wait_until(|this| this.watch.events >= writes).await;
        match self.watch.events {
            events if events == writes => waited,
            events => Err(format!("a watch got {events} events for {writes} writes").into()),
        }
    }

    fn send(&mut self, call: Call, due: Instant) {
        let stream = self.http.call_path(call.path, &call.body, true);
        self.pending.insert(stream, Pending { call, due, response: Vec::new() });
    }

    async fn wait_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Fallible<()> {
        // Progress notifications must not keep a hopeless wait alive.
        let deadline = Instant::now() + SILENCE_MAX;
        while !is_done(self) {
            if Instant::now() >= deadline {
                return Err("no response".into());
            }
            self.exchange(deadline).await?;
        }
        Ok(())
    }

    /// Sends the pending bytes, and waits for frames until the deadline.
    async fn exchange(&mut self, deadline: Instant) -> Fallible<()> {
        self.socket.write_all(&self.http.out).await?;
        self.socket.flush().await?;
        self.http.out.clear();
        let Ok(length) = timeout_at(deadline, self.socket.read_buf(&mut self.received)).await else {
            return Ok(());
        };
        if length? == 0 {
            return Err("the server has closed the connection".into());
        }
        let (mut received, mut at) = (std::mem::take(&mut self.received), 0);
        while let Some(frame) = self.http.read(&received[at..])? {
            at += frame.length;
            self.handle(&frame)?;
        }
        received.drain(..at);
        self.received = received;
        Ok(())
    }

    fn handle(&mut self, frame: &http2::Frame) -> Fallible<()> {
        if !frame.data.is_empty() {
            // grpc-go pings after data to estimate the bandwidth-delay product, which costs the server a wake-up.
            self.http.ping();
        }
        if self.watch.stream == Some(frame.stream) {
            self.watch.received.extend_from_slice(frame.data);
            let mut is_closed = frame.is_last;
            messages::watched(&mut self.watch.received, |response| {
                self.watch.is_created |= response.is_created;
                self.watch.events += response.events;
                is_closed |= response.is_canceled;
            })?;
            if is_closed {
                return Err("the server has closed a watch".into());
            }
        }
        if let Some(pending) = self.pending.get_mut(&frame.stream) {
            pending.response.extend_from_slice(frame.data);
        }
        if frame.is_last
            && let Some(Pending { call, due, response }) = self.pending.remove(&frame.stream)
        {
            self.latencies.push(u32::try_from(due.elapsed().as_micros())?);
            let message =
                messages::take_message(&mut &response[..]).ok_or_else(|| format!("{} failed", call.path))?;
            self.writes += u64::from(self.objects.complete(call, message)?);
        }
        Ok(())
    }
}
