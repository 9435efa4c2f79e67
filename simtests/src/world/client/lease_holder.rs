//! A client that renews many leases on one keep-alive stream, without waiting for the responses, as etcd's Go client does.
use super::{
    Client, api,
    closing::Closer,
    events::{Call, ClientEvent},
};
use detcd_core::Moment;
use detcd_driver::{KeepAliveReplies, KeepAliveRequests};
use detcd_jepsen_like::history::Outcome;
use detcd_proto::etcdserverpb::LeaseKeepAliveRequest;
use detcd_runtime_sim::{Sim, oneshot};
use detcd_testkit::shared::Shared;
use std::collections::VecDeque;

const RENEWALS_PER_TTL: u64 = 4;
/// The time after which the client notices that its member is gone.
const CHECK_NS: u64 = 100_000_000;

pub struct LeaseHolder {
    client: Client,
    interval_ns: u64,
    state: Shared<State>,
}

struct State {
    /// The leases that are not known to be lost.
    leases: Vec<i64>,
    /// The renewals on the current stream that have no response yet, oldest first.
    in_flight: VecDeque<Renewal>,
}

impl State {
    /// At most two rounds are in flight, so that the work of answering them grows with the number of leases alone.
    fn next_round(&self) -> Vec<i64> {
        if self.in_flight.len() <= self.leases.len() { self.leases.clone() } else { Vec::new() }
    }
}

struct Renewal {
    lease: i64,
    sent_ns: u64,
    clocks: Vec<Moment>,
}

impl LeaseHolder {
    pub fn new(client: Client, leases: Vec<i64>, ttl: i64) -> LeaseHolder {
        let interval_ns = ttl.unsigned_abs() * 1_000_000_000 / RENEWALS_PER_TTL;
        LeaseHolder { client, interval_ns, state: Shared::new(State { leases, in_flight: VecDeque::new() }) }
    }

    /// Renews the leases until the storm ends.
    pub async fn work(mut self) {
        while self.goes_on() {
            self.stream().await;
            let unanswered = std::mem::take(&mut self.state.lock().in_flight);
            for renewal in unanswered {
                self.ended(&renewal, &Outcome::Unknown("the stream broke".into()));
            }
            self.client.switch_member();
            self.client.pause(self.interval_ns / 4).await;
        }
    }

    fn goes_on(&self) -> bool {
        !self.state.lock().leases.is_empty() && !self.client.cluster.handle().enter(|world| world.is_calm)
    }

    /// The same holder in a task of the member.
    fn fork(&mut self) -> LeaseHolder {
        LeaseHolder { client: self.client.fork(), interval_ns: self.interval_ns, state: self.state.clone() }
    }

    /// Uses one stream until it ends or its member dies.
    async fn stream(&mut self) {
        let (handle, member) = (self.client.cluster.handle().clone(), self.client.member);
        let Ok((node, life, guard)) =
            self.client.cluster.begin_call(self.client.number, member, None, "LeaseKeepAlive")
        else {
            return;
        };
        let (requests, replies) = node.keep_alive_stream();
        drop(node);
        self.client.note(format_args!("> m{} keep-alive stream", member + 1));
        let (closer, (ended, mut end)) = (Closer::new(true), oneshot());
        handle.spawn_on(member, "keep-alive-send", closer.closed().run(self.fork().send(requests)));
        let received = self.fork().receive(replies);
        handle.spawn_on(
            member,
            "keep-alive",
            closer.closed().run(async move {
                received.await;
                drop(guard);
                ended.send(());
            }),
        );
        while end.until(&handle, handle.now() + CHECK_NS).await.is_none()
            && handle.enter(|world| world.is_up(member) && world.life_of(member) == life)
        {}
    }

    async fn send(self, mut requests: KeepAliveRequests<Sim>) {
        let cluster = &self.client.cluster;
        while self.goes_on() {
            let begun_ns = cluster.handle().now();
            for lease in self.state.with(|state| state.next_round()) {
                self.client.report(ClientEvent::Sending(&Call::KeepAlive(lease)));
                let renewal = Renewal { lease, sent_ns: cluster.handle().now(), clocks: cluster.clocks() };
                self.state.lock().in_flight.push_back(renewal);
                if !requests.send(LeaseKeepAliveRequest { id: lease }).await {
                    return;
                }
            }
            cluster.handle().sleep_until(begun_ns + self.interval_ns).await;
        }
    }

    async fn receive(self, mut replies: KeepAliveReplies<Sim>) {
        while let Some(Ok(response)) = replies.next().await {
            let renewal = self.state.lock().in_flight.pop_front().expect("a response has a request");
            assert_eq!(response.id, renewal.lease, "responses have the order of their requests");
            self.ended(&renewal, &api::renewal(Ok(response)));
            if response.ttl > 0 {
                self.client.count("client: lease renewed on a stream");
            } else {
                self.state.lock().leases.retain(|lease| *lease != renewal.lease);
                self.client.note(format_args!("< keep-alive {}: gone", renewal.lease));
                self.client
                    .report(ClientEvent::LeaseLost { member: self.client.member, lease: renewal.lease });
            }
        }
    }

    fn ended(&self, renewal: &Renewal, outcome: &Outcome) {
        let (call, sent_ns, clocks) = (&Call::KeepAlive(renewal.lease), renewal.sent_ns, &renewal.clocks);
        self.client.report(ClientEvent::Ended { call, sent_ns, clocks, outcome });
    }
}
