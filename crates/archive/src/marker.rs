//! Markers: empty objects beside a chain's full copies. Their names hold all their data, so a listing reads them all,
//! and a write-once bucket never has to replace a marker.
use crate::Point;
use detcd_core::MemberId;
use std::fmt;

/// A random ID for the chains of one running cluster. A clone or a restored copy has the same cluster ID, and another
/// owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(pub u32);

/// A member with its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer {
    pub member: MemberId,
    /// A fingerprint of the data directory. It differs in a restored directory and in a file-level copy.
    pub directory: u32,
}

/// A member's statement that a chain holds its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub owner: Owner,
    pub writer: Writer,
    /// The member's retention period; `u64::MAX` keeps everything.
    pub keep: u64,
    /// The time between two audits, within which the member notices a second writer.
    pub audit_period: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Marker {
    Claim(Claim),
    /// The full copy at this point was complete. It tells a lost manifest from an abandoned copy.
    Complete,
    /// The chain's writer was still running at this point, after another chain had begun.
    Alive,
    /// The objects before this point have expired, and the store refused to delete some.
    Expired,
    /// An operator asks for a full copy at this point or later.
    CopyRequest,
    /// Two histories were written to the chain. No member continues it.
    Forked,
}

impl Marker {
    /// The point of [`Marker::Forked`]. It sorts last, so a listing from any full copy shows the marker.
    pub const FORKED_AT: Point = Point { index: (1 << 62) - 1, revision: 0, time: 0 };

    pub(crate) fn parse(ending: &str) -> Option<Marker> {
        let Some(fields) = ending.strip_suffix(".claim") else {
            return [Marker::Complete, Marker::Alive, Marker::Expired, Marker::CopyRequest, Marker::Forked]
                .into_iter()
                .find(|marker| marker.to_string() == ending);
        };
        let numbers: Option<Vec<u64>> =
            fields.split('-').map(|field| u64::from_str_radix(field, 16).ok()).collect();
        // Not simulated: a claim with a malformed or oversized field, or a wrong number of fields.
        let [owner, member, directory, keep, audit_period] = numbers?[..] else { return None };
        let writer = Writer { member: MemberId(member), directory: directory.try_into().ok()? };
        Some(Marker::Claim(Claim { owner: Owner(owner.try_into().ok()?), writer, keep, audit_period }))
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Marker::Claim(Claim { owner, writer: Writer { member, directory }, keep, audit_period }) => {
                write!(f, "{owner}-{member}-{directory:08x}-{keep:x}-{audit_period:x}.claim")
            }
            Marker::Complete => f.write_str("complete"),
            Marker::Alive => f.write_str("alive"),
            Marker::Expired => f.write_str("expired"),
            Marker::CopyRequest => f.write_str("request"),
            Marker::Forked => f.write_str("forked"),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}
