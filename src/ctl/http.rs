//! A GET request to an endpoint, for its metrics.

use std::io;
use std::slice;

use detcd_runtime_tokio::transport::client_tls::ClientTls;
use detcd_runtime_tokio::transport::forward_proxy::{Proxies, Proxy};
use detcd_runtime_tokio::transport::socket::{self, SocketOptions, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::client::{Address, Settings};

/// Maximum size of a response in bytes; the rest is cut off.
const SIZE_MAX: u64 = 32 << 20;

/// A connection without TLS yet.
pub struct Connection {
    stream: Stream,
    /// The HTTP proxy that passes plain requests on. It needs the whole URL in the request.
    relay: Option<&'static Proxy>,
}

fn is_secure(settings: &Settings, address: &Address) -> bool {
    Address::choose_tls(slice::from_ref(address), settings.tls.is_some()) == [true]
}

/// Connects within `--dial-timeout`. The error omits the address, which the caller shows.
pub async fn connect(settings: &Settings, address: &Address) -> io::Result<Connection> {
    let (host, proxies) = (address.server_name(), Proxies::from_env());
    let (wait_max, options) = (settings.dial_timeout, SocketOptions::DEFAULT);
    let connecting = async {
        let mut relay = None;
        let stream = match address.socket() {
            Some(path) => socket::dial_unix(path).await?,
            None => Stream::Tcp(match (proxies.for_https(host), proxies.for_http(host)) {
                (Some(proxy), _) if is_secure(settings, address) => {
                    proxy.tunnel(host, wait_max, options).await?
                }
                (_, Some(proxy)) if !is_secure(settings, address) => {
                    relay.insert(proxy).connect(wait_max, options).await?
                }
                _ => socket::dial(host, wait_max, options).await?,
            }),
        };
        io::Result::Ok(Connection { stream, relay })
    };
    let connected =
        timeout(wait_max, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    connected.map_err(|error| {
        let text = error.to_string();
        match text.strip_prefix("dial ").and_then(|rest| rest.split_once(": ")) {
            Some((_, reason)) => io::Error::new(error.kind(), reason.trim_start_matches("connect: ")),
            None => error,
        }
    })
}

/// Sends the request over an open connection. Returns the response with its head.
pub async fn get(
    settings: &Settings,
    address: &Address,
    connection: Connection,
    path: &str,
) -> io::Result<String> {
    let (name, Connection { mut stream, relay }) = (address.server_name(), connection);
    if is_secure(settings, address) {
        let tls = match &settings.tls {
            Some(tls) => tls.clone(),
            None => ClientTls::open(&Default::default()).map_err(io::Error::other)?,
        };
        stream = tls.connect(name, &["http/1.1"], stream).await?;
    }
    let url = if relay.is_some() { format!("http://{name}{path}") } else { path.to_owned() };
    // Answers to HTTP/1.0 are not sent in chunks.
    let mut request = format!("GET {url} HTTP/1.0\r\nHost: {name}\r\n").into_bytes();
    if let Some(credentials) = relay.and_then(|relay| relay.credentials.as_ref()) {
        request.extend([b"Proxy-Authorization: ", credentials.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    let mut page = String::new();
    stream.take(SIZE_MAX).read_to_string(&mut page).await?;
    Ok(page)
}
