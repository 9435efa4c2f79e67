//! A cloud's environment variables, trimmed and checked for values on which object_store would panic.
use crate::Cloud;
use object_store::{aws::AmazonS3ConfigKey, azure::AzureConfigKey, gcp::GoogleConfigKey};
use reqwest::Url;
use std::{collections::BTreeMap, ffi::OsString, fs::File, io::Read as _, path::Path, str::FromStr};

#[derive(Clone)]
pub struct Settings {
    pub cloud: Cloud,
    pub variables: BTreeMap<String, String>,
}

fn key<K: FromStr>(name: &str) -> Option<K> {
    name.to_ascii_lowercase().parse().ok()
}

fn is_setting(cloud: Cloud, name: &str) -> bool {
    match (cloud, name) {
        (Cloud::S3, "AWS_CA_BUNDLE" | "AWS_PROFILE" | "AWS_SHARED_CREDENTIALS_FILE")
        | (
            Cloud::Google,
            "SERVICE_ACCOUNT" | "GCE_METADATA_HOST" | "GCE_METADATA_ROOT" | "GCE_METADATA_IP",
        )
        | (Cloud::Azure, "IDENTITY_ENDPOINT" | "IDENTITY_HEADER" | "AZURITE_BLOB_STORAGE_URL") => true,
        (Cloud::S3, _) => name.starts_with("AWS_") && key::<AmazonS3ConfigKey>(name).is_some(),
        (Cloud::Google, _) => name.starts_with("GOOGLE_") && key::<GoogleConfigKey>(name).is_some(),
        (Cloud::Azure, _) => name.starts_with("AZURE_") && key::<AzureConfigKey>(name).is_some(),
    }
}

fn is_http_url(value: &str) -> bool {
    // object_store passes each URL through both parsers.
    Url::parse(value).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.fragment().is_none())
        && value.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some())
}

/// object_store's spellings.
pub fn parse_bool(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Some(true),
        "0" | "false" | "off" | "no" | "n" => Some(false),
        _ => None,
    }
}

impl Settings {
    /// An empty variable counts as unset. Errors never repeat a value.
    pub fn new(
        cloud: Cloud,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Settings, String> {
        let mut variables = BTreeMap::new();
        for (name, value) in environment {
            let Some(name) = name.to_str().filter(|name| is_setting(cloud, name)) else { continue };
            let raw = value.to_str().ok_or_else(|| format!("{name} is not UTF-8"))?;
            let value = raw.trim_start_matches('\u{feff}').trim();
            // object_store reads these variables itself, untrimmed.
            if value != raw && (name.starts_with("GCE_") || name == "IDENTITY_HEADER") {
                return Err(format!("{name} starts or ends with whitespace"));
            }
            if !value.is_empty() {
                variables.insert(name.to_owned(), value.to_owned());
            }
        }
        // Other software uses this name too, so it must not override Google's variables.
        if variables.keys().any(|name| name.starts_with("GOOGLE_SERVICE_ACCOUNT")) {
            variables.remove("SERVICE_ACCOUNT");
        }
        let settings = Settings { cloud, variables };
        for (name, value) in &settings.variables {
            if let Some(problem) = settings.problem(name, value) {
                return Err(format!("{name} {problem}"));
            }
        }
        Ok(settings)
    }

    fn problem(&self, name: &str, value: &str) -> Option<&'static str> {
        let ends_with = |suffixes: &[&str]| suffixes.iter().any(|suffix| name.ends_with(suffix));
        let is_label = value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        let is_url = ends_with(&["_ENDPOINT", "_URL", "_URL_S3", "_URL_STS", "_FULL_URI", "_AUTHORITY_HOST"])
            && !ends_with(&["_PROXY_URL", "_USE_FABRIC_ENDPOINT"]);
        let is_part_of_url = ends_with(&["_TENANT_ID", "_AUTHORITY_ID"])
            || ends_with(&["_REGION", "_ACCOUNT_NAME"]) && self.get(self.endpoint_variable()).is_none();
        let is_path = ends_with(&["_FILE", "_PATH", "_BUNDLE", "_CREDENTIALS", "SERVICE_ACCOUNT"]);
        Some(if is_path && value.starts_with(['{', '-']) {
            "must name a file, not hold its contents"
        } else if value.contains(char::is_control)
            && !ends_with(&["_SERVICE_ACCOUNT_KEY", "_CERTIFICATE", "_EXCLUDES"])
        {
            "contains a line break or another control character"
        } else if is_url && !is_http_url(value) {
            "must be a URL such as https://HOST:PORT or http://HOST:PORT, without quotes or spaces"
        } else if is_part_of_url && !is_label {
            "may contain only letters, digits, dots and hyphens"
        } else if name.starts_with("GCE_")
            && (value.contains("://") || !is_http_url(&format!("http://{value}")))
        {
            "must be HOST or HOST:PORT"
        } else if name.ends_with("_RELATIVE_URI")
            && !(value.starts_with('/') && value.parse::<http::Uri>().is_ok())
        {
            "must be a URL path that starts with /"
        } else {
            return None;
        })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    pub fn is_enabled(&self, name: &str) -> bool {
        self.get(name).and_then(parse_bool) == Some(true)
    }

    /// Passes the variables to a builder of object_store.
    pub fn apply<B, K: FromStr>(&self, builder: B, set: fn(B, K, String) -> B) -> B {
        let known = self.variables.iter().filter_map(|(name, value)| Some((key(name)?, value.clone())));
        known.fold(builder, |builder, (key, value)| set(builder, key, value))
    }

    /// The variable that selects the server, in the spelling that is set.
    pub fn endpoint_variable(&self) -> &'static str {
        let (usual, spellings): (_, &[_]) = match self.cloud {
            Cloud::S3 => ("AWS_ENDPOINT_URL", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]),
            Cloud::Google => ("GOOGLE_BASE_URL", &[]),
            Cloud::Azure => (
                "AZURE_STORAGE_ENDPOINT",
                &["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT", "AZURITE_BLOB_STORAGE_URL"],
            ),
        };
        spellings.iter().copied().find(|name| self.get(name).is_some()).unwrap_or(usual)
    }

    /// The values that no message may contain.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.variables.iter().filter_map(|(name, value)| {
            if ["_KEY", "_TOKEN", "_SECRET", "_BASE64", "_HEADER"].iter().any(|suffix| name.ends_with(suffix))
            {
                // Redacting a short test value would garble ordinary words.
                return (value.len() >= 8).then_some(value.as_str());
            }
            Some(value.split_once("://")?.1.rsplit_once('@')?.0).filter(|userinfo| !userinfo.is_empty())
        })
    }
}

/// Reads a text file that a setting names.
pub fn read_file(path: &Path) -> Result<String, String> {
    /// Stops a read of the wrong file, such as a snapshot.
    const BYTES_MAX: u64 = 16 << 20;
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read the file: {error}"))?;
    if bytes.contains(&0) {
        return Err("the file is binary or UTF-16, but must be UTF-8 text".to_owned());
    }
    Ok(String::from_utf8_lossy(&bytes).replace('\u{feff}', ""))
}
