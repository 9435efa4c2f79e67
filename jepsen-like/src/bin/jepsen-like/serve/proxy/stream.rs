//! Proxies bidirectional streaming calls.

use std::sync::Arc;

use http::{Response, request};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame, Incoming};

use super::body::{Body, BoxError, Sender};
use super::frames::{Direction, Format, Message, Splitter};
use super::{Client, json, status};

/// Records the messages of a streaming call, and passes them on or holds them back.
pub trait Conversation: Send + Sync + 'static {
    /// Handles a message of the application.
    fn asked(self: &Arc<Self>, message: Message, to_member: &Sender) -> impl Future<Output = ()> + Send;

    /// Handles a message of the member.
    fn answered(self: &Arc<Self>, message: Message, to_client: &Sender) -> impl Future<Output = ()> + Send;

    /// Handles the end of the call: `None` if the application closed it, else the member's status message.
    fn ended(&self, error: Option<String>);
}

/// Passes a message on. If the receiver is gone, the other direction notices it.
pub async fn send(message: Message, to: &Sender) {
    to.send(Ok(Frame::data(message.whole))).await.ok();
}

pub async fn serve<C: Conversation>(
    client: &Arc<Client>,
    conversation: C,
    format: Format,
    head: request::Parts,
    body: Incoming,
) -> Result<Response<Body>, BoxError> {
    let conversation = Arc::new(conversation);
    let (to_member, upstream) = Body::channel();
    tokio::spawn(pass_requests(client.clone(), conversation.clone(), format.clone(), body, to_member));
    // A member may hold back even the headers until it has a message.
    let (head, answers) = client.forward(head, upstream).await?.into_parts();
    if answers.is_end_stream() {
        conversation.ended(Some(status(&head.headers).1));
        return Ok(Response::from_parts(head, Body::Empty));
    }
    let (to_client, downstream) = Body::channel();
    tokio::spawn(pass_answers(conversation, format, answers, to_client));
    Ok(Response::from_parts(head, downstream))
}

async fn pass_requests<C: Conversation>(
    client: Arc<Client>,
    conversation: Arc<C>,
    format: Format,
    mut body: Incoming,
    to_member: Sender,
) {
    let is_json = format.is_json();
    let mut splitter = Splitter::new(format, Direction::Request);
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            () = to_member.closed() => return,
        };
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => {
                splitter.push(&data);
                while let Some(message) = splitter.take_message() {
                    client.session.passed_unread(client.owner, usize::from(message.payload().is_none()));
                    conversation.asked(message, &to_member).await;
                }
            }
            Some(Ok(Err(trailers))) => {
                to_member.send(Ok(trailers)).await.ok();
            }
            Some(Err(error)) => {
                conversation.ended(None);
                to_member.send(Err(error.into())).await.ok();
                return;
            }
            // A gateway client sends its whole request first, and then listens.
            None if is_json => {
                if let Some(rest) = splitter.rest() {
                    send(rest, &to_member).await;
                }
                return;
            }
            None => return conversation.ended(None),
        }
    }
}

async fn pass_answers<C: Conversation>(
    conversation: Arc<C>,
    format: Format,
    mut body: Incoming,
    to_client: Sender,
) {
    let is_json = format.is_json();
    let mut splitter = Splitter::new(format, Direction::Response);
    let pass = async |message: Message| {
        if is_json
            && message.payload().is_none()
            && let Some(error) = json::error(&message.whole)
        {
            conversation.ended(Some(error));
        }
        conversation.answered(message, &to_client).await;
    };
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            () = to_client.closed() => return conversation.ended(None),
        };
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => {
                splitter.push(&data);
                while let Some(message) = splitter.take_message() {
                    pass(message).await;
                }
            }
            Some(Ok(Err(_))) | None if is_json => {
                if let Some(rest) = splitter.rest() {
                    pass(rest).await;
                }
                // The gateway sends no status for success. In gRPC's terms, the application and then the member end the
                // call.
                conversation.ended(None);
                return conversation.ended(Some(String::new()));
            }
            Some(Ok(Err(trailers))) => {
                let error = trailers.trailers_ref().map(|trailers| status(trailers).1);
                conversation.ended(error);
                to_client.send(Ok(trailers)).await.ok();
            }
            Some(Err(error)) => {
                conversation.ended(Some(error.to_string()));
                to_client.send(Err(error.into())).await.ok();
                return;
            }
            None => return,
        }
    }
}
