//! Authentication: tokens identify callers, and passwords get them a token. Permissions are checked by `auth` in the
//! core.
mod simple;

use crate::{Node, Runtime, load::Call};
use detcd_core::{ClientError, Moment, Span, StateUpdate, auth::Principal, auth::TokenChange};
use simple::SimpleTokens;
use std::{fmt, sync::Arc};

#[derive(Clone, Debug)]
pub struct AuthSettings {
    pub tokens: TokenProvider,
    /// The cost of a bcrypt hash, as a power of two: 4 to 31.
    pub bcrypt_cost: u32,
}

#[derive(Clone)]
pub enum TokenProvider {
    /// No tokens: no user can log in.
    None,
    /// Random tokens, which all members learn from the log. They expire after `ttl` without use.
    Simple { ttl: Span },
    /// Signed tokens, which members verify without shared state.
    Signed(Arc<dyn TokenSigner>),
}

/// Signs and verifies tokens. `now_secs` is the wall clock, in seconds since 1970.
pub trait TokenSigner: Send + Sync + 'static {
    fn sign(&self, principal: &Principal, now_secs: u64) -> Result<String, ClientError>;
    /// None if the signature is wrong or the token has expired.
    fn verify(&self, token: &str, now_secs: u64) -> Option<Principal>;
}

impl Default for AuthSettings {
    /// etcd's defaults.
    fn default() -> AuthSettings {
        AuthSettings { tokens: TokenProvider::Simple { ttl: Span::secs(300) }, bcrypt_cost: 10 }
    }
}

impl fmt::Debug for TokenProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TokenProvider::None => f.write_str("None"),
            TokenProvider::Simple { ttl } => f.debug_struct("Simple").field("ttl", ttl).finish(),
            TokenProvider::Signed(_) => f.write_str("Signed"),
        }
    }
}

/// The credentials of a caller.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    token: Option<Arc<str>>,
    /// The common name of a verified certificate.
    common_name: Option<Arc<str>>,
    /// The call that pays for the requests. `None` for the member's own requests.
    call: Option<Call>,
}

impl Caller {
    /// A caller with an auth token. A leading `Bearer ` is stripped.
    pub fn with_token(token: &str) -> Caller {
        Caller { token: Some(token.strip_prefix("Bearer ").unwrap_or(token).into()), ..Caller::default() }
    }

    pub fn with_call(self, call: Call) -> Caller {
        Caller { call: Some(call), ..self }
    }

    pub fn call(&self) -> Option<&Call> {
        self.call.as_ref()
    }

    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Adds the common name of a verified certificate. A token takes precedence.
    pub fn with_common_name(mut self, common_name: &str) -> Caller {
        self.common_name = Some(common_name.into());
        self
    }
}

pub(crate) struct Credentials {
    tokens: TokenStore,
    pub bcrypt_cost: u32,
}

enum TokenStore {
    None,
    Simple(SimpleTokens),
    Signed(Arc<dyn TokenSigner>),
}

impl Credentials {
    pub fn new(authentication: AuthSettings) -> Credentials {
        let tokens = match authentication.tokens {
            TokenProvider::None => TokenStore::None,
            TokenProvider::Simple { ttl } => TokenStore::Simple(SimpleTokens::new(ttl)),
            TokenProvider::Signed(signer) => TokenStore::Signed(signer),
        };
        Credentials { tokens, bcrypt_cost: authentication.bcrypt_cost }
    }

    /// Applies a token change from the log. Signed tokens ignore it.
    pub fn apply(&self, change: TokenChange, now: Moment) {
        if let TokenStore::Simple(tokens) = &self.tokens {
            tokens.apply(change, now);
        }
    }

    /// The random part of a new simple token; empty for other kinds.
    pub fn token_prefix(&self, secret: impl FnOnce() -> [u8; 32]) -> String {
        match &self.tokens {
            TokenStore::Simple(_) => simple::random_letters(secret()),
            TokenStore::None | TokenStore::Signed(_) => String::new(),
        }
    }

    /// The token for a user who has logged in. `assigned` is the simple token from the log.
    pub fn issue_token(
        &self,
        assigned: String,
        principal: &Principal,
        now_secs: u64,
    ) -> Result<String, ClientError> {
        match &self.tokens {
            TokenStore::None => Err(ClientError::AuthFailed),
            TokenStore::Simple(_) => Ok(assigned),
            TokenStore::Signed(signer) => signer.sign(principal, now_secs),
        }
    }
}

