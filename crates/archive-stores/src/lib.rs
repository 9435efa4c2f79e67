//! The places where an archive can be: a folder, or a bucket of S3, Google Cloud Storage or Azure Blob Storage.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod bucket;
mod encrypted;
mod folder;
mod keys;
mod location;
mod worker;

pub use encrypted::KeySource;
pub use keys::{Keys, NewKey};
pub use location::{Cloud, Location};

use detcd_archive::Store;
use std::{path::PathBuf, sync::Arc};

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// A file of further certificate authorities.
    pub cacert: Option<PathBuf>,
    /// A failed request is repeated many times. A member repeats its uploads itself, and counts the failures.
    pub is_patient: bool,
    /// Without keys, objects are written as plaintext.
    pub keys: Option<Arc<dyn KeySource>>,
}

/// Sends no request. Fails if the settings are wrong.
pub fn open(location: &Location, options: &Options) -> Result<Arc<dyn Store>, String> {
    let store: Arc<dyn Store> = match location {
        Location::Folder(root) => Arc::new(folder::Folder::new(root.clone())),
        Location::Bucket { cloud, name, prefix } => {
            Arc::new(bucket::Bucket::open(*cloud, name, prefix, options)?)
        }
    };
    Ok(Arc::new(encrypted::Encrypted { store, keys: options.keys.clone() }))
}
