//! Requests and outcomes in one line of a transcript.
use detcd_jepsen_like::history::{Outcome, Request, Response};
use std::{
    borrow::Cow,
    fmt::{self, Write},
};

/// Formats a line with one allocation, unless it is long.
pub(super) fn line(line: fmt::Arguments<'_>) -> String {
    let mut text = String::with_capacity(64);
    text.write_fmt(line).expect("a String takes everything");
    text
}

fn short(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(24)])
}

pub(crate) struct Short<'a>(pub &'a Request);

impl fmt::Display for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = short;
        match self.0 {
            Request::Range(range) => {
                f.write_str(if range.serializable { "sget " } else { "get " })?;
                f.write_str(&text(&range.key))?;
                if !range.range_end.is_empty() {
                    f.write_str("..")?;
                    f.write_str(&text(&range.range_end))?;
                }
                if range.revision > 0 { write!(f, " @{}", range.revision) } else { Ok(()) }
            }
            Request::Put(put) => {
                f.write_str("put ")?;
                f.write_str(&text(&put.key))?;
                f.write_str("=")?;
                f.write_str(&text(&put.value))
            }
            Request::Delete(delete) => write!(f, "del {}..{}", text(&delete.key), text(&delete.range_end)),
            Request::Txn(txn) => write!(
                f,
                "txn if {} then {} else {}",
                txn.compares.len(),
                txn.success.len(),
                txn.failure.len()
            ),
            Request::Compact { revision } => write!(f, "compact {revision}"),
            other => write!(f, "{other:?}"),
        }
    }
}

pub(crate) struct ShortOutcome<'a>(pub &'a Outcome);

impl fmt::Display for ShortOutcome<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Outcome::Ok(response) => {
                f.write_str("ok revision=")?;
                fmt::Display::fmt(&response.revision(), f)?;
                if let Response::Range(range) = response {
                    for kv in &range.kvs {
                        f.write_str(" ")?;
                        f.write_str(&short(&kv.key))?;
                        f.write_str("=")?;
                        f.write_str(&short(&kv.value))?;
                        f.write_str("@")?;
                        fmt::Display::fmt(&kv.mod_revision, f)?;
                    }
                }
                Ok(())
            }
            Outcome::Failed(error) => write!(f, "refused: {error:?}"),
            Outcome::Unknown(why) => write!(f, "unknown: {why}"),
        }
    }
}

/// The outcome of a renewal, with the time that it promises.
pub(super) struct ShortRenewal<'a>(pub &'a Outcome);

impl fmt::Display for ShortRenewal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Outcome::Ok(Response::LeaseGrant { revision, ttl, .. }) => {
                write!(f, "ok ttl={ttl} revision={revision}")
            }
            other => ShortOutcome(other).fmt(f),
        }
    }
}
