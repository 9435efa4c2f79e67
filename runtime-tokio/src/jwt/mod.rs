//! Auth tokens as JSON Web Tokens (RFC 7515, 7518, 8037) with etcd's claims `username`, `revision` and `exp`.
//!
//! The key files are read again when they change. To rotate a key pair without rejecting valid tokens: write a `pub-key` file
//! with the new and the old public key on all members, then replace `priv-key`, and remove the old public key once its last
//! tokens have expired. The secret of an `HS…` method has no such transition: tokens of the old one become invalid.
mod files;
mod keys;
mod pem;
#[cfg(test)]
mod tests;

use crate::process::reload::Reload;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use detcd_core::{ClientError, auth::Principal};
use detcd_driver::TokenSigner;
use files::CurrentKeys;
pub use files::{JwtFiles, KeyError};
use keys::Keys;
use serde_json::{Value, json};
use std::time::Duration;

/// Signs and verifies JWTs with one fixed algorithm.
pub struct Jwt {
    method: Method,
    keys: CurrentKeys,
    ttl: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Hs256,
    Hs384,
    Hs512,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    EdDsa,
}

impl Method {
    const ALL: [(Method, &'static str); 13] = [
        (Method::Hs256, "HS256"),
        (Method::Hs384, "HS384"),
        (Method::Hs512, "HS512"),
        (Method::Rs256, "RS256"),
        (Method::Rs384, "RS384"),
        (Method::Rs512, "RS512"),
        (Method::Ps256, "PS256"),
        (Method::Ps384, "PS384"),
        (Method::Ps512, "PS512"),
        (Method::Es256, "ES256"),
        (Method::Es384, "ES384"),
        (Method::Es512, "ES512"),
        (Method::EdDsa, "EdDSA"),
    ];

    pub fn from_name(name: &str) -> Option<Method> {
        Method::ALL.into_iter().find_map(|(method, method_name)| (method_name == name).then_some(method))
    }

    fn name(self) -> &'static str {
        let found = Method::ALL.into_iter().find(|(method, _)| *method == self);
        found.map(|(_, name)| name).expect("all methods are listed")
    }
}

impl Jwt {
    /// `public` and `private` are the contents of PEM files; for `HS…` the private key is a shared secret of any bytes. With
    /// public keys alone this member verifies tokens but cannot issue them. A file can hold several public keys, for key
    /// rotation, or a certificate. The error is for the operator.
    pub fn new(
        method: Method,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Jwt, String> {
        Ok(Jwt { method, keys: CurrentKeys::Fixed(Keys::read(method, public, private)?), ttl })
    }

    /// Like [`Jwt::new`], but reads the keys from files, and reloads them when the files change.
    pub fn open(files: JwtFiles) -> Result<Jwt, KeyError> {
        Ok(Jwt { method: files.method, ttl: files.ttl, keys: CurrentKeys::open(files)? })
    }

    fn verified_claims(&self, token: &str) -> Option<Value> {
        let (signing_input, signature) = token.rsplit_once('.')?;
        let (header, payload) =
            signing_input.split_once('.').filter(|(_, payload)| !payload.contains('.'))?;
        let read = |part: &str| -> Option<Value> {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
        };
        // Never trust the token's `alg` header: it could select a weaker algorithm.
        if read(header)?.get("alg")?.as_str()? != self.method.name() {
            return None;
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        if !self.keys.verify(signing_input.as_bytes(), &signature) {
            return None;
        }
        read(payload)
    }
}

impl Reload for Jwt {
    fn reload(&self, is_forced: bool) {
        self.keys.reload(is_forced);
    }
}

impl TokenSigner for Jwt {
    fn sign(&self, principal: &Principal, now_secs: u64) -> Result<String, ClientError> {
        let header = json!({ "alg": self.method.name(), "typ": "JWT" });
        let exp = now_secs.saturating_add(self.ttl.as_secs());
        let claims = json!({ "exp": exp, "revision": principal.revision, "username": principal.name });
        let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signing_input = format!("{}.{}", part(header), part(claims));
        let signature = self.keys.sign(signing_input.as_bytes()).ok_or(ClientError::VerifyOnly)?;
        Ok(format!("{signing_input}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    fn verify(&self, token: &str, now_secs: u64) -> Option<Principal> {
        let claims = self.verified_claims(token)?;
        // A NumericDate can be fractional. A missing `exp` or `nbf` claim sets no limit; a non-numeric claim is
        // invalid.
        let time = |name: &str| claims.get(name).map_or(Some(None), |time| time.as_f64().map(Some));
        let now = now_secs as f64;
        let (expires_at, not_before) = (time("exp")?, time("nbf")?);
        if expires_at.is_some_and(|expires_at| expires_at <= now)
            || not_before.is_some_and(|not_before| not_before > now)
        {
            return None;
        }
        let name = claims.get("username")?.as_str()?.to_string();
        let revision = claims.get("revision")?.as_f64()? as u64;
        Some(Principal { name, revision })
    }
}
