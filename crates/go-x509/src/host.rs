//! Whether a certificate is valid for a host, with the rules of Go's `VerifyHostname`.
use crate::{Certificate, Error};
use std::net::IpAddr;

/// A certificate with more names is described by their number.
const SHOWN_NAMES_MAX: usize = 100;

impl Certificate {
    /// Whether the alternative names include this host name or address. The common name does not count.
    pub fn verify_hostname(&self, host: &str) -> Result<(), Error> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let is_valid = match bare.parse::<IpAddr>() {
            Ok(address) => {
                let address = address.to_canonical();
                self.addresses.iter().any(|valid| valid.to_canonical() == address)
            }
            Err(_) => self.dns_names.iter().any(|pattern| matches(pattern, host)),
        };
        match is_valid {
            true => Ok(()),
            false => Err(Error(self.why_not_valid_for(host, bare))),
        }
    }

    fn why_not_valid_for(&self, host: &str, bare: &str) -> String {
        if self.alternative_names.is_none() && matches_parts(&self.common_name, host) {
            return "x509: certificate relies on legacy Common Name field, use SANs instead".to_string();
        }
        let (names, kind, wanted): (Vec<String>, _, _) = match bare.parse::<IpAddr>() {
            Ok(_) if self.addresses.is_empty() => {
                return format!(
                    "x509: cannot validate certificate for {bare} because it doesn't contain any IP SANs"
                );
            }
            Ok(_) => (
                self.addresses.iter().map(|address| address.to_canonical().to_string()).collect(),
                "IP SANs",
                bare,
            ),
            Err(_) => (self.dns_names.clone(), "names", host),
        };
        let shown = names.join(", ");
        match shown.is_empty() {
            _ if names.len() >= SHOWN_NAMES_MAX => {
                format!("x509: certificate is valid for {} {kind}, but none matched {wanted}", names.len())
            }
            true => format!("x509: certificate is not valid for any names, but wanted to match {wanted}"),
            false => format!("x509: certificate is valid for {shown}, not {wanted}"),
        }
    }
}

/// Whether a host matches a certified name. Names that are not valid host names match only themselves.
fn matches(pattern: &str, host: &str) -> bool {
    match is_host(host, false) && is_host(pattern, true) {
        true => matches_parts(pattern, host),
        false => {
            ![pattern, host].iter().any(|name| matches!(*name, "" | "."))
                && pattern.eq_ignore_ascii_case(host)
        }
    }
}

/// Compares label by label. A star stands for the whole first label.
fn matches_parts(pattern: &str, host: &str) -> bool {
    let labels: Vec<&str> = host.strip_suffix('.').unwrap_or(host).split('.').collect();
    let patterns: Vec<&str> = pattern.split('.').collect();
    let is_match = |(index, (pattern, label)): (usize, (&&str, &&str))| {
        index == 0 && *pattern == "*" || pattern.eq_ignore_ascii_case(label)
    };
    !pattern.is_empty()
        && patterns.len() == labels.len()
        && patterns.iter().zip(&labels).enumerate().all(is_match)
}

fn is_host(name: &str, is_pattern: bool) -> bool {
    let name = if is_pattern { name } else { name.strip_suffix('.').unwrap_or(name) };
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
    };
    let mut labels = name.split('.').enumerate();
    name != "*" && labels.all(|(index, label)| is_pattern && index == 0 && label == "*" || is_label(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_one_label() {
        for (pattern, host, expected) in [
            ("*.internal", "m1.internal", true),
            ("*.internal", "M1.Internal.", true),
            ("*.internal", "a.m1.internal", false),
            ("*.internal", "*.internal", true),
            ("*", "m1", false),
            ("m*.internal", "m1.internal", false),
            ("etcd_1", "etcd_1", true),
            ("node-", "node-", true),
            ("a.example.", "a.example.", true),
            ("a.example.", "a.example", false),
            ("etcd:2379", "ETCD:2379", true),
            ("", "", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
