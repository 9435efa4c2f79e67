//! The contract of a runtime's secrets and password hashing.
//!
//! - `secret` never returns the same bytes twice.
//! - `check_password` accepts only the password that was hashed, and rejects every password if the hash is malformed.
//!   It does not block other tasks.
use crate::Runtime;
use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// The lowest cost that bcrypt allows.
const BCRYPT_COST: u32 = 4;

pub async fn secrets<R: Runtime>(rt: &R) {
    assert_ne!(rt.random_secret(), rt.random_secret(), "a secret comes once");
    let has_task_run = Arc::new(AtomicBool::new(false));
    let other = has_task_run.clone();
    rt.spawn("conformance", async move { other.store(true, Ordering::SeqCst) });
    for password in ["", "secret", "$ec$ret"] {
        let hash = Bytes::from(rt.hash_password(password.to_string(), BCRYPT_COST).await);
        assert!(rt.check_password(password.to_string(), hash.clone()).await, "{password:?} is its own");
        assert!(!rt.check_password(format!("{password}x"), hash).await, "{password:?} is no other's");
    }
    for malformed in [&b""[..], b"nonsense", b"\xff"] {
        let hash = Bytes::copy_from_slice(malformed);
        assert!(!rt.check_password(String::new(), hash).await, "{malformed:?} is no hash");
    }
    super::wait_until(rt, "a task runs while a password is hashed", || has_task_run.load(Ordering::SeqCst))
        .await;
}
