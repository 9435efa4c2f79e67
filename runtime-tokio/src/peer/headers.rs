//! The HTTP headers by which members identify themselves, and the version and cluster checks on them.
use detcd_core::{
    ClusterId, MemberId,
    version::{self, CLUSTER_VERSION_MIN, Version},
};
use detcd_driver::transport::Sender;
use http::{HeaderMap, HeaderName, HeaderValue};

pub const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
pub const SERVER_VERSION: HeaderName = HeaderName::from_static("x-server-version");
pub const MIN_CLUSTER_VERSION: HeaderName = HeaderName::from_static("x-min-cluster-version");
pub const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
pub const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");

const CLUSTER_MISMATCH: &str = "cluster ID mismatch";
const VERSION_MISMATCH: &str = "incompatible version";

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// A header for the log. No valid ID or version is long.
pub fn text_of<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    text(headers, name).filter(|text| text.len() <= 64).unwrap_or("?")
}

/// This member, as it identifies itself to peers.
#[derive(Clone, Debug)]
pub struct Identity {
    pub member: MemberId,
    pub cluster: ClusterId,
    pub peer_urls: Vec<String>,
}

impl Identity {
    /// The headers of every request to a peer.
    pub fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(SERVER_FROM, hex(self.member.0));
        headers.insert(SERVER_VERSION, version_header(version::SERVER_VERSION));
        headers.insert(MIN_CLUSTER_VERSION, version_header(CLUSTER_VERSION_MIN));
        headers.insert(CLUSTER_ID, hex(self.cluster.0));
        if let Ok(urls) = HeaderValue::try_from(self.peer_urls.join(",")) {
            headers.insert(PEER_URLS, urls);
        }
        headers
    }

    /// Adds the headers that every response to a peer carries.
    pub fn add_response_headers(&self, headers: &mut HeaderMap) {
        headers.insert(CLUSTER_ID, hex(self.cluster.0));
        headers.insert(SERVER_VERSION, version_header(version::SERVER_VERSION));
    }

    /// Returns etcd's error message if the peer has an incompatible version or another cluster ID.
    pub fn mismatch_error(&self, peer_headers: &HeaderMap) -> Option<&'static str> {
        let version = |name| {
            let text = text(peer_headers, &name).filter(|text| !text.is_empty());
            // etcd's default for a peer that sends no version.
            major_minor(text.unwrap_or("2.0.0"))
        };
        let (Some(server), Some(min)) = (version(SERVER_VERSION), version(MIN_CLUSTER_VERSION)) else {
            return Some(VERSION_MISMATCH);
        };
        if server < (CLUSTER_VERSION_MIN.major, CLUSTER_VERSION_MIN.minor)
            || min > (version::SERVER_VERSION.major, version::SERVER_VERSION.minor)
        {
            return Some(VERSION_MISMATCH);
        }
        (peer_headers.get(CLUSTER_ID) != Some(&hex(self.cluster.0))).then_some(CLUSTER_MISMATCH)
    }

    /// Like [`Identity::mismatch_error`], and logs the refusal as etcd does.
    pub fn refuse_request(&self, headers: &HeaderMap) -> Option<&'static str> {
        let reason = self.mismatch_error(headers)?;
        crate::warn_throttled!(
            "local-member-id" = %self.member,
            "local-member-cluster-id" = %self.cluster,
            "local-member-server-version" = %version::SERVER_VERSION,
            "local-member-server-minimum-cluster-version" = %CLUSTER_VERSION_MIN,
            "remote-peer-server-name" = text_of(headers, &SERVER_FROM),
            "remote-peer-server-version" = text_of(headers, &SERVER_VERSION),
            "remote-peer-server-minimum-cluster-version" = text_of(headers, &MIN_CLUSTER_VERSION),
            "remote-peer-cluster-id" = text_of(headers, &CLUSTER_ID),
            "{}",
            if reason == CLUSTER_MISMATCH { "request cluster ID mismatch" } else { "failed version compatibility check" }
        );
        Some(reason)
    }

    /// Logs a message that a peer has refused with `reason`. A mismatch has etcd's line, which supervisors match.
    pub fn log_refused_post(&self, peer: MemberId, status: &str, headers: &HeaderMap, reason: &str) {
        match reason {
            CLUSTER_MISMATCH => crate::warn_throttled!(
                as error:
                "remote-peer-id" = %peer,
                "remote-peer-cluster-id" = text_of(headers, &CLUSTER_ID),
                "local-member-cluster-id" = %self.cluster,
                "request sent was ignored due to cluster ID mismatch"
            ),
            VERSION_MISMATCH => {
                crate::warn_throttled!(as error: "remote-peer-id" = %peer, "request sent was ignored by peer")
            }
            error => {
                crate::warn_throttled!("remote-peer-id" = %peer, status, error, "the peer rejected a message")
            }
        }
    }

    /// The same for a refused stream.
    pub fn log_refused_stream(&self, peer: MemberId, headers: &HeaderMap, reason: &str) {
        let cause = match reason {
            CLUSTER_MISMATCH => reason,
            VERSION_MISMATCH => "server version incompatibility",
            _ => return,
        };
        crate::warn_throttled!(
            "remote-peer-id" = %peer,
            "remote-peer-cluster-id" = text_of(headers, &CLUSTER_ID),
            "local-member-id" = %self.member,
            "local-member-cluster-id" = %self.cluster,
            error = reason,
            "request sent was ignored by remote peer due to {cause}"
        );
    }
}

