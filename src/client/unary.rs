//! The calls of the commands. Etcd's Go client defines which of them are retried.

use detcd_proto::etcdserverpb as pb;
use detcd_proto::v3electionpb as election;
use detcd_proto::v3lockpb as lock;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Streaming};

use super::link::Link;
use super::{CallError, Client, Retry, within};

/// A snapshot as a stream of chunks.
pub struct SnapshotStream {
    first: Option<pb::SnapshotResponse>,
    pieces: Streaming<pb::SnapshotResponse>,
    deadline: Option<Instant>,
}

impl SnapshotStream {
    /// `None` after the last chunk.
    pub async fn next(&mut self) -> Result<Option<pb::SnapshotResponse>, CallError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let piece = within(self.deadline, self.pieces.message()).await?;
        piece.map_err(|status| CallError::from_status(&status))
    }
}

impl Client {
    pub async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.kv().range(request).await).await
    }

    /// Collects the chunks of the response. Header, count and `more` come with the last one.
    pub async fn range_stream(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, CallError> {
        let open = async |link: Link, request| link.kv().range_stream(request).await;
        let mut stream: Streaming<pb::RangeStreamResponse> = self.unary(Retry::Never, request, open).await?;
        let mut whole = pb::RangeResponse::default();
        loop {
            let piece = match within(self.deadline, stream.message()).await? {
                Ok(Some(piece)) => piece.range_response.unwrap_or_default(),
                Ok(None) => return Ok(whole),
                Err(status) => return Err(CallError::from_status(&status)),
            };
            whole.kvs.extend(piece.kvs);
            whole.header = piece.header.or(whole.header);
            whole.more |= piece.more;
            whole.count = whole.count.max(piece.count);
        }
    }

    pub async fn put(&mut self, request: pb::PutRequest) -> Result<pb::PutResponse, CallError> {
        self.unary(Retry::Write, request, async |link, request| link.kv().put(request).await).await
    }

    pub async fn delete_range(
        &mut self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, CallError> {
        self.unary(Retry::Write, request, async |link, request| link.kv().delete_range(request).await).await
    }

    pub async fn txn(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        self.unary(Retry::Write, request, async |link, request| link.kv().txn(request).await).await
    }

    pub async fn compact(
        &mut self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, CallError> {
        self.unary(Retry::Write, request, async |link, request| link.kv().compact(request).await).await
    }

    /// Retried although it is a write: the server chooses the ID, and a duplicate lease expires.
    pub async fn lease_grant(&mut self, ttl: i64) -> Result<pb::LeaseGrantResponse, CallError> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        self.unary(Retry::Read, request, async |link, request| link.lease().lease_grant(request).await).await
    }

    pub async fn lease_revoke(&mut self, id: i64) -> Result<pb::LeaseRevokeResponse, CallError> {
        let request = pb::LeaseRevokeRequest { id };
        self.unary(Retry::Read, request, async |link, request| link.lease().lease_revoke(request).await).await
    }

    pub async fn lease_time_to_live(
        &mut self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, CallError> {
        let rpc = async |link: Link, request| link.lease().lease_time_to_live(request).await;
        self.unary(Retry::Read, request, rpc).await
    }

    pub async fn lease_leases(&mut self) -> Result<pb::LeaseLeasesResponse, CallError> {
        let request = pb::LeaseLeasesRequest {};
        self.unary(Retry::Read, request, async |link, request| link.lease().lease_leases(request).await).await
    }

    /// Opens a keep-alive stream for `requests`.
    pub async fn lease_keep_alive(
        &mut self,
        requests: UnboundedReceiver<pb::LeaseKeepAliveRequest>,
    ) -> Result<Streaming<pb::LeaseKeepAliveResponse>, CallError> {
        let (place, link) = self.link(None).await?;
        let request = self.request(UnboundedReceiverStream::new(requests));
        let opened = within(self.deadline, async { link.lease().lease_keep_alive(request).await }).await?;
        opened.map(|response| response.into_inner()).map_err(|status| self.classify(place, &status))
    }

    pub async fn member_list(
        &mut self,
        request: pb::MemberListRequest,
    ) -> Result<pb::MemberListResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.cluster().member_list(request).await)
            .await
    }

    pub async fn member_add(
        &mut self,
        request: pb::MemberAddRequest,
    ) -> Result<pb::MemberAddResponse, CallError> {
        self.unary(Retry::Write, request, async |link, request| link.cluster().member_add(request).await)
            .await
    }

    pub async fn member_remove(&mut self, id: u64) -> Result<pb::MemberListResponse, CallError> {
        let rpc = async |link: Link, request| link.cluster().member_remove(request).await;
        let pb::MemberRemoveResponse { header, members } =
            self.unary(Retry::Write, pb::MemberRemoveRequest { id }, rpc).await?;
        Ok(pb::MemberListResponse { header, members })
    }

    pub async fn member_update(
        &mut self,
        request: pb::MemberUpdateRequest,
    ) -> Result<pb::MemberListResponse, CallError> {
        let rpc = async |link: Link, request| link.cluster().member_update(request).await;
        let pb::MemberUpdateResponse { header, members } = self.unary(Retry::Write, request, rpc).await?;
        Ok(pb::MemberListResponse { header, members })
    }

    pub async fn member_promote(&mut self, id: u64) -> Result<pb::MemberListResponse, CallError> {
        let rpc = async |link: Link, request| link.cluster().member_promote(request).await;
        let pb::MemberPromoteResponse { header, members } =
            self.unary(Retry::Write, pb::MemberPromoteRequest { id }, rpc).await?;
        Ok(pb::MemberListResponse { header, members })
    }

    pub async fn status(&mut self) -> Result<pb::StatusResponse, CallError> {
        let request = pb::StatusRequest {};
        self.unary(Retry::Read, request, async |link, request| link.maintenance().status(request).await).await
    }

    pub async fn hash_kv(&mut self, request: pb::HashKvRequest) -> Result<pb::HashKvResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.maintenance().hash_kv(request).await)
            .await
    }

    pub async fn alarm(&mut self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.maintenance().alarm(request).await).await
    }

    pub async fn defragment(&mut self) -> Result<(), CallError> {
        let request = pb::DefragmentRequest {};
        let rpc = async |link: Link, request| link.maintenance().defragment(request).await;
        self.unary(Retry::Write, request, rpc).await.map(|_| ())
    }

    pub async fn snapshot(&mut self) -> Result<SnapshotStream, CallError> {
        let request = pb::SnapshotRequest {};
        // The first chunk belongs to the attempt: until then, the whole call can be repeated.
        let rpc = async |link: Link, request| {
            let mut pieces = link.maintenance().snapshot(request).await?.into_inner();
            let first = pieces.message().await?;
            Ok(Response::new((first, pieces)))
        };
        let (first, pieces) = self.unary(Retry::Snapshot, request, rpc).await?;
        Ok(SnapshotStream { first, pieces, deadline: self.deadline })
    }

    pub async fn move_leader(&mut self, target_id: u64) -> Result<pb::MoveLeaderResponse, CallError> {
        let request = pb::MoveLeaderRequest { target_id };
        let rpc = async |link: Link, request| link.maintenance().move_leader(request).await;
        self.unary(Retry::Read, request, rpc).await
    }

    pub async fn downgrade(
        &mut self,
        request: pb::DowngradeRequest,
    ) -> Result<pb::DowngradeResponse, CallError> {
        let rpc = async |link: Link, request| link.maintenance().downgrade(request).await;
        self.unary(Retry::Write, request, rpc).await
    }

    /// A retry with the same lease finds the key that the first attempt created.
    pub async fn lock(&mut self, request: lock::LockRequest) -> Result<lock::LockResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.lock().lock(request).await).await
    }

    /// See [`Client::lock`].
    pub async fn campaign(
        &mut self,
        request: election::CampaignRequest,
    ) -> Result<election::CampaignResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.election().campaign(request).await).await
    }

    pub async fn resign(
        &mut self,
        request: election::ResignRequest,
    ) -> Result<election::ResignResponse, CallError> {
        self.unary(Retry::Write, request, async |link, request| link.election().resign(request).await).await
    }

    pub async fn observe(
        &mut self,
        request: election::LeaderRequest,
    ) -> Result<Streaming<election::LeaderResponse>, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.election().observe(request).await).await
    }
}
