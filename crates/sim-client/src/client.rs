//! The client, which combines those of all services.
use crate::{
    auth::AuthClient,
    channel::{Channel, Limits},
    election::{
        CampaignResponse, ElectionClient, LeaderResponse, ObserveStream, ProclaimOptions, ProclaimResponse,
        ResignOptions, ResignResponse,
    },
    error::{Error, Result},
    kv::{
        CompactionOptions, CompactionResponse, DeleteOptions, DeleteResponse, GetOptions, GetResponse,
        KvClient, PutOptions, PutResponse,
    },
    lease::{
        LeaseClient, LeaseGrantOptions, LeaseGrantResponse, LeaseKeepAliveStream, LeaseKeeper,
        LeaseLeasesResponse, LeaseRevokeResponse, LeaseTimeToLiveOptions, LeaseTimeToLiveResponse,
    },
    lock::{LockClient, LockOptions, LockResponse, UnlockResponse},
    maintenance::{
        AlarmAction, AlarmOptions, AlarmResponse, AlarmType, DefragmentResponse, HashKvResponse,
        HashResponse, MaintenanceClient, MoveLeaderResponse, SnapshotStreaming, StatusResponse,
    },
    members::{
        ClusterClient, MemberAddOptions, MemberAddResponse, MemberListResponse, MemberPromoteResponse,
        MemberRemoveResponse, MemberUpdateResponse,
    },
    network::Network,
    txn::{Txn, TxnResponse},
    watch::{WatchClient, WatchOptions, WatchStream},
};
use detcd_runtime_sim::{Slot, client_url};
use std::{panic::Location, time::Duration};

/// A client of the simulation's members. Each call goes to a random endpoint, as in etcd-client. A stream stays with
/// its member.
///
/// Partitions tell clients apart: a client and its clones are one process, another `connect` is another.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    require_leader: bool,
}

impl Client {
    /// Connects to members by their URLs, such as `http://m1:2379` or `m1:2379`. No member needs to run.
    ///
    /// # Panics
    /// Outside a simulation.
    pub async fn connect<E: AsRef<str>, S: AsRef<[E]>>(
        endpoints: S,
        options: Option<ConnectOptions>,
    ) -> Result<Self> {
        let network = Network::current().expect("clients connect inside `Simulation::run`");
        let options = options.unwrap_or_default();
        let endpoints: Vec<Slot> =
            endpoints.as_ref().iter().map(|url| member_at(&network, url.as_ref())).collect::<Result<_>>()?;
        if endpoints.is_empty() {
            return Err(Error::InvalidArgs("empty endpoints".to_owned()));
        }
        let limits = Limits {
            timeout_ns: options.timeout.map(nanos),
            silence_ns: options.keep_alive.map(|(interval, timeout)| nanos(interval.saturating_add(timeout))),
            require_leader: options.require_leader,
            refreshes_token: options.refreshes_token,
        };
        let channel = Channel::new(network, endpoints, limits);
        channel.log_in(options.user).await?;
        Ok(Client { channel, require_leader: options.require_leader })
    }

    pub async fn add_endpoint<E: AsRef<str>>(&self, endpoint: E) -> Result<()> {
        self.channel.add_endpoint(member_at(self.channel.network(), endpoint.as_ref())?);
        Ok(())
    }

    pub async fn remove_endpoint<E: AsRef<str>>(&self, endpoint: E) -> Result<()> {
        self.channel.remove_endpoint(member_at(self.channel.network(), endpoint.as_ref())?);
        Ok(())
    }

    /// Logs in again with the last user, if there is one.
    pub async fn refresh_token(&self) -> Result<()> {
        Ok(self.channel.log_in(self.channel.user()).await?)
    }

    pub async fn update_user(&mut self, user: Option<(String, String)>) -> Result<()> {
        Ok(self.channel.log_in(user).await?)
    }

    /// The same client, whose requests name this line of the application.
    pub(crate) fn called_at(&self, caller: &'static Location<'static>) -> Client {
        let mut client = self.clone();
        client.channel.witness.caller = Some(caller);
        client
    }

    pub fn kv_client(&self) -> KvClient {
        KvClient { channel: self.channel.clone() }
    }

    pub fn watch_client(&self) -> WatchClient {
        WatchClient::new(self.channel.clone(), self.require_leader)
    }

    pub fn lease_client(&self) -> LeaseClient {
        LeaseClient { channel: self.channel.clone() }
    }

    pub fn lock_client(&self) -> LockClient {
        LockClient { channel: self.channel.clone() }
    }

    pub fn election_client(&self) -> ElectionClient {
        ElectionClient { channel: self.channel.clone() }
    }

    pub fn auth_client(&self) -> AuthClient {
        AuthClient { channel: self.channel.clone() }
    }

    pub fn cluster_client(&self) -> ClusterClient {
        ClusterClient { channel: self.channel.clone() }
    }

    pub fn maintenance_client(&self) -> MaintenanceClient {
        MaintenanceClient { channel: self.channel.clone() }
    }

