//! Tolerates SNI values that are not valid host names, such as `etcd:2379` or `10.0.0.1.`.
//!
//! Clients send the name that they dialled in the `ClientHello`. Go's server ignores an invalid name, but rustls aborts
//! the handshake and has no setting to allow it. So such an SNI extension gets an unused extension type before rustls
//! reads it. Both sides must hash the same transcript, so [`SniRestoringHash`] restores the original type.
use rustls::{
    SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite,
    crypto::{
        CipherSuiteCommon, CryptoProvider,
        hash::{Context, Hash, HashAlgorithm, Output},
    },
    pki_types::{DnsName, IpAddr},
};
use std::{
    borrow::Cow,
    collections::BTreeMap,
    io,
    ops::Range,
    pin::Pin,
    sync::{Mutex, PoisonError},
    task::{self, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const SERVER_NAME: [u8; 2] = [0, 0];
/// The extension type that hides an invalid SNI from rustls. It is reserved for private use, so no client sends it.
const HIDDEN: [u8; 2] = [0xff, 0x53];

const CLIENT_HELLO: u8 = 1;
const MESSAGE_HEADER: usize = 4;
/// The length of a `ClientHello`'s version and random value.
const FIXED_FIELDS: usize = 34;

const CHANGE_CIPHER_RECORD: u8 = 20;
const HANDSHAKE_RECORD: u8 = 22;
const RECORD_HEADER: usize = 5;

/// Reads the length-prefixed fields of a TLS message.
struct FieldReader<'a> {
    message: &'a [u8],
    at: usize,
}

impl FieldReader<'_> {
    /// Returns the byte range of the next field, whose length prefix has `width` bytes.
    fn next(&mut self, width: usize) -> Option<Range<usize>> {
        let length = self.message.get(self.at..self.at + width)?;
        let begin = self.at + width;
        let end = begin + length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        self.message.get(begin..end)?;
        self.at = end;
        Some(begin..end)
    }
}

/// The offset of each extension's type in a `ClientHello`, and the range of its content. The message may be truncated:
/// on resumption, the PSK binder covers only a prefix.
fn extensions(message: &[u8]) -> Vec<(usize, Range<usize>)> {
    let mut parts = FieldReader { message, at: MESSAGE_HEADER + FIXED_FIELDS };
    let mut found = Vec::new();
    // Skip the session ID, cipher suites and compression methods.
    if message.first() == Some(&CLIENT_HELLO)
        && [1, 2, 1].into_iter().all(|width| parts.next(width).is_some())
    {
        parts.at += 2;
        while message.len() >= parts.at + 2 {
            let number = parts.at;
            parts.at += 2;
            match parts.next(2) {
                Some(content) => found.push((number, content)),
                None => {
                    found.push((number, number..number));
                    break;
                }
            }
        }
    }
    found
}

/// Whether `message` is exactly one complete `ClientHello`.
fn is_hello(message: &[u8]) -> bool {
    let mut parts = FieldReader { message, at: 1 };
    message.first() == Some(&CLIENT_HELLO)
        && parts.next(3).is_some_and(|content| content.end == message.len())
}

/// Whether rustls accepts this SNI extension: it requires exactly one host name or IP address.
fn is_usable(content: &[u8]) -> bool {
    const HOST_NAME: usize = 0;
    let mut parts = FieldReader { message: content, at: 2 };
    let kind = content.get(parts.at).copied().map(usize::from);
    parts.at += 1;
    let name = parts.next(2).and_then(|name| str::from_utf8(&content[name]).ok());
    kind == Some(HOST_NAME)
        && parts.at == content.len()
        && name.is_some_and(|name| DnsName::try_from(name).is_ok() || IpAddr::try_from(name).is_ok())
}

/// Changes the type of an invalid SNI extension, so that rustls ignores it.
fn hide(message: &mut [u8]) {
    for (number, content) in extensions(message) {
        if message[number..number + 2] == SERVER_NAME && !is_usable(&message[content]) {
            message[number..number + 2].copy_from_slice(&HIDDEN);
        }
    }
}

/// Undoes [`hide_invalid_sni`]: returns the handshake messages as the client sent them.
pub fn restored(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut restored = Cow::Borrowed(messages);
    let mut at = 0;
    while let Some(message) = messages.get(at..).filter(|rest| rest.len() > MESSAGE_HEADER) {
        for (number, _) in extensions(message) {
            if message[number..number + 2] == HIDDEN {
                restored.to_mut()[at + number..at + number + 2].copy_from_slice(&SERVER_NAME);
            }
        }
        at += MESSAGE_HEADER
            + message[1..MESSAGE_HEADER].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    }
    restored
}

type Restore = fn(&[u8]) -> Cow<'_, [u8]>;

struct Restoring {
    hash: &'static dyn Hash,
    restore: Restore,
}

impl Hash for Restoring {
    fn start(&self) -> Box<dyn Context> {
        Box::new(RestoringContext { context: self.hash.start(), restore: self.restore })
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.hash.hash(&(self.restore)(data))
    }

