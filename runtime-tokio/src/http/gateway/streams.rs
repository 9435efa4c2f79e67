//! Streaming calls of the gateway: JSON objects become gRPC frames, responses become lines of JSON.
use super::{
    call::{Replies, Reply, frame},
    error::error_line,
    json::{self, Objects, SizeMax},
    sliced_json,
};
use crate::Running;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use prost_reflect::MessageDescriptor;
use std::{
    convert::Infallible,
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

/// Sends each JSON object of the request body as soon as it is complete. An invalid object is logged and ends the request
/// half without an error to the client, as in etcd.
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

/// Responses as lines of JSON. An error is the last line.
pub struct Lines {
    message: MessageDescriptor,
    first: Option<Reply>,
    replies: Replies,
    /// The conversion of the next response to JSON, while it runs.
    line: Option<Running<Result<Bytes, Status>>>,
    ended: bool,
}

impl Lines {
    pub fn new(message: MessageDescriptor, first: Reply, replies: Replies) -> Lines {
        Lines { message, first: Some(first), replies, line: None, ended: false }
    }
}

impl Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = &mut *self;
        if this.ended {
            return Poll::Ready(None);
        }
        let line = match &mut this.line {
            Some(line) => line,
            None => {
                let reply = match this.first.take() {
                    Some(first) => Some(Ok(first)),
                    None => ready!(this.replies.poll_next(context)),
                };
                let Some(reply) = reply else { return Poll::Ready(None) };
                this.line.insert(Box::pin(next_line(this.message.clone(), reply)))
            }
        };
        let line = ready!(line.as_mut().poll(context));
        this.line = None;
        let line = line.unwrap_or_else(|status| {
            this.ended = true;
            error_line(&status)
        });
        Poll::Ready(Some(Ok(Frame::data(line))))
    }
}

async fn next_line(message: MessageDescriptor, reply: Result<Reply, Status>) -> Result<Bytes, Status> {
    let line = |json| [&br#"{"result":"#[..], &json::escape_markup(json), b"}\n"].concat();
    sliced_json::convert(message, reply?, line).await.map_err(Status::internal)
}
