//! Authentication flags: `--auth-token`, `--auth-token-ttl`, `--bcrypt-cost`.
use super::Settings;
use crate::go;
use detcd_core::Span;
use detcd_driver::{AuthSettings, TokenProvider};
use detcd_runtime_tokio::jwt::{Jwt, JwtFiles, KeyError, Method};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

/// etcd's error for all invalid token options.
const INVALID: &str = "auth: invalid auth options";
/// bcrypt's range, and the cost that replaces an invalid one.
const COSTS: std::ops::RangeInclusive<u64> = 4..=31;
const COST_DEFAULT: u32 = 10;
const TTL_SECS_DEFAULT: u64 = 300;
const JWT_TTL_DEFAULT: Duration = Duration::from_secs(300);
const JWT_OPTIONS: [&str; 4] = ["sign-method", "pub-key", "priv-key", "ttl"];

impl Settings {
    /// Reads the key files. Errors have etcd's texts. Returns the signer too, for reloading its keys.
    pub fn authentication(&self) -> Result<(AuthSettings, Option<Arc<Jwt>>), String> {
        let (kind, options) = split(&self.auth_token)?;
        let mut signer = None;
        let tokens = match kind {
            "" => TokenProvider::None,
            "simple" => {
                tracing::warn!("simple token is not cryptographically signed");
                let ttl = if self.auth_token_ttl == 0 { TTL_SECS_DEFAULT } else { self.auth_token_ttl };
                TokenProvider::Simple { ttl: Span::secs(ttl) }
            }
            "jwt" => TokenProvider::Signed(signer.insert(Arc::new(jwt(&options)?)).clone()),
            unknown => {
                tracing::warn!(r#type = unknown, error = INVALID, "unknown token type");
                return Err(INVALID.to_string());
            }
        };
        Ok((AuthSettings { tokens, bcrypt_cost: self.bcrypt_cost() }, signer))
    }

    fn bcrypt_cost(&self) -> u32 {
        match u32::try_from(self.bcrypt_cost) {
            Ok(cost) if COSTS.contains(&self.bcrypt_cost) => cost,
            _ => {
                tracing::warn!(
                    "min-cost" = COSTS.start(),
                    "max-cost" = COSTS.end(),
                    "default-cost" = COST_DEFAULT,
                    "given-cost" = self.bcrypt_cost,
                    "use default bcrypt cost instead of the invalid given cost"
                );
                COST_DEFAULT
            }
        }
    }
}

/// `pub-key` and `priv-key` name files; `sign-method` is required.
fn jwt(options: &BTreeMap<&str, &str>) -> Result<Jwt, String> {
    let invalid = |error: String| {
        tracing::error!(error, "problem loading JWT options");
        INVALID.to_string()
    };
    let given = |name: &str| options.get(name).copied().filter(|value| !value.is_empty());
    let ttl = given("ttl").map_or(Ok(JWT_TTL_DEFAULT), go::parse_duration).map_err(invalid)?;
    let method = given("sign-method").and_then(Method::from_name);
    let method = method.ok_or_else(|| invalid("auth: invalid auth signature method".to_string()))?;
    let unknown: Vec<&str> = options.keys().filter(|name| !JWT_OPTIONS.contains(name)).copied().collect();
    if !unknown.is_empty() {
        tracing::warn!(keys = ?unknown, "unknown JWT options");
    }
    let file = |name: &str| given(name).map(PathBuf::from);
    Jwt::open(JwtFiles { method, public: file("pub-key"), private: file("priv-key"), ttl }).map_err(|error| {
        match error {
            KeyError::File(error) => invalid(error),
            KeyError::Key(error) => error,
        }
    })
}

/// Splits `type,name=value,…`.
fn split(text: &str) -> Result<(&str, BTreeMap<&str, &str>), String> {
    let mut parts = text.split(',');
    let kind = parts.next().unwrap_or_default();
    let mut options = BTreeMap::new();
    for part in parts {
        let pair = part.split_once('=').filter(|(_, value)| !value.contains('='));
        if pair.is_none_or(|(name, value)| options.insert(name, value).is_some()) {
            tracing::error!(option = text, "invalid token option");
            return Err(INVALID.to_string());
        }
    }
    Ok((kind, options))
}
