//! Membership changes that a cluster must refuse. The operator sets up the unsafe situation, requests the change once,
//! and undoes the setup. Checkers judge the response, since other faults may have changed the situation meanwhile.
use super::{
    Operator,
    command::{Answer, Command},
    pick,
};
use crate::world::membership_log::Acknowledged;
use detcd_core::{ClientError, MemberId};
use detcd_runtime_sim::{Slot, peer_url};

/// Peers notice a death within this time, unless their connection stays half-open.
const FAILURE_DETECTION_NS: u64 = 300_000_000;

/// The most election timeouts that the operator waits for a learner to fall behind.
const LAG_TIMEOUTS: u64 = 6;

/// Some if the outcome is known.
fn known(answer: &Answer) -> Option<()> {
    answer.as_ref()?.as_ref().err().is_none_or(ClientError::is_refusal).then_some(())
}

impl Operator {
    /// The voters and their machines, beginning with a random one. None unless all have a machine.
    fn voters_from(&self, choice: u64) -> Option<Vec<(MemberId, Slot)>> {
        let cluster = self.cluster();
        let listed = self.listed(|member| !member.is_learner).into_iter();
        let placed =
            listed.map(|it| Some((it.id, cluster.slot_at(&it).filter(|_| cluster.is_settled(&it))?)));
        let mut voters: Vec<(MemberId, Slot)> = placed.collect::<Option<_>>()?;
        let first = choice.checked_rem(voters.len() as u64)?;
        voters.rotate_left(first as usize);
        Some(voters)
    }

    /// Asks the first voter, while all but the first `healthy` are down or cut off from it.
    async fn ask_without(&mut self, voters: &[(MemberId, Slot)], healthy: usize, command: Command) -> Answer {
        let (cluster, asked, missing) = (self.cluster(), voters[0].1, &voters[healthy..]);
        let crashes = self.client.rng.coin();
        let is_calm = || cluster.handle().enter(|world| world.is_calm);
        let was_calm = is_calm();
        for &(_, slot) in missing {
            if crashes {
                self.take_down(slot);
            } else {
                cluster.handle().enter(|world| world.cut_half_open(asked, slot));
            }
        }
        if crashes && !missing.is_empty() {
            cluster.handle().sleep(FAILURE_DETECTION_NS).await;
        }
        self.client.member = asked;
        let answer = command.send(&mut self.client).await;
        for &(_, slot) in missing {
            if crashes {
                self.bring_up(slot);
            } else if is_calm() == was_calm {
                // Otherwise the end of the storm has mended this cut, and any other belongs to a lasting fault.
                cluster.handle().enter(|world| {
                    world.mend(asked, slot);
                    world.mend(slot, asked);
                });
            }
        }
        answer
    }

    fn take_down(&self, slot: Slot) {
        self.client.cluster.hold(slot, true);
        self.client.cluster.handle().enter(|world| world.crash(slot));
    }

    fn bring_up(&self, slot: Slot) {
        self.client.cluster.hold(slot, false);
        self.client.cluster.handle().enter(|world| world.start(slot));
    }

    /// Starts the member that an addition has made, if any.
    fn start_added(&self, slot: Slot, answer: &Answer) -> Option<()> {
        if let Some(Ok(id)) = answer {
            self.client.cluster.settle(slot, *id);
        }
        known(answer)
    }

    /// Removes a live voter while the remaining voters are one short of a quorum. A sole voter is asked to remove
    /// itself.
    pub(super) async fn remove_while_down(&mut self, choice: u64) -> Option<()> {
        let voters = self.voters_from(choice)?;
        let healthy = voters.len().div_ceil(2);
        let (victim, _) = pick(&voters[..healthy], choice / 7)?;
        known(&self.ask_without(&voters, healthy, Command::Remove(victim)).await)
    }

