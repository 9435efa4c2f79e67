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

const SNI_EXTENSION: [u8; 2] = [0, 0];
/// The extension type that hides an invalid SNI from rustls. It is reserved for private use, so no client sends it.
const HIDDEN_SNI_EXTENSION: [u8; 2] = [0xff, 0x53];

const CLIENT_HELLO: u8 = 1;
const MESSAGE_HEADER_BYTES: usize = 4;
/// The length of a `ClientHello`'s version and random value.
const FIXED_FIELDS_BYTES: usize = 34;

const CHANGE_CIPHER_RECORD: u8 = 20;
const HANDSHAKE_RECORD: u8 = 22;
const RECORD_HEADER_BYTES: usize = 5;

/// Reads the length-prefixed fields of a TLS message.
struct FieldReader<'a> {
    message: &'a [u8],
    offset: usize,
}

impl FieldReader<'_> {
    /// Returns the byte range of the next field, whose length prefix has `width` bytes.
    fn next(&mut self, width: usize) -> Option<Range<usize>> {
        let length = self.message.get(self.offset..self.offset + width)?;
        let begin = self.offset + width;
        let end = begin + length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        self.message.get(begin..end)?;
        self.offset = end;
        Some(begin..end)
    }
}

/// The offset of each extension's type in a `ClientHello`, and the range of its content. The message may be truncated:
/// on resumption, the PSK binder covers only a prefix.
fn extensions(message: &[u8]) -> Vec<(usize, Range<usize>)> {
    let mut reader = FieldReader { message, offset: MESSAGE_HEADER_BYTES + FIXED_FIELDS_BYTES };
    let mut found = Vec::new();
    // Skip the session ID, cipher suites and compression methods.
    if message.first() == Some(&CLIENT_HELLO)
        && [1, 2, 1].into_iter().all(|width| reader.next(width).is_some())
    {
        reader.offset += 2;
        while message.len() >= reader.offset + 2 {
            let type_offset = reader.offset;
            reader.offset += 2;
            match reader.next(2) {
                Some(content) => found.push((type_offset, content)),
                None => {
                    found.push((type_offset, type_offset..type_offset));
                    break;
                }
            }
        }
    }
    found
}

/// Whether `message` is exactly one complete `ClientHello`.
fn is_client_hello(message: &[u8]) -> bool {
    let mut reader = FieldReader { message, offset: 1 };
    message.first() == Some(&CLIENT_HELLO)
        && reader.next(3).is_some_and(|content| content.end == message.len())
}

/// Whether rustls accepts this SNI extension: it requires exactly one host name or IP address.
fn is_valid_sni(content: &[u8]) -> bool {
    const HOST_NAME: usize = 0;
    let mut reader = FieldReader { message: content, offset: 2 };
    let kind = content.get(reader.offset).copied().map(usize::from);
    reader.offset += 1;
    let name = reader.next(2).and_then(|name| str::from_utf8(&content[name]).ok());
    kind == Some(HOST_NAME)
        && reader.offset == content.len()
        && name.is_some_and(|name| DnsName::try_from(name).is_ok() || IpAddr::try_from(name).is_ok())
}

/// Changes the type of an invalid SNI extension, so that rustls ignores it.
fn hide_invalid_sni(message: &mut [u8]) {
    for (type_offset, content) in extensions(message) {
        if message[type_offset..type_offset + 2] == SNI_EXTENSION && !is_valid_sni(&message[content]) {
            message[type_offset..type_offset + 2].copy_from_slice(&HIDDEN_SNI_EXTENSION);
        }
    }
}

/// Undoes [`hide_invalid_sni`]: returns the handshake messages as the client sent them.
pub fn with_original_sni(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut with_original_sni = Cow::Borrowed(messages);
    let mut offset = 0;
    while let Some(message) = messages.get(offset..).filter(|rest| rest.len() > MESSAGE_HEADER_BYTES) {
        for (type_offset, _) in extensions(message) {
            if message[type_offset..type_offset + 2] == HIDDEN_SNI_EXTENSION {
                with_original_sni.to_mut()[offset + type_offset..offset + type_offset + 2]
                    .copy_from_slice(&SNI_EXTENSION);
            }
        }
        offset += MESSAGE_HEADER_BYTES
            + message[1..MESSAGE_HEADER_BYTES]
                .iter()
                .fold(0, |length, byte| length << 8 | usize::from(*byte));
    }
    with_original_sni
}

type RestoreFn = fn(&[u8]) -> Cow<'_, [u8]>;

struct SniRestoringHash {
    hash: &'static dyn Hash,
    restore: RestoreFn,
}

impl Hash for SniRestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(SniRestoringContext { context: self.hash.start(), restore: self.restore })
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

struct SniRestoringContext {
    context: Box<dyn Context>,
    restore: RestoreFn,
}

impl Context for SniRestoringContext {
    fn fork_finish(&self) -> Output {
        self.context.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(SniRestoringContext { context: self.context.fork(), restore: self.restore })
    }

