//! The names of version 0.1.0, for programs that were written for it. Each module here is re-exported where its names
//! were. Nothing in this project uses them.

pub mod etcd {
    pub use crate::check::etcd::RevisionLog as Ledger;
}

pub mod history {
    pub use crate::history::{ClientError as Refusal, WatchPayload as Told};
}

#[cfg(feature = "messages")]
pub mod messages {
    pub use crate::history::messages::{
        compact_response as compacted, delete_response as deleted, lease_grant_response as granted,
        lease_revoke_response as revoked, put_response as was_put, range_response as ranged,
        txn_response as was_txn,
    };
}

pub mod subject {
    pub use crate::subject::{Checked as Judged, check as judge};
}
