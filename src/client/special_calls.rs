//! The calls that do not fit the table in [`super::calls`]: streams, and responses that are converted.

use detcd_proto::etcdserverpb as pb;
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

    /// Opens a keep-alive stream for `requests`.
    pub async fn lease_keep_alive(
        &mut self,
        requests: UnboundedReceiver<pb::LeaseKeepAliveRequest>,
    ) -> Result<Streaming<pb::LeaseKeepAliveResponse>, CallError> {
        let (index, link) = self.link(None).await?;
        let request = self.request(UnboundedReceiverStream::new(requests));
        let opened = within(self.deadline, async { link.lease().lease_keep_alive(request).await }).await?;
        opened.map(|response| response.into_inner()).map_err(|status| self.classify(index, &status))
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
}
