//! Closes HTTP/2 connections whose client pings too often, following grpc-go's keepalive enforcement policy.
//!
//! h2 acks pings without reporting them, so this layer parses the connection's frame headers. It ignores connections
//! that do not start with the HTTP/2 preface.
//!
//! The layer also replaces two h2 limits that count over a connection's lifetime, and so hit well-behaved clients. It
//! hides empty DATA frames from h2, and it stops reading from a client that causes stream errors without reading the
//! responses.
use super::closed;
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

const HEAD_BYTES: usize = 9;
/// Maximum number of consecutive pings that violate the minimum interval.
const EARLY_PINGS_MAX: u32 = 2;
/// Minimum time between pings of a client without calls, as in grpc-go.
const IDLE_MIN: Duration = Duration::from_secs(2 * 60 * 60);
/// While writes are blocked, reading stops after this many frames that can each queue a response or a reset.
const UNANSWERED_MAX: u32 = 1 << 16;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// An unassigned frame type, which a receiver must ignore (RFC 9113 §4.1).
const IGNORED: u8 = 0xff;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const ENHANCE_YOUR_CALM: u32 = 11;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Frame {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

/// Finds the frame headers in a byte stream.
#[derive(Debug, Default)]
struct FrameScanner {
    head: [u8; HEAD_BYTES],
    seen: usize,
    /// Bytes left in the current frame.
    rest: usize,
}

impl FrameScanner {
    fn is_between_frames(&self) -> bool {
        self.seen == 0 && self.rest == 0
    }

    /// Calls `on_frame` with each frame header, and the number of input bytes after that header.
    fn scan(&mut self, mut bytes: &[u8], mut found: impl FnMut(Frame, usize)) {
        while !bytes.is_empty() {
            let skipped = self.rest.min(bytes.len());
            self.rest -= skipped;
            bytes = bytes.get(skipped..).unwrap_or_default();
            let wanted = (HEAD_BYTES - self.seen).min(bytes.len());
            let (part, behind) = bytes.split_at(wanted);
            for (place, byte) in self.head.iter_mut().skip(self.seen).zip(part) {
                *place = *byte;
            }
            self.seen += part.len();
            bytes = behind;
            if self.seen == HEAD_BYTES {
                self.seen = 0;
                let [a, b, c, kind, flags, s0, s1, s2, s3] = self.head;
                self.rest = u32::from_be_bytes([0, a, b, c]) as usize;
                let stream = u32::from_be_bytes([s0, s1, s2, s3]) & 0x7fff_ffff;
                found(Frame { length: self.rest, kind, flags, stream }, bytes.len());
            }
        }
    }
}

/// The ping policy's state for one connection.
#[derive(Debug)]
struct Policy {
    /// Minimum time between pings while calls are open. `None` disables the limit.
    between_min: Option<Duration>,
    open: BTreeSet<u32>,
    last_stream: u32,
    last_ping: Option<Instant>,
    early_pings: u32,
    /// Data or headers were sent since the last ping, which permits the client to ping.
    sent: bool,
    broken: bool,
}

impl Policy {
    fn received(&mut self, frame: Frame, now: impl FnOnce() -> Instant) {
        match frame.kind {
            HEADERS if frame.stream > self.last_stream => {
                self.last_stream = frame.stream;
                self.open.insert(frame.stream);
            }
            RST_STREAM => {
                self.open.remove(&frame.stream);
            }
            PING if frame.flags & ACK == 0 => self.pinged(now()),
            _ => {}
        }
    }

    fn pinged(&mut self, now: Instant) {
        let Some(between_min) = self.between_min else { return };
        let least = if self.open.is_empty() { IDLE_MIN } else { between_min };
        if std::mem::take(&mut self.sent) {
            self.early_pings = 0;
        } else if self.last_ping.is_some_and(|last| now < last + least) {
            self.early_pings += 1;
        }
        self.last_ping = Some(now);
        self.broken |= self.early_pings > EARLY_PINGS_MAX;
    }

    fn sent(&mut self, frame: Frame) {
        match frame.kind {
            DATA | HEADERS => {
                self.sent = true;
                if frame.flags & END_STREAM != 0 {
                    self.open.remove(&frame.stream);
                }
            }
            RST_STREAM => {
                self.open.remove(&frame.stream);
            }
            _ => {}
        }
    }

    /// The GOAWAY frame that ends the connection.
    fn goaway(&self) -> Vec<u8> {
        const WHY: &[u8] = b"too_many_pings";
        let mut bytes = vec![0, 0, 8 + WHY.len() as u8, GOAWAY, 0, 0, 0, 0, 0];
        bytes.extend(self.last_stream.to_be_bytes());
        bytes.extend(ENHANCE_YOUR_CALM.to_be_bytes());
        bytes.extend(WHY);
        bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Preface(usize),
    Frames,
    /// The connection is not HTTP/2.
    Other,
}

/// A client's connection under the ping policy.
#[derive(Debug)]
pub struct PingLimited<C> {
    connection: C,
    protocol: Protocol,
    incoming: FrameScanner,
    outgoing: FrameScanner,
    policy: Policy,
    /// The part of the GOAWAY frame still to be written.
    goaway: Vec<u8>,
    /// Whether the server has not written to this connection yet.
    is_silent: bool,
    /// The number of frames for new or closed streams received since writes blocked. `None` while writes are not
    /// blocked.
    unanswered: Option<u32>,
    client: Option<SocketAddr>,
}

impl<C> PingLimited<C> {
    /// `ping_interval_min` applies while calls are open. `None` disables the ping limit.
    pub fn new(connection: C, between_min: Option<Duration>, client: Option<SocketAddr>) -> PingLimited<C> {
        let policy = Policy {
            between_min,
            open: BTreeSet::new(),
            last_stream: 0,
            last_ping: None,
            early_pings: 0,
            sent: false,
            broken: false,
        };
        let (incoming, outgoing) = (FrameScanner::default(), FrameScanner::default());
        let goaway = Vec::new();
        let protocol = Protocol::Preface(0);
        PingLimited {
            connection,
            protocol,
            incoming,
            outgoing,
            policy,
            goaway,
            is_silent: true,
            unanswered: None,
            client,
        }
    }

    fn scan_incoming(&mut self, received: &mut [u8]) {
        let mut bytes = &*received;
        while let Protocol::Preface(seen) = self.protocol
            && let Some((byte, behind)) = bytes.split_first()
        {
            bytes = behind;
            self.protocol = match PREFACE.get(seen) {
                Some(expected) if expected == byte && seen + 1 == PREFACE.len() => Protocol::Frames,
                Some(expected) if expected == byte => Protocol::Preface(seen + 1),
                _ => Protocol::Other,
            };
        }
        if self.protocol == Protocol::Frames {
            let (scan, policy, unanswered) = (&mut self.incoming, &mut self.policy, &mut self.unanswered);
            let mut hidden = Vec::new();
            scan.scan(bytes, |frame, after| {
                if let Some(unanswered) = unanswered {
                    *unanswered += u32::from(frame.stream != 0 && !policy.open.contains(&frame.stream));
                }
                if (frame.kind, frame.flags, frame.length) == (DATA, 0, 0) && frame.stream != 0 {
                    // The frame type is the header's fourth byte. It cannot be rewritten if the previous read already
                    // passed it to h2.
                    hidden.extend(received.len().checked_sub(after + HEAD_BYTES - 3));
                }
                policy.received(frame, Instant::now);
            });
            for at in hidden {
                if let Some(kind) = received.get_mut(at) {
                    *kind = IGNORED;
                }
            }
            if policy.broken && self.goaway.is_empty() {
                self.goaway = policy.goaway();
                closed::log(self.client, "too_many_pings");
            }
        }
    }

    fn is_throttled(&self) -> bool {
        self.unanswered > Some(UNANSWERED_MAX)
    }

    fn scan_outgoing(&mut self, bytes: &[u8]) {
        if self.protocol == Protocol::Frames {
            let (scan, policy) = (&mut self.outgoing, &mut self.policy);
            scan.scan(bytes, |frame, after| {
                if frame.kind == GOAWAY {
                    let payload = bytes.get(bytes.len() - after..).and_then(|rest| rest.get(..frame.length));
                    closed::log_goaway(self.client, payload.unwrap_or_default());
                }
                policy.sent(frame);
            });
        }
    }

    /// Whether the client has violated the ping policy, and a GOAWAY can be sent now without splitting another frame.
    fn is_ending(&self) -> bool {
        self.policy.broken && self.outgoing.is_between_frames()
    }
}

impl<C: AsyncWrite + Unpin> PingLimited<C> {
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

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncRead for PingLimited<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.is_ending() {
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
        if this.is_ending() {
            buffer.set_filled(before);
            return this.poll_goaway(context);
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for PingLimited<C> {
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
        if this.is_ending() {
            ready!(this.poll_goaway(context))?;
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let Poll::Ready(written) = Pin::new(&mut this.connection).poll_write_vectored(context, slices)?
        else {
            this.unanswered.get_or_insert(0);
            return Poll::Pending;
        };
        if this.is_throttled() {
            context.waker().wake_by_ref();
        }
        this.unanswered = None;
        this.is_silent = false;
        let mut left = written;
        for slice in slices {
            let (taken, _) = slice.split_at(left.min(slice.len()));
            this.scan_outgoing(taken);
            left -= taken.len();
        }
        Poll::Ready(Ok(written))
    }

    /// h2 calls this once before its first write. Returning false makes it copy messages of up to 1 KiB, instead of 256
    /// bytes, into one buffer, so that one system call sends many responses. h2 calls it again for each write;
    /// returning true then sends a longer message and its header in one system call.
    fn is_write_vectored(&self) -> bool {
        let is_new = self.is_silent && self.protocol != Protocol::Other;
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
#[path = "pings_tests.rs"]
mod tests;
