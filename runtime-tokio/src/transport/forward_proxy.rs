//! Forward proxies from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, or their lowercase forms. As in Go, and so in etcd,
//! `localhost` and loopback addresses always bypass the proxy.
use crate::transport::{
    percent,
    socket::{self, SocketOptions, split_host_port as split},
    tls::go_error_message,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::HeaderValue;
use std::{io, net::IpAddr, sync::OnceLock, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// Maximum size of the status line and headers of a proxy's response, in bytes.
const HEADER_BYTES_MAX: usize = 8192;
/// The default port of a proxy URL.
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    /// The proxy for plain HTTP.
    http_proxy: Option<Proxy>,
    /// The proxy for HTTP over TLS, and for gRPC with and without TLS.
    https_proxy: Option<Proxy>,
    /// The entries of `NO_PROXY`.
    no_proxy: Vec<NoProxyRule>,
}

/// A `NO_PROXY` entry: hosts that bypass the proxy.
#[derive(Debug, PartialEq, Eq)]
enum NoProxyRule {
    All,
    Network { address: IpAddr, prefix: u32 },
    Address { address: IpAddr, port: Option<String> },
    Domain { suffix: String, includes_apex: bool, port: Option<String> },
}

#[derive(Debug, PartialEq, Eq)]
pub struct Proxy {
    scheme: String,
    /// Host and port as in the URL: the port can be missing.
    authority: String,
    /// The value of `Proxy-Authorization`.
    pub credentials: Option<HeaderValue>,
}

impl Proxies {
    /// The proxies of the environment, which is read only once, as in Go.
    pub fn from_env() -> &'static Proxies {
        static PROXIES: OnceLock<Proxies> = OnceLock::new();
        PROXIES.get_or_init(|| Proxies::parse(|name| std::env::var(name).ok()))
    }

    fn parse(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let any = |name: &str| {
            let given = [name.to_string(), name.to_lowercase()];
            given.iter().filter_map(|name| variable(name)).find(|value| !value.is_empty())
        };
        let mut no_proxy = Vec::new();
        for entry in any("NO_PROXY").unwrap_or_default().split(',') {
            no_proxy.extend(no_proxy_rule(&entry.trim().to_lowercase()));
        }
        let proxy = |name| any(name).and_then(|url| Proxy::parse(&url));
        Proxies { http_proxy: proxy("HTTP_PROXY"), https_proxy: proxy("HTTPS_PROXY"), no_proxy }
    }

    /// The proxy to use for plain HTTP to `authority`, a host with an optional port.
    pub fn for_http(&self, authority: &str) -> Option<&Proxy> {
        self.http_proxy.as_ref().filter(|_| !self.is_direct(authority, HTTP_PORT))
    }

    /// The proxy to use for TLS and gRPC to `authority`, a host with an optional port.
    pub fn for_https(&self, authority: &str) -> Option<&Proxy> {
        self.https_proxy.as_ref().filter(|_| !self.is_direct(authority, HTTPS_PORT))
    }

    fn is_direct(&self, authority: &str, default_port: u16) -> bool {
        let (host, port) = match split(authority) {
            Some((host, port)) => (host, port.to_string()),
            None => (authority.trim_matches(['[', ']']), default_port.to_string()),
        };
        let address = address(host);
        if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
            return true;
        }
        let host = host.to_lowercase();
        let is_port = |wanted: &Option<String>| wanted.as_ref().is_none_or(|wanted| *wanted == port);
        self.no_proxy.iter().any(|no_proxy_rule| match no_proxy_rule {
            NoProxyRule::All => true,
            NoProxyRule::Network { address: network, prefix } => {
                address.is_some_and(|address| has_same_prefix(address, *network, *prefix))
            }
            NoProxyRule::Address { address: known, port } => address == Some(*known) && is_port(port),
            NoProxyRule::Domain { suffix, includes_apex, port } => {
                let is_apex = *includes_apex && suffix.strip_prefix('.') == Some(&host);
                address.is_none() && (host.ends_with(suffix) || is_apex) && is_port(port)
            }
        })
    }
}

/// Parses an IP address, ignoring its zone. An IPv4-mapped IPv6 address becomes IPv4.
fn address(text: &str) -> Option<IpAddr> {
    let without_zone = text.split('%').next().unwrap_or(text);
    without_zone.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Whether two addresses agree in their first `prefix` bits.
fn has_same_prefix(one: IpAddr, other: IpAddr, prefix: u32) -> bool {
    let common_bits = match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => return false,
    };
    common_bits >= prefix
}

