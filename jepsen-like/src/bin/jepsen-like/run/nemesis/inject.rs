//! Injects and heals faults, one at a time.

use std::path::PathBuf;
use std::time::Duration;

use detcd_jepsen_like::{
    history::{Outcome, Request},
    report,
};

use super::{Fault, Mount, Targets, admin, clock, disk, network};
use crate::etcd::log_tail;
use crate::run::checkers::Observations;
use crate::run::client::Client;
use crate::run::cluster::{Cluster, PORT_TAKEN};
use crate::run::console::print_at;
use crate::run::links::LinkTable;

/// The longest wait for a healthy cluster before the next fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest wait for a member with a corrupt WAL to serve or to exit.
const DAMAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that a member may need to exit after it detects a full disk or a corrupt WAL.
const EXIT_DELAY: Duration = Duration::from_secs(2);

pub struct FaultInjector {
    pub cluster: Cluster,
    /// The small file system, and the member that uses it.
    pub mount: Option<(usize, Mount)>,
    /// The path of libfaketime.
    pub clocks: Option<PathBuf>,
    pub client: Client,
    pub observations: Observations,
    pub faults: Vec<report::Fault>,
}

impl FaultInjector {
    /// Injects a fault for its duration, and waits until the cluster has recovered. An error is not a violation:
    /// this program or the machine has failed.
    pub async fn inject(&mut self, fault: &Fault) -> Result<(), String> {
        let from = self.client.context.recorder.now();
        let leader = admin::leader(&self.cluster).await.unwrap_or(0);
        let outcome = self.execute(fault, leader).await?;
        self.cluster.links.change(LinkTable::default());
        let upto = self.client.context.recorder.now();
        let text = if outcome.is_empty() { fault.to_string() } else { format!("{fault}: {outcome}") };
        print_at(from, &text);
        self.faults.push(report::Fault { from, upto, text });
        let excused =
            matches!(fault, Fault::DiskFull { .. }).then(|| self.mount.as_ref().map(|(owner, _)| *owner));
        self.restart_exited(excused.flatten()).await?;
        self.recover().await;
        Ok(())
    }

    /// Waits until the cluster is healthy and returns the first member's version.
    pub async fn serves(&mut self) -> Result<String, String> {
        self.recover().await;
        admin::status(&self.cluster, 0).await.map(|status| status.version)
    }

    fn select(&self, targets: Targets, leader: usize) -> Vec<usize> {
        let members = self.cluster.len();
        let from_leader = |n: usize| (leader + n) % members;
        match targets {
            Targets::Leader => vec![leader],
            Targets::Follower(n) => vec![from_leader(1 + n as usize % (members - 1).max(1))],
            Targets::Most => (0..=members / 2).map(from_leader).collect(),
            Targets::All => (0..members).collect(),
        }
    }

    fn names(&self, members: &[usize]) -> String {
        members.iter().map(|member| self.cluster.name(*member)).collect::<Vec<_>>().join(", ")
    }

    /// Injects a fault and waits for its end. Returns details for the report.
    async fn execute(&mut self, fault: &Fault, leader: usize) -> Result<String, String> {
        let members = self.cluster.len();
        match fault {
            Fault::Kill { targets, duration } => {
                let hit = self.select(*targets, leader);
                for member in &hit {
                    self.cluster.kill(*member).await?;
                }
                tokio::time::sleep(*duration).await;
                for member in &hit {
                    self.cluster.start_member(*member).await?;
                }
                Ok(self.names(&hit))
            }
            Fault::Pause { targets, duration } => {
                let hit = self.select(*targets, leader);
                hit.iter().try_for_each(|member| self.cluster.pause(*member))?;
                tokio::time::sleep(*duration).await;
                hit.iter().try_for_each(|member| self.cluster.resume(*member))?;
                Ok(self.names(&hit))
            }
            Fault::Restart { targets } => {
                let hit = self.select(*targets, leader);
                for member in &hit {
                    self.cluster.stop(*member).await?;
                    self.cluster.start_member(*member).await?;
                }
                Ok(self.names(&hit))
            }
            Fault::Partition { shape, link, duration } => {
                self.cluster.links.change(shape.links(members, leader, *link));
                tokio::time::sleep(*duration).await;
                Ok(format!("{} led", self.cluster.name(leader)))
            }
            Fault::Links { link, duration } => {
                self.cluster.links.change(network::everywhere(members, *link));
                tokio::time::sleep(*duration).await;
                Ok(String::new())
            }
            Fault::Clients { link, duration } => {
                self.cluster.links.change(network::clients(leader, *link));
                tokio::time::sleep(*duration).await;
                Ok(self.cluster.name(leader))
            }
            Fault::Clock { targets, seconds } => {
                let hit = self.select(*targets, leader);
                let library = self.clocks.clone().ok_or("libfaketime is missing")?;
                for member in &hit {
                    self.cluster.stop(*member).await?;
                    self.cluster.start_with(*member, &clock::environment(&library, *seconds)).await?;
                }
                Ok(self.names(&hit))
            }
            Fault::DiskFull { duration } => {
                let (owner, mount) = self.mount.as_ref().ok_or("the small file system is missing")?;
                disk::fill(&mount.folder)?;
                tokio::time::sleep(*duration).await;
                disk::free(&mount.folder)?;
                tokio::time::sleep(EXIT_DELAY).await;
                Ok(self.cluster.name(*owner))
            }
            Fault::Damage { targets, damage } => self.damage(self.select(*targets, leader)[0], *damage).await,
            Fault::Member { targets } => {
                let member = self.select(*targets, leader)[0];
                self.replace(member).await
            }
            Fault::Leader { times } => {
                let mut moved = vec![self.cluster.name(leader)];
                for _ in 0..*times {
                    let Some(from) = admin::leader(&self.cluster).await else { continue };
                    let to = (from + 1 + self.client.rng.below(members as u64 - 1) as usize) % members;
                    // A transfer to a lagging member may fail, which is no violation.
                    if admin::move_leader(&self.cluster, from, to).await.is_ok() {
                        moved.push(self.cluster.name(to));
                    }
                }
                Ok(moved.join(" -> "))
            }
            Fault::Compact { times, kept } => {
                for _ in 0..*times {
                    if let Some(Outcome::Ok(newest)) = self.client.send(Request::get("newest")).await {
                        let revision = newest.revision() - kept;
                        if revision > 0 {
                            self.client.send(Request::Compact { revision }).await;
                        }
                    }
                }
                Ok(String::new())
            }
        }
    }

