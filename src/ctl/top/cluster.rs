//! Discovers the members and polls them independently, so that a dead or slow member does not hold up the others.

use std::rc::Rc;
use std::slice;
use std::time::Duration;

use detcd_proto::detcdpb::{TopRequest, TopResponse};
use detcd_proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse, ResponseHeader};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::sample::MemberLoad;
use crate::cli::Exit;
use crate::client::error::{PERMISSION_DENIED, USER_EMPTY};
use crate::client::{Address, CallError, Client, Identity, Settings};

pub struct Cluster {
    settings: Rc<Settings>,
    discovers: bool,
    request: TopRequest,
    wait: Duration,
    /// The given endpoints, then the discovered endpoints.
    probes: Vec<Probe>,
    polls: JoinSet<Poll>,
}

struct Probe {
    address: Address,
    /// Moves into the running poll.
    client: Option<Client>,
    is_polling: bool,
    /// Whether the current sample waits for this endpoint. An endpoint that missed the last sample delays no further sample.
    is_awaited: bool,
    /// Of the latest response.
    header: Option<ResponseHeader>,
    members: Vec<Member>,
    /// A response serves one sample. An error stays until the next result.
    result: Option<Result<TopResponse, CallError>>,
}

struct Poll {
    probe: usize,
    client: Option<Client>,
    list: Option<MemberListResponse>,
    result: Result<TopResponse, CallError>,
}

impl Probe {
    fn new(address: Address) -> Probe {
        Probe {
            address,
            client: None,
            is_polling: false,
            is_awaited: true,
            header: None,
            members: Vec::new(),
            result: None,
        }
    }

    fn response(&self) -> Option<&TopResponse> {
        self.result.as_ref()?.as_ref().ok()
    }

    fn error(&self) -> Option<&CallError> {
        self.result.as_ref()?.as_ref().err()
    }

    fn is_at(&self, address: &Address) -> bool {
        (self.address.server_name(), self.address.socket()) == (address.server_name(), address.socket())
    }

    fn is_member(&self, member: &Member, cluster_id: u64) -> bool {
        match self.header {
            Some(header) if header.cluster_id == cluster_id => header.member_id == member.id,
            _ => addresses(member).any(|address| self.is_at(&address)),
        }
    }

    /// Behind a forwarded port, an advertised URL such as localhost:2379 can lead to another cluster.
    fn is_foreign(&self, cluster_id: u64) -> bool {
        self.header.is_some_and(|header| header.cluster_id != cluster_id)
    }

    fn load(&self, name: &str, cluster_id: u64) -> MemberLoad {
        let endpoint = self.address.to_string();
        let error = match &self.result {
            _ if self.is_foreign(cluster_id) => "belongs to another cluster",
            Some(Ok(response)) => return MemberLoad::new(name, &endpoint, response),
            None | Some(Err(CallError::DeadlineExceeded)) => "no response in time",
            Some(Err(error)) if error.code() == Code::Unimplemented => {
                "has no load accounting (etcd, an older detcd, or a proxy)"
            }
            Some(Err(error)) if error.is(PERMISSION_DENIED) || error.is(USER_EMPTY) => {
                "permission denied: top needs the role root"
            }
            Some(Err(error)) => error.message().trim_start_matches("transport: Error while dialing: "),
        };
        MemberLoad::failed(name, &endpoint, error)
    }
}

fn addresses(member: &Member) -> impl Iterator<Item = Address> {
    member.client_urls.iter().filter_map(|url| Address::parse(url).ok())
}

impl Cluster {
    pub fn new(
        settings: Settings,
        discovers: bool,
        window: Duration,
        wait: Duration,
    ) -> Result<Cluster, Exit> {
        let probes = settings.addresses()?.into_iter().map(Probe::new).collect();
        let request = TopRequest { window_ms: window.as_millis() as u64 };
        Ok(Cluster { settings: Rc::new(settings), discovers, request, wait, probes, polls: JoinSet::new() })
    }

    /// Waits for one member for as long as the timeouts allow, and fails if no member reports its load.
    pub async fn first_sample(&mut self) -> Result<Vec<MemberLoad>, Exit> {
        let start = Instant::now();
        (0..self.probes.len()).for_each(|probe| self.start_poll(probe));
        while self.probes.iter().all(|probe| probe.response().is_none())
            && let Some(Ok(poll)) = self.polls.join_next().await
        {
            self.record(poll);
        }
        // On a slow link, the members that were just discovered need as long as the first member did.
        let members = self.collect(start + self.wait.max(start.elapsed() * 5 / 2)).await;
        if members.iter().any(|member| member.error.is_none()) {
            return Ok(members);
        }
        let reasons =
            members.iter().filter_map(|member| Some(format!("{}: {}", member.name, member.error.as_ref()?)));
        let mut reasons = Vec::from_iter(reasons).join("; ");
        let has_timed_out = |probe: &Probe| matches!(probe.error(), Some(CallError::DeadlineExceeded));
        if matches!(self.settings.identity, Identity::User { .. }) && self.probes.iter().any(has_timed_out) {
            reasons += " (a login with a password needs a leader, and must finish within --dial-timeout)";
        }
        Err(match self.probes.iter().filter_map(Probe::error).find(|error| !is_unreachable(error)) {
            None => Exit::bad_connection(reasons),
            Some(error) if error.code() == Code::Unimplemented => Exit::bad_feature(reasons),
            Some(_) => Exit::error(reasons),
        })
    }