/// Maximum length of the `X-PeerURLs` header. It is bounded because the URLs are stored even for unknown senders.
const URLS_BYTES_MAX: usize = 4096;

/// The sender's ID and peer URLs.
pub fn sender(headers: &HeaderMap) -> Option<Sender> {
    let id = u64::from_str_radix(text(headers, &SERVER_FROM)?, 16).ok()?;
    let urls = text(headers, &PEER_URLS).filter(|urls| urls.len() <= URLS_BYTES_MAX).unwrap_or_default();
    let urls = urls.split(',').map(str::trim).filter(|url| !url.is_empty());
    Some(Sender { id: MemberId(id), urls: urls.map(str::to_string).collect() })
}

fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.');
    let major = numbers.next()?.parse().ok()?;
    Some((major, numbers.next()?.parse().ok()?))
}

fn version_header(version: Version) -> HeaderValue {
    HeaderValue::try_from(version.to_string()).expect("digits and points are valid in a header")
}

/// Lowercase hex without padding, as in etcd.
pub fn hex(id: u64) -> HeaderValue {
    HeaderValue::try_from(format!("{id:x}")).expect("hex digits are valid in a header")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity { member: MemberId(0xab), cluster: ClusterId(0xcd), peer_urls: vec!["http://a:1".into()] }
    }

    #[test]
    fn requests_carry_etcds_headers() {
        let headers = identity().headers();
        let pairs: Vec<(&str, &str)> =
            headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        for expected in [
            ("x-server-from", "ab"),
            ("x-server-version", "3.7.1"),
            ("x-min-cluster-version", "3.0.0"),
            ("x-etcd-cluster-id", "cd"),
            ("x-peerurls", "http://a:1"),
        ] {
            assert!(pairs.contains(&expected), "{expected:?} in {pairs:?}");
        }
    }

    #[test]
    fn the_version_is_checked_before_the_cluster() {
        let local = identity();
        let mismatch_with = |changes: &[(HeaderName, &'static str)]| {
            let mut headers = local.headers();
            for (name, value) in changes {
                headers.insert(name.clone(), HeaderValue::from_static(value));
            }
            local.mismatch_error(&headers)
        };
        assert_eq!(mismatch_with(&[]), None);
        assert_eq!(mismatch_with(&[(SERVER_VERSION, "3.5.9"), (MIN_CLUSTER_VERSION, "3.0.0")]), None);
        assert_eq!(mismatch_with(&[(SERVER_VERSION, "2.3.8")]), Some("incompatible version"));
        assert_eq!(mismatch_with(&[(MIN_CLUSTER_VERSION, "3.8.0")]), Some("incompatible version"));
        assert_eq!(mismatch_with(&[(MIN_CLUSTER_VERSION, "3.7.9")]), None);
        assert_eq!(mismatch_with(&[(SERVER_VERSION, "x")]), Some("incompatible version"));
        assert_eq!(mismatch_with(&[(CLUSTER_ID, "ce")]), Some("cluster ID mismatch"));
        assert_eq!(local.mismatch_error(&HeaderMap::new()), Some("incompatible version"));
    }
}
