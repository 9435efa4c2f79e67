//! Why an archive cannot be read as asked.
use crate::{Chain, ChainId, Point, StoreError};
use detcd_core::ClusterId;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The store or the scratch file failed. Another attempt may succeed.
    Io(String),
    /// An object is encrypted for other keys than the given keys.
    WrongKey(String),
    /// There is no object of an archive.
    Empty,
    /// There are objects, and no complete full copy.
    NoCopy,
    SeveralClusters(Vec<ClusterId>),
    /// These chains all have the moment, and they may be different histories.
    SeveralChains(Vec<ChainId>),
    /// Two histories were written to this chain before the moment. These are the last listed points of the branches.
    Forked {
        chain: ChainId,
        ends: [Point; 2],
    },
    NoSuchChain(ChainId),
    /// No chain has the moment.
    Outside,
    /// An object is missing, damaged or of another history. `last` is the last moment before it.
    Broken {
        why: String,
        last: Option<Point>,
    },
}

/// `None` for an object that is missing or damaged.
pub(crate) fn unless_broken<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Broken { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl Error {
    /// The error for chains that have no full copy.
    pub fn without_copy(chains: &[Chain]) -> Error {
        if chains.is_empty() { Error::Empty } else { Error::NoCopy }
    }

    pub(crate) fn damaged(name: &str, why: impl fmt::Display) -> Error {
        Error::Broken { why: format!("{name} is damaged: {why}"), last: None }
    }

    pub(crate) fn of_get(name: &str, error: StoreError) -> Error {
        match error {
            StoreError::NotFound => Error::Broken { why: format!("{name} is missing"), last: None },
            StoreError::Corrupt(why) => Error::damaged(name, why),
            StoreError::WrongKey(why) => Error::WrongKey(format!("cannot read {name}: {why}")),
            StoreError::Failed(why) | StoreError::NoKey(why) => {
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
            // Not simulated: the messages of `WrongKey` and `NoCopy`.
            Error::Io(why) | Error::WrongKey(why) | Error::Broken { why, .. } => f.write_str(why),
            Error::Empty => f.write_str("the archive has no full copy"),
            Error::NoCopy => f.write_str("the archive has no full copy, although it has other objects"),
            Error::Forked { chain, .. } => {
                write!(f, "a cluster and its clone wrote different histories to chain {chain}")
            }
            Error::SeveralClusters(ids) => write!(f, "the archive has several clusters: {}", joined(ids)),
            Error::SeveralChains(ids) => write!(f, "several chains have this moment: {}", joined(ids)),
            Error::NoSuchChain(id) => write!(f, "the archive has no chain {id}"),
            Error::Outside => f.write_str("the archive does not have this moment"),
        }
    }
}
