//! An HTTP/1.1 connection to a peer.
use super::headers::Identity;
use crate::{
    forward_proxy::{Proxies, Proxy},
    socket::{self, Stream},
    tls::{self, Tls},
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::Full;
use hyper::{
    body::Incoming,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use std::{
    fmt, io,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    net::{TcpStream, UnixStream},
    task::AbortHandle,
    time::timeout,
};

#[derive(Debug)]
pub enum ConnectionError {
    /// The URL is invalid.
    Url(String),
    Io(io::Error),
    /// The certificates for this connection cannot be read.
    Tls(String),
    Http(hyper::Error),
    Timeout,
}

impl fmt::Display for ConnectionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConnectionError::Url(url) => write!(f, "invalid peer URL {url}"),
            ConnectionError::Io(error) => write!(f, "{}", tls::go_text(error)),
            ConnectionError::Tls(error) => write!(f, "{error}"),
            ConnectionError::Http(error) => write!(f, "{error}"),
            ConnectionError::Timeout => write!(f, "timed out"),
        }
    }
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> ConnectionError {
        ConnectionError::Io(error)
    }
}

impl From<hyper::Error> for ConnectionError {
    fn from(error: hyper::Error) -> ConnectionError {
        ConnectionError::Http(error)
    }
}

/// A connection to a peer. Dropping it closes it, also with a request in flight.
pub struct Connection {
    requests: SendRequest<Full<Bytes>>,
    route: Route,
    _task: AbortOnDrop,
}

/// Connections to one peer that wait for another call, oldest first. There are never more than calls were in flight.
#[derive(Default)]
pub struct IdleConnections(Mutex<Vec<(Connection, String, Instant)>>);

impl IdleConnections {
    /// The most recently used connection to this URL. etcd closes a connection that was idle for [`TIMEOUT`].
    pub fn take(&self, url: &str) -> Option<Connection> {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let expired =
            idle.partition_point(|(_, _, since)| since.elapsed() > TIMEOUT - Duration::from_secs(1));
        idle.drain(..expired);
        std::iter::from_fn(|| idle.pop()).find(|(_, to, _)| to == url).map(|(connection, ..)| connection)
    }

    pub fn keep(&self, connection: Connection, url: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((connection, url, Instant::now()));
    }
}

/// Where the requests of a connection go.
pub struct Route {
    /// The peer's `Host` header.
    host: HeaderValue,
    /// The proxy that forwards plain requests. It needs the whole URL in each.
    relay: Option<&'static Proxy>,
}

impl Route {
    /// Addresses a request to this path of the peer.
    pub fn direct<B>(&self, request: &mut Request<B>, path: &str) -> Result<(), ConnectionError> {
        let host = self.host.to_str().unwrap_or_default();
        let url = if self.relay.is_some() { format!("http://{host}{path}") } else { path.to_string() };
        *request.uri_mut() = url.parse().map_err(|_| ConnectionError::Url(url))?;
        let headers = request.headers_mut();
        headers.insert(header::HOST, self.host.clone());
        if let Some(credentials) = self.relay.and_then(|relay| relay.credentials.clone()) {
            headers.insert(header::PROXY_AUTHORIZATION, credentials);
        }
        Ok(())
    }
}

pub struct AbortOnDrop(pub AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Time without progress after which a connection is dead. A stream's sender writes a heartbeat three times as often.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections to peers.
#[derive(Clone)]
pub struct Dialer {
    /// Maximum time for a peer to accept a connection, and for its TLS handshake.
    pub wait_max: Duration,
    /// The TLS settings. Without them, servers are verified against the system's authorities.
    pub tls: Option<Arc<Tls>>,
    /// The name that the peers' certificates must contain, if it is not that of their URL.
    pub server_name: Option<String>,
    /// A connection without data for this long is closed.
    pub read_timeout: Duration,
    /// A stream whose queue stays full for this long is closed; the peer dials again.
    pub write_timeout: Duration,
}

/// A dialer without certificates and with the default timeouts.
impl From<Duration> for Dialer {
    fn from(wait_max: Duration) -> Dialer {
        Dialer { wait_max, tls: None, server_name: None, read_timeout: TIMEOUT, write_timeout: TIMEOUT }
    }
}

impl Dialer {
    /// Connects to an HTTP URL or a Unix socket, with TLS for `https` and `unixs`.
    pub async fn dial(&self, url: &str) -> Result<(Stream, Route), ConnectionError> {
        let bad = || ConnectionError::Url(url.to_string());
        // Member updates store URLs as typed.
        let url = &detcd_core::urls::normal(url);
        let mut relay = None;
        let (stream, host, is_secure) = if let Some((file, is_secure)) = socket::unix_path(url) {
            let stream = self.within(UnixStream::connect(file)).await?;
            (Stream::Unix(stream), "localhost", is_secure)
        } else {
            let (scheme, authority) = url.split_once("://").ok_or_else(bad)?;
            let is_secure = scheme == "https";
            if !is_secure && scheme != "http" {
                return Err(bad());
            }
            let authority = authority.split('/').next().unwrap_or(authority);
            let proxies = Proxies::of_environment();
            let stream = match (proxies.for_secure(authority), proxies.for_plain(authority)) {
                (Some(proxy), _) if is_secure => self.within(proxy.tunnel(authority)).await?,
                (_, Some(proxy)) if !is_secure => self.within(relay.insert(proxy).connect()).await?,
                _ => self.within(TcpStream::connect(authority)).await?,
            };
            stream.set_nodelay(true)?;
            (Stream::Tcp(stream), authority, is_secure)
        };
        let route = Route { host: HeaderValue::try_from(host).map_err(|_| bad())?, relay };
        match is_secure {
            // etcd's peers use HTTP/1.1, and name no protocol.
            true => {
                let name = self.server_name.as_deref().unwrap_or(host);
                Ok((self.within(self.tls_client()?.connect(name, &[], stream)).await?, route))
            }
            false => Ok((stream, route)),
        }
    }

    async fn within<T>(&self, work: impl Future<Output = io::Result<T>>) -> Result<T, ConnectionError> {
        Ok(timeout(self.wait_max, work).await.map_err(|_| ConnectionError::Timeout)??)
    }

    fn tls_client(&self) -> Result<tls::Client, ConnectionError> {
        static SYSTEM: OnceLock<Result<tls::Client, String>> = OnceLock::new();
        let client = match &self.tls {
            Some(tls) => tls.client(),
            None => SYSTEM.get_or_init(|| tls::Client::open(&tls::ClientFiles::default())).clone(),
        };
        client.map_err(ConnectionError::Tls)
    }
}

impl Connection {
    pub async fn open(url: &str, dialer: &Dialer) -> Result<Connection, ConnectionError> {
        let (stream, route) = dialer.dial(url).await?;
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // `request` reports the end of the connection.
        let task = tokio::spawn(async move { connection.await.ok() }).abort_handle();
        Ok(Connection { requests, route, _task: AbortOnDrop(task) })
    }

    pub async fn is_usable(&mut self) -> bool {
        self.requests.ready().await.is_ok()
    }

    pub async fn request(
        &mut self,
        us: &Identity,
        method: Method,
        path: &str,
        extra: &[(header::HeaderName, HeaderValue)],
        body: Bytes,
        wait_max: Duration,
    ) -> Result<Response<Incoming>, ConnectionError> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.headers_mut() = us.headers();
        self.route.direct(&mut request, path)?;
        for (name, value) in extra {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        Ok(timeout(wait_max, self.requests.send_request(request))
            .await
            .map_err(|_| ConnectionError::Timeout)??)
    }
}
