//! An HTTP/1.1 connection to a peer.
use super::headers::Identity;
use crate::transport::{
    forward_proxy::{Proxies, Proxy},
    socket::{self, ConnectionBudget, SocketOptions, Stream},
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
    collections::BTreeMap,
    fmt, io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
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
    HttpConnection(hyper::Error),
    Timeout,
}

impl fmt::Display for ConnectionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConnectionError::Url(url) => write!(f, "invalid peer URL {url}"),
            ConnectionError::Io(error) => write!(f, "{}", tls::go_error_message(error)),
            ConnectionError::Tls(error) => write!(f, "{error}"),
            ConnectionError::HttpConnection(error) => write!(f, "{error}"),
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
        ConnectionError::HttpConnection(error)
    }
}

/// A connection to a peer. It closes on drop, even with a request in flight.
pub struct Connection {
    http: HttpConnection,
    slot: Option<PoolSlot>,
}

struct HttpConnection {
    requests: SendRequest<Full<Bytes>>,
    route: Route,
    _task: AbortOnDrop,
}

/// Connection pools for non-Raft calls, by peer URL. They are bounded because client load determines the number of
/// calls.
#[derive(Clone)]
pub struct ConnectionPools {
    capacity: usize,
    by_url: Arc<Mutex<BTreeMap<String, Arc<Pool>>>>,
}

/// One peer's connection pool. Busy and idle connections together never exceed the capacity.
struct Pool {
    /// A permit for each busy connection.
    slots: Arc<Semaphore>,
    /// Idle connections with the time of their last use, oldest first.
    idle: Mutex<Vec<(HttpConnection, Instant)>>,
}

struct PoolSlot {
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionPools {
    pub fn new(capacity: usize) -> ConnectionPools {
        ConnectionPools { capacity, by_url: Arc::default() }
    }

    async fn acquire_slot(&self, url: &str) -> PoolSlot {
        let pool = {
            let mut by_url = self.by_url.lock().unwrap_or_else(PoisonError::into_inner);
            by_url.retain(|_, pool| !pool.idle().is_empty() || Arc::strong_count(pool) > 1);
            let new = || Pool { slots: Arc::new(Semaphore::new(self.capacity)), idle: Mutex::default() };
            by_url.entry(url.to_string()).or_insert_with(|| Arc::new(new())).clone()
        };
        let permit = pool.slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        PoolSlot { pool, _permit: permit }
    }
}

impl Pool {
    /// Locks the idle connections and drops any that are about to expire: etcd closes a connection that is idle for
    /// [`DEFAULT_IO_TIMEOUT`].
    fn idle(&self) -> MutexGuard<'_, Vec<(HttpConnection, Instant)>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let expired =
            idle.partition_point(|(_, since)| since.elapsed() > DEFAULT_IO_TIMEOUT - Duration::from_secs(1));
        idle.drain(..expired);
        idle
    }

    fn take_newest(&self) -> Option<HttpConnection> {
        self.idle().pop().map(|(http, _)| http)
    }
}

/// How a connection's requests are addressed: to the peer directly, or through an HTTP proxy.
pub struct Route {
    /// The peer's `Host` header.
    host: HeaderValue,
    /// The forward proxy for non-TLS requests, if any. It needs an absolute URL in each request.
    http_proxy: Option<&'static Proxy>,
}