    async fn damage(&mut self, member: usize, damage: super::damage::Damage) -> Result<String, String> {
        self.cluster.kill(member).await?;
        let name = self.cluster.name(member);
        if !self.others_make_progress().await {
            self.cluster.start_member(member).await?;
            return Ok(format!("skipped, since the others made no progress without {name}"));
        }
        let done = damage.apply(&self.cluster.data(member))?;
        self.cluster.start_member(member).await?;
        let serves = self.cluster.until(DAMAGE_TIMEOUT, async |cluster| {
            cluster.ended(member).is_some()
                || admin::status(cluster, member).await.is_ok_and(|status| status.leader != 0)
        });
        let is_decided = serves.await;
        tokio::time::sleep(EXIT_DELAY).await;
        if is_decided && self.cluster.ended(member).is_none() {
            return Ok(format!("{done}; {name} serves"));
        }
        let replaced = self.replace(member).await?;
        Ok(format!("{done}; {name} refused to start, which is correct; {replaced}"))
    }

    /// Whether the other members can commit a write. If so, they are a quorum with every acknowledged write, and the
    /// damaged member may safely lose data. Otherwise the damage could leave a write on only a minority, which Raft
    /// does not tolerate.
    async fn others_make_progress(&mut self) -> bool {
        let client = &mut self.client;
        let is_agreed = async |_: &mut Cluster| {
            matches!(client.send(Request::put("goes-on", "")).await, Some(Outcome::Ok(_)))
        };
        self.cluster.until(RECOVERY_TIMEOUT, is_agreed).await
    }

    /// Replaces a member by an empty one.
    async fn replace(&mut self, member: usize) -> Result<String, String> {
        let old = self.cluster.name(member);
        self.cluster.kill(member).await?;
        let mut id = None;
        let mut last = String::new();
        let replaced = self.cluster.until(RECOVERY_TIMEOUT, async |cluster| {
            let asked = async {
                let id = match id {
                    Some(id) => id,
                    None => *id.insert(admin::id(cluster, member).await?),
                };
                admin::replace(cluster, id, member).await
            };
            asked.await.map_err(|error| last = error).is_ok()
        });
        if !replaced.await {
            return Err(format!("cannot replace {old}: {last}"));
        }
        self.cluster.replace(member)?;
        self.cluster.start_member(member).await?;
        Ok(format!("{} for {old}", self.cluster.name(member)))
    }

    /// Restarts members that have exited on their own. Such an exit is a violation unless a fault explains it.
    pub async fn restart_exited(&mut self, excused: Option<usize>) -> Result<(), String> {
        for member in 0..self.cluster.len() {
            if let Some(status) = self.cluster.ended(member) {
                let name = self.cluster.name(member);
                let log = log_tail(&self.cluster.log(member));
                let excuse = match excused == Some(member) {
                    true => Some("for lack of space"),
                    // On a busy machine, a member can fail to bind its port long after it was spawned.
                    false => log.contains(PORT_TAKEN).then_some("because its port was taken"),
                };
                if let Some(why) = excuse {
                    let now = self.client.context.recorder.now();
                    print_at(now, &format!("{name} ended {why} and is restarted"));
                } else {
                    self.observations
                        .note("members", Err(format!("{name} ended by itself with {status}:\n{log}")));
                }
                self.cluster.kill(member).await?;
                self.cluster.start_member(member).await?;
            }
        }
        Ok(())
    }

    /// Waits until every member knows a leader.
    async fn recover(&mut self) {
        let is_well = async |cluster: &mut Cluster| {
            for member in 0..cluster.len() {
                if !admin::status(cluster, member).await.is_ok_and(|status| status.leader != 0) {
                    return false;
                }
            }
            true
        };
        // The final checks report a cluster that never recovers.
        self.cluster.until(RECOVERY_TIMEOUT, is_well).await;
    }
}
