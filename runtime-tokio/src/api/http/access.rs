//! `--host-whitelist`, which defends against DNS rebinding, and `--cors`.
use http::{HeaderMap, HeaderName, HeaderValue, Request, header};

/// The allowed hosts and origins. `*` in a list allows everything.
#[derive(Clone, Debug)]
pub struct AccessPolicy {
    pub origins: Vec<String>,
    pub hosts: Vec<String>,
}

fn list_allows(list: &[String], host_name: &str) -> bool {
    list.is_empty() || list.iter().any(|allowed| allowed == "*" || allowed == host_name)
}

/// Strips the port from a `Host` header, by Go's rules. A value that cannot be split is returned unchanged.
fn host_name(host: &str) -> &str {
    let Some((host_name, _)) = host.rsplit_once(':') else { return host };
    let address = host_name.strip_prefix('[').and_then(|host_name| host_name.strip_suffix(']'));
    let host_name = address.unwrap_or(host_name);
    if host_name.contains(['[', ']']) || (address.is_none() && host_name.contains(':')) {
        host
    } else {
        host_name
    }
}

impl AccessPolicy {
    /// Returns the request's host name if it is not allowed. DNS rebinding makes a browser send a foreign name.
    pub fn rejected_host<B>(&self, request: &Request<B>) -> Option<String> {
        // An absolute URL in the request line overrides the `Host` header.
        let mut hosts = request.headers().get_all(header::HOST).iter();
        let host = match (request.uri().authority(), hosts.next()) {
            (Some(authority), _) => authority.as_str().into(),
            (None, Some(host)) if hosts.next().is_none() => String::from_utf8_lossy(host.as_bytes()),
            (None, _) => "".into(),
        };
        let host_name = host_name(&host);
        // The list may have an IPv6 address with or without brackets.
        let is_listed =
            list_allows(&self.hosts, host_name) || list_allows(&self.hosts, &format!("[{host_name}]"));
        (!is_listed).then(|| host_name.to_string())
    }

    pub fn add_cors_headers(&self, request: &HeaderMap, response_headers: &mut HeaderMap) {
        let any = HeaderValue::from_static("*");
        let origin = match request.get(header::ORIGIN) {
            _ if list_allows(&self.origins, "*") => any,
            Some(origin) if origin.to_str().is_ok_and(|origin| list_allows(&self.origins, origin)) => {
                origin.clone()
            }
            _ => return,
        };
        const CORS_HEADERS: [(HeaderName, HeaderValue); 2] = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
            ),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                HeaderValue::from_static("accept, content-type, authorization"),
            ),
        ];
        response_headers.extend(CORS_HEADERS);
        response_headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(origins: &[&str], hosts: &[&str]) -> AccessPolicy {
        let list = |names: &[&str]| names.iter().map(|host_name| host_name.to_string()).collect();
        AccessPolicy { origins: list(origins), hosts: list(hosts) }
    }

    fn headers(host_name: HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(host_name, HeaderValue::from_static(value))])
    }

    fn request(host: &str) -> Request<()> {
        Request::builder().uri("/").header(header::HOST, host).body(()).unwrap()
    }

    #[test]
    fn hosts_are_compared_as_in_etcd() {
        let restricted = access(&["*"], &["a", "::1", "fe80::1%25eth0"]);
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
                assert_eq!(restricted.rejected_host(&request(host)).is_none(), is_allowed, "{host}");
            }
        }
        assert_eq!(restricted.rejected_host(&request("b:2379")), Some("b".to_string()));
        assert_eq!(restricted.rejected_host(&Request::new(())), Some(String::new()));
        let absolute_url_request =
            |uri: &str| Request::builder().uri(uri).header(header::HOST, "a").body(()).unwrap();
        assert_eq!(restricted.rejected_host(&absolute_url_request("http://b:1/")), Some("b".to_string()));
        let mut two_host_headers = request("a");
        two_host_headers.headers_mut().append(header::HOST, HeaderValue::from_static("b"));
        assert_eq!(restricted.rejected_host(&two_host_headers), Some(String::new()));
        assert_eq!(access(&["*"], &["[::1]"]).rejected_host(&request("[::1]:2379")), None);
        assert_eq!(access(&["*"], &["*"]).rejected_host(&Request::new(())), None);
    }

    #[test]
    fn allowed_origins_get_cors_headers() {
        let allowed_origin = |access: AccessPolicy, origin: &'static str| {
            let mut response_headers = HeaderMap::new();
            access.add_cors_headers(&headers(header::ORIGIN, origin), &mut response_headers);
            response_headers
                .get(header::ACCESS_CONTROL_ALLOW_ORIGIN)
                .map(|origin| origin.to_str().unwrap().to_string())
        };
        assert_eq!(allowed_origin(access(&["*"], &[]), "http://x").as_deref(), Some("*"));
        assert_eq!(allowed_origin(access(&["http://x"], &[]), "http://x").as_deref(), Some("http://x"));
        assert_eq!(allowed_origin(access(&["http://x"], &[]), "http://y"), None);
    }
}
