//! Joins an existing cluster: finds this member's ID in it and checks versions. Error messages match etcd's.
use super::{BootstrapRole, Host, RemoteCluster};
use crate::Versions;
use detcd_core::{
    ClusterId, Member, MemberId, Span,
    version::{self, CLUSTER_VERSION_MIN, PEER_VERSION_MIN, SERVER_VERSION, Version},
};
use futures_util::{
    StreamExt as _,
    future::{Either, select},
    stream::FuturesUnordered,
};
use std::path::Path;

// Not in `Limits`: a simulated run outlasts it.
/// How long to wait for more member lists after the first, which may come from a lagging member.
pub const LATE_RESPONSE_WAIT: Span = Span::millis(100);

// Not in `Limits` (2 constants): etcd's value, which clients or peers observe.
/// A failed lookup of a peer's name is retried for 30 s, as in etcd: an orchestrator can publish the name after the start.
const RESOLVE_RETRY_DELAY: Span = Span::secs(1);
const RESOLVE_RETRIES: usize = 30;

/// A mismatch between `--initial-cluster` and the running cluster's members.
#[derive(Debug, PartialEq, Eq)]
struct ClusterMismatch {
    reason: String,
    is_lookup_failed: bool,
}

/// The bootstrap flags of a member that has no WAL yet.
pub struct JoinConfig {
    pub name: String,
    /// The members in `--initial-cluster`, including this member.
    pub initial_cluster: Vec<Member>,
    /// `--initial-cluster-state=new`
    pub is_new_cluster: bool,
    pub max_learners: u64,
}

impl JoinConfig {
    /// Asks the cluster for this member's ID; `None` for a member of a new cluster.
    pub(super) async fn fetch_identity(
        &self,
        host: &dyn Host,
        data_dir: &Path,
    ) -> Result<Option<(MemberId, ClusterId)>, String> {
        if self.is_new_cluster {
            let me = self.initial_cluster.iter().find(|member| member.name == self.name);
            let me = me.expect("the flags were checked: this member is listed").id;
            if let Ok((remote, later)) =
                fetch_member_lists(host, &self.other_peer_urls(), BootstrapRole::Founder).await
            {
                reject_if_data_lost(me, &remote, &later, data_dir)?;
                let others = other_members(&remote, me);
                reject_old_members(others.len(), &host.versions(&others, BootstrapRole::Founder).await)?;
            }
            return Ok(None);
        }
        let lists = fetch_member_lists(host, &self.other_peer_urls(), BootstrapRole::Joiner).await;
        let (remote, later) =
            lists.map_err(|reason| format!("cannot fetch cluster info from peer urls: {reason}"))?;
        let me = self
            .find_own_id_with_retries(
                &remote,
                |one, other| host.are_same_urls(one, other),
                || host.sleep(RESOLVE_RETRY_DELAY),
            )
            .await
            .map_err(|reason| format!("error validating peerURLs {}: {reason}", format_cluster(&remote)))?;
        reject_if_data_lost(me, &remote, &later, data_dir)?;
        let others = other_members(&remote, me);
        let versions = host.versions(&others, BootstrapRole::Joiner).await;
        reject_old_members(others.len(), &versions)?;
        if !are_compatible(versions.iter().map(|(_, version)| version.cluster.as_str())) {
            return Err("incompatible with current running cluster".to_string());
        }
        let learners = remote.members.iter().filter(|member| member.is_learner).count() as u64;
        if learners > self.max_learners {
            return Err("membership: too many learner members in cluster".to_string());
        }
        Ok(Some((me, remote.cluster)))
    }

    /// The peer URLs of the other members.
    fn other_peer_urls(&self) -> Vec<String> {
        let others = self.initial_cluster.iter().filter(|member| member.name != self.name);
        others.flat_map(|member| member.peer_urls.iter().cloned()).collect()
    }

