//! The server's settings: command line, `ETCD_*` variables, and the core's configuration from them.
pub mod archive;
mod auth;
pub mod check;
pub mod client_limits;
mod discovery;
mod document;
pub mod file;
mod flags;
mod gates;
mod help;
mod host;
mod key_file;
mod memory;
pub mod observation;
pub mod pods;
pub mod recording;
mod retention;
pub mod span;
mod table;
pub mod tls;
mod variable;
mod without_effect;

pub use discovery::Discovery;
pub use flags::{Environment, EnvironmentError, UsageError, Values};
pub use gates::Gates;
pub use help::{USAGE, flag_lines};
pub use key_file::KeyFile;
pub use table::FLAGS;
pub use tls::{Certificates, Tls};
pub use without_effect::{deprecation, without_effect};

use crate::{
    go::quote,
    old_names,
    urls::{self, bootstrap},
};
use detcd_core::{ClusterId, Config, Member, MemberId, Span, version};
use detcd_runtime_tokio::{
    api::http::{AccessPolicy, Limits},
    peer,
};
use observation::Observation;
use std::{path::PathBuf, time::Duration};

pub const GO_VERSION: &str = "none (Rust)";

/// Go's name of this operating system.
pub fn go_os() -> &'static str {
    match std::env::consts::OS {
        "macos" => "darwin",
        other => other,
    }
}

/// Go's name of this machine's architecture.
pub fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The output of `--version`. Tools parse the first line.
pub fn version_lines() -> String {
    format!(
        "etcd Version: {}\nGit SHA: {}\nGo Version: {GO_VERSION}\nGo OS/Arch: {}/{}\ndetcd Version: {}\n",
        version::SERVER_VERSION,
        detcd_build_info::COMMIT,
        go_os(),
        go_arch(),
        env!("CARGO_PKG_VERSION"),
    )
}

/// Validated settings of a member.
#[derive(Clone, Debug)]
pub struct Settings {
    pub name: String,
    pub data_dir: PathBuf,
    /// The directory for the log, if it is not in the data directory.
    pub wal_dir: Option<PathBuf>,
    pub listen_peer_urls: Vec<String>,
    pub listen_client_urls: Vec<String>,
    pub advertise_peer_urls: Vec<String>,
    pub advertise_client_urls: Vec<String>,
    pub initial_cluster: String,
    pub initial_cluster_is_new: bool,
    pub initial_cluster_token: String,
    pub discovery: Discovery,
    pub heartbeat_ms: u64,
    pub election_ms: u64,
    pub pre_vote: bool,
    pub advance_first_election: bool,
    pub raft_read_timeout: Duration,
    pub raft_write_timeout: Duration,
    pub reuse_port: bool,
    /// 0 means the default, here and in `snapshot_catchup_entries`.
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub quota_backend_bytes: i64,
    /// Only logged: checkpoints have no free space to defragment.
    pub defrag_threshold_megabytes: u64,
    pub auto_disarm: bool,
    pub auto_compaction_mode: String,
    /// The flag's text, which `core_config` parses.
    pub auto_compaction_retention: String,
    /// 0 or less means the default.
    pub compaction_batch_limit: i64,
    pub compaction_sleep: Duration,
    pub max_txn_ops: u64,
    pub max_request_bytes: u64,
    pub transport: Limits,
    pub watch_progress_interval: Duration,
    pub strict_reconfig_check: bool,
    pub max_learners: u64,
    pub promote_learners: bool,
    pub force_new_cluster: bool,
    pub force_new_cluster_once: bool,
    pub access: AccessPolicy,
    pub enable_grpc_gateway: bool,
    pub enable_v2: bool,
    pub listen_metrics_urls: Vec<String>,
    /// If given, the JSON gateway and the status pages move here from `listen_client_urls`.
    pub listen_client_http_urls: Vec<String>,
    pub tls: Tls,
    pub extensive_metrics: bool,
    pub auth_token: String,
    /// The lifetime of an unused simple token, in seconds.
    pub auth_token_ttl: u64,
    pub bcrypt_cost: u64,
    /// 0 disables the check.
    pub corrupt_check_interval: Duration,
    pub compact_hash_check_interval: Duration,
    /// `None` means the default, zero disables the check.
    pub downgrade_check_interval: Option<Duration>,
    pub slow_request: Duration,
    pub slow_apply: Duration,
    pub memory_mlock: bool,
    pub memory_limit: Option<u64>,
    pub observation: Observation,
    pub archive: Option<archive::Archive>,
    pub pods_file: Option<PathBuf>,
    pub client_limits_file: Option<PathBuf>,
    pub gates: Gates,
    pub unsafe_no_fsync: bool,
}

