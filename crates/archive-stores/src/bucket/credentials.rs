//! AWS keys from a shared credentials file, which is read for each request so that keys can rotate without a restart.
use super::{
    errors::failure,
    settings::{Settings, read_file},
};
use crate::worker::BlockingCalls;
use detcd_archive::StoreError;
use object_store::{CredentialProvider, aws::AwsCredential};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

#[derive(Debug)]
pub struct CredentialsFile {
    path: PathBuf,
    profile: String,
    calls: BlockingCalls,
}

impl CredentialsFile {
    /// None if the credentials come from another source.
    pub fn open(settings: &Settings) -> Result<Option<CredentialsFile>, String> {
        let preferred = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_WEB_IDENTITY_TOKEN_FILE"];
        let (file, profile) = (settings.get("AWS_SHARED_CREDENTIALS_FILE"), settings.get("AWS_PROFILE"));
        if preferred.iter().any(|name| settings.get(name).is_some()) || file == Some("/dev/null") {
            return Ok(None);
        }
        let default_path =
            || profile.and_then(|_| std::env::home_dir()).map(|home| home.join(".aws/credentials"));
        let Some(path) = file.map(PathBuf::from).or_else(default_path) else { return Ok(None) };
        let profile = profile.unwrap_or("default").to_owned();
        match read(&path, &profile) {
            Ok(_) => Ok(Some(CredentialsFile { calls: BlockingCalls::new(path.clone()), path, profile })),
            // A profile may exist only in ~/.aws/config, and leave the credentials to the machine's role.
            Err(_) if file.is_none() => Ok(None),
            Err(why) => Err(why),
        }
    }
}

fn read(path: &Path, profile: &str) -> Result<AwsCredential, String> {
    read_file(path)
        .and_then(|text| parse(&text, profile))
        .map_err(|why| format!("AWS_SHARED_CREDENTIALS_FILE {}: {why}", path.display()))
}

fn parse(text: &str, profile: &str) -> Result<AwsCredential, String> {
    let (mut section, mut values) = ("", BTreeMap::new());
    for line in text.lines() {
        let line = [" #", " ;", "\t#", "\t;"]
            .iter()
            .fold(line, |line, comment| line.split(comment).next().unwrap_or(line));
        if let Some((name, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim().trim_start_matches("profile ").trim();
        } else if let Some((key, value)) = line.split_once(['=', ':']).filter(|_| section == profile) {
            values.insert(key.trim().to_ascii_lowercase(), value.trim().trim_matches(['"', '\'']));
        }
    }
    let get = |key: &str| values.get(key).filter(|value| !value.is_empty()).map(ToString::to_string);
    let require = |key| get(key).ok_or_else(|| format!("the profile [{profile}] (AWS_PROFILE) has no {key}"));
    Ok(AwsCredential {
        key_id: require("aws_access_key_id")?,
        secret_key: require("aws_secret_access_key")?,
        token: get("aws_session_token"),
    })
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (path, profile) = (self.path.clone(), self.profile.clone());
        self.calls
            .run(move |_| read(&path, &profile).map_err(StoreError::Failed))
            .await
            .map(Arc::new)
            .map_err(failure)
    }
}