    fn finish(self: Box<Self>) -> Output {
        self.context.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.context.update(&(self.restore)(data));
    }
}

/// Makes the provider's cipher suites hash the original `ClientHello`, with its SNI extension restored.
pub fn with_sni_restoring_hashes(mut provider: CryptoProvider) -> CryptoProvider {
    /// rustls needs `'static` suites, so they are leaked. This cache keeps each certificate reload from leaking them
    /// again.
    static SUITE_CACHE: Mutex<BTreeMap<u16, SupportedCipherSuite>> = Mutex::new(BTreeMap::new());
    let mut cache = SUITE_CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    for suite in &mut provider.cipher_suites {
        *suite = *cache
            .entry(suite.suite().into())
            .or_insert_with(|| with_transcript_rewrite(*suite, with_original_sni));
    }
    provider
}

/// Leaks a copy of `suite` whose transcript hash passes its input through `restore`.
fn with_transcript_rewrite(suite: SupportedCipherSuite, restore: RestoreFn) -> SupportedCipherSuite {
    let common = |original: &CipherSuiteCommon| CipherSuiteCommon {
        suite: original.suite,
        hash_provider: Box::leak(Box::new(SniRestoringHash { hash: original.hash_provider, restore })),
        confidentiality_limit: original.confidentiality_limit,
    };
    match suite {
        SupportedCipherSuite::Tls12(original) => {
            SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: common(&original.common),
                prf_provider: original.prf_provider,
                kx: original.kx,
                sign: original.sign,
                aead_alg: original.aead_alg,
            })))
        }
        SupportedCipherSuite::Tls13(original) => {
            SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: common(&original.common),
                hkdf_provider: original.hkdf_provider,
                aead_alg: original.aead_alg,
                quic: original.quic,
            })))
        }
    }
}

/// A stream wrapper that hides invalid SNI extensions in incoming `ClientHello`s.
#[derive(Debug)]
pub struct SniFilter<S> {
    pub stream: S,
    /// Buffers the start of the handshake. `None` once no further `ClientHello` can arrive.
    hello_buffer: Option<HelloBuffer>,
}

#[derive(Debug, Default)]
struct HelloBuffer {
    received: Vec<u8>,
    /// The number of leading bytes of `received` that are ready for rustls to read.
    ready_bytes: usize,
    is_past_hello: bool,
}

impl<S> SniFilter<S> {
    pub fn incoming(stream: S) -> SniFilter<S> {
        SniFilter { stream, hello_buffer: Some(HelloBuffer::default()) }
    }

    /// Wraps an outgoing connection, whose bytes pass through unchanged.
    pub fn outgoing(stream: S) -> SniFilter<S> {
        SniFilter { stream, hello_buffer: None }
    }
}

impl HelloBuffer {
    /// Filters complete records and marks them readable. After any record other than a `ClientHello` or
    /// `ChangeCipherSpec`, all bytes pass through. A second `ClientHello` follows a `HelloRetryRequest`.
    fn release_complete_records(&mut self) {
        while !self.is_past_hello && self.received.len() >= self.ready_bytes + RECORD_HEADER_BYTES {
            let record = &mut self.received[self.ready_bytes..];
            let kind = record[0];
            let length = RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([record[3], record[4]]));
            match (kind, record.get_mut(RECORD_HEADER_BYTES..length)) {
                (HANDSHAKE_RECORD, None) => return,
                (HANDSHAKE_RECORD, Some(message)) if is_client_hello(message) => hide_invalid_sni(message),
                (CHANGE_CIPHER_RECORD, Some(_)) => {}
                _ => {
                    self.is_past_hello = true;
                    continue;
                }
            }
            self.ready_bytes += length;
        }
        if self.is_past_hello {
            self.ready_bytes = self.received.len();
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SniFilter<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let SniFilter { stream, hello_buffer } = &mut *self;
            let Some(hello) = hello_buffer else { return Pin::new(stream).poll_read(context, buffer) };
            if hello.ready_bytes > 0 {
                let count = hello.ready_bytes.min(buffer.remaining());
                buffer.put_slice(&hello.received[..count]);
                hello.received.drain(..count);
                hello.ready_bytes -= count;
                if hello.is_past_hello && hello.received.is_empty() {
                    *hello_buffer = None;
                }
                return Poll::Ready(Ok(()));
            }
            let mut bytes = [0; 4096];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(stream).poll_read(context, &mut read))?;
            hello.received.extend_from_slice(read.filled());
            if read.filled().is_empty() && !hello.received.is_empty() {
                // Go's message for a truncated record. etcd logs it as a warning, unlike an EOF between two records.
                return Poll::Ready(Err(io::Error::other("unexpected EOF")));
            }
            hello.is_past_hello |= read.filled().is_empty();
            hello.release_complete_records();
            if hello.is_past_hello && hello.received.is_empty() {
                *hello_buffer = None;
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SniFilter<S> {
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