/// Parses a lowercase `NO_PROXY` entry. `None` if its host is empty.
fn no_proxy_rule(entry: &str) -> Option<NoProxyRule> {
    if entry == "*" {
        return Some(NoProxyRule::All);
    }
    if let Some((network, prefix)) = entry.split_once('/')
        && let (Ok(address), Ok(prefix)) = (network.parse::<IpAddr>(), prefix.parse::<u32>())
        && prefix <= if address.is_ipv4() { 32 } else { 128 }
    {
        return Some(NoProxyRule::Network { address, prefix });
    }
    let (host, port) = match split(entry) {
        Some((host, port)) => (host, Some(port.to_string()).filter(|port| !port.is_empty())),
        None => (entry, None),
    };
    if let Ok(address) = host.parse::<IpAddr>() {
        return Some(NoProxyRule::Address { address: address.to_canonical(), port });
    }
    let host = if host.starts_with("*.") { host.get(1..)? } else { host };
    match host {
        "" => None,
        _ if host.starts_with('.') => {
            Some(NoProxyRule::Domain { suffix: host.to_string(), includes_apex: false, port })
        }
        _ => Some(NoProxyRule::Domain { suffix: format!(".{host}"), includes_apex: true, port }),
    }
}

impl Proxy {
    /// Parses a proxy's URL; `None` if it has no host. The default scheme is HTTP.
    fn parse(url: &str) -> Option<Proxy> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let whole = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (user, authority) = match whole.rsplit_once('@') {
            Some((user, authority)) => (Some(user), authority),
            None => (None, whole),
        };
        let credentials = user.and_then(|user| {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            let plain = format!("{}:{}", percent::decode(name), percent::decode(password));
            let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(plain))).ok()?;
            value.set_sensitive(true);
            Some(value)
        });
        let (scheme, authority) = (scheme.to_lowercase(), authority.to_string());
        (!authority.is_empty()).then_some(Proxy { scheme, authority, credentials })
    }

    /// Connects to the proxy itself, for requests that it forwards.
    pub async fn connect(&self, wait_max: Duration, options: SocketOptions) -> io::Result<TcpStream> {
        if self.scheme != "http" {
            let reason = format!("proxy {}://{}: only http is supported", self.scheme, self.authority);
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        self.connect_with_default_port(HTTP_PORT, wait_max, options).await
    }

    async fn connect_with_default_port(
        &self,
        default_port: u16,
        wait_max: Duration,
        options: SocketOptions,
    ) -> io::Result<TcpStream> {
        let authority = match split(&self.authority) {
            Some(_) => self.authority.clone(),
            None => format!("{}:{default_port}", self.authority),
        };
        socket::dial(&socket::unescape_zone(&authority), wait_max, options).await.map_err(|error| {
            io::Error::new(error.kind(), format!("proxy {}: {}", self.authority, go_error_message(&error)))
        })
    }

    /// Opens a `CONNECT` tunnel to `target` (`host:port`). `wait_max` covers only dialling the proxy.
    pub async fn tunnel(
        &self,
        target: &str,
        wait_max: Duration,
        options: SocketOptions,
    ) -> io::Result<TcpStream> {
        self.establish_tunnel(self.connect(wait_max, options).await?, target).await
    }

    /// Opens a `CONNECT` tunnel as Go's gRPC does: the proxy URL's scheme is ignored, and its default port is 443.
    pub async fn tunnel_for_grpc(
        &self,
        target: &str,
        wait_max: Duration,
        options: SocketOptions,
    ) -> io::Result<TcpStream> {
        self.establish_tunnel(self.connect_with_default_port(HTTPS_PORT, wait_max, options).await?, target)
            .await
    }

    async fn establish_tunnel(&self, mut stream: TcpStream, target: &str) -> io::Result<TcpStream> {
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
        if let Some(credentials) = &self.credentials {
            request.extend([b"Proxy-Authorization: ", credentials.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        stream.write_all(&request).await?;
        // Read byte by byte, because the target's first bytes can directly follow the proxy's response.
        let mut header = Vec::new();
        while !header.ends_with(b"\r\n\r\n") && header.len() < HEADER_BYTES_MAX {
            header.push(stream.read_u8().await?);
        }
        let header = String::from_utf8_lossy(&header);
        let status = header.lines().next().unwrap_or_default();
        match status.split(' ').nth(1) {
            Some("200") => Ok(stream),
            _ => Err(io::Error::other(format!("failed to do connect handshake, response: {status:?}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        let find = |name: &str| variables.iter().find(|(known, _)| *known == name);
        Proxies::parse(|name| find(name).map(|(_, value)| value.to_string()))
    }

    /// The expected results match Go 1.26's `http.ProxyFromEnvironment`.
    #[test]
    fn no_proxy_is_matched_as_in_go() {
        for (list, no_proxy, other) in [
            (
                "",
                "localhost localhost:1 127.0.0.1:1 127.9.9.9 [::1]:1 [::ffff:127.0.0.1]:1",
                "Localhost a.localhost 10.0.0.1",
            ),
            ("*", "a 10.0.0.1:1", ""),
            ("a.example", "a.example A.Example:1 b.a.example", "ba.example a.example.org"),
            (".a.example, *.b.example", "x.a.example x.b.example:1", "a.example b.example"),
            ("a.example:1", "a.example:1 b.a.example:1", "a.example:2 a.example"),
            ("a.example:443", "a.example", "a.example:80"),
            ("10.0.0.1,10.0.0.2:1", "10.0.0.1:9 10.0.0.2:1", "10.0.0.2:2 10.0.0.3"),
            ("10.1.0.0/16,fd00::/8", "10.1.2.3:1 [fd12::1]:1 [::ffff:10.1.2.3]:1", "10.2.0.0 [fe80::1]:1"),
            ("fd00::1,[fd00::2]:1", "[fd00::1]:9 [fd00::2]:1 [fd00::1]", "[fd00::2]:2"),
            ("0.0.1", "10.0.0.1.0.0.1", "10.0.0.1"),
            (",,:80, ", "", "a a:80"),
        ] {
            let proxies = proxies(&[("HTTPS_PROXY", "p:1"), ("NO_PROXY", list)]);
            for (hosts, is_direct) in [(no_proxy, true), (other, false)] {
                for host in hosts.split(' ').filter(|host| !host.is_empty()) {
                    assert_eq!(proxies.for_https(host).is_none(), is_direct, "{host} with {list:?}");
                }
            }
        }
    }

    #[test]
    fn a_proxy_can_have_a_scheme_and_credentials() {
        let found =
            proxies(&[("HTTP_PROXY", ""), ("http_proxy", "http://ann:p%40ss@p:1/x"), ("HTTPS_PROXY", "q")]);
        let plain = found.for_http("a").unwrap();
        assert_eq!((&*plain.scheme, &*plain.authority), ("http", "p:1"));
        assert_eq!(plain.credentials.as_ref().unwrap(), "Basic YW5uOnBAc3M=");
        assert_eq!(found.for_https("a").unwrap().authority, "q");
        assert_eq!(proxies(&[]), Proxies::default());
    }

    #[tokio::test]
    async fn tunnel_data_starts_after_the_connect_response() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for response in ["HTTP/1.1 200 OK\r\nX: y\r\n\r\nhello", "HTTP/1.0 403 Forbidden\r\n\r\n"] {
                let (mut client, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(client.read_u8().await.unwrap());
                }
                let wanted = "CONNECT a:1 HTTP/1.1\r\nHost: a:1\r\nProxy-Authorization: Basic dTo=\r\n\r\n";
                assert_eq!(String::from_utf8(request).unwrap(), wanted);
                client.write_all(response.as_bytes()).await.unwrap();
            }
        });
        let proxy = Proxy::parse(&format!("http://u@{address}")).unwrap();
        let (mut text, wait, options) = (String::new(), Duration::from_secs(60), SocketOptions::DEFAULT);
        proxy.tunnel("a:1", wait, options).await.unwrap().read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "hello");
        let other = Proxy::parse(&format!("socks5://u@{address}")).unwrap();
        assert!(
            other
                .tunnel("a:1", wait, options)
                .await
                .unwrap_err()
                .to_string()
                .ends_with("only http is supported")
        );
        let reason = other.tunnel_for_grpc("a:1", wait, options).await.unwrap_err().to_string();
        assert_eq!(reason, r#"failed to do connect handshake, response: "HTTP/1.0 403 Forbidden""#);
    }
}
