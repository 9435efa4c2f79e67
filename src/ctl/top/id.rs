//! The ID by which `top kill` names a connection or a call.

use std::fmt;
use std::num::NonZeroU64;

use serde::{Serialize, Serializer};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub connection: u64,
    /// 0 for the whole connection.
    pub call: u64,
}

impl Id {
    pub fn parse(text: &str) -> Option<Id> {
        let (connection, call) = match text.trim().split_once('/') {
            Some((connection, call)) => (connection, call.parse::<NonZeroU64>().ok()?.get()),
            None => (text.trim(), 0),
        };
        Some(Id { connection: u64::from_str_radix(connection, 16).ok().filter(|id| *id != 0)?, call })
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.call {
            0 => write!(f, "{:08x}", self.connection),
            call => write!(f, "{:08x}/{call}", self.connection),
        }
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
