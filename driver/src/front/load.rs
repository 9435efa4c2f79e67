//! The Load service, which `etcdctl top` calls. It needs no leader, and learners serve it too.
use crate::{Level, Node, Runtime};
use detcd_core::{ClientError, Line, Span};
use detcd_proto::detcdpb::{TerminateRequest, TerminateResponse, TopRequest, TopResponse};

impl<R: Runtime> Node<R> {
    pub async fn top(&self, request: TopRequest) -> Result<TopResponse, ClientError> {
        // Not simulated: a caller without admin permission.
        self.require_admin().await?;
        self.forget_ended_leases();
        let window = Span::millis(request.window_ms.min(u32::MAX.into()));
        let report = self.load().report(&self.inner.rt, window).await;
        Ok(TopResponse { header: self.header(&self.latest()), ..report })
    }

    /// Ends a call or a connection. A write that was already proposed may still take effect.
    pub async fn terminate(&self, request: TerminateRequest) -> Result<TerminateResponse, ClientError> {
        // Not simulated: a caller without admin permission.
        self.require_admin().await?;
        let client = self.load().terminate(&request);
        if let Some(client) = &client {
            let message =
                if request.call_id == 0 { "an admin ended a connection" } else { "an admin ended a call" };
            let line = Line::new(message).with_text("client", client);
            self.inner.rt.log(Level::Warn, line.with_text("admin", self.user_name().unwrap_or_default()));
        }
        Ok(TerminateResponse { header: self.header(&self.latest()), found: client.is_some() })
    }
}