    async fn find_own_id_with_retries<Pause: Future<Output = ()>>(
        &self,
        remote: &RemoteCluster,
        are_same: impl Fn(&[String], &[String]) -> Result<bool, String>,
        pause: impl Fn() -> Pause,
    ) -> Result<MemberId, String> {
        for _ in 0..RESOLVE_RETRIES {
            match self.find_own_id(remote, &are_same) {
                Err(ClusterMismatch { is_lookup_failed: true, .. }) => pause().await,
                result => return result.map_err(|mismatch| mismatch.reason),
            }
        }
        self.find_own_id(remote, &are_same).map_err(|mismatch| mismatch.reason)
    }

    /// This member's ID in the cluster. The cluster must have exactly the listed members, compared by URL.
    fn find_own_id(
        &self,
        remote: &RemoteCluster,
        are_same: impl Fn(&[String], &[String]) -> Result<bool, String>,
    ) -> Result<MemberId, ClusterMismatch> {
        let initial_cluster = &self.initial_cluster;
        let mismatch = |reason| ClusterMismatch { reason, is_lookup_failed: false };
        if remote.members.len() != initial_cluster.len() {
            return Err(mismatch("member count is unequal".to_string()));
        }
        let mut me = None;
        for member in &remote.members {
            let mut error = None;
            let resolves_alike = |local: &&Member| {
                are_same(&local.peer_urls, &member.peer_urls).map_err(|reason| error = Some(reason))
                    == Ok(true)
            };
            // Compare the URLs as strings first, to avoid a slow DNS lookup.
            let equal = initial_cluster.iter().find(|local| local.peer_urls == member.peer_urls);
            let Some(local) = equal.or_else(|| initial_cluster.iter().find(resolves_alike)) else {
                let (id, urls, last) =
                    (member.id, member.peer_urls.join(" "), error.as_deref().unwrap_or("<nil>"));
                let reason = format!(
                    "PeerURLs: no match found for existing member ({id}, [{urls}]), last resolver error ({last})"
                );
                return Err(ClusterMismatch { reason, is_lookup_failed: error.is_some() });
            };
            if local.name == self.name {
                me = Some(member.id);
            }
        }
        // This member can remain unmatched, because two cluster members can match the same `--initial-cluster` entry.
        me.ok_or_else(|| mismatch(format!("PeerURLs: no match found for local member {:?}", self.name)))
    }
}

/// Requests the member list from all URLs. Returns the first list, and the lists that arrive soon after it. Error
/// messages match etcd's.
async fn fetch_member_lists(
    host: &dyn Host,
    urls: &[String],
    role: BootstrapRole,
) -> Result<(RemoteCluster, Vec<RemoteCluster>), &'static str> {
    let mut pending: FuturesUnordered<_> = urls.iter().map(|url| host.members(url, role)).collect();
    let (mut timeout, mut lists, mut is_empty) = (host.sleep(role.wait_max(urls.len())), Vec::new(), false);
    while let Either::Left((Some(response), _)) = select(pending.next(), &mut timeout).await {
        match response {
            Some(remote) if remote.members.is_empty() => is_empty = true,
            Some(remote) => {
                if lists.is_empty() {
                    timeout = host.sleep(LATE_RESPONSE_WAIT);
                }
                lists.push(remote);
            }
            None => {}
        }
    }
    if !lists.is_empty() {
        Ok((lists.remove(0), lists))
    } else if is_empty {
        Err("failed to get raft cluster member(s) from the given URLs")
    } else {
        Err("could not retrieve cluster information from the given URLs")
    }
}

/// Fails if any peer knows this member's client URLs. The member has then published them through its WAL, so starting
/// without a WAL means that it has lost its votes and entries.
fn reject_if_data_lost(
    me: MemberId,
    first: &RemoteCluster,
    later: &[RemoteCluster],
    data_dir: &Path,
) -> Result<(), String> {
    for remote in [first].into_iter().chain(later) {
        if let Some(lost) =
            remote.members.iter().find(|member| member.id == me && !member.client_urls.is_empty())
        {
            return Err(already_bootstrapped(lost, remote, data_dir));
        }
    }
    Ok(())
}

