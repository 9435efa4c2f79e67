//! Authentication for the v2 API: HTTP Basic credentials on each request, or a client certificate.
use super::{Api, Session, check_read_access, error::Error};
use crate::{Tokio, api::grpc::CommonName};
use aws_lc_rs::digest;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use detcd_core::ClientError;
use detcd_driver::{
    Caller, Node,
    load::{Connection, Method},
};
use detcd_proto::etcdserverpb::AuthenticateRequest;
use http::{HeaderMap, header};
use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{Arc, Mutex, PoisonError},
};

/// The cache is emptied when it has this many tokens.
const CACHED_TOKENS_MAX: usize = 1024;

/// Caches auth tokens by a hash of user name and password, because checking a password is expensive by design.
#[derive(Default)]
pub struct TokenCache(Mutex<BTreeMap<Vec<u8>, Arc<str>>>);

impl TokenCache {
    fn get(&self, key: &[u8]) -> Option<Arc<str>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned()
    }

    fn put(&self, key: Vec<u8>, token: Arc<str>) {
        let mut tokens = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if tokens.len() >= CACHED_TOKENS_MAX {
            tokens.clear();
        }
        tokens.insert(key, token);
    }
}

/// Parses the user name and password of HTTP Basic authentication.
fn parse_basic_auth(headers: &HeaderMap) -> Option<(String, String)> {
    let authorization = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = authorization.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) =
        String::from_utf8(decoded).ok()?.split_once(':').map(|(a, b)| (a.into(), b.into()))?;
    Some((name, password))
}

impl Api {
    /// Authenticates a request. Returns the credentials of its user, and whether that user may read the v2 tree.
    pub async fn log_in(
        &self,
        connection: &Connection,
        headers: &HeaderMap,
        common_name: Option<&CommonName>,
    ) -> Result<(Caller, Result<(), Error>), ClientError> {
        if !self.node.latest().view.auth.is_enabled() {
            return Ok((Caller::default(), Ok(())));
        }
        let check = |caller: Caller| async move {
            let read_access = check_read_access(&self.node.with_caller(caller.clone()), true).await;
            (caller, read_access)
        };
        let Some((name, password)) = parse_basic_auth(headers) else {
            let CommonName(name) = common_name.ok_or(ClientError::UserEmpty)?;
            let (caller, read_access) = check(Caller::default().with_common_name(name)).await;
            return Ok((caller, read_access.map_err(Error::from)));
        };
        let text = format!("{}:{name}{password}", name.len());
        let key = digest::digest(&digest::SHA256, text.as_bytes()).as_ref().to_vec();
        if let Some(token) = self.tokens.get(&key) {
            match check(Caller::with_token(&token)).await {
                // The cached token has expired, or the auth store has changed: authenticate again.
                (_, Err(ClientError::InvalidAuthToken | ClientError::AuthOldRevision)) => {}
                (caller, read_access) => return Ok((caller, read_access.map_err(Error::from))),
            }
        }
        // As over gRPC, checking a password is a call of a client that has no user yet.
        let guard = self.node.begin_call(connection, &Caller::default(), Method::new("Authenticate"))?;
        let session = self.node.with_caller(Caller::default().with_call(guard.call().clone()));
        let token = tokio::select! {
            response = session.authenticate(AuthenticateRequest { name, password }) => response?.token,
            error = poll_fn(|context| guard.poll_terminated(context)) => return Err(error),
        };
        self.tokens.put(key, token.as_str().into());
        let (caller, read_access) = check(Caller::with_token(&token)).await;
        Ok((caller, read_access.map_err(Error::from)))
    }

    /// Returns a session that acts as root, as the member does when it revokes expired leases.
    pub fn root_session(&self) -> Node<Tokio> {
        as_root(&self.node)
    }
}

pub fn as_root(node: &Session) -> Session {
    node.with_caller(Caller::default().with_common_name(detcd_core::auth::ROOT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn passwords_may_contain_colons() {
        let parsed = |value: &'static str| {
            parse_basic_auth(&HeaderMap::from_iter([(
                header::AUTHORIZATION,
                HeaderValue::from_static(value),
            )]))
        };
        assert_eq!(parsed("Basic YW5uOmE6Yg=="), Some(("ann".to_string(), "a:b".to_string())));
        for other in ["Bearer YW5uOmE6Yg==", "Basic", "Basic !", "Basic YW5u"] {
            assert_eq!(parsed(other), None, "{other}");
        }
    }
}
