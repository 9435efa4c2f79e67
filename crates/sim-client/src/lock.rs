//! The Lock service.
use crate::{ResponseHeader, channel::Channel, error::Result, types::bytes};
use detcd_proto::v3lockpb as pb;

#[derive(Clone)]
pub struct LockClient {
    pub(crate) channel: Channel,
}

impl LockClient {
    /// Waits until the caller holds the lock. It does so for as long as the returned key exists, which ends with the
    /// lease.
    pub async fn lock(
        &mut self,
        name: impl Into<Vec<u8>>,
        options: Option<LockOptions>,
    ) -> Result<LockResponse> {
        let request = pb::LockRequest { name: bytes(name), lease: options.unwrap_or_default().lease };
        let response = recorded!(self.lock(request) as Lock);
        Ok(LockResponse { header: response.header.map(ResponseHeader::new), key: response.key.into() })
    }

    pub async fn unlock(&mut self, key: impl Into<Vec<u8>>) -> Result<UnlockResponse> {
        let request = pb::UnlockRequest { key: bytes(key) };
        acknowledged!(self.unlock(request) as Unlock -> UnlockResponse)
    }
}

responses! {
    #[derive(Default)]
    LockResponse { borrowed key: Vec<u8> as &[u8] }
    #[derive(Default)]
    UnlockResponse {}
}

#[derive(Debug, Default, Clone)]
pub struct LockOptions {
    lease: i64,
}

impl LockOptions {
    pub const fn new() -> Self {
        LockOptions { lease: 0 }
    }

    setters! {
        /// The lock ends with this lease. Without it, the member grants one of a minute.
        with_lease(lease: i64): lease = lease;
    }
}
