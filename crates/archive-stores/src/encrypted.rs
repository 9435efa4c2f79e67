//! Client-side encryption: each non-empty object is one age file (<https://age-encryption.org/v1>) under its usual name.
use crate::Keys;
use age::DecryptError;
use bytes::Bytes;
use detcd_archive::{Answer, Listing, Object, Store, StoreError};
use std::{fmt, sync::Arc};

/// Plaintext objects are gzip or JSON, so they never start like this.
const MAGIC: &[u8] = b"age-encryption.org/";

/// Supplies keys that may be rotated between requests. `Display` names the source in errors.
pub trait KeySource: fmt::Debug + fmt::Display + Send + Sync {
    fn current(&self) -> Arc<Keys>;
}

/// Without keys, it writes plaintext, and reports an encrypted object as such instead of as damaged.
pub struct Encrypted {
    pub store: Arc<dyn Store>,
    pub keys: Option<Arc<dyn KeySource>>,
}

impl Encrypted {
    fn encrypt(&self, bytes: Bytes) -> Result<Bytes, StoreError> {
        let Some(keys) = self.keys.as_ref().filter(|_| !bytes.is_empty()) else { return Ok(bytes) };
        let ciphertext = keys.current().encrypt(&bytes);
        ciphertext.map(Bytes::from).ok_or_else(|| StoreError::Failed(format!("cannot encrypt with {keys}")))
    }

    fn decrypt(&self, bytes: Bytes) -> Result<Bytes, StoreError> {
        if !bytes.starts_with(MAGIC) {
            return Ok(bytes);
        }
        let Some(keys) = &self.keys else {
            return Err(StoreError::NoKey(
                "the object is encrypted, and no key was given: set --key-file for etcdutl, --archive-key-file for \
                 etcd, or ETCD_ARCHIVE_KEY_FILE"
                    .to_owned(),
            ));
        };
        keys.current().decrypt(&bytes).map(Bytes::from).map_err(|error| match error {
            // An age header does not name its recipients, so a damaged wrapped key looks like another recipient's.
            DecryptError::NoMatchingKeys => StoreError::WrongKey(format!(
                "no key in {keys} decrypts the object: add the key that it was written with (if the file has that \
                 key, the object's header is damaged)"
            )),
            _ => StoreError::Corrupt("its ciphertext is truncated or modified".to_owned()),
        })
    }
}

impl Store for Encrypted {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        Box::pin(async move { self.store.put(name, self.encrypt(bytes)?).await })
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        let response = self.store.get(name);
        Box::pin(async move { self.decrypt(response.await?) })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        self.store.list(listing)
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.store.delete(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NewKey;
    use detcd_archive::Memory;

    impl KeySource for String {
        fn current(&self) -> Arc<Keys> {
            Arc::new(self.parse().unwrap())
        }
    }

    fn with_new_key() -> Encrypted {
        let key = NewKey::generate(false).secret().to_owned();
        Encrypted { store: Arc::new(Memory::default()), keys: Some(Arc::new(key)) }
    }

    #[test]
    fn objects_round_trip_and_plaintext_stays_readable() {
        let store = with_new_key();
        for length in [0, 1, 65_535, 65_536, 65_537] {
            let plaintext = Bytes::from(vec![7; length]);
            let stored = store.encrypt(plaintext.clone()).unwrap();
            assert!(if length == 0 { stored.is_empty() } else { stored.starts_with(MAGIC) });
            assert_eq!(store.decrypt(stored).unwrap(), plaintext);
            assert_eq!(store.decrypt(plaintext.clone()).unwrap(), plaintext);
        }
    }

    #[test]
    fn a_missing_key_a_wrong_key_and_damage_are_told_apart() {
        let store = with_new_key();
        let stored = store.encrypt("secret".into()).unwrap();
        let keyless = Encrypted { keys: None, ..with_new_key() };
        assert!(matches!(keyless.decrypt(stored.clone()), Err(StoreError::NoKey(_))));
        assert!(matches!(with_new_key().decrypt(stored.clone()), Err(StoreError::WrongKey(_))));
        let wrapped_key = 22..120;
        for at in MAGIC.len()..stored.len() {
            assert!(matches!(store.decrypt(stored.slice(..at)), Err(StoreError::Corrupt(_))), "cut at {at}");
            let mut flipped = stored.to_vec();
            flipped[at] ^= 1 << (at % 8);
            let error = store.decrypt(flipped.into()).unwrap_err();
            assert!(matches!(error, StoreError::Corrupt(_)) || wrapped_key.contains(&at), "flip at {at}");
        }
    }
}
