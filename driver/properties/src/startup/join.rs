//! A member without a WAL asks peers that lag, fail, stay silent, are too old or do not match its flags.
use super::{
    Context,
    host::{Peer, SimHost, versions},
    procedure::{DATA_DIR, FEATURES},
    refused_if,
    server::{files, flags},
};
use detcd_core::{ClusterId, Member, MemberId, Span};
use detcd_driver::startup::{self, JoinConfig, LATE_RESPONSE_WAIT, RemoteCluster};
use detcd_runtime_sim::{Rng, file_system::MemoryFileSystem, founder};
use detcd_testkit::property::same;

const NO_MEMBERS: &str = "join: Host::members fails";
const NO_VERSIONS: &str = "join: Host::versions fails";
const NO_DNS: &str = "join: Host::are_same_urls fails";
const DATA_LOST: &str = "join: a member without its data is refused";
const ADMITTED: &str = "join: admitted";
pub const EXPECTED: &[&str] = &[NO_MEMBERS, NO_VERSIONS, NO_DNS, DATA_LOST, ADMITTED];

const CLUSTER: ClusterId = ClusterId(7);
/// The ID that `member add` has given to the joining member.
const ADDED: MemberId = MemberId(9);
/// The delays of responses, in milliseconds. No two differ by [`LATE_RESPONSE_WAIT`]; the last is beyond every timeout.
const DELAYS_MS: [u64; 7] = [0, 1, 30, 95, 400, 2_500, 600_000];
/// etcd retries lookups for this long, once a second.
const DNS_PATIENCE_MS: u64 = 30_000;

/// The difference between `--initial-cluster` and the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mismatch {
    None,
    /// A member has another name for the same address.
    Alias,
    Count,
    Url,
    /// Two members match one entry, and none matches the joining member.
    Duplicate,
}

struct Join {
    config: JoinConfig,
    host: SimHost,
    mismatch: Mismatch,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    (0..4).try_for_each(|_| {
        let join = Join::draw(&mut context.rng);
        join.check(context).map_err(|why| {
            let state = if join.config.is_new_cluster { "new" } else { "existing" };
            let SimHost { peers, versions, .. } = &join.host;
            format!("--initial-cluster-state={state}: {why}; the peers: {peers:?}, {versions:?}")
        })
    })
}

impl Join {
    fn draw(rng: &mut Rng) -> Join {
        let initial_cluster: Vec<Member> = (0..rng.between(2, 5) as usize).map(founder).collect();
        let (is_new_cluster, has_lost_data) = (rng.permille(300), rng.permille(300));
        let mut members = initial_cluster.clone();
        members.iter_mut().for_each(|member| member.is_learner = rng.permille(300));
        if !is_new_cluster {
            members[0].id = ADDED;
        }
        let mismatches =
            [Mismatch::None, Mismatch::Alias, Mismatch::Count, Mismatch::Url, Mismatch::Duplicate];
        let (mismatch, at) = (mismatches[rng.weighted(&[8, 4, 1, 1, 1])], rng.index(members.len()));
        match mismatch {
            Mismatch::None => {}
            Mismatch::Alias => members[at].peer_urls[0].make_ascii_uppercase(),
            Mismatch::Count => members.push(founder(6)),
            Mismatch::Url => members[at].peer_urls = founder(6).peer_urls,
            Mismatch::Duplicate => members[0].peer_urls = members[1].peer_urls.clone(),
        }
        let mut host =
            SimHost { dns_outage_ms: *rng.pick(&[0, 0, 4_500, 29_900, 30_700]), ..SimHost::default() };
        for member in &initial_cluster[1..] {
            let mut members = members.clone();
            if rng.permille(100) {
                members.clear();
            } else if !has_lost_data || rng.coin() {
                members[0].client_urls.clear();
            }
            let list = rng.permille(800).then_some(RemoteCluster { cluster: CLUSTER, members });
            host.peers.push(Peer {
                url: member.peer_urls[0].clone(),
                delay: Span::millis(*rng.pick(&DELAYS_MS)),
                list,
            });
            let server = ["3.7.1", "3.5.0", "3.4.9"][rng.weighted(&[12, 6, 1])];
            let clusters = ["3.7.0", "3.5.0", "3.4.0", "3.0.0", "not_decided", "3.8.0", "2.3.0"];
            let cluster = clusters[rng.weighted(&[9, 4, 3, 3, 2, 1, 1])];
            host.versions.extend(rng.permille(800).then(|| (member.id, versions(server, cluster))));
        }
        let (name, max_learners) = (initial_cluster[0].name.clone(), rng.between(1, 2));
        Join { config: JoinConfig { name, initial_cluster, is_new_cluster, max_learners }, host, mismatch }
    }

