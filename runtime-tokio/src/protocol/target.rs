//! Cleans the target of a request on every port, as Go's `ServeMux` does before it chooses a handler.
use crate::{
    protocol::response::{self, HttpResponse},
    transport::percent,
};
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The characters to escape in a redirect. Browsers read a `Location` that begins with `/\` as another host.
const LOCATION_ESCAPE_SET: &AsciiSet = &CONTROLS.add(b'\\').add(b'"');

/// Returns a response, such as a redirect or 400, if the request target alone determines it. Otherwise unescapes the
/// path in place, so that handlers can compare it. `is_subtree` tells whether a path plus a trailing slash is a served
/// prefix.
pub fn normalize_or_respond<B>(
    request: &mut Request<B>,
    is_subtree: impl FnOnce(&str) -> bool,
) -> Option<HttpResponse> {
    let (method, uri) = (request.method(), request.uri());
    if uri.path() == "*" && method == Method::OPTIONS {
        return Some(response::empty(StatusCode::OK));
    }
    if method == Method::CONNECT {
        return None;
    }
    if !uri.path().starts_with('/') || percent::find_invalid_escape(uri.path().as_bytes()).is_some() {
        return Some(response::plain_text(StatusCode::BAD_REQUEST, "400 Bad Request".to_string()));
    }
    let mut path = clean_path(uri.path());
    let unescaped = unescape(&path);
    if is_subtree(&unescaped) {
        path = format!("{unescaped}/");
    }
    if path != uri.path() {
        return Some(redirect(method, &with_query(&path, uri)));
    }
    if unescaped != path {
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(with_query(&unescaped, uri).parse().ok()?);
        *request.uri_mut() = Uri::from_parts(parts).ok()?;
    }
    None
}

/// Removes empty segments, `.` and `..`. A trailing slash stays.
fn clean_path(path: &str) -> String {
    let mut cleaned = String::with_capacity(path.len());
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => cleaned.truncate(cleaned.rfind('/').unwrap_or_default()),
            _ => cleaned.extend(["/", segment]),
        }
    }
    if cleaned.is_empty() || path.ends_with('/') {
        cleaned.push('/');
    }
    cleaned
}

/// Decodes percent-escapes of unreserved characters, which preserves the path's meaning (RFC 3986 §6.2.2.2). All
/// escapes in `path` must be valid.
fn unescape(path: &str) -> String {
    let mut parts = path.split('%');
    let mut unescaped = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        match u8::from_str_radix(digits, 16) {
            Ok(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => {
                unescaped.push(byte.into())
            }
            _ => unescaped.extend(["%", digits]),
        }
        unescaped.push_str(rest);
    }
    unescaped
}

fn with_query(path: &str, uri: &Uri) -> String {
    match uri.query() {
        None | Some("") => path.to_string(),
        Some(query) => format!("{path}?{query}"),
    }
}

/// Redirects with status 307, so that the client repeats its method and body.
fn redirect(method: &Method, target: &str) -> HttpResponse {
    let location = utf8_percent_encode(target, LOCATION_ESCAPE_SET).to_string();
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    if method == Method::GET {
        // A `Uri` holds no angle brackets, so only `&` needs HTML escaping.
        let link = location.replace('&', "&amp;");
        *response.body_mut() = format!("<a href=\"{link}\">Temporary Redirect</a>.\n\n").into();
    }
    let headers = response.headers_mut();
    if method == Method::GET || method == Method::HEAD {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    }
    headers.insert(header::LOCATION, location.try_into().expect("it is printable ASCII"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the target that the handler sees, or the redirect's location as `Err`.
    fn normalize_target(target: &str) -> Result<String, String> {
        let mut request = Request::get(target).body(()).unwrap();
        match normalize_or_respond(&mut request, |path| path == "/tree") {
            None => Ok(request.uri().to_string()),
            Some(response) => Err(response.headers()[header::LOCATION].to_str().unwrap().to_string()),
        }
    }

    #[test]
    fn a_redirect_keeps_the_meaning_of_the_path_and_stays_on_this_host() {
        for (target, location) in [
            ("//a%20b/%2f", "/a%20b/%2f"),
            ("//\\host", "/%5Chost"),
            ("/.//host", "/host"),
            ("//\u{e9}\"", "/%C3%A9%22"),
            ("/a/../../b/.", "/b"),
            ("/a/b/../?c=//..", "/a/?c=//.."),
            ("//tr%65e?", "/tree/"),
        ] {
            assert_eq!(normalize_target(target), Err(location.to_string()), "{target}");
            assert!(normalize_target(location).is_ok(), "{location}");
        }
    }

    #[test]
    fn only_unreserved_characters_are_unescaped() {
        assert_eq!(normalize_target("/%61%2F%2561%7e%ff?%61").as_deref(), Ok("/a%2F%2561~%ff?%61"));
        assert_eq!(normalize_target("http://h/%61/.../").as_deref(), Ok("http://h/a/.../"));
    }
}
