//! Looks up names in the hosts file and at the name servers, and shares each lookup among its callers.
use super::{
    ResolvConf,
    exchange::{RecordData, Response, exchange},
    hosts::{Hosts, NsSwitch},
    order::{self, SrvRecord},
};
use crate::{
    process::threads::start_reactor,
    transport::{socket::parse_ip, tls::go_error_message},
};
use futures_util::future::join_all;
use simple_dns::{Name, TYPE};
use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _},
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, oneshot, watch},
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// Maximum number of DNS queries in flight, each with a socket. One lookup uses at most two (A and AAAA).
const SOCKETS_MAX: usize = 20;
/// Maximum number of threads blocked in libc's resolver.
const LIBC_THREADS_MAX: usize = 2;
/// How long the resolver's configuration files are cached. Go caches them for five seconds.
const SOURCES_AGE_MAX: Duration = Duration::from_secs(1);
/// For this long after a timeout, a name server is queried only if the other servers find nothing.
const UNRESPONSIVE_SERVER_BACKOFF: Duration = Duration::from_secs(30);
/// The callers of a lookup slower than this may have timed out, so its result is cached for as long as the lookup took.
const SLOW_LOOKUP_THRESHOLD: Duration = Duration::from_millis(500);

/// The contents of `/etc/resolv.conf`, `/etc/hosts` and `/etc/nsswitch.conf`.
#[derive(Clone, Debug)]
pub struct LookupSources {
    conf: ResolvConf,
    hosts: Hosts,
    ns_switch: NsSwitch,
}

/// A DNS resolver whose error messages match Go's. Cheap to clone.
#[derive(Clone)]
pub struct Resolver(Arc<Shared>);

struct Shared {
    read_sources: Box<dyn Fn() -> LookupSources + Send + Sync>,
    sources: Mutex<Option<(Instant, Arc<LookupSources>)>>,
    lookups: Mutex<BTreeMap<Query, watch::Receiver<Option<LookupResult>>>>,
    /// The time of each server's last timeout.
    unresponsive_servers: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// The number of queries so far, which picks the first server if the servers rotate.
    rotation_counter: AtomicUsize,
    socket_permits: Semaphore,
    libc_thread_permits: Semaphore,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Query {
    Addresses(String),
    Names(IpAddr),
}

#[derive(Clone, Default)]
struct LookupRecords {
    addresses: Vec<SocketAddr>,
    names: Vec<String>,
}

type LookupResult = Result<LookupRecords, String>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LookupSources {
    pub fn new(conf: ResolvConf, hosts: &str, nsswitch: &str) -> LookupSources {
        LookupSources { conf, hosts: Hosts::parse(hosts), ns_switch: NsSwitch::parse(nsswitch) }
    }

    fn from_system() -> LookupSources {
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        let conf = ResolvConf::parse(&read("/etc/resolv.conf"), &detcd_platform::host_name());
        LookupSources::new(conf, &read("/etc/hosts"), &read("/etc/nsswitch.conf"))
    }
}

impl Resolver {
    pub fn from_system() -> Resolver {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(LookupSources::from_system));
        SYSTEM.clone()
    }

    pub fn new(read_sources: impl Fn() -> LookupSources + Send + Sync + 'static) -> Resolver {
        Resolver(Arc::new(Shared {
            read_sources: Box::new(read_sources),
            sources: Mutex::default(),
            lookups: Mutex::default(),
            unresponsive_servers: Mutex::default(),
            rotation_counter: AtomicUsize::new(0),
            socket_permits: Semaphore::new(SOCKETS_MAX),
            libc_thread_permits: Semaphore::new(LIBC_THREADS_MAX),
        }))
    }

    /// Resolves a host name or IP literal to at least one address, in dial order. The ports are 0.
    pub async fn addresses(&self, host: &str) -> Result<Vec<SocketAddr>, String> {
        match parse_ip(host) {
            Some(address) => Ok(vec![address]),
            None => Ok(self.join_or_start_lookup(Query::Addresses(host.to_string())).await?.addresses),
        }
    }

    /// The blocking form of [`Resolver::addresses`], for use at startup.
    pub fn addresses_blocking(&self, host: &str) -> Result<Vec<SocketAddr>, String> {
        if let Some(address) = parse_ip(host) {
            return Ok(vec![address]);
        }
        let (resolver, host) = (self.clone(), host.to_string());
        block_on(async move { resolver.addresses(&host).await })
    }

    /// Reverse lookup: the names of `address` in the hosts file, or else in DNS.
    pub async fn names(&self, address: IpAddr) -> Result<Vec<String>, String> {
        Ok(self.join_or_start_lookup(Query::Names(address)).await?.names)
    }

