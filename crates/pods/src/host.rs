//! The traits through which pods and jobs reach the world.
use crate::Spec;
use bytes::Bytes;
use detcd_driver::{Runtime, startup::Files};
use futures_util::future::{BoxFuture, Either, select};
use std::pin::pin;

pub enum Reply {
    Json(Bytes),
    /// The member list of a server without `--pods-file`.
    Unmanaged(Vec<detcd_core::Member>),
}

pub trait Network: Clone + Send + Sync + 'static {
    /// A monotonic clock.
    fn now(&self) -> u64;
    fn sleep(&self, ms: u64) -> impl Future<Output = ()> + Send;
    /// `POST /pods`. It may reach any pod, because DNS records can be stale.
    fn post(
        &self,
        url: &str,
        body: Bytes,
        wait_ms: u64,
    ) -> impl Future<Output = Result<Reply, String>> + Send;
    /// Whether a working DNS has no address for the URL, so that no pod runs under it.
    fn is_unknown(&self, url: &str) -> impl Future<Output = bool> + Send;
}

pub trait Host: Network {
    type Runtime: Runtime;

    fn wall_ms(&self) -> u64;
    fn random(&self) -> u64;
    /// Runs work that may block, such as the next two methods and the calls of an archive's store.
    fn offload<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> impl Future<Output = T> + Send;
    fn read_spec(&self) -> Result<Spec, String>;
    fn files(&self) -> Files<'_>;
    /// Waits until no other process uses the volume. The result is the lock.
    fn lock_volume(&self) -> impl Future<Output = Result<Box<dyn Send>, String>> + Send;
}

/// The result of the future that ends first.
pub(crate) async fn race<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let (Either::Left((result, _)) | Either::Right((result, _))) = select(pin!(one), pin!(other)).await;
    result
}

pub(crate) async fn within<T>(
    clock: &impl Network,
    ms: u64,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let timeout = async {
        clock.sleep(ms).await;
        Err("timed out".to_owned())
    };
    race(work, timeout).await
}