    fn output_len(&self) -> usize {
        self.hash.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.hash.algorithm()
    }
}

struct RestoringContext {
    context: Box<dyn Context>,
    restore: Restore,
}

impl Context for RestoringContext {
    fn fork_finish(&self) -> Output {
        self.context.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(RestoringContext { context: self.context.fork(), restore: self.restore })
    }

    fn finish(self: Box<Self>) -> Output {
        self.context.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.context.update(&(self.restore)(data));
    }
}

/// Makes the provider's cipher suites hash the original `ClientHello`, with its SNI extension restored.
pub fn restoring(mut provider: CryptoProvider) -> CryptoProvider {
    /// rustls needs `'static` suites, so they are leaked. This cache keeps each certificate reload from leaking them
    /// again.
    static MADE: Mutex<BTreeMap<u16, SupportedCipherSuite>> = Mutex::new(BTreeMap::new());
    let mut made = MADE.lock().unwrap_or_else(PoisonError::into_inner);
    for suite in &mut provider.cipher_suites {
        *suite = *made.entry(suite.suite().into()).or_insert_with(|| with_hash_of(*suite, restored));
    }
    provider
}

/// Leaks a copy of `suite` whose transcript hash passes its input through `restore`.
fn with_hash_of(suite: SupportedCipherSuite, restore: Restore) -> SupportedCipherSuite {
    let common = |of: &CipherSuiteCommon| CipherSuiteCommon {
        suite: of.suite,
        hash_provider: Box::leak(Box::new(Restoring { hash: of.hash_provider, restore })),
        confidentiality_limit: of.confidentiality_limit,
    };
    match suite {
        SupportedCipherSuite::Tls12(of) => {
            SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: common(&of.common),
                prf_provider: of.prf_provider,
                kx: of.kx,
                sign: of.sign,
                aead_alg: of.aead_alg,
            })))
        }
        SupportedCipherSuite::Tls13(of) => {
            SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: common(&of.common),
                hkdf_provider: of.hkdf_provider,
                aead_alg: of.aead_alg,
                quic: of.quic,
            })))
        }
    }
}

/// A stream wrapper that hides invalid SNI extensions in incoming `ClientHello`s.
#[derive(Debug)]
pub struct Greeted<S> {
    pub stream: S,
    /// Buffers the start of the handshake. `None` once no further `ClientHello` can arrive.
    greeting: Option<Greeting>,
}

#[derive(Debug, Default)]
struct Greeting {
    received: Vec<u8>,
    /// The number of leading bytes of `received` that are ready for rustls to read.
    ready: usize,
    is_over: bool,
}

impl<S> Greeted<S> {
    pub fn by_client(stream: S) -> Greeted<S> {
        Greeted { stream, greeting: Some(Greeting::default()) }
    }

    /// Wraps an outgoing connection, whose bytes pass through unchanged.
    pub fn by_server(stream: S) -> Greeted<S> {
        Greeted { stream, greeting: None }
    }
}

impl Greeting {
    /// Filters complete records and marks them readable. After any record other than a `ClientHello` or
    /// `ChangeCipherSpec`, all bytes pass through. A second `ClientHello` follows a `HelloRetryRequest`.
    fn release(&mut self) {
        while !self.is_over && self.received.len() >= self.ready + RECORD_HEADER {
            let record = &mut self.received[self.ready..];
            let kind = record[0];
            let length = RECORD_HEADER + usize::from(u16::from_be_bytes([record[3], record[4]]));
            match (kind, record.get_mut(RECORD_HEADER..length)) {
                (HANDSHAKE_RECORD, None) => return,
                (HANDSHAKE_RECORD, Some(message)) if is_hello(message) => hide(message),
                (CHANGE_CIPHER_RECORD, Some(_)) => {}
                _ => {
                    self.is_over = true;
                    continue;
                }
            }
            self.ready += length;
        }
        if self.is_over {
            self.ready = self.received.len();
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Greeted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let Greeted { stream, greeting } = &mut *self;
            let Some(open) = greeting else { return Pin::new(stream).poll_read(context, buffer) };
            if open.ready > 0 {
                let count = open.ready.min(buffer.remaining());
                buffer.put_slice(&open.received[..count]);
                open.received.drain(..count);
                open.ready -= count;
                if open.is_over && open.received.is_empty() {
                    *greeting = None;
                }
                return Poll::Ready(Ok(()));
            }
            let mut bytes = [0; 4096];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(stream).poll_read(context, &mut read))?;
            open.received.extend_from_slice(read.filled());
            if read.filled().is_empty() && !open.received.is_empty() {
                // Go's message for a truncated record. etcd logs it as a warning, unlike an EOF between two records.
                return Poll::Ready(Err(io::Error::other("unexpected EOF")));
            }
            open.is_over |= read.filled().is_empty();
            open.release();
            if open.is_over && open.received.is_empty() {
                *greeting = None;
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Greeted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
