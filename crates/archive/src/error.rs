//! Why an archive cannot be read as asked.
use crate::{ChainId, Point, StoreError};
use detcd_core::ClusterId;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The store or the scratch file failed. Another attempt may succeed.
    Io(String),
    /// There is no complete full copy.
    Empty,
    SeveralClusters(Vec<ClusterId>),
    /// These chains all have the entry or revision, and they may be different histories.
    SeveralChains(Vec<ChainId>),
    /// No chain has the moment.
    Outside,
    /// An object is missing, damaged or of another history. `last` is the last moment before it.
    Broken {
        why: String,
        last: Option<Point>,
    },
}

impl Error {
    pub(crate) fn damaged(name: &str, why: impl fmt::Display) -> Error {
        Error::Broken { why: format!("{name} is damaged: {why}"), last: None }
    }

    pub(crate) fn of_get(name: &str, error: StoreError) -> Error {
        match error {
            StoreError::NotFound => Error::Broken { why: format!("{name} is missing"), last: None },
            StoreError::Corrupt(why) => Error::damaged(name, why),
            StoreError::Failed(why) | StoreError::NoKey(why) | StoreError::WrongKey(why) => {
                Error::Io(format!("cannot read {name}: {why}"))
            }
        }
    }

    pub(crate) fn of_list(error: StoreError) -> Error {
        Error::Io(format!("cannot list the archive: {error}"))
    }

    pub(crate) fn of_format(name: &str, format: u32) -> Error {
        let known = crate::FORMAT;
        let why = format!("{name} has format {format}, and this version reads formats up to {known}");
        Error::Broken { why, last: None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn joined(items: &[impl ToString]) -> String {
            items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        }
        match self {
            Error::Io(why) | Error::Broken { why, .. } => f.write_str(why),
            Error::Empty => f.write_str("the archive has no full copy"),
            Error::SeveralClusters(ids) => write!(f, "the archive has several clusters: {}", joined(ids)),
            Error::SeveralChains(ids) => write!(f, "several chains have this moment: {}", joined(ids)),
            Error::Outside => f.write_str("the archive does not have this moment"),
        }
    }
}
