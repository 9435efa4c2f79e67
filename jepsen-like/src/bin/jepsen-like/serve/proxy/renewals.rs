//! Streams of lease renewals.

use std::sync::Arc;

use detcd_client_lints::record::{Renewal, RenewalStream};
use detcd_proto::etcdserverpb as pb;

use super::Client;
use super::body::Sender;
use super::frames::Message;
use super::stream::{Conversation, send};
use crate::serve::faults::Fault;

pub struct Renewals {
    client: Arc<Client>,
    /// The number of the stream in the record.
    stream: usize,
}

impl Conversation for Renewals {
    async fn asked(self: &Arc<Self>, message: Message, to_member: &Sender) {
        let Some(pb::LeaseKeepAliveRequest { id: lease }) = message.decode() else {
            return send(message, to_member).await;
        };
        let session = self.client.session.clone();
        let renewal = Renewal { stream: self.stream, lease, at: session.now(), told: None };
        session.record().renewals.push(renewal);
        if !session.is_renewable(lease) {
            return self.hold(lease, message, to_member);
        }
        let fault = session.faults().for_renewal(lease);
        match fault {
            Some(Fault::Lease) => {
                let text = format!("renewals of lease {lease:x} were held back until it had ended");
                session.inject(Fault::Lease, None, text);
                session.hold_back(lease);
                self.hold(lease, message, to_member);
            }
            Some(_) => {
                let text = format!("the connection was reset before a renewal of lease {lease:x}");
                self.client.reset(Fault::Reset, None, text);
            }
            None => send(message, to_member).await,
        }
    }

    async fn answered(self: &Arc<Self>, message: Message, to_client: &Sender) {
        if let Some(pb::LeaseKeepAliveResponse { id, ttl, .. }) = message.decode() {
            let session = &self.client.session;
            let now = session.now();
            session.record().renewed(self.stream, id, now, ttl);
        }
        send(message, to_client).await;
    }

    fn ended(&self, error: Option<String>) {
        let session = &self.client.session;
        let now = session.now();
        session.record().streams[self.stream].end.get_or_insert((now, error.is_none()));
    }
}

impl Renewals {
    pub fn new(client: &Arc<Client>) -> Renewals {
        let mut record = client.session.record();
        record.streams.push(RenewalStream { connection: client.id, end: None });
        Renewals { client: client.clone(), stream: record.streams.len() - 1 }
    }

    /// Holds back a renewal until its lease has expired, without blocking the renewals of other leases.
    fn hold(&self, lease: i64, message: Message, to_member: &Sender) {
        let (session, to_member) = (self.client.session.clone(), to_member.clone());
        tokio::spawn(async move {
            session.until_renewable(lease).await;
            send(message, &to_member).await;
        });
    }
}
