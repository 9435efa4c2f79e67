//! Proxies server-streaming calls. No faults are drawn for them.

use std::sync::{Arc, OnceLock};

use detcd_client_lints::messages::KnownRequest;
use detcd_client_lints::record::{Answer, Delivered};
use detcd_proto::etcdserverpb as pb;

use super::Client;
use super::body::Sender;
use super::frames::Message;
use super::stream::{Conversation, send};
use crate::etcd::path;
use crate::serve::decode::decode;

pub struct Streamed {
    client: Arc<Client>,
    method: String,
    caller: Option<String>,
    /// The call in the record, once its request is known.
    call: OnceLock<usize>,
}

impl Streamed {
    pub fn new(client: &Arc<Client>, method: &str, caller: Option<String>) -> Streamed {
        Streamed { client: client.clone(), method: method.to_owned(), caller, call: OnceLock::new() }
    }
}

impl Conversation for Streamed {
    async fn asked(self: &Arc<Self>, message: Message, to_member: &Sender) {
        let asked = message.payload().and_then(|payload| decode(&self.method, payload));
        if let Some(asked) = asked {
            let Client { owner, member, session, .. } = &*self.client;
            self.call.get_or_init(|| session.called(*owner, *member, &asked, self.caller.clone()));
        }
        send(message, to_member).await;
    }

    async fn answered(self: &Arc<Self>, message: Message, to_client: &Sender) {
        if self.method == path::RANGE_STREAM
            && let Some(call) = self.call.get()
            && let Some(answer) = message.payload().and_then(range)
        {
            let mut record = self.client.session.record();
            let all = record.calls[*call].answer.get_or_insert_default();
            all.succeeded = true;
            all.revision = all.revision.max(answer.revision);
            all.found.extend(answer.found);
        }
        send(message, to_client).await;
    }

    fn ended(&self, error: Option<String>) {
        let Some(call) = self.call.get() else { return };
        let is_told = self.client.session.record().calls[*call].told.is_some();
        match error {
            Some(error) if !is_told => {
                let told = if error.is_empty() { Delivered::Answer } else { Delivered::Error(error) };
                self.client.session.told(*call, told);
            }
            _ => {}
        }
    }
}

/// Decodes one chunk of a RangeStream response.
fn range(payload: bytes::Bytes) -> Option<Answer> {
    let part: pb::RangeStreamResponse = detcd_proto::Message::decode(payload).ok()?;
    let payload = detcd_proto::Message::encode_to_vec(&part.range_response?);
    KnownRequest::Range(pb::RangeRequest::default()).answer(payload.into())
}