/// etcd's limit for `--election-timeout`.
const ELECTION_MS_MAX: u64 = 50_000;
/// etcd's default for `--warning-unary-request-duration`.
const SLOW_REQUEST: Duration = Duration::from_millis(300);

impl Settings {
    /// Errors have the texts that etcd prints after `failed to verify flags`.
    pub fn from_values(values: &Values) -> Result<Settings, String> {
        if let Some(word) = values.rest.first() {
            return Err(format!("{} is not a valid flag", quote(word.as_bytes())));
        }
        if values.text("logger") != "zap" {
            return Err(format!("unknown logger option {}", quote(values.text("logger").as_bytes())));
        }
        let name = values.text("name").to_string();
        let data_dir = match values.text("data-dir") {
            "" => format!("{name}.etcd"),
            given => given.to_string(),
        };
        let advertise_peer_urls = values.urls("initial-advertise-peer-urls");
        let discovery = Discovery::from_values(values)?;
        let initial_cluster = if discovery.is_given() && !values.is_set("initial-cluster") {
            String::new()
        } else if values.is_set("initial-cluster") || name == "default" {
            values.text("initial-cluster").to_string()
        } else {
            // `--name` alone suffices for a cluster of one.
            bootstrap::named_urls(&name, &advertise_peer_urls)
        };
        let path = |flag| Some(values.text(flag)).filter(|path| !path.is_empty()).map(PathBuf::from);
        let settings = Settings {
            name,
            data_dir: data_dir.into(),
            wal_dir: path("wal-dir"),
            listen_peer_urls: values.urls("listen-peer-urls"),
            listen_client_urls: values.urls("listen-client-urls"),
            advertise_peer_urls,
            advertise_client_urls: values.urls("advertise-client-urls"),
            initial_cluster,
            initial_cluster_is_new: values.text("initial-cluster-state") == "new",
            initial_cluster_token: values.text("initial-cluster-token").to_string(),
            discovery,
            heartbeat_ms: values.unsigned("heartbeat-interval"),
            election_ms: values.unsigned("election-timeout"),
            pre_vote: values.switch("pre-vote"),
            advance_first_election: values.switch("initial-election-tick-advance"),
            raft_read_timeout: peer_timeout(values, "raft-read-timeout"),
            raft_write_timeout: peer_timeout(values, "raft-write-timeout"),
            reuse_port: values.switch("socket-reuse-port"),
            snapshot_count: values.unsigned("snapshot-count"),
            snapshot_catchup_entries: snapshot_catchup_entries(values)?,
            quota_backend_bytes: values.signed("quota-backend-bytes"),
            defrag_threshold_megabytes: values.unsigned("bootstrap-defrag-threshold-megabytes"),
            auto_disarm: values.switch("auto-disarm-nospace"),
            auto_compaction_mode: values.text("auto-compaction-mode").to_string(),
            auto_compaction_retention: values.text("auto-compaction-retention").to_string(),
            compaction_batch_limit: values.signed("compaction-batch-limit"),
            compaction_sleep: values.duration("compaction-sleep-interval"),
            max_txn_ops: values.unsigned("max-txn-ops"),
            max_request_bytes: values.unsigned("max-request-bytes"),
            transport: transport(values),
            watch_progress_interval: values.duration("watch-progress-notify-interval"),
            strict_reconfig_check: values.switch("strict-reconfig-check"),
            max_learners: u64::try_from(values.signed("max-learners"))
                .map_err(|_| "membership: too many learner members in cluster")?,
            promote_learners: values.switch("promote-learners"),
            force_new_cluster: values.switch("force-new-cluster"),
            force_new_cluster_once: values.switch("force-new-cluster-once"),
            access: AccessPolicy { origins: values.words("cors"), hosts: values.words("host-whitelist") },
            enable_grpc_gateway: values.switch("enable-grpc-gateway"),
            enable_v2: values.switch("enable-v2"),
            listen_metrics_urls: values.words("listen-metrics-urls"),
            listen_client_http_urls: values.words("listen-client-http-urls"),
            tls: Tls::from_values(values)?,
            extensive_metrics: values.text("metrics") == "extensive",
            auth_token: values.text("auth-token").to_string(),
            auth_token_ttl: values.unsigned("auth-token-ttl"),
            bcrypt_cost: values.unsigned("bcrypt-cost"),
            corrupt_check_interval: values.duration("corrupt-check-time"),
            compact_hash_check_interval: values.duration("compact-hash-check-time"),
            downgrade_check_interval: values
                .is_set("downgrade-check-time")
                .then(|| values.duration("downgrade-check-time")),
            slow_request: Some(values.duration("warning-unary-request-duration"))
                .filter(|given| !given.is_zero())
                .unwrap_or(SLOW_REQUEST),
            slow_apply: values.duration("warning-apply-duration"),
            memory_mlock: values.switch("memory-mlock"),
            memory_limit: memory::limit(values)?,
            observation: Observation::from_values(values)?,
            pods_file: path("pods-file"),
            client_limits_file: path("client-limits-file"),
            archive: archive::Archive::from_values(values)?,
            gates: Gates::parse(values.text("feature-gates"))?,
            unsafe_no_fsync: values.switch("unsafe-no-fsync"),
        };
        if values.is_set("listen-client-urls") && !values.is_set("advertise-client-urls") {
            return Err(
                "--advertise-client-urls is required when --listen-client-urls is set explicitly".to_string()
            );
        }
        settings.check()?;
        Ok(settings)
    }

