//! A member without a WAL asks peers that are up to date, lag, refuse the connection or stay silent.
use super::{
    files,
    host::{Peer, SimHost},
    procedure::{DATA_DIR, FEATURES},
};
use detcd_core::{ClusterId, Member, SeededBugs, Span};
use detcd_driver::startup::{self, Flags, ForceMode, JoinConfig, LATE_RESPONSE_WAIT, RemoteCluster};
use detcd_runtime_sim::{Rng, file_system::MemoryFileSystem, founder};
use std::path::Path;

const CLUSTER: ClusterId = ClusterId(7);
/// The delays of responses, in milliseconds. No two differ by [`LATE_RESPONSE_WAIT`]; the last is beyond every timeout.
const DELAYS_MS: [u64; 6] = [0, 1, 30, 95, 400, 600_000];

pub fn check(rng: &mut Rng, count: &mut dyn FnMut(&'static str)) -> Result<(), String> {
    let initial_cluster: Vec<Member> = (0..rng.between(2, 5) as usize).map(founder).collect();
    let (me, is_new_cluster, has_lost_data) = (initial_cluster[0].clone(), rng.coin(), rng.coin());
    let mut peer = |member: &Member| {
        let mut members = initial_cluster.clone();
        if !has_lost_data || rng.coin() {
            members[0].client_urls.clear();
        }
        let list = rng.permille(800).then_some(RemoteCluster { cluster: CLUSTER, members });
        Peer { url: member.peer_urls[0].clone(), delay: Span::millis(*rng.pick(&DELAYS_MS)), list }
    };
    let host = SimHost { peers: initial_cluster[1..].iter().map(&mut peer).collect(), ..SimHost::default() };
    let joining = JoinConfig { name: me.name.clone(), initial_cluster, is_new_cluster, max_learners: 1 };
    let flags = Flags {
        data_dir: Path::new(DATA_DIR),
        wal_dir: None,
        archive_restore: None,
        force: ForceMode::Never,
        peer_urls: &me.peer_urls,
    };
    let system = MemoryFileSystem::new(FEATURES);
    let admitted = host.run(startup::resolve_identity(
        files(&system, SeededBugs::NONE),
        &host,
        flags,
        None,
        Some(&joining),
    ));
    let (found, took) = (admitted.map(|admitted| admitted.identity), Span(host.time.lock().now));

    let lists = || {
        host.peers
            .iter()
            .filter(|peer| peer.delay < Span::secs(1))
            .filter_map(|peer| Some((peer.delay, peer.list.as_ref()?)))
    };
    let deadline = lists().map(|(delay, _)| delay + LATE_RESPONSE_WAIT).min();
    let is_known =
        lists().any(|(delay, list)| Some(delay) < deadline && !list.members[0].client_urls.is_empty());
    let slowest = host.peers.iter().map(|peer| peer.delay).max();
    let is_right = match &found {
        Err(why) if is_known => why.contains("has already been bootstrapped"),
        Err(why) => {
            !is_new_cluster && deadline.is_none() && why.contains("could not retrieve cluster information")
        }
        Ok(None) => !is_known && is_new_cluster,
        Ok(Some(identity)) => !is_known && !is_new_cluster && *identity == (me.id, CLUSTER),
    };
    if !is_right || deadline.into_iter().chain(slowest).any(|latest| took > latest) {
        let state = if is_new_cluster { "new" } else { "existing" };
        let peers = &host.peers;
        return Err(format!(
            "a start with --initial-cluster-state={state} ends after {} ms with {found:?}; the peers: {peers:?}",
            took.as_millis()
        ));
    }
    count(if is_known { "start-up: a member without its data is refused" } else { "start-up: peers asked" });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_runtime_sim::Concern;

    #[test]
    fn any_timely_peer_proves_that_the_data_is_lost() {
        let mut refused = 0;
        for seed in 0..2_000 {
            let count = &mut |what: &str| refused += u32::from(what.ends_with("refused"));
            check(&mut Rng::new(seed, Concern::Faults), count).unwrap();
        }
        assert!((200..1_000).contains(&refused), "{refused}");
    }
}
