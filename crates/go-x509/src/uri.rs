//! The host in a URI, with the rules and texts of Go's `net/url`.
use crate::quote::quote;
use std::net::Ipv6Addr;

/// The host of a URI; empty if it has none, like `urn:a:b`.
pub fn host(uri: &str) -> Result<String, String> {
    let (text, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    let failed = |text: &str, why: String| format!("parse {}: {why}", quote(text));
    let host = without_fragment(text).map_err(|why| failed(text, why))?;
    check_escapes(fragment).map_err(|why| failed(uri, why))?;
    Ok(host)
}

fn without_fragment(text: &str) -> Result<String, String> {
    if text.bytes().any(|byte| byte.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".to_string());
    }
    if text == "*" {
        return Ok(String::new());
    }
    let (scheme, rest) = scheme(text)?;
    let rest = rest.split('?').next().unwrap_or_default();
    if !rest.starts_with('/') {
        return match scheme.is_empty() && rest.split('/').next().unwrap_or_default().contains(':') {
            true => Err("first path segment in URL cannot contain colon".to_string()),
            false if scheme.is_empty() => check_escapes(rest).map(|()| String::new()),
            false => Ok(String::new()),
        };
    }
    let has_host = !scheme.is_empty() || !rest.starts_with("///");
    let Some(authority) = rest.strip_prefix("//").filter(|_| has_host) else {
        return check_escapes(rest).map(|()| String::new());
    };
    let (authority, path) = authority.split_at(authority.find('/').unwrap_or(authority.len()));
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (user, host),
        None => ("", authority),
    };
    let host = parse_host(scheme, host)?;
    if !user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte)) {
        return Err("net/url: invalid userinfo".to_string());
    }
    check_escapes(user)?;
    check_escapes(path)?;
    Ok(host)
}

/// The scheme, empty if there is none, and the rest.
fn scheme(text: &str) -> Result<(&str, &str), String> {
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && !"+-.".contains(letter));
    match end.map(|end| (end, text.as_bytes()[end])) {
        Some((0, b':')) => Err("missing protocol scheme".to_string()),
        Some((end, b':')) if text.as_bytes()[0].is_ascii_alphabetic() => Ok((&text[..end], &text[end + 1..])),
        _ => Ok(("", text)),
    }
}

fn parse_host(scheme: &str, host: &str) -> Result<String, String> {
    let invalid_port = |port: &str| format!("invalid port {} after host", quote(port));
    match host.rfind('[') {
        Some(0) => {
            let end = host.rfind(']').ok_or("missing ']' in host")?;
            let port = &host[end + 1..];
            if !is_port(port) {
                return Err(invalid_port(port));
            }
            let (address, zone) = host[1..end].split_at(host[1..end].find("%25").unwrap_or(end - 1));
            let address = unescape(address, false)? + &unescape(zone, true)?;
            let (number, zone) = match address.split_once('%') {
                Some((number, zone)) => (number, Some(zone)),
                None => (address.as_str(), None),
            };
            match number.parse::<Ipv6Addr>().is_ok() && zone != Some("") {
                true => Ok(format!("[{address}]{port}")),
                false => Err("invalid IP-literal".to_string()),
            }
        }
        Some(_) => Err("invalid IP-literal".to_string()),
        None => {
            // Databases list several hosts with ports, so only the last colon counts, except for the web.
            let is_web = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
            let colon = if is_web { host.find(':') } else { host.rfind(':') };
            match &host[colon.unwrap_or(host.len())..] {
                port if is_port(port) => unescape(host, false),
                port => Err(invalid_port(port)),
            }
        }
    }
}

/// Whether this is empty, or a colon with digits behind it.
fn is_port(text: &str) -> bool {
    text.is_empty()
        || text.strip_prefix(':').is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()))
}

fn escaped_byte(text: &str) -> Result<u8, String> {
    let digits = text.get(1..3).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
    byte.ok_or_else(|| format!("invalid URL escape {}", quote(&text[..text.len().min(3)])))
}

fn check_escapes(text: &str) -> Result<(), String> {
    text.match_indices('%').try_for_each(|(at, _)| escaped_byte(&text[at..]).map(drop))
}

/// Decodes percent-escapes. A host may escape only the percent sign and non-ASCII bytes; a zone also a space and the bytes
/// that it may contain unescaped.
fn unescape(host: &str, is_zone: bool) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._~!$&'()*+,;=:[]<>\"".contains(letter);
    let mut plain = String::new();
    let mut rest = host;
    while let Some(letter) = rest.chars().next() {
        let mut length = 1;
        if letter == '%' {
            let byte = escaped_byte(rest)?;
            length = 3;
            let is_valid = match is_zone {
                true => byte == b' ' || is_plain(char::from(byte)),
                false => byte >= 0x80,
            };
            if byte != b'%' && !is_valid {
                return Err(format!("invalid URL escape {}", quote(&rest[..length])));
            }
            plain.push(char::from(byte));
        } else if is_plain(letter) {
            plain.push(letter);
        } else {
            return Err(format!("invalid character {} in host name", quote(letter.to_string())));
        }
        rest = &rest[length..];
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_uri() {
        for (uri, expected) in [
            ("spiffe://cluster.local/ns/a/sa/b", Some("cluster.local")),
            ("https://ann:x@a.example:8080/b?c#d", Some("a.example:8080")),
            ("urn:a:b", Some("")),
            ("/a", Some("")),
            ("//a/b", Some("a")),
            ("x://[fe80::1%25eth0]:1/", Some("[fe80::1%eth0]:1")),
            ("db://a:1,b:2/", Some("a:1,b:2")),
            ("http://a:1,b:2/", None),
            ("https://[10.0.0.1]/", None),
            ("a b", Some("")),
            ("a:b", Some("")),
            ("1:b", None),
            (":b", None),
            ("x://a%2fb/", None),
            ("x://a/%zz", None),
            ("x://a b/", None),
        ] {
            assert_eq!(host(uri).ok().as_deref(), expected, "{uri}");
        }
    }
}