    fn check(&self) -> Result<(), String> {
        retention::check_mode(&self.auto_compaction_mode)?;
        urls::require_bindable(&self.listen_peer_urls)?;
        urls::require_bindable(&self.listen_client_urls)?;
        urls::require_bindable(&self.listen_metrics_urls)?;
        urls::require_bindable(&self.listen_client_http_urls)?;
        let (heartbeat, election) = (self.heartbeat_ms, self.election_ms);
        for (flag, value) in [("heartbeat-interval", heartbeat), ("election-timeout", election)] {
            if value == 0 {
                return Err(format!("--{flag} must be >0 (set to 0ms)"));
            }
        }
        if self.compact_hash_check_interval.is_zero() {
            return Err("--compact-hash-check-time must be >0 (set to 0s)".to_string());
        }
        if heartbeat.saturating_mul(5) > election {
            return Err(format!(
                "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
            ));
        }
        if election > ELECTION_MS_MAX {
            return Err(format!(
                "--election-timeout[{election}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
            ));
        }
        pods::check(self)?;
        self.archive.as_ref().map_or(Ok(()), |archive| archive.check(self))
    }

    /// The members in `--initial-cluster`, ascending by ID. Errors have etcd's texts.
    pub fn listed(&self) -> Result<Vec<Member>, String> {
        bootstrap::listed(&self.name, &self.initial_cluster, &self.initial_cluster_token)
    }

    /// The members of a new cluster, ascending by ID. Errors have etcd's texts.
    pub fn bootstrap(&self) -> Result<Vec<Member>, String> {
        bootstrap::members(
            &self.name,
            &self.initial_cluster,
            &self.initial_cluster_token,
            &self.advertise_peer_urls,
        )
    }

    /// The core's configuration. `owner`: the identity in the existing log or in the cluster to join; it overrides the
    /// bootstrap flags.
    pub fn core_config(&self, owner: Option<(MemberId, ClusterId)>) -> Result<Config, String> {
        let (id, cluster_id, bootstrap) = match owner {
            Some((id, cluster_id)) => (id, cluster_id, Vec::new()),
            None => {
                let bootstrap = self.bootstrap()?;
                let me = bootstrap.iter().find(|member| member.name == self.name);
                let id = me.expect("bootstrap made sure that this member is listed").id;
                (id, ClusterId::from_members(bootstrap.iter().map(|member| member.id)), bootstrap)
            }
        };
        let me = Member {
            id,
            name: self.name.clone(),
            peer_urls: self.advertise_peer_urls.clone(),
            client_urls: self.advertise_client_urls.clone(),
            is_learner: false,
        };
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let given = |number: u64| (number > 0).then_some(number);
        let usual = memory::within(self.memory_limit, Config::new(me, cluster_id, bootstrap));
        let usual = memory::switched(&self.gates, usual);
        Ok(Config {
            heartbeat_interval: Span::millis(self.heartbeat_ms),
            election_timeout: Span::millis(self.election_ms),
            pre_vote: self.pre_vote,
            advance_first_election: self.advance_first_election,
            max_request_bytes: size(self.max_request_bytes),
            max_txn_ops: size(self.max_txn_ops),
            quota_backend_bytes: self.quota_backend_bytes,
            auto_disarm: self.auto_disarm,
            auto_compaction: retention::parse(&self.auto_compaction_mode, &self.auto_compaction_retention)?,
            strict_reconfig_check: self.strict_reconfig_check,
            max_learners: size(self.max_learners),
            snapshot_count: given(self.snapshot_count).unwrap_or(usual.snapshot_count),
            snapshot_catchup_entries: given(self.snapshot_catchup_entries)
                .unwrap_or(usual.snapshot_catchup_entries),
            promote_learners: self.promote_learners,
            fast_failover: self.gates.is_on("FastFailover"),
            learner_reads: self.gates.is_on("LearnerReads"),
            force_new_cluster: self.force_new_cluster,
            watch_progress_interval: span(self.watch_progress_interval)
                .unwrap_or(usual.watch_progress_interval),
            initial_corrupt_check: self.gates.is_on("InitialCorruptCheck"),
            corrupt_check_interval: span(self.corrupt_check_interval),
            compact_hash_check_interval: span(self.compact_hash_check_interval)
                .filter(|_| self.gates.is_on("CompactHashCheck")),
            downgrade_check_interval: self
                .downgrade_check_interval
                .map_or(usual.downgrade_check_interval, span),
            slow_apply: span(self.slow_apply).unwrap_or(Span(0)),
            compaction_batch: usize::try_from(self.compaction_batch_limit)
                .ok()
                .filter(|given| *given > 0)
                .unwrap_or(usual.compaction_batch),
            compaction_pause: span(self.compaction_sleep).unwrap_or(Span::ZERO),
            lease_checkpoint_interval: match self.gates.is_on("LeaseCheckpoint") {
                true => usual.lease_checkpoint_interval,
                // No lease outlasts this interval.
                false => Span(u64::MAX),
            },
            limits: usual.limits.with(|it| {
                it.requests.revocation_gaps = if self.gates.is_on("PriorityRequest") { 2 } else { 1 }
            }),
            bugs: seeded()?,
            ..usual
        })
    }
}