impl Route {
    /// Sets the request's URI, `Host` header and proxy credentials for `path` on the peer.
    pub fn set_target<B>(&self, request: &mut Request<B>, path: &str) -> Result<(), ConnectionError> {
        let host = self.host.to_str().unwrap_or_default();
        let url = if self.http_proxy.is_some() { format!("http://{host}{path}") } else { path.to_string() };
        *request.uri_mut() = url.parse().map_err(|_| ConnectionError::Url(url))?;
        let headers = request.headers_mut();
        headers.insert(header::HOST, self.host.clone());
        if let Some(credentials) = self.http_proxy.and_then(|http_proxy| http_proxy.credentials.clone()) {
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

/// A peer connection that makes no progress for this long is considered dead. A stream's sender writes three heartbeats
/// in that time.
pub const DEFAULT_IO_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections to peers.
#[derive(Clone)]
pub struct Dialer {
    /// Maximum time for a peer to accept a connection, and for its TLS handshake.
    pub dial_timeout: Duration,
    /// The peer TLS settings. If `None`, servers are verified against the system CAs.
    pub tls: Option<Arc<Tls>>,
    /// The name that peer certificates must contain. Defaults to the URL's host.
    pub server_name: Option<String>,
    /// A connection that receives no data for this long is closed.
    pub read_timeout: Duration,
    /// A stream whose writes stall for this long is closed; the peer then redials.
    pub write_timeout: Duration,
    /// The source address of the connections; `None` leaves it to the kernel.
    pub source: Option<IpAddr>,
    pub pools: ConnectionPools,
}

/// A dialer without certificates and with the default timeouts.
impl From<Duration> for Dialer {
    fn from(dial_timeout: Duration) -> Dialer {
        Dialer {
            dial_timeout,
            tls: None,
            server_name: None,
            read_timeout: DEFAULT_IO_TIMEOUT,
            write_timeout: DEFAULT_IO_TIMEOUT,
            source: None,
            pools: ConnectionPools::new(ConnectionBudget::process_budget().calls_per_peer),
        }
    }
}

impl Dialer {
    /// Connects to an HTTP URL or a Unix socket, with TLS for `https` and `unixs`.
    pub async fn dial(&self, url: &str) -> Result<(Stream, Route), ConnectionError> {
        let invalid_url = || ConnectionError::Url(url.to_string());
        // MemberUpdate stores URLs verbatim, so they need normalizing.
        let url = &detcd_core::urls::normalize(url);
        let mut http_proxy = None;
        let (stream, host, is_secure) = if let Some((file, is_secure)) = socket::unix_path(url) {
            (self.with_dial_timeout(socket::dial_unix(&file)).await?, "localhost".to_string(), is_secure)
        } else {
            let (scheme, authority) = url.split_once("://").ok_or_else(invalid_url)?;
            let is_secure = scheme == "https";
            if !is_secure && scheme != "http" {
                return Err(invalid_url());
            }
            let authority = &*socket::unescape_zone(authority.split('/').next().unwrap_or(authority));
            let (proxies, wait_max) = (Proxies::from_env(), self.dial_timeout);
            let options = SocketOptions { source: self.source, ..SocketOptions::DEFAULT };
            let stream = match (proxies.for_https(authority), proxies.for_http(authority)) {
                (Some(proxy), _) if is_secure => {
                    self.with_dial_timeout(proxy.tunnel(authority, wait_max, options)).await?
                }
                (_, Some(proxy)) if !is_secure => http_proxy.insert(proxy).connect(wait_max, options).await?,
                _ => socket::dial(authority, wait_max, options).await?,
            };
            (Stream::Tcp(stream), socket::without_zone(authority).into_owned(), is_secure)
        };
        let route = Route { host: HeaderValue::try_from(&host).map_err(|_| invalid_url())?, http_proxy };
        match is_secure {
            // etcd's peers use HTTP/1.1 without ALPN.
            true => {
                let name = self.server_name.as_deref().unwrap_or(&host);
                Ok((self.with_dial_timeout(self.tls_client()?.connect(name, &[], stream)).await?, route))
            }
            false => Ok((stream, route)),
        }
    }

    async fn with_dial_timeout<T>(
        &self,
        work: impl Future<Output = io::Result<T>>,
    ) -> Result<T, ConnectionError> {
        Ok(timeout(self.dial_timeout, work).await.map_err(|_| ConnectionError::Timeout)??)
    }

    fn tls_client(&self) -> Result<tls::Client, ConnectionError> {
        static DEFAULT_TLS_CLIENT: OnceLock<Result<tls::Client, String>> = OnceLock::new();
        let client = match &self.tls {
            Some(tls) => tls.client(),
            None => {
                DEFAULT_TLS_CLIENT.get_or_init(|| tls::Client::open(&tls::ClientFiles::default())).clone()
            }
        };
        client.map_err(ConnectionError::Tls)
    }
}

impl Connection {
    /// Opens a new connection for a non-Raft call. Waits while the peer's pool is exhausted.
    pub async fn open(url: &str, dialer: &Dialer) -> Result<Connection, ConnectionError> {
        Connection::dial(url, dialer, Connection::slot(url, dialer).await?).await
    }

    /// Like [`Connection::open`], but prefers an idle connection. The peer may be closing it concurrently, so the call
    /// must be safe to retry.
    pub async fn reuse(url: &str, dialer: &Dialer) -> Result<Connection, ConnectionError> {
        let slot = Connection::slot(url, dialer).await?;
        while let Some(mut http) = slot.pool.take_newest() {
            if http.requests.ready().await.is_ok() {
                return Ok(Connection { http, slot: Some(slot) });
            }
        }
        Connection::dial(url, dialer, slot).await
    }

    /// Returns the connection to its pool for [`Connection::reuse`]. The response must have been read completely.
    pub fn return_to_pool(self) {
        if let Some(slot) = self.slot {
            slot.pool.idle().push((self.http, Instant::now()));
        }
    }

    async fn slot(url: &str, dialer: &Dialer) -> Result<PoolSlot, ConnectionError> {
        timeout(dialer.read_timeout, dialer.pools.acquire_slot(url))
            .await
            .map_err(|_| ConnectionError::Timeout)
    }

    async fn dial(url: &str, dialer: &Dialer, slot: PoolSlot) -> Result<Connection, ConnectionError> {
        slot.pool.idle().truncate(slot.pool.slots.available_permits());
        Ok(Connection { slot: Some(slot), ..Connection::open_unpooled(url, dialer).await? })
    }

    /// Opens a connection for Raft messages or probes. It bypasses the pool, so calls cannot delay it; the number of
    /// peers bounds these connections.
    pub async fn open_unpooled(url: &str, dialer: &Dialer) -> Result<Connection, ConnectionError> {
        let (stream, route) = dialer.dial(url).await?;
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // Connection errors are reported by `request`.
        let task = tokio::spawn(async move { connection.await.ok() }).abort_handle();
        Ok(Connection { http: HttpConnection { requests, route, _task: AbortOnDrop(task) }, slot: None })
    }

    pub async fn is_usable(&mut self) -> bool {
        self.http.requests.ready().await.is_ok()
    }

    pub async fn request(
        &mut self,
        identity: &Identity,
        method: Method,
        path: &str,
        extra_headers: &[(header::HeaderName, HeaderValue)],
        body: Bytes,
        wait_max: Duration,
    ) -> Result<Response<Incoming>, ConnectionError> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.headers_mut() = identity.headers();
        self.http.route.set_target(&mut request, path)?;
        for (name, value) in extra_headers {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        Ok(timeout(wait_max, self.http.requests.send_request(request))
            .await
            .map_err(|_| ConnectionError::Timeout)??)
    }
}
