//! The member's side of a client's call.
use super::{
    api,
    auth_call::User,
    events::{Answer, Call, ClientEvent, ClientObservers},
};
use crate::world::cluster::Cluster;
use detcd_driver::Node;
use detcd_jepsen_like::history::{Outcome, Request};
use detcd_runtime_sim::{Sender, Sim, Slot, WorldEvent};

/// Carries out a call in a task of the member, and reports its response.
pub async fn serve(
    cluster: &Cluster,
    observers: &ClientObservers,
    (member, life): (Slot, u64),
    node: Node<Sim>,
    user: Option<User>,
    call: &Call,
) -> Outcome {
    let (arrived_ns, led) = (cluster.handle().now(), leading(&node));
    let before = user.is_some().then(|| node.latest());
    let (outcome, write) = match call {
        Call::Request(request) => {
            (api::serve(&node, request, cluster.has_full_grammar).await, request.can_write())
        }
        Call::KeepAlive(lease) => (api::renew(&node, *lease).await, false),
    };
    let (state, is_ok) = (node.latest(), matches!(outcome, Outcome::Ok(_)));
    let led_write = write && is_ok && led.is_some() && led == leading(&node);
    drop(node);
    let user = user.as_ref().zip(before.as_deref());
    let answer = Answer { member, life, call, arrived_ns, outcome: &outcome, state: &state, led_write, user };
    observers.report(ClientEvent::Answering(&answer), cluster);
    if is_ok {
        // Invariants and triggered faults observe the world.
        cluster.handle().enter(|world| {
            match *call {
                Call::Request(ref request) if matches!(**request, Request::Compact { .. }) => {
                    world.observe(&WorldEvent::Compacted { member });
                }
                Call::KeepAlive(lease) => world.observe(&WorldEvent::Renewed { member, lease }),
                Call::Request(_) => {}
            }
            world.observe(&WorldEvent::Answering { member, write, applied: state.raft_status.applied });
        });
    }
    outcome
}

/// Delivers a response after `delay_ns`, unless this life of the member has ended.
pub fn respond<T: Send + 'static>(
    cluster: &Cluster,
    (member, life): (Slot, u64),
    delay_ns: u64,
    to: Sender<T>,
    response: T,
) {
    cluster.handle().enter(|world| {
        if world.is_up(member) && world.life_of(member) == life {
            world.after(delay_ns, move |_| Sender::send(to, response));
        }
    });
}

/// The term in which the member leads, if it does.
fn leading(node: &Node<Sim>) -> Option<u64> {
    let raft_status = node.latest().raft_status;
    (raft_status.leader == Some(node.config().me.id)).then_some(raft_status.term)
}
