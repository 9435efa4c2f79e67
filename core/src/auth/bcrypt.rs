//! Hashes the plaintext passwords that etcd 3.4 and earlier wrote to the log.
//!
//! Each etcd member picks a random salt when it applies such an entry. We derive the salt from the entry, so that all
//! members reach the same state: a salt must be unique, not secret. In newer entries, the member that received the
//! request has already hashed the password.
use alloc::{format, string::String, vec::Vec};
use base64::Engine as _;
use bcrypt::BASE_64;
use sha1::{Digest, Sha1};

// Not in `Limits` (3 constants): etcd's value, which clients or peers observe.
/// etcd's default bcrypt cost.
const BCRYPT_COST: u32 = 10;
/// bcrypt ignores password bytes beyond this length.
const KEY_BYTES_MAX: usize = 72;
const SALT_BYTES: usize = 16;

/// Identifies the log entry that carries a password. Request ids start at a random number on every member start.
#[derive(Clone, Copy, Debug)]
pub struct SaltSource {
    pub index: u64,
    pub request: u64,
}

/// Returns the bcrypt hash in Go's format, `$2a$10$…`.
pub fn hash(password: &str, user: &str, origin: SaltSource) -> String {
    let mut sha1 = Sha1::new();
    sha1.update(origin.index.to_be_bytes());
    sha1.update(origin.request.to_be_bytes());
    // Keep the password out of the salt: SHA-1 is far cheaper to brute-force than bcrypt.
    sha1.update(user.as_bytes());
    let sha1 = sha1.finalize();
    let salt = sha1.first_chunk().expect("the sum has 20 bytes");
    hash_with_salt(password, salt, BCRYPT_COST)
}

/// Formats the hash by hand: the `bcrypt` crate only does so with features that pull in an entropy source.
fn hash_with_salt(password: &str, salt: &[u8; SALT_BYTES], cost: u32) -> String {
    let key: Vec<u8> = password.bytes().chain([0]).take(KEY_BYTES_MAX).collect();
    // bcrypt's string format omits the last byte of the hash.
    let [hash @ .., _] = bcrypt::bcrypt(cost, *salt, &key);
    format!("$2a${cost:02}${}{}", BASE_64.encode(salt), BASE_64.encode(hash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    /// Test vectors of jBCrypt.
    #[test]
    fn hashes_match_jbcrypt_test_vectors() {
        let salts = [
            [0x14, 0x4b, 0x3d, 0x69, 0x1a, 0x7b, 0x4e, 0xcf, 0x39, 0xcf, 0x73, 0x5c, 0x7f, 0xa7, 0xa7, 0x9c],
            [0xa3, 0x61, 0x2d, 0x8c, 0x9a, 0x37, 0xda, 0xc2, 0xf9, 0x9d, 0x94, 0xda, 0x03, 0xbd, 0x45, 0x21],
        ];
        assert_eq!(
            hash_with_salt("", &salts[0], 6),
            "$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s."
        );
        assert_eq!(
            hash_with_salt("a", &salts[1], 6),
            "$2a$06$m0CrhHm10qJ3lXRY.5zDGO3rS2KdeeWLuGmsfGlMfOxih58VYVfxe"
        );
    }

    #[test]
    fn each_entry_gets_its_own_salt() {
        let salt = |index, request, user: &str| {
            hash("secret", user, SaltSource { index, request })[7..29].to_string()
        };
        let first = salt(1, 7, "ann");
        assert_eq!(first, salt(1, 7, "ann"));
        for other in [salt(2, 7, "ann"), salt(1, 8, "ann"), salt(1, 7, "bob")] {
            assert_ne!(first, other);
        }
    }
}
