//! A client with two long leases. It renews one at any member, and asks the leader how long the other has left.
use super::{Client, Ended, events::ClientEvent, operations::LONG_TTL};
use detcd_driver::Node;
use detcd_jepsen_like::history::{Outcome, Request};
use detcd_proto::etcdserverpb::LeaseTimeToLiveRequest;
use detcd_runtime_sim::Sim;

impl Client {
    pub async fn audit_leases(mut self) {
        let (mut id, mut leases) = (i64::from(self.number + 1) * 10_000, Vec::new());
        while self.move_on().await.is_some() {
            if let [unrenewed, renewed] = leases[..] {
                self.keep_alive(renewed).await;
                self.ask_leader_about(unrenewed).await;
                continue;
            }
            id += 1;
            match self.perform(Request::LeaseGrant { id, ttl: LONG_TTL }).await {
                Ended::Answered(Outcome::Ok(_)) => leases.push(id),
                _ => self.pause(2 * self.cluster.settings().election.as_nanos()).await,
            }
        }
    }

    async fn ask_leader_about(&mut self, lease: i64) -> Option<()> {
        self.member = self.cluster.leader_slot()?;
        let (cluster, member) = (self.cluster.clone(), self.member);
        let call = async move |node: Node<Sim>| {
            // A new leader starts its lease timers when it applies the first entry of its term.
            let led_term = || {
                let update = node.latest();
                let status = update.raft_status;
                (status.leader == Some(node.config().me.id) && update.log_position.term == status.term)
                    .then_some(status.term)
            };
            let (term, asked) = (led_term()?, cluster.clock(member));
            let ttl =
                node.lease_time_to_live(LeaseTimeToLiveRequest { id: lease, keys: false }).await.ok()?.ttl;
            (led_term() == Some(term) && ttl > 0).then(|| (term, ttl, (asked, cluster.clock(member))))
        };
        let (term, ttl, between) = self.ask(call).await??;
        self.note(format_args!("< m{} gives lease {lease} {ttl} s", member + 1));
        self.report(ClientEvent::Countdown { member, term, lease, ttl, between });
        Some(())
    }
}
