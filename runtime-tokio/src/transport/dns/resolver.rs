//! Looks up names in the hosts file and at the name servers, and shares each lookup among its callers.
use super::{
    ResolvConf,
    exchange::{Data, Response, exchange},
    hosts::{Hosts, Switch},
    order::{self, Record},
};
use crate::{
    process::threads::start_reactor,
    transport::{socket::parse_ip, tls::go_text},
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
const SILENCE_MEMORY: Duration = Duration::from_secs(30);
/// The callers of a lookup slower than this may have timed out, so its result is cached for as long as the lookup took.
const SLOW_LOOKUP: Duration = Duration::from_millis(500);

/// The contents of `/etc/resolv.conf`, `/etc/hosts` and `/etc/nsswitch.conf`.
#[derive(Clone, Debug)]
pub struct Sources {
    conf: ResolvConf,
    hosts: Hosts,
    switch: Switch,
}

/// A DNS resolver whose error messages match Go's. Cheap to clone.
#[derive(Clone)]
pub struct Resolver(Arc<Shared>);

struct Shared {
    read_sources: Box<dyn Fn() -> Sources + Send + Sync>,
    sources: Mutex<Option<(Instant, Arc<Sources>)>>,
    lookups: Mutex<BTreeMap<Query, watch::Receiver<Option<Outcome>>>>,
    /// The time of each server's last timeout.
    silent: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// The number of queries so far, which picks the first server if the servers rotate.
    turn: AtomicUsize,
    sockets: Semaphore,
    libc_threads: Semaphore,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Query {
    Addresses(String),
    Names(IpAddr),
}

#[derive(Clone, Default)]
struct Found {
    addresses: Vec<SocketAddr>,
    names: Vec<String>,
}

type Outcome = Result<Found, String>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Sources {
    pub fn new(conf: ResolvConf, hosts: &str, nsswitch: &str) -> Sources {
        Sources { conf, hosts: Hosts::parse(hosts), switch: Switch::parse(nsswitch) }
    }

    fn of_system() -> Sources {
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        let conf = ResolvConf::parse(&read("/etc/resolv.conf"), &detcd_platform::host_name());
        Sources::new(conf, &read("/etc/hosts"), &read("/etc/nsswitch.conf"))
    }
}

impl Resolver {
    pub fn of_system() -> Resolver {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(Sources::of_system));
        SYSTEM.clone()
    }

    pub fn new(read_sources: impl Fn() -> Sources + Send + Sync + 'static) -> Resolver {
        Resolver(Arc::new(Shared {
            read_sources: Box::new(read_sources),
            sources: Mutex::default(),
            lookups: Mutex::default(),
            silent: Mutex::default(),
            turn: AtomicUsize::new(0),
            sockets: Semaphore::new(SOCKETS_MAX),
            libc_threads: Semaphore::new(LIBC_THREADS_MAX),
        }))
    }

    /// Resolves a host name or IP literal to at least one address, in dial order. The ports are 0.
    pub async fn addresses(&self, host: &str) -> Result<Vec<SocketAddr>, String> {
        match parse_ip(host) {
            Some(address) => Ok(vec![address]),
            None => Ok(self.share(Query::Addresses(host.to_string())).await?.addresses),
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
        Ok(self.share(Query::Names(address)).await?.names)
    }

    /// The SRV records of a name, in the order in which clients should try the hosts. Blocks its thread.
    pub fn services(&self, name: &str) -> Result<Vec<Record>, String> {
        let (shared, name) = (self.0.clone(), name.to_string());
        let found =
            block_on(async move { shared.search(&shared.sources().conf, &name, &[TYPE::SRV]).await })?;
        let service = |data| if let Data::Service(record) = data { Some(record) } else { None };
        Ok(order::by_preference(found.into_iter().filter_map(service).collect()))
    }

    /// Joins the in-flight lookup for `query`, or starts it. A lookup continues even if its callers are cancelled.
    async fn share(&self, query: Query) -> Outcome {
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
    async fn run(self: Arc<Self>, query: Query, sender: watch::Sender<Option<Outcome>>) {
        let (begun, sources) = (Instant::now(), self.sources());
        let outcome = match &query {
            Query::Addresses(host) => {
                self.addresses(&sources, host).await.map(|addresses| Found { addresses, ..Found::default() })
            }
            Query::Names(address) => {
                self.names(&sources, *address).await.map(|names| Found { names, ..Found::default() })
            }
        };
        if outcome.is_ok() && begun.elapsed() > SLOW_LOOKUP {
            sender.send_replace(Some(outcome.clone()));
            sleep(begun.elapsed()).await;
        }
        lock(&self.lookups).remove(&query);
        sender.send_replace(Some(outcome));
    }

    fn sources(&self) -> Arc<Sources> {
        let mut kept = lock(&self.sources);
        kept.take_if(|(read_at, _)| read_at.elapsed() > SOURCES_AGE_MAX);
        kept.get_or_insert_with(|| (Instant::now(), Arc::new((self.read_sources)()))).1.clone()
    }

    async fn addresses(&self, sources: &Sources, host: &str) -> Result<Vec<SocketAddr>, String> {
        let Sources { conf, hosts, switch } = sources;
        let mut listed = if switch.has_files { hosts.addresses(host) } else { Vec::new() };
        if listed.is_empty() && host.eq_ignore_ascii_case("localhost") {
            // Minimal container images have no hosts file (RFC 6761, section 6.3).
            listed = vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
        }
        // Short forms of IPv4 addresses, such as `127.1`, are left to libc.
        let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let (mut found, mut error) = (Vec::new(), format!("lookup {host}: no such host"));
        if switch.has_dns && !is_numeric && (listed.is_empty() || switch.is_dns_first) {
            let address =
                |data| if let Data::Address(ip) = data { Some(SocketAddr::new(ip, 0)) } else { None };
            match self.search(conf, host, &[TYPE::A, TYPE::AAAA]).await {
                Ok(records) => found.extend(records.into_iter().filter_map(address)),
                Err(why) => error = why,
            }
        }
        if found.is_empty() {
            found = listed;
        }
        if found.is_empty() && (is_numeric || (switch.has_others && cfg!(target_env = "gnu"))) {
            found = self.ask_libc(host.to_string()).await;
        }
        order::sort(&mut found, order::source_for);
        if found.is_empty() { Err(error) } else { Ok(found) }
    }

    async fn ask_libc(&self, host: String) -> Vec<SocketAddr> {
        let _thread = self.libc_threads.acquire().await;
        let found = spawn_blocking(move || (host, 0).to_socket_addrs().map(Vec::from_iter)).await;
        found.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn names(&self, sources: &Sources, address: IpAddr) -> Result<Vec<String>, String> {
        let listed = sources.hosts.names(address);
        if !listed.is_empty() || !sources.switch.has_dns {
            return Ok(listed);
        }
        let found = self.search(&sources.conf, &reverse_name(address), &[TYPE::PTR]).await?;
        Ok(found
            .into_iter()
            .filter_map(|data| if let Data::Name(name) = data { Some(name) } else { None })
            .collect())
    }

    /// Looks up `name`, skipping the servers that timed out recently. They may be the only servers that know the name,
    /// so a failed search is repeated with all servers.
    async fn search(&self, conf: &ResolvConf, name: &str, kinds: &[TYPE]) -> Result<Vec<Data>, String> {
        let mut servers = conf.servers.clone();
        {
            let mut silent = lock(&self.silent);
            silent.retain(|_, since| since.elapsed() < SILENCE_MEMORY);
            servers.retain(|server| !silent.contains_key(server));
        }
        if (1..conf.servers.len()).contains(&servers.len())
            && let Ok(found) = self.search_at(&ResolvConf { servers, ..conf.clone() }, name, kinds).await
        {
            return Ok(found);
        }
        self.search_at(conf, name, kinds).await
    }

    /// Tries each candidate name from the search list, and returns the first records found.
    async fn search_at(&self, conf: &ResolvConf, name: &str, kinds: &[TYPE]) -> Result<Vec<Data>, String> {
        let mut error = None;
        let is_valid =
            |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        for candidate in conf.candidates(name).into_iter().filter(is_valid) {
            let Ok(question) = Name::new(&candidate) else { continue };
            let mut outcomes = Vec::new();
            for kinds in kinds.chunks(if conf.is_sequential { 1 } else { kinds.len() }) {
                outcomes.extend(join_all(kinds.iter().map(|kind| self.ask(conf, &question, *kind))).await);
            }
            let mut found = Vec::new();
            for outcome in outcomes {
                match outcome {
                    Ok(records) => found.extend(records),
                    // As in Go, prefer the error for the name without a search domain.
                    Err(why) if error.is_none() || candidate == name => error = Some(why),
                    Err(_) => {}
                }
            }
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Err(match error {
            Some((server, why)) => format!("lookup {name} on {server}: {why}"),
            None => format!("lookup {name}: no such host"),
        })
    }

    /// Queries the name servers in turn. An error includes the server that caused it.
    async fn ask(
        &self,
        conf: &ResolvConf,
        name: &Name<'_>,
        kind: TYPE,
    ) -> Result<Vec<Data>, (SocketAddr, String)> {
        let ResolvConf { servers, attempts, rotates, .. } = conf;
        let first = if *rotates { self.turn.fetch_add(1, Ordering::Relaxed) % servers.len() } else { 0 };
        let mut last = None;
        for &server in servers.iter().cycle().skip(first).take(servers.len() * attempts) {
            let _socket = self.sockets.acquire().await;
            let error = match timeout(conf.timeout, exchange(server, name, kind, conf.is_over_tcp)).await {
                Ok(Ok(Response::Records(records))) => return Ok(records),
                Ok(Ok(Response::NoRecords)) => return Err((server, "no such host".to_string())),
                Ok(Ok(Response::Referral)) => "lame referral".to_string(),
                Ok(Ok(Response::Failed)) => "server misbehaving".to_string(),
                Ok(Err(error)) => go_text(&error),
                Err(_) => {
                    lock(&self.silent).insert(server, Instant::now());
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
    let started = started.map_err(|error| format!("cannot start the resolver: {}", go_text(&error)))?;
    Ok(thread.insert(started).0.clone())
}

fn block_on<T: Send + 'static>(
    work: impl Future<Output = Result<T, String>> + Send + 'static,
) -> Result<T, String> {
    let (sender, receiver) = mpsc::channel();
    resolver_thread()?.spawn(async move { sender.send(work.await).ok() });
    receiver.recv().expect("the resolver's thread runs until the process exits")
}
