//! The operator, who carries out the membership changes of a plan during the storm.
mod command;
mod edges;
mod unsafe_changes;

use self::command::{Answer, Command};
use super::{
    client::{Client, events::ClientEvent},
    cluster::Cluster,
    membership_log::ListedMember,
};
use crate::plan::membership::{MembershipChange, PlannedChange};
use detcd_core::{ClientError, MemberId};
use detcd_runtime_sim::{Event, Slot, WorldEvent, peer_url};
use detcd_testkit::flag::Flag;

/// Carries out the steps in order.
pub struct Operator {
    pub client: Client,
    /// Set while the outcome of a change is not known.
    pub unsure: Flag,
}

/// Attempts for each request.
const TRIES: u64 = 12;

impl Operator {
    pub async fn work(mut self, steps: Vec<PlannedChange>, stopped: impl Fn() -> bool) {
        for step in steps {
            self.sleep_until(step.at_ns).await;
            if stopped() {
                return;
            }
            let line = format!("the operator: {step}");
            self.cluster().handle().enter(|world| world.record(&Event::Harness { line: &line }));
            self.unsure.set(true);
            if self.carry_out(step, &stopped).await.is_some() {
                self.unsure.set(false);
                self.cluster().handle().enter(|world| world.count(counted(step.membership_change)));
            }
        }
    }

    fn cluster(&self) -> Cluster {
        self.client.cluster.clone()
    }

    async fn sleep_until(&self, at: u64) {
        self.client.cluster.handle().sleep_until(at).await;
    }

    /// None if the change failed or its outcome is unknown.
    async fn carry_out(&mut self, step: PlannedChange, stopped: &impl Fn() -> bool) -> Option<()> {
        let cluster = self.cluster();
        let choice = step.choice;
        match step.membership_change {
            MembershipChange::Add { learner } => {
                let slot = pick(&cluster.free_slots(), choice)?;
                self.add(slot, learner, choice, stopped).await
            }
            MembershipChange::Promote => {
                let learner = pick(&self.listed(|member| member.is_learner), choice)?;
                self.promote(learner.id, stopped).await
            }
            MembershipChange::PromoteUnstarted => {
                let slot = pick(&cluster.free_slots(), choice)?;
                let id = self.join(slot, true, stopped).await?;
                if let Some(Ok(_)) = self.send(Command::Promote(id)).await
                    && cluster.handle().enter(|world| world.id_of(slot) != id)
                {
                    self.client.report(ClientEvent::PromotedBeforeStart(id));
                }
                cluster.settle(slot, id);
                Some(())
            }
            MembershipChange::Remove { leader } => {
                let victim = self.victim(leader, choice)?;
                self.remove(victim, stopped).await
            }
            MembershipChange::RemoveDead => {
                let victim = self.victim(false, choice)?;
                let slot = cluster.slot_at(&victim)?;
                cluster.hold(slot, true);
                cluster.handle().enter(|world| world.crash(slot));
                let done = self.remove(victim, stopped).await;
                cluster.hold(slot, false);
                if done.is_none() {
                    cluster.handle().enter(|world| world.start(slot));
                }
                done
            }
            MembershipChange::Update => {
                let member = pick(&self.listed(|_| true), choice)?;
                let base = member.peer_urls.first()?.clone();
                let other = format!("{base}-{}", choice % 1000);
                self.update(member.id, vec![base, other], stopped).await
            }
            MembershipChange::Replace { leader } => {
                let victim = self.victim(leader, choice)?;
                let slot = pick(&cluster.free_slots(), choice)?;
                self.add(slot, true, choice, stopped).await?;
                let url = peer_url(slot);
                let new = pick(&self.listed(|member| member.peer_urls.contains(&url)), 0)?;
                self.promote(new.id, stopped).await?;
                self.remove(victim, stopped).await
            }
            MembershipChange::Rejoin => {
                let victim = self.victim(false, choice)?;
                let slot = cluster.slot_at(&victim)?;
                self.remove(victim, stopped).await?;
                cluster.hold(slot, true);
                cluster.handle().enter(|world| world.crash(slot));
                let done = self.add(slot, choice.is_multiple_of(2), choice, stopped).await;
                cluster.hold(slot, false);
                done
            }
            MembershipChange::AddTaken => {
                let url = pick(&self.listed(|_| true), choice)?.peer_urls.first()?.clone();
                self.send(Command::Add { url, is_learner: false }).await?.err().map(|_| ())
            }
            MembershipChange::Zombie => {
                let slot = pick(&cluster.removed_slots(), choice)?;
                cluster.handle().enter(|world| world.start(slot));
                Some(())
            }
            MembershipChange::TooManyLearners => self.add_too_many(choice, stopped).await,
            MembershipChange::SameUrls => self.add_at_same_urls(choice, stopped).await,
            MembershipChange::RemoveAll => self.remove_all().await,
            MembershipChange::LoseOthers => self.lose_others().await,
            MembershipChange::RemoveWhileDown => self.remove_while_down(choice).await,
            MembershipChange::AddWhileDown => self.add_while_down(choice).await,
            MembershipChange::AddBeforeStart => self.add_before_start(stopped).await,
            MembershipChange::PromoteLagging => self.promote_lagging(choice, stopped).await,
            MembershipChange::Impossible => self.ask_impossible(choice, stopped).await,
        }
    }

