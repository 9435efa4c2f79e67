//! Authentication and authorisation: the replicated users, roles and permissions.
//!
//! `permit` checks permissions: for entries at apply time, and for reads against a [`View`](crate::View). `table`
//! changes users and roles. Tokens and password checks are local to a member, so they live in the driver.
pub mod base64;
pub mod bcrypt;
mod change;
mod permit;
mod ranges;
mod table;

#[cfg(test)]
mod tests;

pub use change::TokenChange;
pub use table::Table;

use alloc::string::{String, ToString};

/// The name of the superuser and of its role.
pub const ROOT: &str = "root";

/// The authenticated user, and the auth revision at which it authenticated. An empty name with revision 0 is an
/// anonymous client, as in the header of a request made while authentication was disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    pub name: String,
    pub revision: u64,
}

impl Principal {
    /// The principal for internal requests, such as the revocation of an expired lease.
    pub fn root(revision: u64) -> Principal {
        Principal { name: ROOT.to_string(), revision }
    }

    pub fn is_anonymous(&self) -> bool {
        self.name.is_empty()
    }
}
