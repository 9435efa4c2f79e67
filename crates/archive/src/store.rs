//! The port to an object store.
use crate::{ChainName, Marker, Point};
use bytes::Bytes;
use std::{fmt, future::Future, pin::Pin};

pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// Named objects, which appear whole or not at all. Names have `/` between folders.
///
/// Every call ends, if only by a timeout. A call that fails may have been carried out, or be carried out later.
pub trait Store: Send + Sync {
    /// After Ok, the object is durable. It replaces one of the same name.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()>;
    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes>;
    /// The objects in any order. The newest may be missing.
    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>>;
    /// A missing object is no error.
    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()>;
}

/// Uploads an object that an earlier attempt may have stored. A write-once bucket refuses to replace it, which is no
/// failure if the bytes are equal.
pub async fn put_again(store: &dyn Store, name: &str, bytes: Bytes) -> Result<(), StoreError> {
    let Err(error) = store.put(name, bytes.clone()).await else { return Ok(()) };
    if store.get(name).await == Ok(bytes) { Ok(()) } else { Err(error) }
}

pub async fn put_marker(
    store: &dyn Store,
    chain: ChainName,
    point: Point,
    marker: Marker,
) -> Result<(), StoreError> {
    put_again(store, &chain.marker(point, marker), Bytes::new()).await
}

/// The objects in a folder and below it whose names lie between two bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// Without a `/` at its end.
    pub folder: String,
    pub after: Option<String>,
    pub before: Option<String>,
    /// Only so many objects, with the lowest names. Fewer objects mean that there are no more.
    pub limit: Option<usize>,
}

impl Listing {
    pub fn all(folder: impl Into<String>) -> Listing {
        Listing { folder: folder.into(), after: None, before: None, limit: None }
    }

    pub fn contains(&self, name: &str) -> bool {
        name.strip_prefix(&self.folder).is_some_and(|rest| rest.starts_with('/'))
            && self.after.as_deref().is_none_or(|after| name > after)
            && self.before.as_deref().is_none_or(|before| name < before)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    pub name: String,
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreError {
    NotFound,
    Failed(String),
    /// The object is encrypted, and no key was given.
    NoKey(String),
    /// The object is encrypted for other keys than the given keys.
    WrongKey(String),
    /// The object's ciphertext is corrupt.
    Corrupt(String),
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreError::NotFound => f.write_str("no such object"),
            // Not simulated: the messages of `WrongKey` and `Corrupt`.
            StoreError::Failed(why)
            | StoreError::NoKey(why)
            | StoreError::WrongKey(why)
            | StoreError::Corrupt(why) => f.write_str(why),
        }
    }
}
