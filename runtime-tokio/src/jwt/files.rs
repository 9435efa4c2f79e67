//! JWT key files, which are reloaded while the member runs.
use super::{Method, keys::Keys};
use crate::process::reload::Reloadable;
use std::{fmt, fs, path::PathBuf, time::Duration};

/// The JWT options. The paths name PEM files; see [`Jwt::new`](super::Jwt::new).
#[derive(Clone, Debug)]
pub struct JwtFiles {
    pub method: Method,
    pub public: Option<PathBuf>,
    pub private: Option<PathBuf>,
    pub ttl: Duration,
}

/// An unusable key file, with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyError {
    /// A file cannot be read.
    File(String),
    /// A key is missing, invalid, or unsuitable for the signing method.
    Key(String),
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (KeyError::File(reason) | KeyError::Key(reason)) = self;
        f.write_str(reason)
    }
}

impl std::error::Error for KeyError {}

impl JwtFiles {
    fn read(&self) -> Result<Keys, KeyError> {
        let content = |path: &Option<PathBuf>| {
            let Some(path) = path else { return Ok(None) };
            let content = fs::read(path).map(Some);
            content.map_err(|error| KeyError::File(format!("open {}: {error}", path.display())))
        };
        let (public, private) = (content(&self.public)?, content(&self.private)?);
        Keys::read(self.method, public.as_deref(), private.as_deref()).map_err(KeyError::Key)
    }
}

/// The JWT keys in use: either fixed, or reloaded when their files change.
pub enum CurrentKeys {
    Fixed(Keys),
    Reloadable(Reloadable<Keys, KeyError>),
}

impl CurrentKeys {
    pub fn open(files: JwtFiles) -> Result<CurrentKeys, KeyError> {
        let paths = [&files.public, &files.private].into_iter().flatten().cloned().collect();
        Ok(CurrentKeys::Reloadable(Reloadable::open(paths, move || files.read())?))
    }

    pub fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            CurrentKeys::Fixed(keys) => keys.sign(message),
            CurrentKeys::Reloadable(files) => files.current().sign(message),
        }
    }

    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            CurrentKeys::Fixed(keys) => keys.verify(message, signature),
            CurrentKeys::Reloadable(files) => files.current().verify(message, signature),
        }
    }

    pub fn reload(&self, is_forced: bool) {
        if let CurrentKeys::Reloadable(files) = self {
            files.reload_and_log(is_forced, "the keys of signed tokens");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::{
        encoding::AsDer as _,
        signature::{Ed25519KeyPair, KeyPair as _},
    };
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use detcd_test_cluster::TempDir;
    use std::path::Path;

    /// A private key and its public key, in PEM.
    fn generate_key_pair() -> (String, String) {
        let pem = |label: &str, der: &[u8]| {
            format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
        };
        let key = Ed25519KeyPair::generate().unwrap();
        let public = key.public_key().as_der().unwrap();
        (pem("PRIVATE KEY", key.to_pkcs8v1().unwrap().as_ref()), pem("PUBLIC KEY", public.as_ref()))
    }

    /// Replaces a file by rename. The new inode makes the change detectable even with coarse timestamps.
    fn replace(path: &Path, content: &str) {
        let new = path.with_extension("new");
        fs::write(&new, content).unwrap();
        fs::rename(&new, path).unwrap();
    }

    fn open(public: Option<PathBuf>, private: PathBuf) -> CurrentKeys {
        let ttl = Duration::from_secs(1);
        CurrentKeys::open(JwtFiles { method: Method::EdDsa, public, private: Some(private), ttl }).unwrap()
    }

    #[test]
    fn tokens_of_the_previous_key_stay_valid_while_its_public_key_is_listed() {
        let dir = TempDir::new("jwt");
        let (public, private) = (dir.path().join("public.pem"), dir.path().join("private.pem"));
        let ((old_private, old_public), (new_private, new_public)) =
            (generate_key_pair(), generate_key_pair());
        fs::write(&public, &old_public).unwrap();
        fs::write(&private, &old_private).unwrap();
        let keys = open(Some(public.clone()), private.clone());
        let old = keys.sign(b"x").unwrap();

        replace(&public, &format!("{new_public}{old_public}"));
        keys.reload(false);
        assert_eq!(keys.sign(b"x").unwrap(), old, "still signed with the old key");
        replace(&private, &new_private);
        keys.reload(false);
        let new = keys.sign(b"x").unwrap();
        assert_ne!(new, old);
        assert!(keys.verify(b"x", &old) && keys.verify(b"x", &new));

        replace(&public, &new_public);
        keys.reload(false);
        assert!(!keys.verify(b"x", &old) && keys.verify(b"x", &new));
    }
}
