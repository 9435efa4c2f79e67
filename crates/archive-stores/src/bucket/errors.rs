//! Turns object_store's errors into one line that has no secret and names the setting to check.
use super::settings::Settings;
use crate::Cloud;
use std::error::Error;

/// A proxy's error page can be long.
const MESSAGE_CHARS_MAX: usize = 1000;
/// Parts of the names of variables that select credentials.
const CREDENTIAL_WORDS: [&str; 9] =
    ["KEY", "TOKEN", "CREDENTIAL", "PROFILE", "ROLE_ARN", "ACCOUNT", "CLIENT_", "TENANT", "IDENTITY"];

pub fn failure(why: impl ToString) -> object_store::Error {
    object_store::Error::Generic { store: "archive", source: why.to_string().into() }
}

/// The error with its causes, which often hold the only useful words.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = String::new();
    for cause in std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    let cause = text.strip_prefix("Generic ").and_then(|rest| rest.split_once(" error: "));
    cause.map_or(text.as_str(), |(_, cause)| cause).to_owned()
}

pub fn sanitize(message: &str, settings: &Settings) -> String {
    // S3 may continue with the signed request and its session token, and serde quotes a key file that is a JSON string.
    let cut = |text: &str, end| text.split_inclusive(end).next().unwrap_or_default().to_owned();
    let message = cut(&cut(message, "</Message>"), "invalid type: string");
    let message = settings.secrets().fold(message, |message, secret| message.replace(secret, "REDACTED"));
    let words = message.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").chars().take(MESSAGE_CHARS_MAX).collect()
}

pub fn is_missing_bucket(message: &str) -> bool {
    message.contains("NoSuchBucket") || message.contains("ContainerNotFound")
}

fn credential_sources(settings: &Settings) -> String {
    let names = settings.variables.keys().map(String::as_str);
    let names: Vec<_> =
        names.filter(|name| CREDENTIAL_WORDS.iter().any(|word| name.contains(word))).collect();
    if names.is_empty() { "the role of the machine or pod".to_owned() } else { names.join(", ") }
}

/// object_store unwraps when it puts a token into a header, and when it computes a token's expiry.
pub fn explain_panic(settings: &Settings) -> String {
    format!(
        "a token or a response is malformed, for example by a line break; check {} and {}",
        credential_sources(settings),
        settings.endpoint_variable()
    )
}

pub fn explain(message: &str, action: &str, settings: &Settings) -> String {
    let line = sanitize(message, settings);
    match advice(message, action, settings) {
        Some(advice) => format!("{line}; {advice}"),
        None => line,
    }
}

fn advice(message: &str, action: &str, settings: &Settings) -> Option<String> {
    let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    let (credentials, endpoint) = (credential_sources(settings), settings.endpoint_variable());
    let (keys, host, bundle) = match settings.cloud {
        Cloud::S3 => (
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE and AWS_PROFILE",
            ", AWS_REGION",
            " or AWS_CA_BUNDLE",
        ),
        Cloud::Google => ("GOOGLE_APPLICATION_CREDENTIALS", "", ""),
        Cloud::Azure => ("AZURE_STORAGE_ACCOUNT_KEY", ", AZURE_STORAGE_ACCOUNT_NAME", ""),
    };
    let is_token_request =
        has(&["token file", "token request", "token response", "POST REDACTED", "WebIdentity"])
            || settings.variables.iter().any(|(name, uri)| name.ends_with("_URI") && message.contains(uri));
    Some(if has(&["unknown authority"]) {
        format!("name the server's CA with --archive-cacert (etcdutl: --cacert){bundle}")
    } else if has(&["x509:"]) {
        format!("check the server's certificate and {endpoint}")
    } else if has(&["/latest/api/token", "/latest/meta-data", "/computeMetadata/", "api-version=2019-08-01"])
    {
        format!("found no credentials: give the machine or pod a role, or set {keys}")
    } else if is_missing_bucket(message) {
        format!("create the bucket, or check its name in the archive's URL (--archive) and {endpoint}")
    } else if has(&[
        "configured region",
        "AuthorizationHeaderMalformed",
        "InvalidRegion",
        "LocationConstraint",
    ]) {
        "set AWS_REGION to the bucket's region".to_owned()
    } else if has(&["RequestTimeTooSkewed"]) {
        "check this machine's clock".to_owned()
    } else if has(&[
        "SignatureDoesNotMatch",
        "InvalidAccessKeyId",
        "ExpiredToken",
        "InvalidToken",
        "AuthenticationFailed",
        "401 Unauthorized",
    ]) {
        format!("the credentials are wrong or expired: check {credentials}")
    } else if has(&["403 Forbidden"]) {
        format!("check that the credentials ({credentials}) are valid and may {action} objects")
    } else if is_token_request {
        format!("check {credentials}")
    } else if has(&["HTTP error", "404 Not Found", "405 Method", "API port", "HTTPS"]) {
        format!("check {endpoint}{host} and the network")
    } else {
        return None;
    })
}