/// The seeded bug named in the environment, in programs that have them.
fn seeded() -> Result<detcd_core::SeededBugs, String> {
    const VARIABLE: &str = "DETCD_SEEDED_BUG";
    if !cfg!(feature = "seeded-bugs") {
        return Ok(detcd_core::SeededBugs::NONE);
    }
    let name = std::env::var(VARIABLE).or_else(|_| std::env::var(old_names::SEEDED_BUG_VARIABLE));
    let Ok(name) = name else { return Ok(detcd_core::SeededBugs::NONE) };
    let bug = detcd_core::SeededBug::ALL.into_iter().find(|bug| bug.name() == name);
    bug.map(detcd_core::SeededBugs::only)
        .ok_or_else(|| format!("{VARIABLE}: no seeded bug has the name {name}"))
}

/// Reads the flag under its current or its older name.
fn snapshot_catchup_entries(values: &Values) -> Result<u64, String> {
    const NAME: &str = "snapshot-catchup-entries";
    const OLD: &str = "experimental-snapshot-catchup-entries";
    match (values.is_set(OLD), values.is_set(NAME)) {
        (true, true) => {
            Err(format!("cannot set --{OLD} and --{NAME} at the same time, please use --{NAME} only"))
        }
        (true, false) => Ok(values.unsigned(OLD)),
        (false, _) => Ok(values.unsigned(NAME)),
    }
}

/// Raises a timeout to the default, as etcd does: peers send a heartbeat three times within the default.
fn peer_timeout(values: &Values, name: &str) -> Duration {
    let given = values.duration(name);
    if given < peer::DEFAULT_IO_TIMEOUT {
        tracing::info!("{name} increased to minimum value: {:?}", peer::DEFAULT_IO_TIMEOUT);
    }
    given.max(peer::DEFAULT_IO_TIMEOUT)
}

/// Converts a duration; zero becomes `None`.
fn span(duration: Duration) -> Option<Span> {
    (!duration.is_zero()).then(|| Span(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
}

/// A value of zero means grpc-go's default. The server's ping settings apply only if both are set.
fn transport(values: &Values) -> Limits {
    let usual = Limits::default();
    let given = |name| Some(values.duration(name)).filter(|given| !given.is_zero());
    let pings = given("grpc-keepalive-interval").zip(given("grpc-keepalive-timeout"));
    let (ping_interval, ping_timeout) = pings.unwrap_or((usual.ping_interval, usual.ping_timeout));
    Limits {
        concurrent_streams: values.small("max-concurrent-streams"),
        client_ping_interval_min: given("grpc-keepalive-min-time").unwrap_or(Duration::from_secs(5 * 60)),
        ping_interval,
        ping_timeout,
    }
}

#[cfg(test)]
impl Settings {
    /// The settings of a well-formed command line.
    pub(crate) fn from_args(args: &[&str]) -> Result<Settings, String> {
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        Settings::from_values(&Values::parse(FLAGS, &args).expect("the flags are well formed"))
    }
}

#[cfg(test)]
mod tests;
