//! A running cluster whose members are chosen by their roles.
use detcd_core::{Config, Member, MemberId, RaftStatus, SeededBugs, Span};
use detcd_driver::Node;
use detcd_proto::etcdserverpb::MemberAddRequest;
use detcd_runtime_sim::{Event, Receiver, Rng, Sim, Slot, founder, oneshot, peer_url};
use detcd_testkit::{
    invariants::{ConfirmedReads, OneLeaderPerTerm},
    property::{Checked, Stage, same},
};
use std::ops::{Deref, Range};

pub const ELECTION_NS: u64 = 1_000_000_000;
pub const HEARTBEAT_NS: u64 = ELECTION_NS / 4;
/// etcd's request timeout.
pub const REQUEST_NS: u64 = 5_000_000_000 + 2 * ELECTION_NS;
/// Enough for a leader to step down, and for several split votes.
pub const RECOVERY_NS: u64 = 16 * ELECTION_NS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    Learner,
    TransferTarget,
}

/// The voters have the first slots. A further machine is for a learner.
#[derive(Clone)]
pub struct Cluster {
    stage: Stage,
    pub voters: usize,
    bugs: SeededBugs,
    tune: fn(&mut Config),
}

impl Deref for Cluster {
    type Target = Stage;

    fn deref(&self) -> &Stage {
        &self.stage
    }
}

impl Cluster {
    pub async fn found(
        stage: &Stage,
        voters: usize,
        bugs: SeededBugs,
        tune: fn(&mut Config),
    ) -> Checked<Cluster> {
        stage.handle.enter(|world| {
            world.link_settings.bugs = bugs;
            world.add_observer(OneLeaderPerTerm::default());
            world.add_observer(ConfirmedReads::new(world.len()));
            (voters..world.len()).for_each(|slot| world.keep_down(slot, true));
        });
        let cluster = Cluster { stage: stage.clone(), voters, bugs, tune };
        cluster.boot(0..voters).await?;
        let has_version = || {
            same(
                "a new leader sets the cluster version",
                cluster.running(0)?.latest().view.cluster_version.is_some(),
                true,
            )
        };
        cluster.eventually(ELECTION_NS, has_version).await?;
        Ok(cluster)
    }

    /// Starts the voters, and the learner if it has a machine.
    pub async fn complete(
        stage: &Stage,
        voters: usize,
        bugs: SeededBugs,
        tune: fn(&mut Config),
    ) -> Checked<Cluster> {
        let cluster = Cluster::found(stage, voters, bugs, tune).await?;
        if cluster.slots().len() > voters {
            cluster.add_learner().await?;
            cluster.boot(cluster.slots()).await?;
        }
        Ok(cluster)
    }

    /// Adds the learner to the membership, without starting it.
    pub async fn add_learner(&self) -> Checked<MemberId> {
        let request = MemberAddRequest { peer_urls: vec![peer_url(self.voters)], is_learner: true };
        let added = self.call(self.leader()?, |node| async move { node.member_add(request).await }).await;
        let id = MemberId(
            added.map_err(|error| format!("adding a learner: {error}"))?.member.unwrap_or_default().id,
        );
        self.handle.enter(|world| {
            world.rename(self.voters, id);
            world.keep_down(self.voters, false);
        });
        Ok(id)
    }

    /// Starts the machines, and waits until these members serve.
    pub async fn boot(&self, slots: Range<Slot>) -> Checked {
        let Cluster { voters, bugs, tune, .. } = *self;
        let ids = Vec::from_iter(self.slots().map(|slot| self.id(slot)));
        self.start(move |slot| {
            let mut config = Config {
                me: Member { id: ids[slot], ..founder(slot) },
                heartbeat_interval: Span(HEARTBEAT_NS),
                election_timeout: Span(ELECTION_NS),
                watch_progress_interval: Span(ELECTION_NS),
                strict_reconfig_check: false,
                learner_reads: true,
                bugs,
                ..Stage::config(slot, voters)
            };
            config.bootstrap.retain(|_| slot < voters);
            tune(&mut config);
            config
        });
        self.eventually(2 * RECOVERY_NS, || {
            for slot in slots.clone() {
                ensure!(self.status(slot)?.is_published, "m{} does not become ready", slot + 1);
            }
            self.handle.enter(|world| world.broken_link()).map_or(Ok(()), Err)
        })
        .await
    }

    pub fn slots(&self) -> Range<Slot> {
        0..self.handle.enter(|world| world.len())
    }

    pub fn id(&self, slot: Slot) -> MemberId {
        self.handle.enter(|world| world.id_of(slot))
    }

    pub fn running(&self, slot: Slot) -> Checked<Node<Sim>> {
        self.node(slot).ok_or_else(|| format!("m{} is down", slot + 1))
    }

    pub fn status(&self, slot: Slot) -> Checked<RaftStatus> {
        Ok(self.running(slot)?.latest().raft_status)
    }

    pub fn follows(&self, slot: Slot, leader: Slot) -> bool {
        self.status(slot).is_ok_and(|status| status.leader == Some(self.id(leader)))
    }

    /// The leader with the highest term.
    pub fn leader(&self) -> Checked<Slot> {
        let leaders = self.slots().filter(|slot| self.follows(*slot, *slot));
        let newest = leaders.max_by_key(|slot| self.status(*slot).map_or(0, |status| status.term));
        newest.ok_or_else(|| "no member leads".into())
    }

    pub fn voter_except(&self, excluded: &[Slot], rng: &mut Rng) -> Slot {
        *rng.pick(&Vec::from_iter((0..self.voters).filter(|slot| !excluded.contains(slot))))
    }

    pub fn member_in(&self, role: Role, rng: &mut Rng) -> Checked<Slot> {
        Ok(match role {
            Role::Leader => self.leader()?,
            Role::Follower | Role::TransferTarget => self.voter_except(&[self.leader()?], rng),
            Role::Learner => self.voters,
        })
    }

    pub fn note(&self, line: &str) {
        self.handle.enter(|world| world.record(&Event::Harness { line }));
    }

    /// Runs a task in a member's process.
    pub fn spawn_on<T: Send + 'static>(
        &self,
        slot: Slot,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Receiver<T> {
        let (sender, result) = oneshot();
        self.handle.spawn_on(slot, "operator", async move { sender.send(task.await) });
        result
    }

    /// Repeats a check until it passes, or returns its last failure.
    pub async fn eventually<T>(&self, within_ns: u64, check: impl Fn() -> Checked<T>) -> Checked<T> {
        let deadline = self.handle.now() + within_ns;
        loop {
            match check() {
                Err(_) if self.handle.now() < deadline => self.sleep_ms(100).await,
                result => return result.map_err(|why| format!("after {} ms, {why}", within_ns / 1_000_000)),
            }
        }
    }
}