    /// The SRV records of a name, in the order in which clients should try the hosts. Blocks its thread.
    pub fn lookup_srv(&self, name: &str) -> Result<Vec<SrvRecord>, String> {
        let (shared, name) = (self.0.clone(), name.to_string());
        let found =
            block_on(async move { shared.search(&shared.sources().conf, &name, &[TYPE::SRV]).await })?;
        let service = |data| if let RecordData::Service(record) = data { Some(record) } else { None };
        Ok(order::sort_srv_records(found.into_iter().filter_map(service).collect()))
    }

    /// Joins the in-flight lookup for `query`, or starts it. A lookup continues even if its callers are cancelled.
    async fn join_or_start_lookup(&self, query: Query) -> LookupResult {
        let thread = resolver_thread()?;
        let mut outcome = (lock(&self.0.lookups).entry(query.clone()))
            .or_insert_with(|| {
                let (sender, receiver) = watch::channel(None);
                thread.spawn(self.0.clone().run(query, sender));
                receiver
            })
            .clone();
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.expect("a lookup sends its outcome before it ends")
    }
}

impl Shared {
    async fn run(self: Arc<Self>, query: Query, sender: watch::Sender<Option<LookupResult>>) {
        let (started_at, sources) = (Instant::now(), self.sources());
        let outcome = match &query {
            Query::Addresses(host) => self
                .addresses(&sources, host)
                .await
                .map(|addresses| LookupRecords { addresses, ..LookupRecords::default() }),
            Query::Names(address) => self
                .names(&sources, *address)
                .await
                .map(|names| LookupRecords { names, ..LookupRecords::default() }),
        };
        if outcome.is_ok() && started_at.elapsed() > SLOW_LOOKUP_THRESHOLD {
            sender.send_replace(Some(outcome.clone()));
            sleep(started_at.elapsed()).await;
        }
        lock(&self.lookups).remove(&query);
        sender.send_replace(Some(outcome));
    }

    fn sources(&self) -> Arc<LookupSources> {
        let mut cached = lock(&self.sources);
        cached.take_if(|(read_at, _)| read_at.elapsed() > SOURCES_AGE_MAX);
        cached.get_or_insert_with(|| (Instant::now(), Arc::new((self.read_sources)()))).1.clone()
    }

    async fn addresses(&self, sources: &LookupSources, host: &str) -> Result<Vec<SocketAddr>, String> {
        let LookupSources { conf, hosts, ns_switch } = sources;
        let mut hosts_entries = if ns_switch.has_files { hosts.addresses(host) } else { Vec::new() };
        if hosts_entries.is_empty() && host.eq_ignore_ascii_case("localhost") {
            // Minimal container images have no hosts file (RFC 6761, section 6.3).
            hosts_entries = vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
        }
        // Short forms of IPv4 addresses, such as `127.1`, are left to libc.
        let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let (mut found, mut error) = (Vec::new(), format!("lookup {host}: no such host"));
        if ns_switch.has_dns && !is_numeric && (hosts_entries.is_empty() || ns_switch.is_dns_first) {
            let address =
                |data| if let RecordData::Address(ip) = data { Some(SocketAddr::new(ip, 0)) } else { None };
            match self.search(conf, host, &[TYPE::A, TYPE::AAAA]).await {
                Ok(records) => found.extend(records.into_iter().filter_map(address)),
                Err(reason) => error = reason,
            }
        }
        if found.is_empty() {
            found = hosts_entries;
        }
        if found.is_empty() && (is_numeric || (ns_switch.has_libc_sources && cfg!(target_env = "gnu"))) {
            found = self.lookup_with_libc(host.to_string()).await;
        }
        order::sort(&mut found, order::source_for);
        if found.is_empty() { Err(error) } else { Ok(found) }
    }

