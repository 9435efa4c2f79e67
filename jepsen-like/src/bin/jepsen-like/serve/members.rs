//! The members behind the proxies, and the administrative calls that faults need.

use std::path::Path;
use std::time::{Duration, Instant};

use detcd_proto::{Message, etcdserverpb as pb};

use crate::etcd::{Address, Connection, Metadata, log_tail, path};
use crate::run::cluster::{Cluster, PORT_TAKEN, Settings};

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The members' direct addresses, which bypass the proxies.
pub struct Members {
    addresses: Vec<Address>,
}

/// Starts members with the client ports in `advertised` as their advertised ports, and waits until all members serve.
pub async fn start(
    program: &Path,
    folder: &Path,
    seed: u64,
    advertised: &[u16],
) -> Result<(Cluster, Members), String> {
    let settings = Settings { advertised, has_no_partitions: true, ..Settings::default() };
    let mut cluster = Cluster::start(program, folder, advertised.len(), seed, settings).await?;
    let mut members = Members::of(&cluster);
    let begin = Instant::now();
    for member in 0..cluster.len() {
        while let Err(error) = members.revision(member).await {
            // On a busy machine, a member can take long to notice that its port is taken.
            for late in 0..cluster.len() {
                if cluster.ended(late).is_some() && log_tail(&cluster.log(late)).contains(PORT_TAKEN) {
                    cluster.start_member(late).await?;
                    members = Members::of(&cluster);
                }
            }
            if let Some(ended) = ended(&mut cluster) {
                return Err(ended);
            }
            if begin.elapsed() > START_TIMEOUT {
                return Err(format!(
                    "{} does not serve: {error}\n{}",
                    cluster.name(member),
                    log_tail(&cluster.log(member))
                ));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok((cluster, members))
}

/// Describes the first member that has exited, which no fault excuses.
pub fn ended(cluster: &mut Cluster) -> Option<String> {
    (0..cluster.len()).find_map(|member| {
        let status = cluster.ended(member)?;
        let tail = log_tail(&cluster.log(member));
        Some(format!("the member {} ended by itself with {status}:\n{tail}", cluster.name(member)))
    })
}

impl Members {
    fn of(cluster: &Cluster) -> Members {
        Members {
            addresses: (0..cluster.len()).filter_map(|member| cluster.direct_address(member)).collect(),
        }
    }

    #[cfg(test)]
    pub fn at(addresses: Vec<Address>) -> Members {
        Members { addresses }
    }

    pub fn address(&self, member: usize) -> &Address {
        &self.addresses[member]
    }

    pub fn len(&self) -> usize {
        self.addresses.len()
    }

    async fn ask<Q: Message, A: Message + Default>(
        &self,
        member: usize,
        method: &'static str,
        request: &Q,
    ) -> Result<A, String> {
        let connection = Connection::connect(&self.addresses[member]).await?;
        connection.call(method, &Metadata::new(), request).await.map_err(|status| status.message().to_owned())
    }

    /// The latest revision.
    pub async fn revision(&self, member: usize) -> Result<i64, String> {
        let request = pb::RangeRequest { key: vec![0].into(), ..pb::RangeRequest::default() };
        let answer: pb::RangeResponse = self.ask(member, path::RANGE, &request).await?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    pub async fn compact(&self, revision: i64) -> Result<(), String> {
        let request = pb::CompactionRequest { revision, physical: false };
        self.ask::<_, pb::CompactionResponse>(0, path::COMPACT, &request).await.map(drop)
    }

    pub async fn has_lease(&self, lease: i64) -> Result<bool, String> {
        let request = pb::LeaseTimeToLiveRequest { id: lease, keys: false };
        let answer: pb::LeaseTimeToLiveResponse = self.ask(0, path::LEASE_TIME_TO_LIVE, &request).await?;
        Ok(answer.ttl >= 0)
    }

    /// Transfers leadership to the next member. Returns the old and the new leader.
    pub async fn change_leader(&self) -> Result<(usize, usize), String> {
        let mut ids = Vec::new();
        let mut leader = 0;
        for member in 0..self.len() {
            let status: pb::StatusResponse = self.ask(member, path::STATUS, &pb::StatusRequest {}).await?;
            ids.push(status.header.map_or(0, |header| header.member_id));
            leader = status.leader;
        }
        let from = ids.iter().position(|id| *id == leader).ok_or("there is no leader")?;
        let to = (from + 1) % ids.len();
        let request = pb::MoveLeaderRequest { target_id: ids[to] };
        self.ask::<_, pb::MoveLeaderResponse>(from, path::MOVE_LEADER, &request).await?;
        Ok((from, to))
    }
}
