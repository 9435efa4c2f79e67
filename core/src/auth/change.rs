//! The effect of an applied entry on authentication tokens.
use alloc::string::String;

/// A change to the set of auth tokens. Every member applies it, so all know the same tokens, but each member tracks
/// token expiry locally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    Assigned {
        token: String,
        user: String,
    },
    /// Invalidates a user's tokens: the user was deleted or has a new password.
    Dropped {
        user: String,
    },
    /// Invalidates all tokens: authentication was disabled.
    AllDropped,
}
