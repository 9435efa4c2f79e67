//! Closes HTTP/2 connections whose client pings too often, following grpc-go's keepalive enforcement policy.
//!
//! h2 acks pings without reporting them, so this layer parses the connection's frame headers. It ignores connections
//! that do not start with the HTTP/2 preface.
//!
//! The layer also replaces two h2 limits that count over a connection's lifetime, and so hit well-behaved clients. It
//! hides empty DATA frames from h2, and it stops reading from a client that causes stream errors without reading the
//! responses.
use super::close_log;
use detcd_h2_authority::PREFACE;
use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

const FRAME_HEADER_BYTES: usize = 9;
/// Maximum number of consecutive pings that violate the minimum interval.
const EARLY_PINGS_MAX: u32 = 2;
/// Minimum time between pings of a client without calls, as in grpc-go.
const IDLE_PING_INTERVAL_MIN: Duration = Duration::from_secs(2 * 60 * 60);
/// While writes are blocked, reading stops after this many frames that can each queue a response or a reset.
const BACKLOG_FRAMES_MAX: u32 = 1 << 16;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// An unassigned frame type, which a receiver must ignore (RFC 9113 §4.1).
const IGNORED_FRAME_TYPE: u8 = 0xff;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const ENHANCE_YOUR_CALM: u32 = 11;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FrameHeader {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

/// Finds the frame headers in a byte stream.
#[derive(Debug, Default)]
struct FrameScanner {
    header: [u8; FRAME_HEADER_BYTES],
    bytes_seen: usize,
    /// Bytes left in the current frame.
    payload_remaining: usize,
}

impl FrameScanner {
    fn is_between_frames(&self) -> bool {
        self.bytes_seen == 0 && self.payload_remaining == 0
    }

    /// Calls `on_frame` with each frame header, and the number of input bytes after that header.
    fn scan(&mut self, mut bytes: &[u8], mut on_frame: impl FnMut(FrameHeader, usize)) {
        while !bytes.is_empty() {
            let skipped = self.payload_remaining.min(bytes.len());
            self.payload_remaining -= skipped;
            bytes = bytes.get(skipped..).unwrap_or_default();
            let header_part_len = (FRAME_HEADER_BYTES - self.bytes_seen).min(bytes.len());
            let (part, remaining) = bytes.split_at(header_part_len);
            for (slot, byte) in self.header.iter_mut().skip(self.bytes_seen).zip(part) {
                *slot = *byte;
            }
            self.bytes_seen += part.len();
            bytes = remaining;
            if self.bytes_seen == FRAME_HEADER_BYTES {
                self.bytes_seen = 0;
                let [a, b, c, kind, flags, s0, s1, s2, s3] = self.header;
                self.payload_remaining = u32::from_be_bytes([0, a, b, c]) as usize;
                let stream = u32::from_be_bytes([s0, s1, s2, s3]) & 0x7fff_ffff;
                on_frame(FrameHeader { length: self.payload_remaining, kind, flags, stream }, bytes.len());
            }
        }
    }
}

/// The ping policy's state for one connection.
#[derive(Debug)]
struct PingPolicy {
    /// Minimum time between pings while calls are open. `None` disables the limit.
    ping_interval_min: Option<Duration>,
    open_streams: BTreeSet<u32>,
    last_stream: u32,
    last_ping: Option<Instant>,
    early_pings: u32,
    /// Data or headers were sent since the last ping, which permits the client to ping.
    frame_sent: bool,
    is_violated: bool,
}

impl PingPolicy {
    fn on_frame_received(&mut self, frame: FrameHeader, now: impl FnOnce() -> Instant) {
        match frame.kind {
            HEADERS if frame.stream > self.last_stream => {
                self.last_stream = frame.stream;
                self.open_streams.insert(frame.stream);
            }
            RST_STREAM => {
                self.open_streams.remove(&frame.stream);
            }
            PING if frame.flags & ACK == 0 => self.on_ping(now()),
            _ => {}
        }
    }

    fn on_ping(&mut self, now: Instant) {
        let Some(ping_interval_min) = self.ping_interval_min else { return };
        let interval_min =
            if self.open_streams.is_empty() { IDLE_PING_INTERVAL_MIN } else { ping_interval_min };
        if std::mem::take(&mut self.frame_sent) {
            self.early_pings = 0;
        } else if self.last_ping.is_some_and(|last| now < last + interval_min) {
            self.early_pings += 1;
        }
        self.last_ping = Some(now);
        self.is_violated |= self.early_pings > EARLY_PINGS_MAX;
    }

    fn frame_sent(&mut self, frame: FrameHeader) {
        match frame.kind {
            DATA | HEADERS => {
                self.frame_sent = true;
                if frame.flags & END_STREAM != 0 {
                    self.open_streams.remove(&frame.stream);
                }
            }
            RST_STREAM => {
                self.open_streams.remove(&frame.stream);
            }
            _ => {}
        }
    }

    /// The GOAWAY frame that ends the connection.
    fn goaway(&self) -> Vec<u8> {
        const DEBUG_DATA: &[u8] = b"too_many_pings";
        let mut bytes = vec![0, 0, 8 + DEBUG_DATA.len() as u8, GOAWAY, 0, 0, 0, 0, 0];
        bytes.extend(self.last_stream.to_be_bytes());
        bytes.extend(ENHANCE_YOUR_CALM.to_be_bytes());
        bytes.extend(DEBUG_DATA);
        bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProtocolState {
    Preface(usize),
    Http2,
    /// The connection is not HTTP/2.
    Other,
}

/// A client's connection under the ping policy.
#[derive(Debug)]
pub struct PingLimiter<C> {
    connection: C,
    protocol: ProtocolState,
    incoming: FrameScanner,
    outgoing: FrameScanner,
    policy: PingPolicy,
    /// The part of the GOAWAY frame still to be written.
    goaway: Vec<u8>,
    /// Whether the server has not written to this connection yet.
    is_before_first_write: bool,
    /// The number of frames for new or closed streams received since writes blocked. `None` while writes are not
    /// blocked.
    backlog_frames: Option<u32>,
    client: Option<SocketAddr>,
}

impl<C> PingLimiter<C> {
    /// `ping_interval_min` applies while calls are open. `None` disables the ping limit.
    pub fn new(
        connection: C,
        ping_interval_min: Option<Duration>,
        client: Option<SocketAddr>,
    ) -> PingLimiter<C> {
        let policy = PingPolicy {
            ping_interval_min,
            open_streams: BTreeSet::new(),
            last_stream: 0,
            last_ping: None,
            early_pings: 0,
            frame_sent: false,
            is_violated: false,
        };
        let (incoming, outgoing) = (FrameScanner::default(), FrameScanner::default());
        let goaway = Vec::new();
        let protocol = ProtocolState::Preface(0);
        PingLimiter {
            connection,
            protocol,
            incoming,
            outgoing,
            policy,
            goaway,
            is_before_first_write: true,
            backlog_frames: None,
            client,
        }
    }

    fn scan_incoming(&mut self, received: &mut [u8]) {
        let mut bytes = &*received;
        while let ProtocolState::Preface(bytes_seen) = self.protocol
            && let Some((byte, remaining)) = bytes.split_first()
        {
            bytes = remaining;
            self.protocol = match PREFACE.get(bytes_seen) {
                Some(expected) if expected == byte && bytes_seen + 1 == PREFACE.len() => ProtocolState::Http2,
                Some(expected) if expected == byte => ProtocolState::Preface(bytes_seen + 1),
                _ => ProtocolState::Other,
            };
        }
        if self.protocol == ProtocolState::Http2 {
            let (scan, policy, backlog_frames) =
                (&mut self.incoming, &mut self.policy, &mut self.backlog_frames);
            let mut empty_frame_offsets = Vec::new();
            scan.scan(bytes, |frame, after| {
                if let Some(backlog_frames) = backlog_frames {
                    *backlog_frames +=
                        u32::from(frame.stream != 0 && !policy.open_streams.contains(&frame.stream));
                }
                if (frame.kind, frame.flags, frame.length) == (DATA, 0, 0) && frame.stream != 0 {
                    // The frame type is the header's fourth byte. It cannot be rewritten if the previous read already
                    // passed it to h2.
                    empty_frame_offsets.extend(received.len().checked_sub(after + FRAME_HEADER_BYTES - 3));
                }
                policy.on_frame_received(frame, Instant::now);
            });
            for at in empty_frame_offsets {
                if let Some(kind) = received.get_mut(at) {
                    *kind = IGNORED_FRAME_TYPE;
                }
            }
            if policy.is_violated && self.goaway.is_empty() {
                self.goaway = policy.goaway();
                close_log::log(self.client, "too_many_pings");
            }
        }
    }

    fn is_throttled(&self) -> bool {
        self.backlog_frames > Some(BACKLOG_FRAMES_MAX)
    }

    fn scan_outgoing(&mut self, bytes: &[u8]) {
        if self.protocol == ProtocolState::Http2 {
            let (scan, policy) = (&mut self.outgoing, &mut self.policy);
            scan.scan(bytes, |frame, after| {
                if frame.kind == GOAWAY {
                    let payload = bytes.get(bytes.len() - after..).and_then(|rest| rest.get(..frame.length));
                    close_log::log_goaway(self.client, payload.unwrap_or_default());
                }
                policy.frame_sent(frame);
            });
        }
    }

    /// Whether the client has violated the ping policy, and a GOAWAY can be sent now without splitting another frame.
    fn is_goaway_due(&self) -> bool {
        self.policy.is_violated && self.outgoing.is_between_frames()
    }
}

impl<C: AsyncWrite + Unpin> PingLimiter<C> {
    /// Writes the GOAWAY frame and closes the connection.
    fn poll_goaway(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.goaway.is_empty() {
            let written = ready!(Pin::new(&mut self.connection).poll_write(context, &self.goaway))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.goaway.drain(..written);
        }
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncRead for PingLimiter<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.is_goaway_due() {
            // No bytes are read, so h2 sees EOF.
            return this.poll_goaway(context);
        }
        if this.is_throttled() {
            // The next successful write wakes this task.
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
        this.scan_incoming(buffer.filled_mut().get_mut(before..).unwrap_or_default());
        if this.is_goaway_due() {
            buffer.set_filled(before);
            return this.poll_goaway(context);
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for PingLimiter<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.as_mut().poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.is_goaway_due() {
            ready!(this.poll_goaway(context))?;
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let Poll::Ready(written) = Pin::new(&mut this.connection).poll_write_vectored(context, slices)?
        else {
            this.backlog_frames.get_or_insert(0);
            return Poll::Pending;
        };
        if this.is_throttled() {
            context.waker().wake_by_ref();
        }
        this.backlog_frames = None;
        this.is_before_first_write = false;
        let mut left = written;
        for slice in slices {
            let (written_bytes, _) = slice.split_at(left.min(slice.len()));
            this.scan_outgoing(written_bytes);
            left -= written_bytes.len();
        }
        Poll::Ready(Ok(written))
    }

    /// h2 calls this once before its first write. Returning false makes it copy messages of up to 1 KiB, instead of 256
    /// bytes, into one buffer, so that one system call sends many responses. h2 calls it again for each write;
    /// returning true then sends a longer message and its header in one system call.
    fn is_write_vectored(&self) -> bool {
        let is_new = self.is_before_first_write && self.protocol != ProtocolState::Other;
        !is_new && self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
