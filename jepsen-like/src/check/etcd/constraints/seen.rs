//! A key's state at a revision, as a response shows it.
use crate::history::{Compare, CompareResult, CompareTarget, KeyValue};

/// A key's state at a revision, as a response shows it. Fields that the response leaves open are `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    Absent,
    Present { modified: Option<i64>, create: Option<i64>, version: Option<i64> },
}

impl Seen {
    pub const PRESENT: Self = Self::Present { modified: None, create: None, version: None };

    pub fn pair(kv: &KeyValue) -> Self {
        let recorded = |number| Some(number).filter(|&number| number != KeyValue::NOT_RECORDED);
        Self::Present {
            modified: Some(kv.mod_revision),
            create: recorded(kv.create_revision),
            version: recorded(kv.version),
        }
    }

    /// The state of a comparison's key, given whether the comparison held.
    pub fn compared(compare: &Compare, held: bool) -> Option<Self> {
        let (given, of) = match compare.target {
            CompareTarget::ModRevision(given) => (given, Self::with_modified as fn(i64) -> Self),
            CompareTarget::CreateRevision(given) => (given, Self::with_create as fn(i64) -> Self),
            CompareTarget::Version(given) => (given, Self::with_version as fn(i64) -> Self),
            // A comparison with the value of a missing key never holds.
            CompareTarget::Value(_) => return held.then_some(Self::PRESENT),
            CompareTarget::Lease(given) => {
                return (given != 0 && held && compare.result == CompareResult::Equal)
                    .then_some(Self::PRESENT);
            }
        };
        match (compare.result, held) {
            (CompareResult::Equal, true) | (CompareResult::NotEqual, false) => {
                Some(if given == 0 { Self::Absent } else { of(given) })
            }
            (CompareResult::NotEqual, true) | (CompareResult::Equal, false) => {
                (given == 0).then_some(Self::PRESENT)
            }
            (CompareResult::Greater, true) => (given >= 0).then_some(Self::PRESENT),
            (CompareResult::Greater, false) => (given == 0).then_some(Self::Absent),
            (CompareResult::Less, true) => (given == 1).then_some(Self::Absent),
            (CompareResult::Less, false) => (given > 0).then_some(Self::PRESENT),
        }
    }

    fn with_modified(revision: i64) -> Self {
        Self::Present { modified: Some(revision), create: None, version: None }
    }

    fn with_create(revision: i64) -> Self {
        Self::Present { modified: None, create: Some(revision), version: None }
    }

    fn with_version(version: i64) -> Self {
        Self::Present { modified: None, create: None, version: Some(version) }
    }

    /// Whether later sightings add nothing about earlier revisions.
    pub fn is_complete(self) -> bool {
        match self {
            Self::Absent => true,
            Self::Present { modified, create, version } => {
                modified.is_some() && create.is_some() && version.is_some()
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sighting {
    pub at: i64,
    pub seen: Seen,
}
