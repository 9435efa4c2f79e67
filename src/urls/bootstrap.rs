//! Bootstrapping a cluster from `--initial-cluster`.
use crate::urls;
use detcd_core::{Member, MemberId};
use std::{
    collections::BTreeMap,
    thread::sleep,
    time::{Duration, Instant},
};

/// Maximum wait for this member's name to resolve, as in etcd: an orchestrator can publish it after the start.
const RESOLVE_WAIT: Duration = Duration::from_secs(30);
const RESOLVE_RETRY: Duration = Duration::from_secs(1);

/// One member's part of `--initial-cluster`: `name=url,name=url`.
pub fn named_urls(name: &str, urls: &[String]) -> String {
    urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// The members of a new cluster, ascending by ID. Errors have etcd's texts.
pub fn members(
    name: &str,
    initial_cluster: &str,
    token: &str,
    advertise_peer_urls: &[String],
) -> Result<Vec<Member>, String> {
    let members = listed(name, initial_cluster, token)?;
    check_own_urls(name, &members, advertise_peer_urls)?;
    Ok(members)
}

/// The members in `initial_cluster`, ascending by ID. Fails unless `name` is one of them.
pub fn listed(name: &str, initial_cluster: &str, token: &str) -> Result<Vec<Member>, String> {
    let mut by_name: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for part in initial_cluster.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        by_name.entry(name).or_default().push(url);
    }
    let mut members = Vec::new();
    for (name, list) in &by_name {
        let peer_urls = urls::parse(&list.join(","))?;
        let id = MemberId::for_initial_member(&peer_urls, token);
        let name = name.to_string();
        members.push(Member { id, name, peer_urls, client_urls: Vec::new(), is_learner: false });
    }
    let mut all: Vec<&String> = members.iter().flat_map(|member| &member.peer_urls).collect();
    all.sort();
    if all.windows(2).any(|pair| pair.first() == pair.last()) {
        return Err(format!("initial cluster {initial_cluster} has duplicate url"));
    }
    if members.iter().all(|member| member.name != name) {
        return Err(format!("couldn't find local name {name:?} in the initial cluster configuration"));
    }
    members.sort_by_key(|member| member.id);
    Ok(members)
}

/// Checks that `initial_cluster` has this member's advertised URLs.
fn check_own_urls(name: &str, members: &[Member], advertise_peer_urls: &[String]) -> Result<(), String> {
    let me = members
        .iter()
        .find(|member| member.name == name)
        .expect("`listed` checks that this member is in the list");
    let begun = Instant::now();
    let unresolved = loop {
        match urls::same(&me.peer_urls, advertise_peer_urls) {
            Ok(true) => return Ok(()),
            Ok(false) => break String::new(),
            Err(error) if begun.elapsed() >= RESOLVE_WAIT => break format!(" ({error})"),
            Err(error) => tracing::warn!(error, "retry-interval" = "1s", "failed to resolve URL Host"),
        }
        sleep(RESOLVE_RETRY);
    };
    let (theirs, ours) = (named_urls(name, &me.peer_urls), advertise_peer_urls.join(","));
    Err(match me.peer_urls.iter().all(|url| advertise_peer_urls.contains(url)) {
        true => {
            format!(
                "--initial-advertise-peer-urls has {ours} but missing from --initial-cluster={theirs}{unresolved}"
            )
        }
        false => {
            format!(
                "--initial-cluster has {theirs} but missing from --initial-advertise-peer-urls={ours}{unresolved}"
            )
        }
    })
}