    forwarded! { kv_client:
        put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, options: Option<PutOptions>) -> PutResponse;
        get(key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> GetResponse;
        delete(key: impl Into<Vec<u8>>, options: Option<DeleteOptions>) -> DeleteResponse;
        compact(revision: i64, options: Option<CompactionOptions>) -> CompactionResponse;
        txn(txn: Txn) -> TxnResponse;
    }

    forwarded! { watch_client:
        watch(key: impl Into<Vec<u8>>, options: Option<WatchOptions>) -> WatchStream;
    }

    forwarded! { lease_client:
        lease_grant as grant(ttl: i64, options: Option<LeaseGrantOptions>) -> LeaseGrantResponse;
        lease_revoke as revoke(id: i64) -> LeaseRevokeResponse;
        lease_keep_alive as keep_alive(id: i64) -> (LeaseKeeper, LeaseKeepAliveStream);
        lease_time_to_live as time_to_live(id: i64, options: Option<LeaseTimeToLiveOptions>)
            -> LeaseTimeToLiveResponse;
        leases() -> LeaseLeasesResponse;
    }

    forwarded! { lock_client:
        lock(name: impl Into<Vec<u8>>, options: Option<LockOptions>) -> LockResponse;
        unlock(key: impl Into<Vec<u8>>) -> UnlockResponse;
    }

    forwarded! { election_client:
        campaign(name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, lease: i64) -> CampaignResponse;
        proclaim(value: impl Into<Vec<u8>>, options: Option<ProclaimOptions>) -> ProclaimResponse;
        leader(name: impl Into<Vec<u8>>) -> LeaderResponse;
        observe(name: impl Into<Vec<u8>>) -> ObserveStream;
        resign(option: Option<ResignOptions>) -> ResignResponse;
    }

    forwarded! { maintenance_client:
        alarm(alarm_action: AlarmAction, alarm_type: AlarmType, options: Option<AlarmOptions>)
            -> AlarmResponse;
        hash() -> HashResponse;
        hash_kv(revision: i64) -> HashKvResponse;
        status() -> StatusResponse;
        defragment() -> DefragmentResponse;
        snapshot() -> SnapshotStreaming;
        move_leader(target_id: u64) -> MoveLeaderResponse;
    }

    forwarded! { cluster_client:
        member_list() -> MemberListResponse;
        member_remove(id: u64) -> MemberRemoveResponse;
        member_update(id: u64, url: impl Into<Vec<String>>) -> MemberUpdateResponse;
        member_promote(id: u64) -> MemberPromoteResponse;
    }

    /// The new member never starts: a simulation has only its first members.
    pub async fn member_add<E: AsRef<str>, S: AsRef<[E]>>(
        &mut self,
        urls: S,
        options: Option<MemberAddOptions>,
    ) -> Result<MemberAddResponse> {
        let urls: Vec<String> = urls.as_ref().iter().map(|url| with_scheme(url.as_ref())).collect();
        self.cluster_client().member_add(urls, options).await
    }
}

/// The member that serves a URL.
fn member_at(network: &Network, url: &str) -> Result<Slot> {
    let uri: http::Uri = with_scheme(url).parse()?;
    let known: Vec<String> = (0..network.members()).map(client_url).collect();
    let named = uri.scheme_str().zip(uri.authority()).map(|(scheme, at)| format!("{scheme}://{at}"));
    known.iter().position(|known| Some(known) == named.as_ref()).ok_or_else(|| {
        Error::InvalidArgs(format!("no simulated member has the URL {url}; there are {}", known.join(", ")))
    })
}

fn with_scheme(url: &str) -> String {
    if url.contains("://") { url.to_owned() } else { format!("http://{url}") }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Options of [`Client::connect`].
#[derive(Debug, Default, Clone)]
pub struct ConnectOptions {
    user: Option<(String, String)>,
    keep_alive: Option<(Duration, Duration)>,
    timeout: Option<Duration>,
    require_leader: bool,
    refreshes_token: bool,
}

impl ConnectOptions {
    pub const fn new() -> Self {
        ConnectOptions {
            user: None,
            keep_alive: None,
            timeout: None,
            require_leader: false,
            refreshes_token: false,
        }
    }

    pub fn with_user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some((name.into(), password.into()));
        self
    }

    /// A call whose token has expired logs in again, and is repeated. Watches and renewals are not.
    pub fn with_auto_token_refresh(mut self, refresh_expired_token: bool) -> Self {
        self.refreshes_token = refresh_expired_token;
        self
    }

    /// A connection that is silent for both times together counts as broken.
    pub fn with_keep_alive(mut self, interval: Duration, timeout: Duration) -> Self {
        self.keep_alive = Some((interval, timeout));
        self
    }

    /// Has no effect: keep-alives are sent in any case.
    pub fn with_keep_alive_while_idle(self, _enabled: bool) -> Self {
        self
    }

    /// The time for a call, or for the start of a stream. Without it, a call waits for as long as its connection lasts.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Has no effect: connecting takes no time of its own.
    pub fn with_connect_timeout(self, _timeout: Duration) -> Self {
        self
    }

    /// Has no effect.
    pub fn with_tcp_keepalive(self, _interval: Duration) -> Self {
        self
    }

    /// Members without a leader refuse requests.
    pub fn with_require_leader(mut self, require_leader: bool) -> Self {
        self.require_leader = require_leader;
        self
    }
}
