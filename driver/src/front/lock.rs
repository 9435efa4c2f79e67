//! The Lock service. A lock is a key that lives as long as a lease.
use super::local_client::{LocalClient, RecipeResult};
use crate::{Node, Runtime, sync::latch::Latch};
use detcd_core::ClientError;
use detcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

impl<R: Runtime> Node<R> {
    /// Waits until the caller holds the lock. The returned key is unique to the caller: a transaction can compare its
    /// create revision as a fencing check against a lost lock. Dropping the future leaves the queue.
    pub async fn lock(&self, request: LockRequest) -> Result<LockResponse, ClientError> {
        self.require_non_learner()?;
        LocalClient::new(self).run_recipe("lock", |client, cancelled| lock(client, request, cancelled)).await
    }

    /// Releases the lock, or leaves the queue.
    pub async fn unlock(&self, request: UnlockRequest) -> Result<UnlockResponse, ClientError> {
        self.require_non_learner()?;
        let deleted = LocalClient::new(self).delete(request.key).await?;
        Ok(UnlockResponse { header: deleted.header })
    }
}

async fn lock<R: Runtime>(
    client: LocalClient<R>,
    request: LockRequest,
    cancelled: Latch,
) -> RecipeResult<LockResponse> {
    let queued = match client.enqueue(&request.name, request.lease, Default::default()).await {
        Ok(queued) => queued,
        Err(error) => return (Err(error), None),
    };
    let entry = queued.entry;
    let header = match queued.is_first {
        true => queued.header,
        false => match client.wait_or_abandon(&entry, &cancelled).await {
            Ok(Some(header)) => Some(header),
            Ok(None) => return (Err(ClientError::MutexSessionExpired), None),
            Err(error) => return (Err(error), None),
        },
    };
    // If the caller cancels, keep a lock that its lease held before this call.
    let key = entry.key.clone();
    (Ok(LockResponse { header, key }), queued.existing_value.is_none().then_some(entry))
}
