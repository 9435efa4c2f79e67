//! Streaming calls of the gateway: JSON objects become gRPC frames, responses become lines of JSON.
use super::{
    call::frame,
    error::error_line,
    json::{self, JsonLimits, ObjectSplitter},
    sliced_json::JsonSlice,
};
use crate::api::account::charged;
use bytes::Bytes;
use detcd_driver::load::Call;
use futures_util::{Stream, StreamExt as _};
use hyper::body::{Body, Frame};
use prost_reflect::MessageDescriptor;
use std::{
    error::Error,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};
use tonic::Status;

pub trait RequestBody:
    hyper::body::Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static
{
}

impl<B> RequestBody for B where
    B: hyper::body::Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static
{
}

/// A request body that converts each JSON object to a gRPC frame as soon as it is complete. As in etcd, an invalid
/// object is logged and half-closes the stream, without an error to the client.
pub struct JsonRequestStream<B> {
    body: B,
    message: MessageDescriptor,
    json_limits: JsonLimits,
    /// Set when the call begins, before this body is read.
    account: Arc<OnceLock<Call>>,
    splitter: ObjectSplitter,
    has_ended: bool,
}

impl<B: RequestBody> JsonRequestStream<B> {
    pub fn new(
        body: B,
        message: MessageDescriptor,
        json_limits: JsonLimits,
        account: Arc<OnceLock<Call>>,
    ) -> JsonRequestStream<B> {
        JsonRequestStream {
            body,
            message,
            json_limits,
            account,
            splitter: ObjectSplitter::default(),
            has_ended: false,
        }
    }

    fn next(&mut self) -> Result<Option<Bytes>, String> {
        match self.splitter.next(self.json_limits) {
            Ok(None) => Ok(None),
            Ok(Some(object)) => charged(self.account.get(), || json::to_protobuf(&self.message, &object))
                .map(|message| Some(frame(&message))),
            Err(json::InvalidObject) => Err("neither an object nor the end".to_string()),
        }
    }
}

impl<B: RequestBody> Body for JsonRequestStream<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        while !self.has_ended {
            match self.next() {
                Ok(Some(frame)) => return Poll::Ready(Some(Ok(Frame::data(frame)))),
                Ok(None) => {}
                Err(reason) => {
                    crate::warn_throttled!(error = reason, "Failed to decode request");
                    self.has_ended = true;
                    break;
                }
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                None => self.has_ended = true,
                Some(Err(error)) => {
                    self.has_ended = true;
                    return Poll::Ready(Some(Err(error)));
                }
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.splitter.push(data);
                    }
                }
            }
        }
        Poll::Ready(None)
    }
}

/// Formats responses as newline-delimited JSON. An error between responses becomes the last line; an error within a
/// response aborts the connection.
pub fn json_lines(
    slices: impl Stream<Item = Result<JsonSlice, Status>>,
) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    let mut is_line_start = true;
    slices.map(move |slice| match slice {
        Ok(JsonSlice { json, is_last }) => {
            let prefix: &[u8] =
                if std::mem::replace(&mut is_line_start, is_last) { br#"{"result":"# } else { b"" };
            Ok(Frame::data(
                [prefix, &json::escape_markup(json), if is_last { b"}\n" } else { b"" }].concat().into(),
            ))
        }
        Err(status) if is_line_start => Ok(Frame::data(error_line(&status))),
        Err(status) => Err(status),
    })
}
