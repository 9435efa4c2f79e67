//! `--host-whitelist`, which defends against DNS rebinding, and `--cors`.
use http::{HeaderMap, HeaderName, HeaderValue, Request, header};

/// The allowed hosts and origins. `*` in a list allows everything.
#[derive(Clone, Debug)]
pub struct Access {
    pub origins: Vec<String>,
    pub hosts: Vec<String>,
}

fn lists(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|known| known == "*" || known == name)
}

/// Strips the port from a `Host` header, by Go's rules. A value that cannot be split is returned unchanged.
fn name(host: &str) -> &str {
    let Some((name, _)) = host.rsplit_once(':') else { return host };
    let address = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    let name = address.unwrap_or(name);
    if name.contains(['[', ']']) || (address.is_none() && name.contains(':')) { host } else { name }
}

impl Access {
    /// Returns the request's host name if it is not allowed. DNS rebinding makes a browser send a foreign name.
    pub fn rejected_host<B>(&self, request: &Request<B>) -> Option<String> {
        // An absolute URL in the request line overrides the `Host` header.
        let mut hosts = request.headers().get_all(header::HOST).iter();
        let host = match (request.uri().authority(), hosts.next()) {
            (Some(authority), _) => authority.as_str().into(),
            (None, Some(host)) if hosts.next().is_none() => String::from_utf8_lossy(host.as_bytes()),
            (None, _) => "".into(),
        };
        let name = name(&host);
        // The list may have an IPv6 address with or without brackets.
        let is_listed = lists(&self.hosts, name) || lists(&self.hosts, &format!("[{name}]"));
        (!is_listed).then(|| name.to_string())
    }

    pub fn add_cors_headers(&self, asked: &HeaderMap, answered: &mut HeaderMap) {
        let any = HeaderValue::from_static("*");
        let origin = match asked.get(header::ORIGIN) {
            _ if lists(&self.origins, "*") => any,
            Some(origin) if origin.to_str().is_ok_and(|origin| lists(&self.origins, origin)) => {
                origin.clone()
            }
            _ => return,
        };
        const ALLOWED: [(HeaderName, HeaderValue); 2] = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
            ),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                HeaderValue::from_static("accept, content-type, authorization"),
            ),
        ];
        answered.extend(ALLOWED);
        answered.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(origins: &[&str], hosts: &[&str]) -> Access {
        let list = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
        Access { origins: list(origins), hosts: list(hosts) }
    }

    fn headers(name: HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    fn asked(host: &str) -> Request<()> {
        Request::builder().uri("/").header(header::HOST, host).body(()).unwrap()
    }

    #[test]
    fn hosts_are_compared_as_in_etcd() {
        let some = access(&["*"], &["a", "::1", "fe80::1%25eth0"]);
        for (hosts, is_allowed) in [
            (
                &["a", "a:2379", "a:", "a:b", "[a]:1", "::1", "[::1]:2379", "[::1]:", "[fe80::1%25eth0]:1"][..],
                true,
            ),
            (
                &[
                    "",
                    "A",
                    "a.",
                    "a.:1",
                    ":1",
                    "a:1:2",
                    "b:1",
                    "[::1]",
                    "::1:2379",
                    "[::1",
                    "[::1]x:1",
                    "[fe80::1%eth0]:1",
                ],
                false,
            ),
        ] {
            for host in hosts {
                assert_eq!(some.rejected_host(&asked(host)).is_none(), is_allowed, "{host}");
            }
        }
        assert_eq!(some.rejected_host(&asked("b:2379")), Some("b".to_string()));
        assert_eq!(some.rejected_host(&Request::new(())), Some(String::new()));
        let whole = |uri: &str| Request::builder().uri(uri).header(header::HOST, "a").body(()).unwrap();
        assert_eq!(some.rejected_host(&whole("http://b:1/")), Some("b".to_string()));
        let mut both = asked("a");
        both.headers_mut().append(header::HOST, HeaderValue::from_static("b"));
        assert_eq!(some.rejected_host(&both), Some(String::new()));
        assert_eq!(access(&["*"], &["[::1]"]).rejected_host(&asked("[::1]:2379")), None);
        assert_eq!(access(&["*"], &["*"]).rejected_host(&Request::new(())), None);
    }

    #[test]
    fn allowed_origins_get_cors_headers() {
        let allowed_origin = |access: Access, origin: &'static str| {
            let mut answered = HeaderMap::new();
            access.add_cors_headers(&headers(header::ORIGIN, origin), &mut answered);
            answered
                .get(header::ACCESS_CONTROL_ALLOW_ORIGIN)
                .map(|origin| origin.to_str().unwrap().to_string())
        };
        assert_eq!(allowed_origin(access(&["*"], &[]), "http://x").as_deref(), Some("*"));
        assert_eq!(allowed_origin(access(&["http://x"], &[]), "http://x").as_deref(), Some("http://x"));
        assert_eq!(allowed_origin(access(&["http://x"], &[]), "http://y"), None);
    }
}
