//! Converts peers' Raft messages and link events into inputs for the core.
use crate::{
    Net, PeerEvent, Runtime,
    peer::incarnations::Incarnations,
    sync::{latch::Latch, mailbox::Mailbox},
};
use detcd_core::{Input, MemberId};
use std::sync::Arc;

pub async fn listen<R: Runtime>(rt: R, incarnations: Arc<Incarnations<R>>, stopping: Latch) {
    while let Some(arrival) = stopping.run_until_open(rt.net().recv()).await {
        incarnations.receive(arrival);
    }
}

pub fn deliver(inbox: &Mailbox<Input>, arrival: PeerEvent) {
    match arrival {
        PeerEvent::Message(message) => {
            let from = MemberId(message.from);
            // Raft tolerates lost messages, so a full inbox may drop them.
            inbox.push_urgent(Input::Receive { from, message }).ok();
        }
        // Link changes are rare and must not be lost.
        PeerEvent::Linked(peer) => inbox.push_completion(Input::Linked { peer }),
        PeerEvent::Expelled(by) => inbox.push_completion(Input::Expelled { by }),
        PeerEvent::Gone(peer) => inbox.push_completion(Input::Gone { peer }),
        PeerEvent::Lost(peer) => inbox.push_completion(Input::Lost { peer }),
    }
}