// Not in `Limits`: part of a format, or a unit.
const NANOS_PER_SEC: u64 = 1_000_000_000;

impl<R: Runtime> Node<R> {
    /// A handle to this member that makes requests with `caller`'s credentials.
    pub fn with_caller(&self, caller: Caller) -> Node<R> {
        Node { inner: self.inner.clone(), caller }
    }

    /// The caller's principal, and the state in which it was resolved. Returns the default principal if auth is
    /// disabled or the caller has no credentials, and [`ClientError::InvalidAuthToken`] for an unknown token.
    pub(crate) async fn principal(&self) -> Result<(Principal, Arc<StateUpdate>), ClientError> {
        let update = self.latest();
        if !update.view.auth.is_enabled() {
            return Ok((Principal::default(), update));
        }
        // Boxed to keep the futures of all calls small.
        Box::pin(self.identify(update)).await
    }

    async fn identify(
        &self,
        mut update: Arc<StateUpdate>,
    ) -> Result<(Principal, Arc<StateUpdate>), ClientError> {
        let Some(token) = self.caller.token.as_deref() else {
            let principal_for =
                |name: &Arc<str>| Principal { name: name.to_string(), revision: update.view.auth.revision() };
            return Ok((self.caller.common_name.as_ref().map(principal_for).unwrap_or_default(), update));
        };
        let principal = match &self.inner.credentials.tokens {
            TokenStore::None => None,
            TokenStore::Signed(signer) => signer.verify(token, self.wall_secs()),
            TokenStore::Simple(tokens) => {
                let index = simple::log_index(token).ok_or(ClientError::InvalidAuthToken)?;
                if update.raft_status.applied <= index {
                    // A simple token that contains `index` was assigned by the entry at `index + 1`.
                    let assigned_index = tokens.assigned_index(token).unwrap_or(index.saturating_add(1));
                    if update.raft_status.applied < assigned_index {
                        self.wait_for_token_entry(assigned_index).await?;
                        update = self.latest();
                    }
                }
                let revision = update.view.auth.revision();
                tokens.user(token, self.inner.rt.now()).map(|name| Principal { name, revision })
            }
        };
        Ok((principal.ok_or(ClientError::InvalidAuthToken)?, update))
    }

    /// The caller's name, for logs. `None` without credentials, and for a token that this member does not know.
    pub fn user_name(&self) -> Option<String> {
        let Some(token) = self.caller.token.as_deref() else {
            return self.caller.common_name.as_ref().map(ToString::to_string);
        };
        match &self.inner.credentials.tokens {
            TokenStore::None => None,
            TokenStore::Signed(signer) => {
                signer.verify(token, self.wall_secs()).map(|principal| principal.name)
            }
            TokenStore::Simple(tokens) => tokens.user(token, self.inner.rt.now()),
        }
    }

    /// The number of simple tokens in memory, including expired tokens that await their removal. For leak checks.
    pub fn stored_tokens(&self) -> usize {
        match &self.inner.credentials.tokens {
            TokenStore::Simple(tokens) => tokens.count(),
            // Not simulated: a leak check on a member without simple tokens.
            TokenStore::None | TokenStore::Signed(_) => 0,
        }
    }

    pub(crate) fn wall_secs(&self) -> u64 {
        self.inner.rt.wall_nanos() / NANOS_PER_SEC
    }

    /// Waits until this member has applied the entry that assigned a token. The token may come from a member that is
    /// ahead, or may be forged.
    async fn wait_for_token_entry(&self, index: u64) -> Result<(), ClientError> {
        let rt = &self.inner.rt;
        let deadline = rt.now() + self.config().request_timeout();
        let reached = self
            .inner
            .latest_state
            .wait_for_or_timeout(|update| update.raft_status.applied >= index, rt.sleep_until(deadline));
        match self.inner.stopping.run_until_open(reached).await {
            Some(true) => Ok(()),
            Some(false) => Err(ClientError::InvalidAuthToken),
            None => Err(ClientError::Stopped),
        }
    }

    /// Requires a logged-in user, if auth is enabled.
    pub(crate) async fn require_authenticated(&self) -> Result<(), ClientError> {
        let (principal, update) = self.principal().await?;
        update.view.auth.require_authenticated(&principal)
    }

    /// Requires the role `root`, if auth is enabled.
    pub(crate) async fn require_admin(&self) -> Result<(), ClientError> {
        let (principal, update) = self.principal().await?;
        update.view.auth.permit_admin(&principal)
    }
}
