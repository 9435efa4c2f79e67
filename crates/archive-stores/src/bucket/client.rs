//! Builds object_store's client, and finds the variable that it refuses.
use super::{
    checksum::Signer, credentials::CredentialsFile, errors::describe, list::Order, settings::Settings,
    tls::Verifier, transport::Connector,
};
use crate::{
    Cloud, Options,
    worker::{IDLE_TIMEOUT, catch_panic},
};
use object_store::{
    BackoffConfig, ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    list::PaginatedListStore,
};
use std::{sync::Arc, time::Duration};

/// object_store's message for a missing setting, and the variable.
const REQUIRED: [(&str, &str); 3] = [
    ("Missing AccessKeyId", "AWS_ACCESS_KEY_ID"),
    ("Missing SecretAccessKey", "AWS_SECRET_ACCESS_KEY"),
    ("Account must be specified", "AZURE_STORAGE_ACCOUNT_NAME"),
];

pub trait CloudStore: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> CloudStore for T {}

pub struct Client {
    pub store: Box<dyn CloudStore>,
    pub order: Order,
    /// Set if uploads carry `Content-MD5`.
    pub md5_signer: Option<Signer>,
}

impl Client {
    pub fn open(bucket: &str, settings: &Settings, options: &Options) -> Result<Client, String> {
        let builder = Builder {
            bucket,
            connector: Connector(Arc::new(Verifier::new(settings, options.cacert.as_deref())?)),
            credentials: CredentialsFile::open(settings)?.map(Arc::new),
            retry: RetryConfig {
                backoff: BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() },
                max_retries: if options.is_patient { 8 } else { 1 },
                retry_timeout: IDLE_TIMEOUT * if options.is_patient { 3 } else { 1 },
            },
        };
        let build =
            |settings: &Settings| catch_panic(|| builder.build(settings).map_err(|error| describe(&error)));
        let missing = |why: &str| REQUIRED.iter().find(|(message, _)| why.contains(message));
        build(settings).map_err(|why| {
            if let Some((_, name)) = missing(&why) {
                return format!("{name} is not set");
            }
            // object_store's errors name no variable, so variables are removed until the error changes.
            let mut remaining = settings.clone();
            for (name, value) in &settings.variables {
                remaining.variables.remove(name);
                match build(&remaining) {
                    Err(other) if other == why => {}
                    Err(other) if missing(&other).is_some() => {
                        remaining.variables.insert(name.clone(), value.clone());
                    }
                    _ => return format!("{name}: {why}"),
                }
            }
            why
        })
    }
}

struct Builder<'a> {
    bucket: &'a str,
    connector: Connector,
    credentials: Option<Arc<CredentialsFile>>,
    retry: RetryConfig,
}

impl Builder<'_> {
    fn build(&self, settings: &Settings) -> object_store::Result<Client> {
        // Only an endpoint with http:// is contacted without TLS.
        let defaults = ClientOptions::new().with_allow_http(true).with_timeout_disabled();
        // The three builders share method names, but no trait.
        macro_rules! configure {
            ($builder:ident) => {
                settings
                    .apply($builder::new().with_client_options(defaults), $builder::with_config)
                    .with_http_connector(self.connector.clone())
                    .with_retry(self.retry.clone())
            };
        }
        Ok(match settings.cloud {
            Cloud::S3 => {
                // Not every S3 server has bulk deletes.
                let mut builder =
                    configure!(AmazonS3Builder).with_bucket_name(self.bucket).with_disable_bulk_delete(true);
                if let Some(file) = &self.credentials {
                    builder = builder.with_credentials(file.clone());
                }
                let region = builder
                    .get_config_value(&AmazonS3ConfigKey::Region)
                    .unwrap_or_else(|| "us-east-1".to_owned());
                let store = builder.build()?;
                let is_express = settings.is_enabled("AWS_S3_EXPRESS") || self.bucket.ends_with("--x-s3");
                let needs_md5 = !is_express && settings.get("AWS_CHECKSUM_ALGORITHM").is_none();
                Client {
                    md5_signer: needs_md5
                        .then(|| Signer { credentials: store.credentials().clone(), region }),
                    order: if is_express { Order::Unsorted } else { Order::Sorted },
                    store: Box::new(store),
                }
            }
            Cloud::Google => {
                let store = configure!(GoogleCloudStorageBuilder).with_bucket_name(self.bucket).build()?;
                Client { store: Box::new(store), order: Order::Sorted, md5_signer: None }
            }
            Cloud::Azure => {
                let store = configure!(MicrosoftAzureBuilder).with_container_name(self.bucket).build()?;
                let is_emulator = settings.is_enabled("AZURE_STORAGE_USE_EMULATOR");
                let order = if is_emulator { Order::SortedWithoutOffset } else { Order::Sorted };
                Client { store: Box::new(store), order, md5_signer: None }
            }
        })
    }
}