/// The error for a member that the cluster knows, but whose data directory has lost its votes and entries.
fn already_bootstrapped(lost: &Member, remote: &RemoteCluster, data_dir: &Path) -> String {
    let others = remote.members.iter().filter(|member| member.id != lost.id);
    let endpoints: Vec<&str> =
        others.filter_map(|member| member.client_urls.first()).map(String::as_str).collect();
    format!(
        "member {} has already been bootstrapped, and {} has none of its data. If the data is lost, the others have it: \
             `etcdctl --endpoints={} member replace {} {} --remove-first` prints the settings with which this member joins \
             again",
        lost.id,
        data_dir.display(),
        endpoints.join(","),
        lost.id,
        lost.peer_urls.join(",")
    )
}

fn other_members(remote: &RemoteCluster, me: MemberId) -> Vec<Member> {
    remote.members.iter().filter(|member| member.id != me).cloned().collect()
}

/// Rejects a cluster with members that are too old for detcd. Unreachable members are judged by the cluster version,
/// unless that is still the minimum, which only means that it is undecided.
fn reject_old_members(others: usize, versions: &[(MemberId, Versions)]) -> Result<(), String> {
    for (member, version) in versions {
        let is_old =
            |version: &str| Version::parse(version).is_some_and(|version| version < PEER_VERSION_MIN);
        if is_old(&version.server) {
            return Err(version::peer_too_old_message(member, &version.server));
        }
        let is_settled =
            Version::parse(&version.cluster).is_some_and(|version| version > CLUSTER_VERSION_MIN);
        if versions.len() < others && is_settled && is_old(&version.cluster) {
            return Err(version::peer_too_old_message("that does not answer", &version.cluster));
        }
    }
    Ok(())
}

/// Whether at least one member knows the cluster version, and this server supports every version reported.
fn are_compatible<'a>(versions: impl Iterator<Item = &'a str>) -> bool {
    let known: Vec<Version> = versions.filter_map(Version::parse).collect();
    let major_minor = |version: &Version| (version.major, version.minor);
    !known.is_empty()
        && known.iter().all(|version| {
            (major_minor(&CLUSTER_VERSION_MIN)..=major_minor(&SERVER_VERSION)).contains(&major_minor(version))
        })
}

