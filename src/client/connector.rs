//! Connections for tonic: over TCP or a Unix socket, with or without TLS.
//!
//! As for Go's client, a connection counts once the server's first frame has arrived. A load balancer accepts connections
//! without a server behind it, and closes them at once.

use std::fmt;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use detcd_runtime_tokio::transport::client_tls::ClientTls;
use detcd_runtime_tokio::transport::forward_proxy::{Proxies, Proxy};
use detcd_runtime_tokio::transport::socket::{self, SocketOptions, Stream};
use detcd_runtime_tokio::transport::tls;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::codegen::http::Uri;
use tonic::codegen::{Service, StdError};
use tonic::transport::{Channel, Endpoint};

use super::address::Address;
use super::dial::reason;

/// Maximum wait for the server's first frame, as in grpc-go. A slow member is still better than none.
const FIRST_FRAME_WAIT: Duration = Duration::from_secs(20);

/// Reports the first frame, or why it cannot be read. Dropped with the connection, or if the server does not speak HTTP/2.
type FirstFrameSender = oneshot::Sender<Result<(), String>>;

/// Connects to one endpoint.
#[derive(Clone)]
pub struct Connector {
    tls: Option<ClientTls>,
    server_name: String,
    socket: Option<PathBuf>,
    options: SocketOptions,
    wait_max: Duration,
    proxy: Option<&'static Proxy>,
    /// The next connection takes this sender to report its first frame.
    first_frame: Arc<Mutex<Option<FirstFrameSender>>>,
}

impl Connector {
    /// `tls`: none for a plain connection. `may_use_proxy`: the result of [`Address::may_use_proxy`].
    pub fn new(tls: Option<ClientTls>, address: &Address, may_use_proxy: bool) -> Connector {
        let socket = address.socket().map(PathBuf::from);
        let proxies = Proxies::from_env();
        let proxy = proxies.for_https(address.server_name()).filter(|_| may_use_proxy && socket.is_none());
        Connector {
            tls,
            server_name: address.server_name().to_owned(),
            socket,
            options: SocketOptions::DEFAULT,
            wait_max: FIRST_FRAME_WAIT,
            proxy,
            first_frame: Arc::default(),
        }
    }

    /// Sets `TCP_USER_TIMEOUT` to the timeout of keepalive pings, as grpc-go does for a client that sends them.
    pub fn with_ping_timeout(mut self, timeout: Option<Duration>) -> Connector {
        self.options.user_timeout = timeout;
        self
    }

    pub fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects once. The error has the words of Go's client.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, String> {
        let (sender, arrived) = oneshot::channel();
        let mut connector = Connector { first_frame: Arc::new(Mutex::new(Some(sender))), ..self.clone() };
        connector.wait_max = endpoint.get_connect_timeout().unwrap_or(self.wait_max);
        let channel = endpoint.connect_with_connector(connector).await.map_err(|error| reason(&error))?;
        let why = match timeout(FIRST_FRAME_WAIT, arrived).await {
            Ok(Ok(Ok(()))) => return Ok(channel),
            Ok(Ok(Err(why))) => why,
            Ok(Err(_)) => "EOF".to_owned(),
            Err(_) => "i/o timeout".to_owned(),
        };
        Err(format!("error reading server preface: {why}"))
    }

    async fn open(self, uri: Uri) -> Result<TokioIo<NotifyingStream>, StdError> {
        let Connector { wait_max, options, .. } = self;
        let authority = match uri.port() {
            Some(_) => self.server_name.clone(),
            None => format!(
                "{}:{}",
                self.server_name.trim_end_matches(':'),
                if self.is_secure() { 443 } else { 80 }
            ),
        };
        let stream = match (self.socket, self.proxy) {
            (Some(path), _) => socket::dial_unix(&path).await?,
            (None, Some(proxy)) => {
                Stream::Tcp(proxy.tunnel_for_grpc(&self.server_name, wait_max, options).await?)
            }
            (None, None) => Stream::Tcp(socket::dial(&authority, wait_max, options).await?),
        };
        let stream = match self.tls {
            None => stream,
            Some(tls) => {
                let secured = tls.connect(&self.server_name, &["h2"], stream).await;
                secured.map_err(|error| HandshakeError(tls::go_error_message(&error)))?
            }
        };
        let sender = self.first_frame.lock().unwrap_or_else(PoisonError::into_inner).take();
        Ok(TokioIo::new(NotifyingStream { stream, first: Vec::new(), sender }))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<NotifyingStream>;
    type Error = StdError;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<NotifyingStream>, StdError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().open(uri))
    }
}

/// A connection that tells when the server's first frame has arrived.
pub struct NotifyingStream {
    stream: Stream,
    /// The first bytes, up to the type of the frame.
    first: Vec<u8>,
    sender: Option<FirstFrameSender>,
}

/// The offset of the type in an HTTP/2 frame.
const FRAME_TYPE: usize = 3;
const SETTINGS: u8 = 4;

impl NotifyingStream {
    fn inspect(&mut self, bytes: &[u8]) {
        let missing = FRAME_TYPE + 1 - self.first.len();
        self.first.extend(bytes.iter().take(missing));
        if let Some(kind) = self.first.get(FRAME_TYPE)
            && let Some(sender) = self.sender.take()
            && *kind == SETTINGS
        {
            // Fails if the caller no longer waits.
            sender.send(Ok(())).ok();
        }
    }
}

impl AsyncRead for NotifyingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if let Err(error) = ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            if let Some(sender) = self.sender.take() {
                sender.send(Err(tls::go_error_message(&error))).ok();
            }
            return Poll::Ready(Err(error));
        }
        if self.sender.is_some() {
            self.inspect(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for NotifyingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A failed TLS handshake, with the text of Go's client.
#[derive(Debug)]
struct HandshakeError(String);

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "authentication handshake failed: {}", self.0)
    }
}

impl std::error::Error for HandshakeError {}
