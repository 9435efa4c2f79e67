//! The cluster version and downgrades, while the leader's peer poses as other releases of etcd.
use super::{
    metrics::observations,
    rig::{Check, Node, Rig, Shared, ensure, ensure_eq, leads, varied},
    setup::snapshot_of,
};
use detcd_core::{ClientError, Config, Span, View, state::State, version::SERVER_VERSION};
use detcd_driver::{CallFailed, PeerCall, PeerResponse, Versions};
use detcd_proto::etcdserverpb::{self as pb, downgrade_request::DowngradeAction};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::Property;
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "versions",
    rule: "the cluster version follows the oldest member or a downgrade, and an incompatible member does not start",
    share: 10,
    expected: &["versions: the cluster version falls"],
    play: |context| Rig::play(context, 2, play),
};

/// Versions are minor versions of etcd 3 here.
const OURS: u32 = SERVER_VERSION.minor;
const OLDEST_PEER: u32 = 5;
/// With this interval, only a new leader checks whether a downgrade is complete.
const RARELY: Span = Span::secs(3_600);

/// etcd's `version.Monitor`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Model {
    cluster: u32,
    target: Option<u32>,
    /// `None` if the peer does not respond.
    peer: Option<u32>,
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let downgrade_check_interval =
        *rng.pick(&[None, Some(Span::secs(1)), Some(RARELY), Some(RARELY), Some(Span::secs(4))]);
    let config = Config { downgrade_check_interval, ..rig.config(2) };
    let cluster = *rng.pick(&[0, OLDEST_PEER - 1, OLDEST_PEER - 1, OLDEST_PEER, OURS, OURS, OURS, OURS + 1]);
    let mut model =
        Model { cluster, target: None, peer: *rng.pick(&[None, Some(OLDEST_PEER - 1), Some(OLDEST_PEER)]) };
    if cluster == OURS && rng.coin() {
        // The cluster comes from the next release, and the peer may not be replaced yet.
        (model.target, model.peer) = (Some(OURS), Some(OURS + u32::from(rng.permille(700))));
    }
    let polls = Arc::<Shared<[u64; 2]>>::default();
    let peer = pose(rig, polls.clone(), rng);
    *peer.lock() = model.peer;
    let view = View {
        cluster_version: Some(text(cluster).into()),
        downgrade: model.target.map(|target| text(target).into()),
        ..State::new(&config).view()
    };
    let snapshot = snapshot_of(view);
    (0..2).try_for_each(|slot| rig.restore(slot, &config, &snapshot))?;

    // The peer starts first, so that it responds to the member's compatibility check.
    rig.enter(|world| world.keep_down(0, true));
    rig.start(&config);
    rig.settle().await;
    rig.enter(|world| world.keep_down(0, false));
    rig.start(&config);
    let is_peer_too_old =
        (1..OLDEST_PEER).contains(&cluster) && model.peer.is_some_and(|peer| peer < OLDEST_PEER);
    if cluster > OURS || is_peer_too_old {
        rig.until(format_args!("a member refuses {model:?}"), || rig.logged(0, "Halt") > 0).await?;
        return rig.ensure_logged(0, if is_peer_too_old { "runs etcd 3.4" } else { "version 3.8" });
    }
    let node = rig.ready(0).await?;
    rig.ready(1).await?;
    model.converge(rig, &node).await?;
    for _ in 0..3 {
        let before = model;
        if model.target.is_some() && rng.permille(600) {
            model.peer = *rng.pick(&[model.target, model.target, None]);
        } else if model.peer != Some(OURS) && rng.coin() {
            model.peer = Some(OURS);
        } else {
            for _ in 0..8 {
                if model == before {
                    model.downgrade(&node, rng).await?;
                }
            }
        }
        *peer.lock() = model.peer;
        if downgrade_check_interval == Some(RARELY) && [model.target, model.peer] == [Some(OURS); 2] {
            rig.sleep_ms(5_000).await;
            ensure("a downgrade lasts until its check", node.latest().view.downgrade.is_some())?;
            rig.ready(usize::from(!leads(&node))).await?.transfer_leadership(None).await?;
        }
        model.converge(rig, &node).await?;
    }
    *polls.lock() = [0; 2];
    rig.sleep_ms(4_500).await;
    let [to_leader, to_follower] = [!leads(&node), leads(&node)].map(|slot| polls.lock()[usize::from(slot)]);
    ensure(
        "only the leader polls versions, at its intervals",
        to_leader == 0 && (1..=5).contains(&to_follower),
    )?;
    let series = node.meters().cluster_versions.merge_current([text(model.cluster)]);
    ensure("the metric keeps the first version", series.contains(&(text(cluster), cluster == model.cluster)))
}

