//! An archive in a bucket. Credentials, region and server come from each cloud's usual variables, or from the role of
//! the machine or pod.
mod checksum;
mod client;
mod credentials;
mod errors;
mod list;
mod settings;
mod tls;
mod transport;

use crate::{Cloud, Options, worker};
use bytes::Bytes;
use client::Client;
use detcd_archive::{Answer, Listing, Object, Store, StoreError};
use futures_util::{FutureExt as _, TryStreamExt as _};
use object_store::{GetOptions, ObjectStoreExt as _, PutOptions, path::Path};
use settings::Settings;
use std::{panic::AssertUnwindSafe, sync::Arc};
use transport::Expected;

pub struct Bucket {
    client: Arc<Client>,
    settings: Arc<Settings>,
    /// Empty, or with a `/` at its end.
    prefix: String,
}

impl Bucket {
    pub fn open(cloud: Cloud, name: &str, prefix: &str, options: &Options) -> Result<Bucket, String> {
        if name.contains(|c: char| !c.is_ascii_graphic() || "\"#<>\\`".contains(c)) {
            return Err(format!("{name:?} is not a valid bucket name"));
        }
        Path::parse(prefix)
            .map_err(|_| "the URL's path has a control character, or a segment `.` or `..`")?;
        let settings = Settings::new(cloud, std::env::vars_os())?;
        let client =
            Client::open(name, &settings, options).map_err(|why| errors::sanitize(&why, &settings))?;
        Ok(Bucket {
            client: Arc::new(client),
            settings: Arc::new(settings),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
        })
    }

    fn path(&self, name: &str) -> object_store::Result<Path> {
        Ok(Path::parse(format!("{}{name}", self.prefix))?)
    }

    /// `action` is the permission that the request needs.
    fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Answer<'static, T> {
        let settings = self.settings.clone();
        worker::run(async move {
            Err(StoreError::Failed(match AssertUnwindSafe(request).catch_unwind().await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(error)) => errors::explain(&errors::describe(&error), action, &settings),
                Err(_) => errors::explain_panic(&settings),
            }))
        })
    }
}

/// None for a missing object. A missing bucket has the same status, and remains an error.
fn if_found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(error @ object_store::Error::NotFound { .. })
            if !errors::is_missing_bucket(&error.to_string()) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Store for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        let (client, path) = (self.client.clone(), self.path(name));
        self.run("write", async move {
            let mut options = PutOptions::default();
            if let Some(signer) = &client.md5_signer {
                options.extensions.insert(checksum::ContentMd5::new(&bytes, signer.clone()));
            }
            client.store.put_opts(&path?, bytes.into(), options).await.map(drop)
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        let (client, path) = (self.client.clone(), self.path(name));
        let download = async move {
            let mut options = GetOptions::default();
            options.extensions.insert(Expected::Object);
            // `GetResult::bytes` allocates whatever length the server announces, and a failed allocation aborts.
            let mut chunks = client.store.get_opts(&path?, options).await?.into_stream();
            let mut bytes = Vec::new();
            while let Some(chunk) = chunks.try_next().await? {
                bytes.extend_from_slice(&chunk);
            }
            Ok(Bytes::from(bytes))
        };
        Box::pin(async move { self.run("read", download.map(if_found)).await?.ok_or(StoreError::NotFound) })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        let (client, prefix, listing) = (self.client.clone(), self.prefix.clone(), listing.clone());
        self.run("list", async move { list::list(&*client.store, client.order, &prefix, &listing).await })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        let (client, path) = (self.client.clone(), self.path(name));
        self.run("delete", async move { if_found(client.store.delete(&path?).await).map(drop) })
    }
}