    /// Adds a machine, and starts it after a while.
    async fn add(
        &mut self,
        slot: Slot,
        learner: bool,
        choice: u64,
        stopped: &impl Fn() -> bool,
    ) -> Option<()> {
        let id = self.join(slot, learner, stopped).await?;
        let cluster = self.cluster();
        let patience = cluster.settings().election.as_nanos() * (choice / 7 % 4);
        cluster.handle().sleep(patience).await;
        cluster.hold(slot, false);
        cluster.settle(slot, id);
        Some(())
    }

    async fn join(&mut self, slot: Slot, learner: bool, stopped: &impl Fn() -> bool) -> Option<MemberId> {
        let url = peer_url(slot);
        for _ in 0..TRIES {
            // An earlier attempt may have succeeded meanwhile.
            if let Some(found) = pick(&self.listed(|member| member.peer_urls.contains(&url)), 0) {
                return Some(found.id);
            }
            if stopped() {
                return None;
            }
            match self.send(Command::Add { url: url.clone(), is_learner: learner }).await {
                Some(Ok(id)) => return Some(id),
                Some(Err(ClientError::TooManyLearners)) => return None,
                _ => self.pause().await,
            }
        }
        None
    }

    /// Sends a command to a random member.
    async fn send(&mut self, command: Command) -> Answer {
        self.switch_member();
        command.send(&mut self.client).await
    }

    async fn promote(&mut self, id: MemberId, stopped: &impl Fn() -> bool) -> Option<()> {
        for _ in 0..2 * TRIES {
            match self.send(Command::Promote(id)).await {
                Some(Ok(_) | Err(ClientError::MemberNotLearner)) => return Some(()),
                _ if stopped() => return None,
                _ => self.pause().await,
            }
        }
        None
    }

    async fn remove(&mut self, victim: ListedMember, stopped: &impl Fn() -> bool) -> Option<()> {
        for _ in 0..TRIES {
            match self.send(Command::Remove(victim.id)).await {
                Some(Ok(_) | Err(ClientError::MemberNotFound)) => return Some(()),
                _ if stopped() => return None,
                _ => self.pause().await,
            }
        }
        None
    }

    async fn update(
        &mut self,
        id: MemberId,
        peer_urls: Vec<String>,
        stopped: &impl Fn() -> bool,
    ) -> Option<()> {
        for _ in 0..TRIES {
            match self.send(Command::Update(id, peer_urls.clone())).await {
                Some(Ok(_) | Err(ClientError::MemberNotFound | ClientError::PeerURLExist)) => return Some(()),
                _ if stopped() => return None,
                _ => self.pause().await,
            }
        }
        None
    }

    /// Picks a random member for the next request.
    fn switch_member(&mut self) {
        let living = self.client.cluster.living();
        self.client.member = if living.is_empty() { 0 } else { living[self.client.rng.index(living.len())] };
    }

    async fn pause(&mut self) {
        let election = self.client.cluster.settings().election.as_nanos();
        let pause = self.client.rng.between(election / 4, election);
        self.client.cluster.handle().sleep(pause).await;
    }

    fn listed(&self, which: impl Fn(&ListedMember) -> bool) -> Vec<ListedMember> {
        self.client.cluster.membership_log().newest().iter().filter(|member| which(member)).cloned().collect()
    }

