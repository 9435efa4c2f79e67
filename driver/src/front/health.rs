//! The health checks of etcd's HTTP endpoints.
use crate::{Node, Runtime};
use detcd_core::ClientError;
use detcd_proto::etcdserverpb::AlarmType;

/// The individual checks of `/livez` and `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthProbe {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl<R: Runtime> Node<R> {
    /// Serves `/health`. The error is etcd's reason string. `exclude` names the alarms to ignore.
    pub async fn health(&self, exclude: &[String], serializable: bool) -> Result<(), String> {
        let healthy = self.check_health(exclude, serializable).await;
        let meters = self.meters();
        if healthy.is_ok() { &meters.health_successes } else { &meters.health_failures }.add(1);
        healthy
    }

    async fn check_health(&self, exclude: &[String], serializable: bool) -> Result<(), String> {
        let update = self.latest();
        let is_excluded = |name: &str| exclude.iter().any(|excluded| excluded == name);
        if self.is_disk_full() && !is_excluded("NOSPACE") {
            return Err("ALARM NOSPACE".to_string());
        }
        for alarm in update.view.alarms.iter() {
            let name = match AlarmType::try_from(alarm.alarm) {
                Ok(AlarmType::Nospace) => "NOSPACE",
                Ok(AlarmType::Corrupt) => "CORRUPT",
                Ok(AlarmType::None) | Err(_) => "UNKNOWN",
            };
            if !is_excluded(name) {
                return Err(format!("ALARM {name}"));
            }
        }
        if !serializable {
            if update.raft_status.leader.is_none() {
                return Err("RAFT NO LEADER".to_string());
            }
            self.wait_for_read_index().await.map_err(|error| format!("RANGE ERROR:{error}"))?;
        }
        Ok(())
    }

    /// Runs one check of `/livez` or `/readyz`. The error is the message that the endpoint shows.
    pub async fn probe(&self, probe: HealthProbe) -> Result<(), String> {
        match probe {
            HealthProbe::DataCorruption => {
                let corrupt = i32::from(AlarmType::Corrupt);
                match self.latest().view.alarms.iter().any(|alarm| alarm.alarm == corrupt) {
                    true => Err("alarm activated: CORRUPT".to_string()),
                    false => Ok(()),
                }
            }
            // The latest state can always be read.
            HealthProbe::SerializableRead => Ok(()),
            HealthProbe::LinearizableRead => {
                self.wait_for_read_index().await.map_err(|error: ClientError| error.to_string())
            }
            HealthProbe::NonLearner => match self.latest().raft_status.is_learner {
                true => Err("not supported for learner".to_string()),
                false => Ok(()),
            },
        }
    }
}
