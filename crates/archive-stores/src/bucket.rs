//! An archive in a bucket. Credentials, region and server come from each cloud's usual variables, or from the role of
//! the machine or pod.
use crate::{Cloud, Options};
use bytes::Bytes;
use detcd_archive::{Answer, Listing, Object, Store, StoreError};
use futures_util::TryStreamExt as _;
use object_store::{
    BackoffConfig, Certificate, ClientOptions, ObjectStore, ObjectStoreExt as _, RetryConfig,
    aws::AmazonS3Builder, azure::MicrosoftAzureBuilder, gcp::GoogleCloudStorageBuilder, path::Path,
};
use std::{error::Error, fs, future::Future, sync::Arc, time::Duration};
use tokio::runtime::{Builder, Runtime};

/// The time for one request. A part of 8 MiB needs 140 kB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// Empty, or with a `/` at its end.
    prefix: String,
    /// Requests have a thread of their own, so that their TLS and signatures never delay a client. Taken by `drop`.
    runtime: Option<Runtime>,
}

/// The error with its causes, which often hold the only useful words.
fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = String::new();
    for cause in std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    // S3 may go on with the signed request, and the session token in it.
    let text = text.split_inclusive("</Message>").next().unwrap_or_default();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn client_options(variables: &str, options: &Options) -> Result<ClientOptions, String> {
    // Only a server that a variable names with http:// is spoken to without TLS.
    let mut client = ClientOptions::new().with_allow_http(true).with_timeout(REQUEST_TIMEOUT);
    for (name, value) in std::env::vars_os() {
        let key =
            name.to_str().and_then(|name| name.strip_prefix(variables)?.to_ascii_lowercase().parse().ok());
        if let (Some(key), Some(value)) = (key, value.to_str()) {
            client = client.with_config(key, value);
        }
    }
    let mut authorities = Vec::new();
    if let Some(path) = &options.cacert {
        let pem = fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let read = Certificate::from_pem_bundle(&pem).ok().filter(|read| !read.is_empty());
        authorities = read.ok_or_else(|| format!("{} has no certificate in PEM format", path.display()))?;
    }
    // The container image has no files but the programs.
    if rustls_native_certs::load_native_certs().certs.is_empty() {
        let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
        authorities.extend(public.filter_map(|der| Certificate::from_der(der).ok()));
        client = client.with_no_system_certificates(true);
    }
    Ok(authorities.into_iter().fold(client, ClientOptions::with_root_certificate))
}

impl Bucket {
    pub fn open(cloud: Cloud, name: &str, prefix: &str, options: &Options) -> Result<Bucket, String> {
        let retry = RetryConfig {
            backoff: BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() },
            max_retries: if options.is_patient { 8 } else { 1 },
            retry_timeout: REQUEST_TIMEOUT * if options.is_patient { 3 } else { 1 },
        };
        fn shared(store: impl ObjectStore) -> Arc<dyn ObjectStore> {
            Arc::new(store)
        }
        let store = match cloud {
            Cloud::S3 => {
                let builder =
                    AmazonS3Builder::from_env().with_client_options(client_options("AWS_", options)?);
                // Not every server for S3 can remove several objects at once.
                builder
                    .with_bucket_name(name)
                    .with_retry(retry)
                    .with_disable_bulk_delete(true)
                    .build()
                    .map(shared)
            }
            Cloud::Google => {
                let client = client_options("GOOGLE_", options)?;
                let builder = GoogleCloudStorageBuilder::from_env().with_client_options(client);
                builder.with_bucket_name(name).with_retry(retry).build().map(shared)
            }
            Cloud::Azure => {
                let builder =
                    MicrosoftAzureBuilder::from_env().with_client_options(client_options("AZURE_", options)?);
                builder.with_container_name(name).with_retry(retry).build().map(shared)
            }
        };
        Path::parse(prefix).map_err(|error| describe(&error))?;
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("archive-store").enable_all().build();
        Ok(Bucket {
            store: store.map_err(|error| describe(&error))?,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            runtime: Some(runtime.map_err(|error| format!("cannot start a thread: {error}"))?),
        })
    }

    fn path(&self, name: &str) -> Path {
        Path::parse(format!("{}{name}", self.prefix)).expect("the prefix was checked, and names are plain")
    }

    fn run<'a, T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Answer<'a, T> {
        let running = self.runtime.as_ref().expect("only drop takes it").spawn(request);
        Box::pin(async move {
            match running.await {
                Ok(done) => done.map_err(|error| StoreError::Failed(describe(&error))),
                Err(error) => Err(StoreError::Failed(describe(&error))),
            }
        })
    }
}

/// None for a missing object.
fn if_found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl Store for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        let (store, path) = (self.store.clone(), self.path(name));
        self.run(async move { store.put(&path, bytes.into()).await.map(drop) })
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        let (store, path) = (self.store.clone(), self.path(name));
        let got = self.run(async move { if_found(async { store.get(&path).await?.bytes().await }.await) });
        Box::pin(async move { got.await?.ok_or(StoreError::NotFound) })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        let folder = self.path(&listing.folder);
        let mut objects = match &listing.after {
            Some(after) => self.store.list_with_offset(Some(&folder), &self.path(after)),
            None => self.store.list(Some(&folder)),
        };
        let (listing, prefix) = (listing.clone(), self.prefix.clone());
        self.run(async move {
            let mut found = Vec::new();
            while let Some(object) = objects.try_next().await? {
                let Some(name) = object.location.as_ref().strip_prefix(&prefix) else { continue };
                // Buckets list in the order of names, and a month has 500 pages of them.
                if listing.before.as_deref().is_some_and(|before| name >= before) {
                    break;
                }
                found.extend(
                    listing.contains(name).then(|| Object { name: name.to_owned(), bytes: object.size }),
                );
            }
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        let (store, path) = (self.store.clone(), self.path(name));
        self.run(async move { if_found(store.delete(&path).await).map(drop) })
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        // A runtime must not wait for its threads on a thread of another one.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_the_server_is_one_line_that_ends_with_its_message() {
        let answer =
            "403: <Error>\n<Message>Check your key.</Message><CanonicalRequest>x-amz-security-token:t";
        assert_eq!(
            describe(&std::io::Error::other(answer)),
            "403: <Error> <Message>Check your key.</Message>"
        );
    }
}
