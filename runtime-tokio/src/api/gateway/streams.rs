//! Streaming calls of the gateway: JSON objects become gRPC frames, responses become lines of JSON.
use super::{
    call::frame,
    error::error_line,
    json::{self, Objects, SizeMax},
    sliced_json::Slice,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use hyper::body::{Body, Frame};
use prost_reflect::MessageDescriptor;
use std::{
    error::Error,
    pin::Pin,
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
pub struct Requests<B> {
    body: B,
    message: MessageDescriptor,
    json_max: SizeMax,
    objects: Objects,
    ended: bool,
}

impl<B: RequestBody> Requests<B> {
    pub fn new(body: B, message: MessageDescriptor, json_max: SizeMax) -> Requests<B> {
        Requests { body, message, json_max, objects: Objects::default(), ended: false }
    }

    fn next(&mut self) -> Result<Option<Bytes>, String> {
        match self.objects.next(self.json_max) {
            Ok(None) => Ok(None),
            Ok(Some(object)) => json::to_wire(&self.message, &object).map(|message| Some(frame(&message))),
            Err(json::NoObject) => Err("neither an object nor the end".to_string()),
        }
    }
}

impl<B: RequestBody> Body for Requests<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        while !self.ended {
            match self.next() {
                Ok(Some(frame)) => return Poll::Ready(Some(Ok(Frame::data(frame)))),
                Ok(None) => {}
                Err(why) => {
                    crate::warn_throttled!(error = why, "Failed to decode request");
                    self.ended = true;
                    break;
                }
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                None => self.ended = true,
                Some(Err(error)) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(error)));
                }
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.objects.push(data);
                    }
                }
            }
        }
        Poll::Ready(None)
    }
}

/// Formats responses as newline-delimited JSON. An error between responses becomes the last line; an error within a
/// response aborts the connection.
pub fn lines(
    slices: impl Stream<Item = Result<Slice, Status>>,
) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    let mut is_first = true;
    slices.map(move |slice| match slice {
        Ok(Slice { json, is_last }) => {
            let begin: &[u8] = if std::mem::replace(&mut is_first, is_last) { br#"{"result":"# } else { b"" };
            Ok(Frame::data(
                [begin, &json::escape_markup(json), if is_last { b"}\n" } else { b"" }].concat().into(),
            ))
        }
        Err(status) if is_first => Ok(Frame::data(error_line(&status))),
        Err(status) => Err(status),
    })
}
