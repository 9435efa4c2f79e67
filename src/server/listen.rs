//! Binds the sockets of a member.
use crate::{
    config::{Certificates, Settings},
    urls::{self, is_secure},
};
use detcd_runtime_tokio::transport::{
    socket::{self, Listener, PortKind, SocketOptions},
    tls::{Security, Tls},
};
use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
};
use tokio::runtime::Handle;

/// A bound TCP socket.
pub struct BoundSocket {
    pub socket: TcpListener,
    pub security: Security,
}

/// A socket without TLS that a test has bound.
impl From<TcpListener> for BoundSocket {
    fn from(socket: TcpListener) -> BoundSocket {
        SocketOptions::DEFAULT.apply(&socket).expect("a TCP socket has these options");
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
    pub fn bind(settings: &Settings) -> Result<Listeners, String> {
        let certificates = Certificates::open(settings)?;
        let Settings { listen_peer_urls, listen_client_urls, listen_client_http_urls, .. } = settings;
        let reuse_port = settings.reuse_port;
        if reuse_port {
            tracing::info!("reuse-address" = true, "reuse-port" = reuse_port, "configuring socket options");
        }
        let lists =
            [listen_peer_urls, listen_client_urls, listen_client_http_urls, &settings.listen_metrics_urls];
        let all: Vec<String> = lists.into_iter().flatten().cloned().collect();
        let all = urls::addresses(&all).map_err(|why| format!("listen tcp: {why}"))?;
        let options = SocketOptions { reuse_port, ..SocketOptions::DEFAULT };
        let bind = |urls, tls| bind(urls, tls, &all, options);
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
        let peer = bind(listen_peer_urls, tls)?;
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
        let client = bind(listen_client_urls, tls)?;
        let client_http = bind(listen_client_http_urls, tls)?;
        if settings.listen_metrics_urls.iter().any(|url| is_secure(url)) && tls.is_none() {
            return Err(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
                    .to_string(),
            );
        }
        let metrics = bind(&settings.listen_metrics_urls, tls)?;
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
fn bind(
    urls: &[String],
    tls: Option<&Arc<Tls>>,
    all: &[SocketAddr],
    options: SocketOptions,
) -> Result<Vec<BoundSocket>, String> {
    let (secure, plain): (Vec<String>, Vec<String>) = urls.iter().cloned().partition(|url| is_secure(url));
    let secure = urls::addresses(&secure)?;
    let plain = urls::addresses(&plain)?;
    let mut places = Vec::new();
    for address in urls::addresses(urls)? {
        let socket = socket::bind(address, all, options)?;
        let security = match tls.filter(|_| secure.contains(&address)) {
            None => Security::Plain,
            Some(tls) if plain.contains(&address) => Security::PlainOrTls(tls.clone()),
            Some(tls) => Security::Tls(tls.clone()),
        };
        places.push(BoundSocket { socket, security });
    }
    Ok(places)
}

/// Binds the Unix sockets among these URLs, and registers them with this reactor.
pub fn sockets(
    urls: &[String],
    tls: Option<&Arc<Tls>>,
    port: PortKind,
    reactor: &Handle,
) -> Result<Vec<(Listener, Security)>, String> {
    let _inside = reactor.enter();
    let files: BTreeMap<PathBuf, bool> = urls.iter().filter_map(|url| socket::unix_path(url)).collect();
    let bind = |(file, is_secure): (&PathBuf, &bool)| {
        let security = tls.filter(|_| *is_secure).cloned().map_or(Security::Plain, Security::Tls);
        Ok((Listener::unix(file, port)?, security))
    };
    files.iter().map(bind).collect()
}

/// The bound TCP sockets, registered with this reactor.
pub fn asynchronous(
    places: &[BoundSocket],
    port: PortKind,
    reactor: &Handle,
) -> Result<Vec<(Listener, Security)>, String> {
    let _inside = reactor.enter();
    let asynchronous = |place: &BoundSocket| {
        let socket = place.socket.try_clone().map_err(|error| error.to_string())?;
        Ok((Listener::tcp(socket, port)?, place.security.clone()))
    };
    places.iter().map(asynchronous).collect()
}