    async fn lookup_with_libc(&self, host: String) -> Vec<SocketAddr> {
        let _thread = self.libc_thread_permits.acquire().await;
        let found = spawn_blocking(move || (host, 0).to_socket_addrs().map(Vec::from_iter)).await;
        found.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn names(&self, sources: &LookupSources, address: IpAddr) -> Result<Vec<String>, String> {
        let hosts_entries = sources.hosts.names(address);
        if !hosts_entries.is_empty() || !sources.ns_switch.has_dns {
            return Ok(hosts_entries);
        }
        let found = self.search(&sources.conf, &reverse_name(address), &[TYPE::PTR]).await?;
        Ok(found
            .into_iter()
            .filter_map(|data| if let RecordData::Name(name) = data { Some(name) } else { None })
            .collect())
    }

    /// Looks up `name`, skipping the servers that timed out recently. They may be the only servers that know the name,
    /// so a failed search is repeated with all servers.
    async fn search(&self, conf: &ResolvConf, name: &str, kinds: &[TYPE]) -> Result<Vec<RecordData>, String> {
        let mut servers = conf.servers.clone();
        {
            let mut unresponsive_servers = lock(&self.unresponsive_servers);
            unresponsive_servers.retain(|_, since| since.elapsed() < UNRESPONSIVE_SERVER_BACKOFF);
            servers.retain(|server| !unresponsive_servers.contains_key(server));
        }
        if (1..conf.servers.len()).contains(&servers.len())
            && let Ok(found) =
                self.search_candidates(&ResolvConf { servers, ..conf.clone() }, name, kinds).await
        {
            return Ok(found);
        }
        self.search_candidates(conf, name, kinds).await
    }

    /// Tries each candidate name from the search list, and returns the first records found.
    async fn search_candidates(
        &self,
        conf: &ResolvConf,
        name: &str,
        kinds: &[TYPE],
    ) -> Result<Vec<RecordData>, String> {
        let mut error = None;
        let is_valid =
            |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        for candidate in conf.candidates(name).into_iter().filter(is_valid) {
            let Ok(question) = Name::new(&candidate) else { continue };
            let mut outcomes = Vec::new();
            for kinds in kinds.chunks(if conf.is_sequential { 1 } else { kinds.len() }) {
                outcomes.extend(
                    join_all(kinds.iter().map(|kind| self.query_servers(conf, &question, *kind))).await,
                );
            }
            let mut found = Vec::new();
            for outcome in outcomes {
                match outcome {
                    Ok(records) => found.extend(records),
                    // As in Go, prefer the error for the name without a search domain.
                    Err(reason) if error.is_none() || candidate == name => error = Some(reason),
                    Err(_) => {}
                }
            }
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Err(match error {
            Some((server, reason)) => format!("lookup {name} on {server}: {reason}"),
            None => format!("lookup {name}: no such host"),
        })
    }

    /// Queries the name servers in turn. An error includes the server that caused it.
    async fn query_servers(
        &self,
        conf: &ResolvConf,
        name: &Name<'_>,
        kind: TYPE,
    ) -> Result<Vec<RecordData>, (SocketAddr, String)> {
        let ResolvConf { servers, attempts, is_round_robin, .. } = conf;
        let first = if *is_round_robin {
            self.rotation_counter.fetch_add(1, Ordering::Relaxed) % servers.len()
        } else {
            0
        };
        let mut last = None;
        for &server in servers.iter().cycle().skip(first).take(servers.len() * attempts) {
            let _socket = self.socket_permits.acquire().await;
            let error = match timeout(conf.timeout, exchange(server, name, kind, conf.is_over_tcp)).await {
                Ok(Ok(Response::Records(records))) => return Ok(records),
                Ok(Ok(Response::NoRecords)) => return Err((server, "no such host".to_string())),
                Ok(Ok(Response::Referral)) => "lame referral".to_string(),
                Ok(Ok(Response::Failed)) => "server misbehaving".to_string(),
                Ok(Err(error)) => go_error_message(&error),
                Err(_) => {
                    lock(&self.unresponsive_servers).insert(server, Instant::now());
                    "i/o timeout".to_string()
                }
            };
            last = Some((server, error));
        }
        Err(last.expect("there is a server and an attempt"))
    }
}

/// The name of an address's PTR records (RFC 1035, section 3.5; RFC 3596, section 2.5).
pub(super) fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            format!("{}.in-addr.arpa.", Ipv4Addr::from_bits(address.to_bits().swap_bytes()))
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            digits.chars().rev().flat_map(|digit| [digit, '.']).chain("ip6.arpa.".chars()).collect()
        }
    }
}

/// The thread that runs all lookups, started on first use. Reading the resolver's files must not delay the consensus
/// thread.
fn resolver_thread() -> Result<Handle, String> {
    static THREAD: Mutex<Option<(Handle, oneshot::Sender<()>)>> = Mutex::new(None);
    let mut thread = lock(&THREAD);
    if let Some((handle, _)) = &*thread {
        return Ok(handle.clone());
    }
    let started = start_reactor("resolver".to_string());
    let started =
        started.map_err(|error| format!("cannot start the resolver: {}", go_error_message(&error)))?;
    Ok(thread.insert(started).0.clone())
}

fn block_on<T: Send + 'static>(
    work: impl Future<Output = Result<T, String>> + Send + 'static,
) -> Result<T, String> {
    let (sender, receiver) = mpsc::channel();
    resolver_thread()?.spawn(async move { sender.send(work.await).ok() });
    receiver.recv().expect("the resolver's thread runs until the process exits")
}
