//! Membership changes at the limits: too many, too early or all at once, and the loss of all members but one.
use super::{Operator, command::Command, pick};
use crate::world::{
    client::{Client, events::ClientEvent},
    membership_log::{Acknowledged, ListedMember},
};
use detcd_runtime_sim::peer_url;
use detcd_testkit::shared::Shared;

/// How long a follower may lag in applying a change. Until then it responds from the old membership.
const APPLY_LAG_NS: u64 = 20_000_000;

/// The number of additions beyond the learner limit. Most fail because another change is in flight; one may reach a
/// follower that lags.
const SURPLUS_LEARNERS: u64 = 30;

/// How often the operator checks whether the last member has recovered.
const RECOVERY_POLLS: u64 = 400;

impl Operator {
    /// Sends all commands within `spread_ns` to random members, and returns those that succeeded.
    async fn send_all(&mut self, commands: Vec<Command>, spread_ns: u64) -> Vec<Acknowledged> {
        let cluster = self.cluster();
        let (answers, sent) = (Shared::<Vec<Option<Acknowledged>>>::default(), commands.len());
        for command in commands {
            self.switch_member();
            let mut sender: Client = self.client.fork();
            let answers = answers.clone();
            let (handle, delay_ns) = (cluster.handle().clone(), self.client.rng.below(spread_ns));
            cluster.handle().spawn(async move {
                handle.sleep(delay_ns).await;
                let answer = command.clone().send(&mut sender).await;
                let done = answer.and_then(|answer| command.acknowledged(answer.ok()?));
                answers.lock().push(done);
            });
        }
        loop {
            let answers = answers.lock().clone();
            if answers.len() == sent {
                return answers.into_iter().flatten().collect();
            }
            cluster.handle().sleep(5_000_000).await;
        }
    }

    /// Concurrently adds more learners than allowed. None is ever started, so none may be promoted.
    pub(super) async fn add_too_many(&mut self, choice: u64, stopped: &impl Fn() -> bool) -> Option<()> {
        let most = self.cluster().settings().learners_max as u64;
        let url = |number: u64| format!("http://x{}-{number}:2380", choice % 1_000);
        let urls: Vec<String> = (0..most + SURPLUS_LEARNERS).map(url).collect();
        let adds = urls.iter().map(|url| Command::Add { url: url.clone(), is_learner: true }).collect();
        let added = self.send_all(adds, 3 * APPLY_LAG_NS).await;
        let promotions = added.iter().filter_map(|done| match done {
            Acknowledged::Added(id) => Some(Command::Promote(*id)),
            Acknowledged::Promoted(_) | Acknowledged::Removed(_) => None,
        });
        let promoted = self.send_all(promotions.collect(), 0).await;
        self.client.report(ClientEvent::PromotedAtOnce(&promoted));
        for url in urls {
            for member in self.listed(|member| member.peer_urls.contains(&url)) {
                self.remove(member, stopped).await?;
            }
        }
        Some(())
    }

    pub(super) async fn add_at_same_urls(&mut self, choice: u64, stopped: &impl Fn() -> bool) -> Option<()> {
        let cluster = self.cluster();
        let slot = pick(&cluster.free_slots(), choice)?;
        let add = Command::Add { url: peer_url(slot), is_learner: choice.is_multiple_of(2) };
        let added = self.send_all(vec![add; 2 + (choice % 3) as usize], APPLY_LAG_NS).await;
        self.client.report(ClientEvent::AddedAtOnce { url: &peer_url(slot), added: &added });
        self.add(slot, choice.is_multiple_of(2), choice, stopped).await
    }

    /// Removes every voter concurrently. Some member must be left that can lead.
    pub(super) async fn remove_all(&mut self) -> Option<()> {
        let voters = self.listed(|member| !member.is_learner);
        if !voters.iter().all(|member| self.cluster().is_settled(member)) {
            return None;
        }
        let removals = voters.iter().map(|ListedMember { id, .. }| Command::Remove(*id)).collect();
        self.send_all(removals, APPLY_LAG_NS).await;
        Some(())
    }

    pub(super) async fn lose_others(&mut self) -> Option<()> {
        let cluster = self.cluster();
        let survivor = cluster.lose_all_but_one()?;
        for _ in 0..RECOVERY_POLLS {
            if cluster.has_formed_new_cluster(survivor) {
                return Some(());
            }
            cluster.handle().sleep(20_000_000).await;
        }
        None
    }
}