    /// Picks a member to remove, if a majority of the remaining voters has been started.
    fn victim(&self, leader: bool, choice: u64) -> Option<ListedMember> {
        let cluster = &self.client.cluster;
        let leaders: Vec<ListedMember> = self.listed(|member| Some(member.id) == cluster.leader());
        let victim = match leader {
            true => pick(&leaders, choice)?,
            false => pick(&self.listed(|_| true), choice)?,
        };
        let others = self.listed(|member| !member.is_learner && member.id != victim.id);
        let settled = others.iter().filter(|member| cluster.is_settled(member)).count();
        (settled > others.len() / 2).then_some(victim)
    }
}

fn pick<T: Clone>(among: &[T], choice: u64) -> Option<T> {
    let at = choice.checked_rem(among.len() as u64)?;
    among.get(at as usize).cloned()
}

fn counted(membership_change: MembershipChange) -> &'static str {
    match membership_change {
        MembershipChange::Add { learner: false } => "reform: voter added",
        MembershipChange::Add { learner: true } => "reform: learner added",
        MembershipChange::Promote => "reform: learner promoted",
        MembershipChange::PromoteUnstarted => "reform: unstarted learner not promoted",
        MembershipChange::Remove { leader: true } => "reform: leader removed",
        MembershipChange::Remove { leader: false } => "reform: member removed",
        MembershipChange::RemoveDead => "reform: dead member removed",
        MembershipChange::Update => "reform: URLs changed",
        MembershipChange::Replace { leader: true } => "reform: leader replaced",
        MembershipChange::Replace { leader: false } => "reform: member replaced",
        MembershipChange::Rejoin => "reform: wiped machine joined again",
        MembershipChange::AddTaken => "reform: taken address refused",
        MembershipChange::Zombie => "reform: removed member started",
        MembershipChange::TooManyLearners => "reform: too many learners at once",
        MembershipChange::SameUrls => "reform: one machine added several times",
        MembershipChange::RemoveAll => "reform: all voters removed at once",
        MembershipChange::LoseOthers => "reform: one member went on alone",
        MembershipChange::RemoveWhileDown => "reform: removal asked while voters are missing",
        MembershipChange::AddWhileDown => "reform: addition asked while voters are missing",
        MembershipChange::AddBeforeStart => "reform: addition asked before a voter has started",
        MembershipChange::PromoteLagging => "reform: promotion of a lagging learner asked",
        MembershipChange::Impossible => "reform: impossible changes asked",
    }
}

/// Whether a membership change can be committed by the deadline. The probe is a no-op update of a member's URLs.
pub async fn can_still_change(client: Client, deadline: u64) -> bool {
    let mut operator = Operator { client, unsure: Flag::default() };
    let handle = operator.cluster().handle().clone();
    loop {
        let first = pick(&operator.listed(|_| true), 0);
        let over = || handle.now() >= deadline || handle.enter(|world| !world.violations().is_empty());
        let Some(ListedMember { id, peer_urls, .. }) = first else { return false };
        if operator.update(id, peer_urls, &over).await.is_some() {
            return true;
        }
        if over() {
            return false;
        }
    }
}

/// After the storm, starts every member of the cluster. Without a leader it also starts removed members: a member that
/// has not applied the removal may need their votes.
pub async fn keep_members_running(cluster: Cluster, stopped: impl Fn() -> bool) {
    let patience = 4 * cluster.settings().election.as_nanos();
    let mut led_at = cluster.handle().now();
    while !stopped() {
        // Observers learn the commit index of a single member only in this way.
        for slot in 0..cluster.len() {
            if let Some(update) = cluster.update(slot) {
                let applied = update.raft_status.applied;
                cluster.handle().enter(|world| world.observe(&WorldEvent::Looked { member: slot, applied }));
            }
        }
        for member in cluster.membership_log().newest().iter() {
            let Some(slot) = cluster.slot_at(member) else { continue };
            if !cluster.is_settled(member) {
                cluster.handle().enter(|world| world.crash(slot));
                cluster.settle(slot, member.id);
            } else {
                cluster.handle().enter(|world| {
                    if !world.is_up(slot) {
                        world.start(slot);
                    }
                });
            }
        }
        let now = cluster.handle().now();
        if cluster.leader().is_some() {
            led_at = now;
        } else if now - led_at > patience {
            led_at = now;
            for slot in cluster.removed_slots() {
                cluster.handle().enter(|world| world.start(slot));
            }
        }
        cluster.handle().sleep(50_000_000).await;
    }
}
