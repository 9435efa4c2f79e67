//! `--advertise-client-url` and `--resolver-prefix`: clients that ask for the members get the proxies, which register
//! themselves in the keyspace in the format of etcd's Go client.
use super::{caller::Caller, keyspace::Keyspace, path};
use crate::client::prefix_end;
use bytes::Bytes;
use detcd_platform::host_name;
use detcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, Member, MemberListResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use serde_json::{Value, json};
use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum time to remove the registration at the end.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Members {
    keyspace: Keyspace,
    /// The address under which clients reach this proxy.
    url: String,
    /// The prefix of the registrations; empty if the proxies do not register.
    prefix: String,
    /// The TTL of the registration's lease, in seconds.
    ttl: i64,
    /// The lease of the registration, or 0.
    lease: AtomicI64,
}

impl Members {
    pub fn new(keyspace: Keyspace, url: String, prefix: String, ttl: i64) -> Members {
        Members { keyspace, url, prefix, ttl, lease: AtomicI64::new(0) }
    }

    /// Whether MemberList returns the proxies instead of the cluster's members.
    pub fn is_advertised(&self) -> bool {
        !self.url.is_empty()
    }

    /// The registered proxies, or this one. As in etcd, the response has no header.
    pub async fn list(&self) -> Result<Response<MemberListResponse>, Status> {
        let mut members = Vec::new();
        if !self.prefix.is_empty() {
            let prefix = format!("{}/", self.prefix);
            let range = RangeRequest {
                range_end: prefix_end(prefix.as_bytes()),
                key: prefix.into(),
                serializable: true,
                ..RangeRequest::default()
            };
            let range = Caller::default().request(range);
            // Without an answer this proxy is the only one known.
            let found: Result<Response<RangeResponse>, _> = self.keyspace.call(path::RANGE, range).await;
            let pairs = found.map(|found| found.into_inner().kvs).unwrap_or_default();
            members.extend(pairs.iter().filter_map(|pair| registered(&pair.value)));
        }
        if members.is_empty() {
            members.push(member(host_name(), self.url.clone()));
        }
        Ok(Response::new(MemberListResponse { header: None, members }))
    }

    /// Keeps this proxy registered, if `--resolver-prefix` is given.
    pub async fn register(&self) {
        while !self.prefix.is_empty() {
            match self.create().await {
                Ok(lease) => {
                    self.lease.store(lease, Ordering::Relaxed);
                    tracing::info!(addr = self.url, "lease-ttl" = self.ttl, "registered session with lease");
                    self.renew(lease).await;
                    tracing::warn!("session expired; possible network partition or server restart");
                    tracing::warn!("creating a new session to rejoin");
                }
                Err(error) => tracing::warn!(%error, "failed to create a session"),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn create(&self) -> Result<i64, Status> {
        let caller = Caller::default();
        let grant = caller.request(LeaseGrantRequest { ttl: self.ttl, id: 0 });
        let granted: Response<LeaseGrantResponse> =
            self.keyspace.upstream.unary(path::LEASE_GRANT, grant).await?;
        let lease = granted.into_inner().id;
        let put = PutRequest {
            key: format!("{}/{}", self.prefix, self.url).into(),
            value: registration(&self.url, &host_name()),
            lease,
            ..PutRequest::default()
        };
        let _: Response<PutResponse> = self.keyspace.call(path::PUT, caller.request(put)).await?;
        Ok(lease)
    }

    /// Renews the lease. Returns when it has expired, or may have.
    async fn renew(&self, lease: i64) {
        let caller = Caller::default();
        let span = Duration::from_secs(u64::try_from(self.ttl).unwrap_or(1).max(1));
        loop {
            sleep(span / 3).await;
            let renewal = async {
                let request = [LeaseKeepAliveRequest { id: lease }];
                let opened = self.keyspace.upstream.streaming(path::LEASE_KEEP_ALIVE, &caller, &request);
                let (_requests, mut responses) = opened.await?;
                responses.message().await
            };
            match timeout(span / 3 * 2, renewal).await {
                Ok(Ok(Some(LeaseKeepAliveResponse { ttl, .. }))) if ttl > 0 => {}
                _ => return,
            }
        }
    }

    /// Removes the registration.
    pub async fn leave(&self) {
        let id = self.lease.load(Ordering::Relaxed);
        if id != 0 {
            let revoke = Caller::default().request(LeaseRevokeRequest { id });
            let revoked = self.keyspace.upstream.unary::<_, LeaseRevokeResponse>(path::LEASE_REVOKE, revoke);
            // If the revocation fails, the lease expires.
            timeout(REVOKE_TIMEOUT, revoked).await.ok();
        }
    }
}

fn member(name: String, url: String) -> Member {
    Member { name, client_urls: vec![url], ..Member::default() }
}

/// The value of a registration.
fn registration(url: &str, name: &str) -> Bytes {
    let metadata = json!({ "name": name }).to_string();
    format!("{{\"Op\":0,\"Addr\":{},\"Metadata\":{}}}", Value::from(url), Value::from(metadata)).into()
}

fn registered(value: &[u8]) -> Option<Member> {
    let value: Value = serde_json::from_slice(value).ok()?;
    let metadata: Value = serde_json::from_str(value.get("Metadata")?.as_str()?).ok()?;
    Some(member(metadata.get("name")?.as_str()?.to_owned(), value.get("Addr")?.as_str()?.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_has_the_format_of_etcds_client() {
        let value = registration("127.0.0.1:23790", "host");
        let expected = r#"{"Op":0,"Addr":"127.0.0.1:23790","Metadata":"{\"name\":\"host\"}"}"#;
        assert_eq!(value, expected);
        let found = registered(&value).unwrap();
        assert_eq!(
            (found.name.as_str(), &found.client_urls[..]),
            ("host", &["127.0.0.1:23790".to_owned()][..])
        );
        assert_eq!(registered(b"else"), None);
    }
}
