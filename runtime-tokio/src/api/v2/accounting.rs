//! Runs a v2 request as a call of its client, so that it is listed, limited and ended like a gRPC call.
use super::{Api, Session};
use crate::protocol::expiring::expire_on_termination;
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::{
    Caller,
    load::{Call, CallGuard, Connection, Method},
};
use http::Response;
use hyper::body::{Frame, SizeHint};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tonic::{Status, body::Body};

impl Api {
    /// Fails if a limit refuses the call, or if an admin ends the call before its response begins.
    pub async fn run_call<F: Future<Output = Response<Body>>>(
        &self,
        connection: &Connection,
        caller: Caller,
        method: &'static str,
        handler: impl FnOnce(Session, Call) -> F,
    ) -> Result<Response<Body>, ClientError> {
        let guard = self.node.begin_call(connection, &caller, Method::new(method))?;
        let account = Arc::new(guard);
        let session = self.node.with_caller(caller.with_call(account.call().clone()));
        let response = tokio::select! {
            biased;
            response = handler(session, account.call().clone()) => response,
            error = poll_fn(|context| account.poll_terminated(context)) => return Err(error),
        };
        expire_on_termination(&account);
        Ok(response.map(|body| Body::new(AccountedBody { body, account })))
    }
}

struct AccountedBody {
    body: Body,
    account: Arc<CallGuard>,
}

impl hyper::body::Body for AccountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let call = self.account.call().clone();
        call.set_unread_bytes(0);
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?;
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            call.count_sent(data.len() as u64);
            call.set_unread_bytes(data.len() as u64);
        }
        if frame.is_none() || self.body.is_end_stream() {
            self.account.end();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
