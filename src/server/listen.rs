//! Binds the sockets of a member.
use crate::{
    config::{Certificates, Settings},
    urls::{self, is_secure},
};
use detcd_runtime_tokio::{
    socket::{self, Listener},
    threads::Reactors,
    tls::{Security, Tls},
};
use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
};
use tokio::{net::TcpSocket, runtime::Handle};

/// Length of the accept queue; the system's limit may be lower.
const BACKLOG: u32 = 4096;

/// A bound TCP socket.
pub struct BoundSocket {
    pub socket: TcpListener,
    pub security: Security,
}

/// A socket without TLS.
impl From<TcpListener> for BoundSocket {
    fn from(socket: TcpListener) -> BoundSocket {
        BoundSocket { socket, security: Security::Plain }
    }
}

/// The TCP sockets of a member, and its certificates.
#[derive(Default)]
pub struct Listeners {
    pub peer: Vec<BoundSocket>,
    pub client: Vec<BoundSocket>,
    pub client_http: Vec<BoundSocket>,
    pub metrics: Vec<BoundSocket>,
    pub certificates: Certificates,
}

impl Listeners {
    pub fn bind(settings: &Settings, reactors: &Reactors) -> Result<Listeners, String> {
        let _inside = reactors.first().enter();
        let certificates = Certificates::open(settings)?;
        let Settings { listen_peer_urls, listen_client_urls, listen_client_http_urls, .. } = settings;
        let reuse_port = settings.reuse_port;
        if reuse_port {
            tracing::info!("reuse-address" = true, "reuse-port" = reuse_port, "configuring socket options");
        }
        tracing::info!("listen-peer-urls" = ?listen_peer_urls, "configuring peer listeners");
        let tls = certificates.peer.as_ref();
        for url in listen_peer_urls {
            if is_secure(url) && tls.is_none() {
                let address = urls::authority(url);
                return Err(format!(
                    "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
                ));
            }
            warn_of_unused(url, tls, settings.tls.peer.client_cert_auth, "peer");
        }
        let peer = bind(listen_peer_urls, tls, reuse_port)?;
        tracing::info!("listen-client-urls" = ?listen_client_urls, "configuring client listeners");
        let tls = certificates.client.as_ref();
        for url in listen_client_urls.iter().chain(listen_client_http_urls) {
            if is_secure(url) && tls.is_none() {
                return Err(format!(
                    "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
                ));
            }
            warn_of_unused(url, tls, settings.tls.client.client_cert_auth, "client");
        }
        if let Some(url) = listen_client_http_urls.iter().find(|url| is_shared(url, listen_client_urls)) {
            return Err(format!(
                "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
            ));
        }
        let client = bind(listen_client_urls, tls, reuse_port)?;
        let client_http = bind(listen_client_http_urls, tls, reuse_port)?;
        if settings.listen_metrics_urls.iter().any(|url| is_secure(url)) && tls.is_none() {
            return Err(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
                    .to_string(),
            );
        }
        let metrics = bind(&settings.listen_metrics_urls, tls, reuse_port)?;
        Ok(Listeners { peer, client, client_http, metrics, certificates })
    }
}

fn is_shared(url: &str, others: &[String]) -> bool {
    let authority = urls::authority;
    others.iter().any(|other| authority(other) == authority(url))
}

/// Logs that a plain URL ignores the TLS flags.
fn warn_of_unused(url: &str, tls: Option<&Arc<Tls>>, client_cert_auth: bool, side: &str) {
    if is_secure(url) {
        return;
    }
    if tls.is_some() {
        tracing::warn!(
            url,
            "scheme is http or unix while key and cert files are present; ignoring key and cert files"
        );
    }
    if client_cert_auth {
        let flag = if side == "peer" { "--peer-client-cert-auth" } else { "--client-cert-auth" };
        tracing::warn!(
            url,
            "scheme is http or unix while {flag} is enabled; ignoring client cert auth for this URL"
        );
    }
}

/// Binds the TCP addresses of these URLs. `sockets` binds Unix sockets, which exist only while the member runs.
fn bind(urls: &[String], tls: Option<&Arc<Tls>>, reuse_port: bool) -> Result<Vec<BoundSocket>, String> {
    let trouble = |error: io::Error| format!("cannot listen on {}: {error}", urls.join(","));
    let (secure, plain): (Vec<String>, Vec<String>) = urls.iter().cloned().partition(|url| is_secure(url));
    let secure = urls::addresses(&secure).map_err(trouble)?;
    let plain = urls::addresses(&plain).map_err(trouble)?;
    let mut places = Vec::new();
    for address in urls::addresses(urls).map_err(trouble)? {
        let socket = listen(address, reuse_port).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => format!("listen tcp {address}: bind: address already in use"),
            _ => format!("listen tcp {address}: {error}"),
        })?;
        let security = match tls.filter(|_| secure.contains(&address)) {
            None => Security::Plain,
            Some(tls) if plain.contains(&address) => Security::Either(tls.clone()),
            Some(tls) => Security::Tls(tls.clone()),
        };
        places.push(BoundSocket { socket, security });
    }
    Ok(places)
}

fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Permits a restart while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)?.into_std()
}

/// Binds the Unix sockets among these URLs, and registers them with this reactor.
pub fn sockets(
    urls: &[String],
    tls: Option<&Arc<Tls>>,
    reactor: &Handle,
) -> Result<Vec<(Listener, Security)>, String> {
    let _inside = reactor.enter();
    let files: BTreeMap<PathBuf, bool> = urls.iter().filter_map(|url| socket::unix_path(url)).collect();
    let bind = |(file, is_secure): (&PathBuf, &bool)| {
        let security = tls.filter(|_| *is_secure).cloned().map_or(Security::Plain, Security::Tls);
        Ok((Listener::unix(file, BACKLOG)?, security))
    };
    files.iter().map(bind).collect()
}

/// The bound TCP sockets, registered with this reactor.
pub fn asynchronous(places: &[BoundSocket], reactor: &Handle) -> Result<Vec<(Listener, Security)>, String> {
    let _inside = reactor.enter();
    let asynchronous = |place: &BoundSocket| {
        let listener = place.socket.try_clone()?;
        listener.set_nonblocking(true)?;
        Ok((tokio::net::TcpListener::from_std(listener)?.into(), place.security.clone()))
    };
    places.iter().map(asynchronous).collect::<io::Result<_>>().map_err(|error| error.to_string())
}
