//! Converts peers' Raft messages and link events into inputs for the core.
use crate::{
    Arrival, Net, Runtime,
    peer::incarnations::Incarnations,
    sync::{latch::Latch, mailbox::Mailbox},
};
use detcd_core::{Input, MemberId};
use std::sync::Arc;

pub async fn listen<R: Runtime>(rt: R, incarnations: Arc<Incarnations<R>>, stopping: Latch) {
    while let Some(arrival) = stopping.or_open(rt.net().recv()).await {
        incarnations.receive(arrival);
    }
}

pub fn deliver(inbox: &Mailbox<Input>, arrival: Arrival) {
    match arrival {
        Arrival::Message(message) => {
            let from = MemberId(message.from);
            // Raft tolerates lost messages, so a full inbox may drop them.
            inbox.push_urgent(Input::Receive { from, message }).ok();
        }
        // Link changes are rare and must not be lost.
        Arrival::Linked(peer) => inbox.push_completion(Input::Linked { peer }),
        Arrival::Expelled(by) => inbox.push_completion(Input::Expelled { by }),
        Arrival::Lost(peer) => inbox.push_completion(Input::Lost { peer }),
    }
}
