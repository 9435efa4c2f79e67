//! Endpoints as in `--endpoints`: `host:port`, `http://host:port`, `https://host:port`, `unix:path`, `unixs:///path`.

use std::fmt;
use std::path::Path;

use detcd_core::urls;
use detcd_runtime_tokio::transport::{forward_proxy::Proxies, socket};
use tonic::transport::Endpoint;

use crate::cli::Exit;

/// A valid endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The endpoint as given, with the scheme in lower case.
    text: String,
    transport: Transport,
    /// Whether the scheme requires TLS or excludes it. `None` leaves it to the flags.
    tls: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Transport {
    /// Host and port.
    Tcp(String),
    /// The socket's path.
    Unix(String),
}

impl Address {
    pub fn parse(text: &str) -> Result<Address, Exit> {
        let given = urls::normalize(text);
        let text = given.as_str();
        // gRPC has no use for the path; Go's client drops it too.
        let host = |rest: &str| {
            Transport::Tcp(socket::unescape_zone(rest.split('/').next().unwrap_or(rest)).into_owned())
        };
        let socket = |rest: &str| Transport::Unix(rest.strip_prefix("//").unwrap_or(rest).to_owned());
        let (transport, tls) = match text.split_once(':') {
            Some(("unix", rest)) => (socket(rest), None),
            Some(("unixs", rest)) => (socket(rest), Some(true)),
            _ => match text.split_once("://") {
                Some(("http", rest)) => (host(rest), Some(false)),
                Some(("https", rest)) => (host(rest), Some(true)),
                Some(_) => return Err(Exit::error(format!("unsupported URL scheme in endpoint {text}"))),
                None => (Transport::Tcp(text.to_owned()), None),
            },
        };
        let address = Address { transport, tls, text: given };
        match address.endpoint(false) {
            Ok(_) => Ok(address),
            Err(error) => Err(Exit::error(format!("invalid endpoint {address}: {error}"))),
        }
    }

    /// Whether to use TLS for each of a client's endpoints. `by_flags`: whether the flags ask for TLS.
    ///
    /// As in etcd's client, the first endpoint decides for all. But an endpoint that requires TLS always gets it, so that
    /// no password is sent in the clear.
    pub fn choose_tls(addresses: &[Address], by_flags: bool) -> Vec<bool> {
        let first = addresses.first().is_some_and(|first| first.tls.unwrap_or(by_flags));
        addresses.iter().map(|address| first || address.tls == Some(true)).collect()
    }

    /// Whether the endpoints can be behind a proxy of the environment. As in etcd's client, the first one decides for all.
    pub fn may_use_proxy(addresses: &[Address]) -> bool {
        addresses.first().is_some_and(|first| match &first.transport {
            Transport::Tcp(host) => Proxies::from_env().for_https(host).is_some(),
            Transport::Unix(_) => true,
        })
    }

    pub fn endpoint(&self, is_secure: bool) -> Result<Endpoint, tonic::transport::Error> {
        Endpoint::from_shared(match &self.transport {
            Transport::Tcp(host) if is_secure => format!("https://{}", socket::without_zone(host)),
            Transport::Tcp(host) => format!("http://{}", socket::without_zone(host)),
            // Servers look for a client's certificate only if the scheme is https.
            Transport::Unix(_) if is_secure => "https://localhost".to_owned(),
            Transport::Unix(path) => format!("unix:{path}"),
        })
    }

    pub fn socket(&self) -> Option<&Path> {
        match &self.transport {
            Transport::Tcp(_) => None,
            Transport::Unix(path) => Some(Path::new(path)),
        }
    }

    /// The name, with an optional port, that the server's certificate must contain. For a socket it is the file's name.
    pub fn server_name(&self) -> &str {
        match &self.transport {
            Transport::Tcp(host) => host,
            Transport::Unix(path) => path.rsplit('/').next().unwrap_or(path),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, uri: &str) {
        let endpoint = Address::parse(text).unwrap().endpoint(false).unwrap();
        let expected = Endpoint::from_shared(uri.to_owned()).unwrap();
        assert_eq!(format!("{endpoint:?}"), format!("{expected:?}"), "{text}");
    }

    #[test]
    fn plain_endpoints() {
        check("127.0.0.1:2379", "http://127.0.0.1:2379");
        check("localhost:2379", "http://localhost:2379");
        check("[::1]:2379", "http://[::1]:2379");
        check("http://10.0.0.1:2379", "http://10.0.0.1:2379");
        check("http://10.0.0.1:2379/v3", "http://10.0.0.1:2379");
        check("HTTP://Host:2379/", "http://Host:2379");
        check("Unix:///run/A.sock", "unix:/run/A.sock");
        check("unix:///run/etcd.sock", "unix:/run/etcd.sock");
        check("unix://local.sock", "unix:local.sock");
        check("unix:local.sock", "unix:local.sock");
    }

    #[test]
    fn the_server_name_comes_from_the_endpoint() {
        for (text, uri, name) in [
            ("https://etcd.example:2379/v3", "https://etcd.example:2379/", "etcd.example:2379"),
            ("HTTPS://[::1]:2379", "https://[::1]:2379/", "[::1]:2379"),
            ("10.0.0.1:2379", "https://10.0.0.1:2379/", "10.0.0.1:2379"),
            ("unixs:///run/localhost:1", "https://localhost/", "localhost:1"),
            ("unixs:name", "https://localhost/", "name"),
        ] {
            let address = Address::parse(text).unwrap();
            assert_eq!(address.endpoint(true).unwrap().uri().to_string(), uri, "{text}");
            assert_eq!(address.server_name(), name, "{text}");
        }
        assert_eq!(Address::parse("unixs:///run/a").unwrap().socket(), Some(Path::new("/run/a")));
    }

    #[test]
    fn the_first_endpoint_decides_about_tls() {
        let choose = |list: &[&str], by_flags| {
            let addresses: Vec<Address> = list.iter().map(|text| Address::parse(text).unwrap()).collect();
            Address::choose_tls(&addresses, by_flags)
        };
        for scheme in ["https://a:1", "unixs:a"] {
            assert_eq!(choose(&[scheme], false), [true]);
        }
        for scheme in ["a:1", "unix:a"] {
            assert_eq!((choose(&[scheme], false), choose(&[scheme], true)), (vec![false], vec![true]));
        }
        assert_eq!(choose(&["http://a:1"], true), [false]);
        assert_eq!(choose(&["https://a:1", "b:1", "http://c:1"], false), [true, true, true]);
        assert_eq!(choose(&["http://a:1", "b:1", "https://c:1"], true), [false, false, true]);
    }

    #[test]
    fn invalid_endpoints_are_errors() {
        for text in ["", "ftp://host", "http://", "https://", "two words"] {
            assert_eq!(Address::parse(text).unwrap_err().code, 1, "{text}");
        }
    }
}
