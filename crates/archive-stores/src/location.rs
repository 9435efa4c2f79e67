//! The URL of an archive.
use percent_encoding::percent_decode_str;
use std::{fmt, path::PathBuf, str::FromStr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    S3,
    Google,
    Azure,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Folder(PathBuf),
    /// `prefix` has no `/` at its ends.
    Bucket {
        cloud: Cloud,
        name: String,
        prefix: String,
    },
}

const SCHEMES: [(&str, Cloud); 5] = [
    ("s3", Cloud::S3),
    ("gs", Cloud::Google),
    ("az", Cloud::Azure),
    ("gcs", Cloud::Google),
    ("azure", Cloud::Azure),
];

const FORMS: &str = "s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///PATH";

impl FromStr for Location {
    /// The reason. It never repeats the URL, which may hold a secret.
    type Err = String;

    fn from_str(url: &str) -> Result<Location, String> {
        let url = url.trim();
        let Some((scheme, rest)) = url.split_once("://") else {
            let has_scheme = |(before, _): (&str, &str)| !before.contains('/');
            if url.is_empty() || url.split_once(':').is_some_and(has_scheme) {
                return Err(format!("an archive is a folder, or one of {FORMS}"));
            }
            return Ok(Location::Folder(url.into()));
        };
        let scheme = scheme.to_ascii_lowercase();
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = percent_decode_str(path).decode_utf8().map_err(|_| "the path is not UTF-8")?;
        if scheme == "file" {
            return match host {
                "" | "localhost" if !path.is_empty() => Ok(Location::Folder(path.as_ref().into())),
                _ => Err("a folder's URL has three slashes, as in file:///mnt/backups".to_owned()),
            };
        }
        let Some(&(_, cloud)) = SCHEMES.iter().find(|(known, _)| *known == scheme) else {
            return Err(format!(
                "the URL must be one of {FORMS}; AWS_ENDPOINT_URL names another server for S3"
            ));
        };
        if rest.contains(['@', '?']) || host.contains(':') {
            return Err(
                "the URL names only bucket and path; credentials and the server come from variables such as \
                        AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL"
                    .to_owned(),
            );
        }
        if host.is_empty() {
            return Err("the URL names no bucket".to_owned());
        }
        let folders: Vec<&str> = path.split('/').filter(|folder| !folder.is_empty()).collect();
        Ok(Location::Bucket { cloud, name: host.to_owned(), prefix: folders.join("/") })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Folder(root) => root.display().fmt(f),
            Location::Bucket { cloud, name, prefix } => {
                let scheme =
                    SCHEMES.iter().find(|(_, known)| known == cloud).map_or("", |(scheme, _)| scheme);
                write!(f, "{scheme}://{name}{}{prefix}", if prefix.is_empty() { "" } else { "/" })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_write_them() {
        for (url, read) in [
            ("s3://backups/prod", "s3://backups/prod"),
            (" S3://backups//prod/eu/\r", "s3://backups/prod/eu"),
            ("gcs://backups/", "gs://backups"),
            ("azure://backups/a%20b", "az://backups/a b"),
            ("file:///mnt/my%20backups", "/mnt/my backups"),
            ("file://localhost/mnt", "/mnt"),
            ("backups/10:15", "backups/10:15"),
        ] {
            assert_eq!(url.parse::<Location>().map(|location| location.to_string()), Ok(read.to_owned()));
        }
    }

    #[test]
    fn a_wrong_url_is_explained_and_not_repeated() {
        for (url, says) in [
            ("", "is a folder, or"),
            ("s3:/backups", "is a folder, or"),
            ("file://mnt/backups", "three slashes"),
            ("https://storage.example/backups", "AWS_ENDPOINT_URL"),
            ("s3://user:se/cret@backups", "AWS_ACCESS_KEY_ID"),
            ("s3://storage.example:9000/backups", "AWS_ENDPOINT_URL"),
            ("s3:///prod", "no bucket"),
        ] {
            let why = url.parse::<Location>().unwrap_err();
            assert!(why.contains(says) && !why.contains("cret"), "{url}: {why}");
        }
    }
}
