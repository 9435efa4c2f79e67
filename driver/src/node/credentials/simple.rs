//! etcd's simple tokens: sixteen random letters, a dot, and the index of the entry before the one that assigned the
//! token. Every member learns them from the log and expires them by its own clock. A restart forgets them.
use crate::sync::lock;
use detcd_core::{Moment, Span, auth::TokenChange};
use std::{collections::BTreeMap, sync::Mutex};

const TOKEN_ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The random letters of a token. Uses two bytes per letter, to make the bias negligible.
pub fn random_letters(secret: [u8; 32]) -> String {
    let letter = |pair: &[u8]| {
        let number = pair.iter().fold(0_usize, |number, byte| number << 8 | usize::from(*byte));
        char::from(TOKEN_ALPHABET[(number * TOKEN_ALPHABET.len()) >> 16])
    };
    secret.chunks(2).map(letter).collect()
}

/// The log index in a simple token; `None` if the token has another format.
pub fn log_index(token: &str) -> Option<u64> {
    let (_, log_index) = token.split_once('.')?;
    log_index.bytes().all(|byte| byte.is_ascii_digit()).then(|| log_index.parse().ok())?
}

pub struct SimpleTokens {
    ttl: Span,
    live_tokens: Mutex<LiveTokens>,
}

#[derive(Default)]
struct LiveTokens {
    by_token: BTreeMap<String, TokenOwner>,
    /// When expired tokens are next removed.
    next_sweep_at: Moment,
}

struct TokenOwner {
    user: String,
    /// When the token expires. Every use extends it.
    expires_at: Moment,
}

impl LiveTokens {
    /// The key under which this member stores `token`. Also tries the previous index, because etcd before 3.5.3 puts
    /// the index of the assigning entry itself into the token.
    fn stored_token(&self, token: &str) -> Option<String> {
        if self.by_token.contains_key(token) {
            return Some(token.to_string());
        }
        let (random_letters, _) = token.split_once('.')?;
        let earlier = format!("{random_letters}.{}", log_index(token)?.checked_sub(1)?);
        self.by_token.contains_key(&earlier).then_some(earlier)
    }
}

impl SimpleTokens {
    pub fn new(ttl: Span) -> SimpleTokens {
        SimpleTokens { ttl, live_tokens: Mutex::default() }
    }

    pub fn apply(&self, change: TokenChange, now: Moment) {
        let mut live_tokens = lock(&self.live_tokens);
        match change {
            TokenChange::Assigned { token, user } => {
                // Expired tokens stay for at most one more `ttl`.
                if live_tokens.next_sweep_at <= now {
                    live_tokens.by_token.retain(|_, owner| owner.expires_at > now);
                    live_tokens.next_sweep_at = now + self.ttl;
                }
                live_tokens.by_token.insert(token, TokenOwner { user, expires_at: now + self.ttl });
            }
            TokenChange::Dropped { user } => live_tokens.by_token.retain(|_, owner| owner.user != user),
            TokenChange::AllDropped => live_tokens.by_token.clear(),
        }
    }

    pub fn count(&self) -> usize {
        lock(&self.live_tokens).by_token.len()
    }

    /// The index of the entry that assigned the token, if it is known.
    pub fn assigned_index(&self, token: &str) -> Option<u64> {
        let known = lock(&self.live_tokens).stored_token(token)?;
        log_index(&known).map(|before| before.saturating_add(1))
    }

    /// Returns the user of an unexpired token, and resets the token's TTL.
    pub fn user(&self, token: &str, now: Moment) -> Option<String> {
        let mut live_tokens = lock(&self.live_tokens);
        let token = &live_tokens.stored_token(token)?;
        // Not simulated: a missing token; `stored_token` has found it under the same lock.
        let owner = live_tokens.by_token.get_mut(token)?;
        if owner.expires_at <= now {
            live_tokens.by_token.remove(token);
            return None;
        }
        owner.expires_at = now + self.ttl;
        Some(owner.user.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Span = Span::secs(10);

    fn at(secs: u64) -> Moment {
        Moment(0) + Span::secs(secs)
    }

    fn assign_token(tokens: &SimpleTokens, token: &str, user: &str, secs: u64) {
        tokens.apply(TokenChange::Assigned { token: token.to_string(), user: user.to_string() }, at(secs));
    }

    #[test]
    fn a_token_lives_as_long_as_it_is_used() {
        let tokens = SimpleTokens::new(TTL);
        assign_token(&tokens, "t.1", "ann", 0);
        assign_token(&tokens, "u.2", "ann", 0);
        for secs in [9, 18, 27] {
            assert_eq!(tokens.user("t.1", at(secs)).as_deref(), Some("ann"));
        }
        assert_eq!(tokens.user("u.2", at(10)), None);
        assert_eq!(tokens.user("t.1", at(37)), None);
        assert_eq!(tokens.user("t.1", at(37)), None);
        assert!(lock(&tokens.live_tokens).by_token.is_empty());
    }

    #[test]
    fn unused_tokens_are_removed() {
        let tokens = SimpleTokens::new(TTL);
        for secs in 0..100 {
            assign_token(&tokens, &format!("t.{secs}"), "ann", secs);
            assert!(lock(&tokens.live_tokens).by_token.len() <= 20);
        }
    }

    #[test]
    fn tokens_are_removed_with_their_user_and_when_auth_is_disabled() {
        let tokens = SimpleTokens::new(TTL);
        for (token, user) in [("a.1", "ann"), ("b.2", "bob"), ("c.3", "ann")] {
            assign_token(&tokens, token, user, 0);
        }
        tokens.apply(TokenChange::Dropped { user: "ann".to_string() }, at(1));
        let users = |tokens: &SimpleTokens| ["a.1", "b.2", "c.3"].map(|token| tokens.user(token, at(1)));
        assert_eq!(users(&tokens), [None, Some("bob".to_string()), None]);
        tokens.apply(TokenChange::AllDropped, at(1));
        assert_eq!(users(&tokens), [None, None, None]);
    }

    #[test]
    fn a_token_issued_by_an_older_etcd_is_accepted() {
        let tokens = SimpleTokens::new(TTL);
        assign_token(&tokens, "t.7", "ann", 0);
        for token in ["t.7", "t.8"] {
            assert_eq!(
                (tokens.assigned_index(token), tokens.user(token, at(1)).as_deref()),
                (Some(8), Some("ann"))
            );
        }
        for other in ["t.6", "t.9", "u.7", "t"] {
            assert_eq!((tokens.assigned_index(other), tokens.user(other, at(1))), (None, None), "{other}");
        }
    }

    #[test]
    fn tokens_are_sixteen_letters_and_an_index() {
        assert_eq!(random_letters([0; 32]), "a".repeat(16));
        assert_eq!(random_letters([0xff; 32]), "Z".repeat(16));
        assert_eq!(log_index("abc.17"), Some(17));
        for wrong in ["", "abc", "abc.", "abc.1.2", "abc.-1", "abc.+1", "abc.18446744073709551616", "a.b"] {
            assert_eq!(log_index(wrong), None, "{wrong}");
        }
    }
}