    /// Adds a member while the live voters are one short of the enlarged cluster's quorum.
    pub(super) async fn add_while_down(&mut self, choice: u64) -> Option<()> {
        let (voters, slot) = (self.voters_from(choice)?, pick(&self.cluster().free_slots(), choice)?);
        let add = Command::Add { url: peer_url(slot), is_learner: (choice / 7).is_multiple_of(4) };
        let answer = self.ask_without(&voters, voters.len().div_ceil(2), add).await;
        self.start_added(slot, &answer)
    }

    /// Adds a voter, and a second one before the first has started.
    pub(super) async fn add_before_start(&mut self, stopped: &impl Fn() -> bool) -> Option<()> {
        let cluster = self.cluster();
        let [first, second, ..] = cluster.free_slots()[..] else { return None };
        let id = self.join(first, false, stopped).await?;
        let answer = self.send(Command::Add { url: peer_url(second), is_learner: false }).await;
        cluster.settle(first, id);
        self.start_added(second, &answer)
    }

    /// Promotes a learner that has run, and was down while the log grew. Adds one first if there is none.
    pub(super) async fn promote_lagging(&mut self, choice: u64, stopped: &impl Fn() -> bool) -> Option<()> {
        let (cluster, election_ns) = (self.cluster(), self.cluster().settings().election.as_nanos());
        if self.listed(|member| member.is_learner).is_empty() {
            let slot = pick(&cluster.free_slots(), choice)?;
            cluster.settle(slot, self.join(slot, true, stopped).await?);
            cluster.handle().sleep(election_ns).await;
        }
        let learner = pick(&self.listed(|member| member.is_learner && cluster.is_settled(member)), choice)?;
        let slot = cluster.slot_at(&learner).filter(|_| !stopped())?;
        let commit = || cluster.updates().map(|(_, update)| update.raft_status.commit).max().unwrap_or(0);
        let far = commit() * 5 / 4;
        self.take_down(slot);
        for _ in 0..LAG_TIMEOUTS {
            if commit() <= far && !stopped() {
                cluster.handle().sleep(election_ns).await;
            }
        }
        let answer = self.send(Command::Promote(learner.id)).await;
        self.bring_up(slot);
        known(&answer)
    }

    /// Asks for a few changes that the member list rules out.
    pub(super) async fn ask_impossible(&mut self, choice: u64, stopped: &impl Fn() -> bool) -> Option<()> {
        for _ in 0..3 {
            self.switch_member();
            let commands = self.impossible(MemberId(choice | 1 << 63));
            let command = pick(&commands, self.client.rng.u64()).filter(|_| !stopped())?;
            known(&command.send(&mut self.client).await)?;
        }
        Some(())
    }

    /// The changes that the client's member must refuse. None of them harms the run if it comes late and succeeds.
    fn impossible(&self, unknown: MemberId) -> Vec<Command> {
        let (cluster, listed) = (self.cluster(), self.listed(|_| true));
        let is_removed = |id: &MemberId| cluster.membership_log().contains(Acknowledged::Removed(*id));
        let mut commands = Vec::new();
        for id in cluster.member_ids().into_iter().filter(is_removed).chain([unknown]) {
            let update = Command::Update(id, vec!["http://nowhere:2380".to_owned()]);
            commands.extend([Command::Remove(id), Command::Promote(id), update]);
        }
        if let Some(update) = cluster.update(self.client.member) {
            let voters = update.view.members.iter().filter(|member| !member.is_learner);
            commands.extend(voters.take(2).map(|voter| Command::Promote(voter.id)));
        }
        // A member's first URL identifies its machine, so only the second URL duplicates another member's.
        for owner in &listed {
            let other = listed.iter().find(|other| other.id != owner.id);
            if let Some((taken, other)) = owner.peer_urls.get(1).zip(other) {
                let urls = other.peer_urls.iter().take(1).chain([taken]).cloned().collect();
                commands.push(Command::Update(other.id, urls));
            }
        }
        let learners = listed.iter().filter(|member| member.is_learner).count();
        let free = cluster.free_slots().pop().filter(|_| learners >= cluster.settings().learners_max);
        commands.extend(free.map(|slot| Command::Add { url: peer_url(slot), is_learner: true }));
        commands
    }
}