    pub async fn sample(&mut self) -> Vec<MemberLoad> {
        for probe in &mut self.probes {
            probe.is_awaited = probe.result.take_if(|result| result.is_ok()).is_some();
        }
        while let Some(Ok(poll)) = self.polls.try_join_next() {
            self.record(poll);
        }
        let listed = Vec::from_iter(self.members().iter().flat_map(addresses));
        for at in 0..self.probes.len() {
            if at < self.settings.endpoints.len() || listed.contains(&self.probes[at].address) {
                self.start_poll(at);
            }
        }
        self.collect(Instant::now() + self.wait).await
    }

    /// The connection to an endpoint that has responded to the last sample.
    pub fn client(&mut self, endpoint: &str) -> Option<&mut Client> {
        let probes = self
            .probes
            .iter_mut()
            .filter(|probe| super::sample::escape(probe.address.to_string()) == endpoint);
        let client = probes.filter_map(|probe| probe.client.as_mut()).next()?;
        client.set_timeout(self.settings.command_timeout);
        Some(client)
    }

    async fn collect(&mut self, deadline: Instant) -> Vec<MemberLoad> {
        while self.probes.iter().any(|probe| probe.is_awaited && probe.is_polling)
            && let Ok(Some(Ok(poll))) = timeout_at(deadline, self.polls.join_next()).await
        {
            self.record(poll);
        }
        self.loads()
    }

    fn start_poll(&mut self, at: usize) {
        let probe = &mut self.probes[at];
        if std::mem::replace(&mut probe.is_polling, true) {
            return;
        }
        let (address, settings, request) = (probe.address.clone(), self.settings.clone(), self.request);
        let (mut client, mut list) = (probe.client.take(), None);
        self.polls.spawn_local(async move {
            let polling = async {
                let client = match &mut client {
                    Some(client) => client,
                    empty => empty.insert(Client::open_fail_fast(&address, &settings).await?),
                };
                client.set_timeout(settings.command_timeout);
                let result = client.top(request).await;
                if !result.as_ref().is_err_and(is_unreachable) {
                    list = client.member_list(MemberListRequest { linearizable: false }).await.ok();
                }
                result
            };
            let result = polling.await;
            Poll { probe: at, client, list, result }
        });
    }

    fn record(&mut self, Poll { probe, client, list, result }: Poll) {
        let probe = &mut self.probes[probe];
        (probe.client, probe.is_polling, probe.result) = (client, false, Some(result));
        if let Some(list) = list {
            (probe.header, probe.members) = (list.header, list.members);
        }
        probe.header = probe.response().and_then(|response| response.header).or(probe.header);
        if self.discovers {
            self.discover();
        }
    }

    fn cluster_id(&self) -> u64 {
        self.probes.iter().find_map(|probe| probe.header).map_or(0, |header| header.cluster_id)
    }

    fn members(&self) -> &[Member] {
        let informed = self
            .probes
            .iter()
            .filter(|probe| !probe.members.is_empty() && !probe.is_foreign(self.cluster_id()));
        informed.min_by_key(|probe| probe.error().is_some()).map_or(&[], |probe| &probe.members)
    }

    /// Dials the advertised URLs of the members that no working endpoint leads to.
    fn discover(&mut self) {
        let cluster_id = self.cluster_id();
        let is_covered = |member| {
            self.probes.iter().any(|probe| probe.error().is_none() && probe.is_member(member, cluster_id))
        };
        let missing =
            Vec::from_iter(self.members().iter().filter(|member| !is_covered(member)).flat_map(addresses));
        for address in missing {
            if !self.exposes_credentials(&address)
                && !self.probes.iter().any(|probe| probe.address == address)
            {
                self.probes.push(Probe::new(address));
                self.start_poll(self.probes.len() - 1);
            }
        }
    }

    /// Credentials that were given for TLS endpoints are never sent in the clear.
    fn exposes_credentials(&self, address: &Address) -> bool {
        let has_tls =
            |address| Address::choose_tls(slice::from_ref(address), self.settings.tls.is_some()) == [true];
        self.settings.identity != Identity::Anonymous
            && !has_tls(address)
            && self.probes.iter().all(|probe| has_tls(&probe.address))
    }

    /// Each member once, however many endpoints lead to it, and the given endpoints that are no known member.
    fn loads(&self) -> Vec<MemberLoad> {
        let (cluster_id, mut loads) = (self.cluster_id(), Vec::new());
        let mut unlisted = Vec::from_iter(self.probes.iter().take(self.settings.endpoints.len()));
        for member in self.members() {
            unlisted.retain(|probe| !probe.is_member(member, cluster_id));
            let name = if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() };
            let probes = self.probes.iter().filter(|probe| probe.is_member(member, cluster_id));
            let best =
                probes.map(|probe| probe.load(&name, cluster_id)).min_by_key(|load| load.error.is_some());
            let undialed = || MemberLoad::failed(&name, "", "advertises no usable client URL");
            loads.extend(best.or_else(|| self.discovers.then(undialed)));
        }
        let member_id = |probe: &Probe| probe.header.map(|header| header.member_id);
        unlisted.sort_by_key(|probe| (member_id(probe), probe.response().is_none()));
        unlisted.dedup_by(|one, other| one.header.is_some() && member_id(one) == member_id(other));
        loads.sort_by(|one, other| one.name.cmp(&other.name));
        loads.extend(unlisted.iter().map(|probe| probe.load("", cluster_id)));
        loads
    }
}

fn is_unreachable(error: &CallError) -> bool {
    matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded)
}
