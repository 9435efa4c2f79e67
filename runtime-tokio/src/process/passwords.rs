//! Runs bcrypt on blocking threads, because it is slow by design.
use bytes::Bytes;
use std::{sync::Arc, thread};
use tokio::{
    sync::{AcquireError, Semaphore},
    task::spawn_blocking,
};

/// Limits concurrent hashing to half of the cores.
#[derive(Clone)]
pub struct PasswordHasher(Arc<Semaphore>);

impl Default for PasswordHasher {
    fn default() -> PasswordHasher {
        let cores = thread::available_parallelism().map_or(1, |cores| cores.get());
        PasswordHasher(Arc::new(Semaphore::new((cores / 2).max(1))))
    }
}

impl PasswordHasher {
    /// Hashes a password in the `$2a$` format, as Go's bcrypt does.
    pub async fn hash(&self, password: String, cost: u32) -> String {
        self.run(move || {
            let parts = bcrypt::hash_with_result(password, cost)
                .expect("the cost was validated, and the system provides a salt");
            parts.format_for_version(bcrypt::Version::TwoA)
        })
        .await
    }

    pub async fn verify(&self, password: String, hash: Bytes) -> bool {
        self.run(move || {
            let hash = std::str::from_utf8(&hash).unwrap_or_default();
            bcrypt::verify(password, hash).unwrap_or(false)
        })
        .await
    }

    /// Runs `work` on a blocking thread. The task owns the permit, so cancelling the caller does not release it while
    /// bcrypt still runs.
    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.0.clone().acquire_owned().await;
        let permit =
            permit.unwrap_or_else(|AcquireError { .. }| unreachable!("the semaphore is never closed"));
        let task = spawn_blocking(move || {
            let result = work();
            drop(permit);
            result
        });
        task.await.expect("the work does not panic, and is not cancelled")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_right_password_matches_a_hash() {
        let hasher = PasswordHasher::default();
        let hash = hasher.hash("secret".to_string(), 4).await;
        assert!(hash.starts_with("$2a$04$"), "{hash}");
        let hash = Bytes::from(hash);
        assert!(hasher.verify("secret".to_string(), hash.clone()).await);
        assert!(!hasher.verify("Secret".to_string(), hash).await);
        let empty = Bytes::from(hasher.hash(String::new(), 4).await);
        assert!(hasher.verify(String::new(), empty).await);
        for invalid_hash in [&b""[..], b"secret", b"$2a$04$", b"$2a$99$aaaa", b"\xff"] {
            assert!(!hasher.verify(String::new(), Bytes::copy_from_slice(invalid_hash)).await);
        }
    }
}