/// Formats a cluster as etcd's errors do.
fn format_cluster(remote: &RemoteCluster) -> String {
    let member = |member: &Member| {
        format!(
            "&{{ID:{} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} ClientURLs:[{}]}}}}",
            member.id,
            member.peer_urls.join(" "),
            member.is_learner,
            member.name,
            member.client_urls.join(" ")
        )
    };
    let members: Vec<String> = remote.members.iter().map(member).collect();
    format!("{{ClusterID:{} Members:[{}] RemovedMemberIDs:[]}}", remote.cluster, members.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, port: u16) -> Member {
        Member {
            id: MemberId(id),
            name: String::new(),
            peer_urls: vec![format!("http://127.0.0.1:{port}")],
            client_urls: Vec::new(),
            is_learner: false,
        }
    }

    #[test]
    fn a_joining_member_finds_its_id_by_its_urls() {
        let initial_cluster =
            vec![Member { name: "a".into(), ..member(1, 1) }, Member { name: "b".into(), ..member(2, 2) }];
        let joining =
            JoinConfig { name: "b".into(), initial_cluster, is_new_cluster: false, max_learners: 1 };
        let find_id = |members| {
            let result =
                joining.find_own_id(&RemoteCluster { cluster: ClusterId(7), members }, |one, other| {
                    Ok(one == other)
                });
            result.map_err(|mismatch| mismatch.reason)
        };
        assert_eq!(find_id(vec![member(10, 2), member(11, 1)]), Ok(MemberId(10)));
        assert_eq!(find_id(vec![member(10, 2)]), Err("member count is unequal".to_string()));
        let reason = "PeerURLs: no match found for existing member (b, [http://127.0.0.1:9]), last resolver error (<nil>)";
        assert_eq!(find_id(vec![member(10, 2), member(11, 9)]), Err(reason.to_string()));
        assert_eq!(joining.other_peer_urls(), ["http://127.0.0.1:1"]);
    }

    #[test]
    fn a_joining_member_waits_for_names_to_resolve() {
        use futures_util::FutureExt as _;
        let initial_cluster = vec![Member { name: "a".into(), ..member(1, 1) }];
        let joining =
            JoinConfig { name: "a".into(), initial_cluster, is_new_cluster: false, max_learners: 1 };
        let remote = RemoteCluster { cluster: ClusterId(7), members: vec![member(10, 2)] };
        let find_id = |published_after: usize, is_same| {
            let pauses = std::cell::Cell::new(0);
            let are_same = |_: &[String], _: &[String]| match pauses.get() < published_after {
                true => Err("no such host".to_string()),
                false => Ok(is_same),
            };
            let result = joining
                .find_own_id_with_retries(&remote, are_same, || async { pauses.set(pauses.get() + 1) });
            (result.now_or_never().unwrap(), pauses.get())
        };
        assert_eq!(find_id(3, true), (Ok(MemberId(10)), 3));
        assert!(matches!(find_id(0, false), (Err(reason), 0) if reason.ends_with("(<nil>)")));
        assert!(matches!(find_id(99, true), (Err(reason), 30) if reason.ends_with("(no such host)")));
    }

    #[test]
    fn a_member_that_lost_its_data_learns_how_to_join_again() {
        let client = |port: u16| vec![format!("http://127.0.0.1:{port}")];
        let members = vec![
            Member { client_urls: client(5), ..member(10, 1) },
            Member { client_urls: client(6), ..member(11, 2) },
            Member { client_urls: client(7), ..member(12, 3) },
        ];
        let remote = RemoteCluster { cluster: ClusterId(7), members };
        let text = reject_if_data_lost(MemberId(10), &remote, &[], Path::new("/d")).unwrap_err();
        assert!(
            text.starts_with("member a has already been bootstrapped, and /d has none of its data. "),
            "{text}"
        );
        let command = "`etcdctl --endpoints=http://127.0.0.1:6,http://127.0.0.1:7 member replace a http://127.0.0.1:1 --remove-first`";
        assert!(text.contains(command), "{text}");
    }

    #[test]
    fn a_cluster_is_formatted_as_in_etcd() {
        let members =
            vec![Member { name: "a".into(), client_urls: vec!["http://c:1".into()], ..member(10, 1) }];
        assert_eq!(
            format_cluster(&RemoteCluster { cluster: ClusterId(7), members }),
            "{ClusterID:7 Members:[&{ID:a RaftAttributes:{PeerURLs:[http://127.0.0.1:1] IsLearner:false} \
             Attributes:{Name:a ClientURLs:[http://c:1]}}] RemovedMemberIDs:[]}"
        );
    }

    #[test]
    fn only_clusters_of_compatible_versions_are_joined() {
        let compatible = |versions: &[&str]| are_compatible(versions.iter().copied());
        assert!(compatible(&["3.5.0", "not_decided"]));
        assert!(!compatible(&["not_decided"]) && !compatible(&[]));
        assert!(!compatible(&["3.5.0", "4.0.0"]));
    }

    #[test]
    fn a_cluster_with_members_before_3_5_is_rejected() {
        let check = |others, version: &[(&str, &str)]| {
            let versions = version.iter().zip(1..).map(|((server, cluster), id)| {
                let [server, cluster] = [server, cluster].map(ToString::to_string);
                (MemberId(id), Versions { server, cluster, storage: String::new() })
            });
            reject_old_members(others, &versions.collect::<Vec<_>>())
        };
        assert!(
            check(2, &[("3.5.1", "3.5.0"), ("3.4.23", "3.5.0")])
                .unwrap_err()
                .contains("member 2 runs etcd 3.4.23")
        );
        assert!(check(1, &[("3.4.23", "not_decided")]).is_err(), "the cluster version is undecided");
        assert!(
            check(2, &[("3.5.1", "3.4.0")]).unwrap_err().contains("that does not answer runs etcd 3.4.0")
        );
        assert_eq!(
            check(2, &[("3.5.1", "3.4.0"), ("3.5.1", "3.4.0")]),
            Ok(()),
            "all members are new, and the leader will update the version"
        );
        assert_eq!(check(2, &[("3.7.1", "3.0.0")]), Ok(()), "a new cluster");
        assert_eq!(check(2, &[]), Ok(()));
    }
}