    fn check(&self, context: &mut Context) -> Result<(), String> {
        let (Join { config, host, .. }, system) = (self, MemoryFileSystem::new(FEATURES));
        let result = host.run(startup::resolve_identity(
            files(&system),
            host,
            flags(DATA_DIR, None),
            None,
            Some(config),
        ));

        let timeout = Span::secs(host.peers.len() as u64 * if config.is_new_cluster { 1 } else { 10 });
        let lists_until = |deadline| {
            let timely = host.peers.iter().filter(move |peer| peer.delay < deadline);
            timely.filter_map(|peer| Some((peer.delay, &peer.list.as_ref()?.members[..])))
        };
        let first = lists_until(timeout).filter(|(_, list)| !list.is_empty()).map(|(delay, _)| delay).min();
        let deadline = first.map_or(timeout, |delay| delay + LATE_RESPONSE_WAIT);
        let lists: Vec<_> = lists_until(deadline).map(|(_, list)| list).collect();
        let mut now_ms =
            host.peers.iter().map(|peer| peer.delay.min(deadline).as_millis()).max().unwrap_or(0);
        let refusal = self.refusal(&lists, &mut now_ms, context);
        if let Some(admitted) = refused_if(result, refusal.as_deref())? {
            context.count(ADMITTED);
            same("the identity", admitted.identity, (!config.is_new_cluster).then_some((ADDED, CLUSTER)))?;
        }
        same("the duration in ms", host.elapsed_ms(), now_ms)
    }

    /// etcd's rules, in its order. Advances `now_ms` by the wait for DNS.
    fn refusal(&self, lists: &[&[Member]], now_ms: &mut u64, context: &mut Context) -> Option<String> {
        let (joins, versions) = (!self.config.is_new_cluster, &self.host.versions);
        let Some(members) = lists.iter().find(|list| !list.is_empty()) else {
            context.count(NO_MEMBERS);
            return joins
                .then(|| if lists.is_empty() { "could not retrieve" } else { "failed to get raft" }.into());
        };
        if joins && matches!(self.mismatch, Mismatch::Alias | Mismatch::Url) {
            *now_ms +=
                self.host.dns_outage_ms.saturating_sub(*now_ms).next_multiple_of(1_000).min(DNS_PATIENCE_MS);
            if *now_ms < self.host.dns_outage_ms {
                context.count(NO_DNS);
                return Some("last resolver error (no such host)".into());
            }
        }
        match self.mismatch {
            Mismatch::Count if joins => return Some("RemovedMemberIDs:[]}: member count is unequal".into()),
            Mismatch::Url if joins => return Some("last resolver error (<nil>)".into()),
            Mismatch::Duplicate if joins => return Some("no match found for local member".into()),
            _ => {}
        }
        if lists.iter().filter_map(|list| list.first()).any(|me| !me.client_urls.is_empty()) {
            context.count(DATA_LOST);
            let endpoints: Vec<_> = members[1..].iter().map(|member| member.client_urls.concat()).collect();
            return Some(format!("--endpoints={} member replace {}", endpoints.join(","), members[0].id));
        }
        let has_silent_member = versions.len() + 1 < members.len();
        if has_silent_member {
            context.count(NO_VERSIONS);
        }
        let reports = |cluster: &str| versions.iter().filter(|(_, it)| it.cluster == cluster).count();
        let is_old =
            versions.iter().any(|(_, it)| it.server == "3.4.9") || has_silent_member && reports("3.4.0") > 0;
        let is_incompatible =
            reports("not_decided") == versions.len() || reports("3.8.0") + reports("2.3.0") > 0;
        let learners = members.iter().filter(|member| member.is_learner).count() as u64;
        let rules = [
            (is_old, "runs etcd 3.4"),
            (joins && is_incompatible, "incompatible with current running cluster"),
            (joins && learners > self.config.max_learners, "too many learner members"),
        ];
        rules.into_iter().find_map(|(applies, message)| applies.then(|| message.into()))
    }
}