/// Makes each member report the returned version to its peer, and count the polls that it gets.
fn pose(rig: &Rig, polls: Arc<Shared<[u64; 2]>>, rng: &mut Rng) -> Arc<Shared<Option<u32>>> {
    let (version, patch) =
        (Arc::<Shared<Option<u32>>>::default(), *rng.pick(&["0", "12", "0-rc.1", "3+git"]));
    rig.intercept((version.clone(), polls), move |(reported, polls), slot, _, served| async move {
        match served.await {
            Ok(PeerResponse::Version(versions)) => {
                polls.lock()[slot] += 1;
                let minor = reported.lock().ok_or(CallFailed::Unreachable)?;
                Ok(PeerResponse::Version(Versions { server: format!("3.{minor}.{patch}"), ..versions }))
            }
            response => response,
        }
    });
    version
}

impl Model {
    async fn downgrade(&mut self, node: &Node, rng: &mut Rng) -> Check {
        let action =
            *rng.pick(&[DowngradeAction::Validate, DowngradeAction::Enable, DowngradeAction::Cancel]);
        let minor = self.cluster.saturating_sub(*rng.pick(&[0, 1, 1, 1, 2]));
        let is_malformed = rng.permille(250);
        let forms: &[_] = if is_malformed {
            &["", "3", "v3.N", "3.x", "3.N.x", "3.N.0.0"]
        } else {
            &["3.N", "3.N.0", "3.N.9"]
        };
        let version = rng.pick(forms).replace('N', &minor.to_string());
        let (before, mut expected) = (*self, Ok(format!("3.{}", self.cluster)));
        match action {
            DowngradeAction::Cancel => self.target = None,
            _ if is_malformed => expected = Err(ClientError::WrongDowngradeVersionFormat),
            _ if minor + 1 != self.cluster => expected = Err(ClientError::InvalidDowngradeTargetVersion),
            _ if self.target.is_some() => expected = Err(ClientError::DowngradeInProcess),
            DowngradeAction::Enable => self.target = Some(minor),
            DowngradeAction::Validate => {}
        }
        let response =
            node.downgrade(pb::DowngradeRequest { action: action.into(), version: version.clone() }).await;
        ensure_eq(
            format_args!("{action:?} `{version}` in {before:?}"),
            response.map(|response| response.version),
            expected,
        )
    }

    /// Waits for a round of the leader's monitor, and compares every place that shows a version.
    async fn converge(&mut self, rig: &Rig, node: &Node) -> Check {
        let (before, lowest) = (*self, self.peer.map(|peer| peer.min(OURS)));
        match self.target {
            Some(target) if lowest == Some(target + 1) => self.cluster = target,
            Some(OURS) if self.peer == Some(OURS) && node.config().downgrade_check_interval.is_some() => {
                self.target = None;
                rig.until("the downgrade completes", || {
                    (0..2).any(|slot| rig.logged(slot, "the cluster has been downgraded") > 0)
                })
                .await?;
                rig.count("versions: a downgrade completes");
            }
            Some(_) => {}
            None => self.cluster = self.cluster.max(lowest.unwrap_or(0)),
        }
        if self.cluster < before.cluster {
            check_storage_falls(rig, node, &text(self.cluster)).await?;
        }
        rig.sleep_ms(5_000).await;
        let (cluster, enabled) = (text(self.cluster), self.target.is_some());
        rig.until(format_args!("{before:?} leads to {cluster}"), || node.versions().cluster == cluster)
            .await?;
        let storage = if self.cluster == 0 { "unknown" } else { &cluster };
        rig.until(format_args!("the storage version is {storage}"), || node.versions().storage == storage)
            .await?;
        let info = pb::DowngradeInfo { enabled, target_version: self.target.map(text).unwrap_or_default() };
        ensure_eq(
            format_args!("the downgrade after {before:?}"),
            node.status().await?.downgrade_info,
            Some(info),
        )?;
        let response = node.serve_peer_call(varied("serve_peer_call.call", PeerCall::DowngradeEnabled)).await;
        ensure_eq("/downgrade/enabled", response, Ok(PeerResponse::DowngradeEnabled(enabled)))?;
        if self.cluster != before.cluster {
            rig.ensure_logged(
                0,
                &format!("updated cluster version from={} to={cluster}", text(before.cluster)),
            )?;
            let series = node.meters().cluster_versions.merge_current([]);
            ensure("the metric has the new version", series.contains(&(cluster.clone(), false)))?;
        }
        Ok(())
    }
}

/// An older server cannot read the data before a checkpoint of its version is durable.
async fn check_storage_falls(rig: &Rig, node: &Node, target: &str) -> Check {
    while node.versions().storage != target {
        rig.sleep_ms(5).await;
    }
    ensure("a checkpoint precedes a lower storage version", observations(&node.meters().snap_save) > 0)?;
    rig.count("versions: the cluster version falls");
    rig.ensure_logged(0, &format!("The server is ready to downgrade target-version={target}"))
}

fn text(minor: u32) -> String {
    format!("3.{minor}.0")
}
