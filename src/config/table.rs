//! The table of the server's flags, and the help text made from it.
use super::flags::{Flag, Kind};

macro_rules! flags {
    ($($name:literal $kind:ident$(($of:expr))? $default:literal $help:literal;)*) => {
        &[$(Flag { name: $name, kind: Kind::$kind$(($of))?, default: $default, help: $help }),*]
    };
}

/// All flags: those of etcd 3.7, and ours.
pub const FLAGS: &[Flag] = flags! {
    "config-file" Text "" "YAML or JSON file with all settings; other flags and variables are then ignored";
    "check-config" Switch "false" "print each setting with its value and origin, and exit; 1 if a setting is invalid";
    "name" Text "default" "human-readable name for this member";
    "data-dir" Text "" "path to the data directory (default \"<name>.etcd\")";
    "wal-dir" Text "" "path to a dedicated WAL directory; member/wal becomes a symlink to it";
    "snapshot-count" Unsigned "10000" "number of committed transactions to trigger a snapshot to disk; 0 means 10000";
    "snapshot-catchup-entries" Unsigned "5000" "number of entries for a slow follower to catch up after compacting the Raft log; 0 means 5000";
    "experimental-snapshot-catchup-entries" Unsigned "5000" "the name of snapshot-catchup-entries before etcd 3.6; deprecated";
    "heartbeat-interval" Unsigned "100" "time (in milliseconds) of a heartbeat interval";
    "election-timeout" Unsigned "1000" "time (in milliseconds) for an election to timeout";
    "listen-peer-urls" Urls "http://localhost:2380" "URLs to listen on for peer traffic";
    "listen-client-urls" Urls "http://localhost:2379" "URLs to listen on for client traffic";
    "raft-read-timeout" Duration "5s" "read timeout of peer connections; at least 5s";
    "raft-write-timeout" Duration "5s" "write timeout of peer connections; at least 5s";
    "socket-reuse-port" Switch "false" "set SO_REUSEPORT, so that another process can listen on the same port";
    "socket-reuse-address" Switch "false" "set SO_REUSEADDR; always on, as in etcd";
    "quota-backend-bytes" Signed "0" "space quota in bytes; 0 means 2 GiB, negative none";
    "auto-disarm-nospace" Switch "true" "disarm the NOSPACE alarm when space is available again";
    "auto-compaction-mode" Text "periodic" "interpret auto-compaction-retention as time (periodic) or as a number of revisions (revision)";
    "auto-compaction-retention" Text "0" "history kept by automatic compaction: hours, a duration such as 30m, or a number of revisions; 0 disables it";
    "compaction-batch-limit" Signed "0" "number of records in a compaction batch; 0 means 1000";
    "compaction-sleep-interval" Duration "0s" "pause between compaction batches; 0 for none";
    "max-txn-ops" Unsigned "128" "maximum number of operations permitted in a transaction";
    "max-request-bytes" Unsigned "1572864" "maximum client request size in bytes the server will accept";
    "max-concurrent-streams" Small "4294967295" "maximum number of concurrent streams that each client can open";
    "grpc-keepalive-min-time" Duration "5s" "minimum interval between a client's pings";
    "grpc-keepalive-interval" Duration "2h" "interval of the server's pings to a client";
    "grpc-keepalive-timeout" Duration "20s" "time to wait for a ping's response before closing the connection; if this or the interval is 0, both use their defaults";
    "watch-progress-notify-interval" Duration "0s" "interval of watch progress notifications, at least 100ms; 0 means 10m";
    "warning-unary-request-duration" Duration "300ms" "log requests slower than this; 0 means 300ms";
    "warning-apply-duration" Duration "100ms" "log a batch of entries if applying an entry takes longer";
    "downgrade-check-time" Duration "5s" "interval at which the leader checks whether a downgrade is complete; 0 disables the check";
    "corrupt-check-time" Duration "10m" "interval at which the leader compares the members' keyspace hashes; 0 disables the check";
    "compact-hash-check-time" Duration "1m" "interval at which the leader compares the members' compaction hashes";
    "feature-gates" Gates "" "comma-separated name=bool pairs: etcd's gates, LearnerReads, FairSharing, FastFailover, DiskBudget, and State-, Write- and ResponseMemoryBudget; repeated flags add up";
    "strict-reconfig-check" Switch "true" "reject membership changes that would cause quorum loss";
    "max-learners" Signed "1" "maximum number of learners";
    "initial-advertise-peer-urls" Urls "http://localhost:2380" "peer URLs to advertise to the cluster";
    "initial-cluster" Text "default=http://localhost:2380" "initial cluster configuration for bootstrapping";
    "initial-cluster-state" OneOf(&["new", "existing"]) "new" "initial cluster state (\"new\" or \"existing\")";
    "discovery-endpoints" Words "" "comma-separated endpoints of the etcd cluster that serves as discovery service";
    "discovery-token" Text "" "name of the new cluster in the discovery service, which stores its size";
    "discovery-dial-timeout" Duration "2s" "timeout for connections to the discovery service";
    "discovery-request-timeout" Duration "5s" "timeout for requests to the discovery service, excluding dial timeout";
    "discovery-keepalive-time" Duration "2s" "interval of pings to the discovery service; at least 10s";
    "discovery-keepalive-timeout" Duration "6s" "time to wait for a ping's response before closing the connection";
    "discovery-insecure-transport" Switch "true" "connect without TLS to endpoints that have no scheme";
    "discovery-insecure-skip-tls-verify" Switch "false" "do not verify the discovery service's certificate; only for tests";
    "discovery-cert" Text "" "client certificate for the discovery service";
    "discovery-key" Text "" "key for discovery-cert";
    "discovery-cacert" Text "" "CA bundle to verify the discovery service's certificate; empty for the system CAs";
    "discovery-user" Text "" "user of the discovery service, as name or name:password";
    "discovery-password" Text "" "password of discovery-user";
    "discovery-srv" Text "" "DNS domain whose SRV records _etcd-server-ssl._tcp and _etcd-server._tcp name the members of a new cluster";
    "discovery-srv-name" Text "" "service name suffix in the SRV records, as in _etcd-server-NAME._tcp";
    "discovery-fallback" OneOf(&["exit", "proxy"]) "exit" "the member always exits if discovery fails; proxy is rejected";
    "force-new-cluster" Switch "false" "force a new one-member cluster from the existing data; unsafe";
    "force-new-cluster-once" Switch "false" "like force-new-cluster, at the first start with this flag only: members that join later stay";
    "pods-file" Text "" "JSON file that describes the pods of a StatefulSet; members then join, leave and replace lost volumes by themselves";
    "promote-learners" Switch "false" "promote learners automatically once they have caught up";
    "initial-cluster-token" Text "etcd-cluster" "initial cluster token";
    "advertise-client-urls" Urls "http://localhost:2379" "client URLs to advertise to the cluster";
    "cors" UrlsOr("*") "*" "comma-separated origins allowed by CORS; * allows all";
    "host-whitelist" Words "*" "comma-separated host names accepted in HTTP requests; * accepts all";
    "enable-grpc-gateway" Switch "true" "serve the client API as JSON over HTTP";
    "enable-v2" Switch "false" "serve the etcd v2 API, stored in keys under /_v2/";
    "listen-metrics-urls" UrlsOr("") "" "additional URLs for /metrics and the health endpoints";
    "listen-client-http-urls" UrlsOr("") "" "separate URLs for the JSON gateway and the status pages; listen-client-urls then serve gRPC only";
    "cert-file" Text "" "server certificate for client connections";
    "key-file" Text "" "key for cert-file";
    "trusted-ca-file" Text "" "CA bundle to verify client certificates; if set, clients must present a certificate";
    "client-cert-auth" Switch "false" "require a certificate from clients, and take the user from its common name";
    "client-crl-file" Text "" "certificate revocation list for client certificates";
    "client-cert-allowed-hostname" Words "" "comma-separated host names, one of which a client's certificate must contain";
    "client-cert-allowed-cn" Words "" "comma-separated common names, one of which a client's certificate must have";
    "client-cert-file" Text "" "for compatibility only; etcd needs it to connect to itself, which this server never does";
    "client-key-file" Text "" "key for client-cert-file";
    "auto-tls" Switch "false" "serve clients with a self-signed certificate";
    "peer-cert-file" Text "" "certificate for peer connections";
    "peer-key-file" Text "" "key for peer-cert-file";
    "peer-client-cert-file" Text "" "separate certificate for outgoing peer connections";
    "peer-client-key-file" Text "" "key for peer-client-cert-file";
    "peer-trusted-ca-file" Text "" "CA bundle to verify peer certificates";
    "peer-client-cert-auth" Switch "false" "require a client certificate from peers";
    "peer-crl-file" Text "" "certificate revocation list for peer certificates";
    "peer-cert-allowed-cn" Words "" "comma-separated common names, one of which a peer's certificate must have";
    "peer-cert-allowed-hostname" Words "" "comma-separated host names, one of which a peer's certificate must contain";
    "peer-skip-client-san-verification" Switch "false" "do not verify a peer's address against the SANs of its certificate";
    "peer-auto-tls" Switch "false" "use self-signed certificates between peers, which encrypts but does not authenticate";
    "self-signed-cert-validity" Small "1" "validity of self-signed certificates, in years";
    "cipher-suites" Words "" "comma-separated TLS 1.2 cipher suites by IANA name; empty for all";
    "tls-min-version" Text "TLS1.2" "minimum TLS version: TLS1.2 or TLS1.3";
    "tls-max-version" Text "" "maximum TLS version: TLS1.2 or TLS1.3; empty for the newest";
    "metrics" Text "basic" "basic, or extensive for latency histograms of gRPC calls";
    "pre-vote" Switch "true" "run an additional Raft election phase";
    "auth-token" Text "simple" "auth token type and its options";
    "auth-token-ttl" Unsigned "300" "time (in seconds) after which an unused simple token expires";
    "bcrypt-cost" Unsigned "10" "bcrypt cost of password hashes, 4 to 31";
    "client-limits-file" Text "" "YAML file with rate and concurrency limits per client; reloaded when it changes";
    "memory-limit-bytes" Signed "0" "memory limit to stay within; 0 means the cgroup's limit, negative none";
    "memory-mlock" Switch "false" "lock the process's memory so that it is not swapped out";
    "logger" Text "zap" "logger; only zap is supported";
    "log-format" Text "json" "json or console";
    "log-outputs" Text "default" "comma-separated outputs: default, stdout, stderr, systemd/journal or file paths";
    "enable-log-rotation" Switch "false" "rotate the log file; needs exactly one file in log-outputs";
    "log-rotation-config-json" Text "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" "size in MiB at which the log file is rotated; days and number of old files to keep, 0 for all; local time in their names; gzip";
    "log-level" Level "info" "debug, info, warn, error, panic or fatal";
    "audit-log" Text "" "file for one JSON line per client request; stdout and stderr work too; empty for none";
    "audit-log-rotation-config-json" Text "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" "audit log rotation, as in log-rotation-config-json";
    "archive" Text "" "continuous backup to s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///PATH; set it on every member";
    "archive-interval" Span "5s" "time for which writes are batched into one upload";
    "archive-keep" Span "720h" "retention for point-in-time restores, such as 36h, 30d or 2w; at least 1h, 0 keeps everything";
    "archive-buffer-bytes" Unsigned "67108864" "buffer for the newest entries, to ride out an object store outage or a leader change; unless set, at most 1/24 of the memory limit";
    "archive-cacert" Text "" "additional CAs to verify the object store's certificate";
    "archive-key-file" Text "" "encrypt the archive with this age identity file, from `etcdutl archive keygen`; reloaded when it changes";
    "archive-always" Switch "false" "upload even as a follower, for example if the leader has no archive";
    "archive-restore" Switch "false" "restore the archive's latest state if the data directory is empty; single-member clusters only";
    "archive-must-exist" Switch "false" "with --archive-restore, refuse to start a new cluster if the archive is empty; set it after the first start";
    "record" Text "" "directory in which to record every input to this member's core, for etcdsim replay; empty for none";
    "record-max-bytes" Unsigned "1073741824" "size at which the oldest part of the recording is removed; several times the data size";
    "record-max-age" Duration "0s" "age at which a part of the recording is removed; 0 for none";
    "record-hashed-values" Switch "false" "redact recorded values, passwords and tokens by hashing them";
    "enable-pprof" Switch "false" "serve CPU and memory profiles under /debug/pprof/ at the client URLs";
    "enable-distributed-tracing" Switch "false" "send traces to an OpenTelemetry collector";
    "distributed-tracing-address" Text "localhost:4317" "the collector's host and port, for OTLP over gRPC without TLS";
    "distributed-tracing-service-name" Text "etcd" "service name in traces; the same on all members";
    "distributed-tracing-instance-id" Text "" "name of this member in traces";
    "distributed-tracing-sampling-rate" Signed "0" "number of traces to sample per million; traces sampled by a client are always continued";
    "unsafe-no-fsync" Switch "false" "disable fsync; unsafe, loses data when the machine fails";
    "version" Switch "false" "print the version and exit";
    "max-wals" Unsigned "5" "no effect: the log is kept from the oldest checkpoint on";
    "max-snapshots" Unsigned "5" "no effect: at most two checkpoints are kept";
    "initial-election-tick-advance" Switch "true" "hold the first election soon after the peers connect, not after a full election timeout";
    "backend-bbolt-freelist-type" Text "map" "no effect: the backend tunes itself";
    "backend-batch-interval" Duration "0s" "no effect: the backend tunes itself";
    "backend-batch-limit" Signed "0" "no effect: the backend tunes itself";
    "bootstrap-defrag-threshold-megabytes" Unsigned "0" "no effect: compaction alone frees the space";
    "v2-deprecation" SomeOf(&["write-only", "write-only-skip-check", "write-only-drop-data", "gone"]) "write-only" "no effect: there is no v2 store";
    "cluster-active-size" Ignored "" "";
    "cluster-remove-delay" Ignored "" "";
    "cluster-sync-interval" Ignored "" "";
    "config" Ignored "" "";
    "force" Ignored "" "";
    "max-result-buffer" Ignored "" "";
    "max-retry-attempts" Ignored "" "";
    "peer-heartbeat-interval" Ignored "" "";
    "peer-election-timeout" Ignored "" "";
    "retry-interval" Ignored "" "";
    "snapshot" Ignored "" "";
    "v" Ignored "" "";
    "vv" Ignored "" "";
    "test.coverprofile" Ignored "" "";
    "test.outputdir" Ignored "" "";
};

pub const USAGE: &str = "Usage:

  etcd [flags]
    Start a member.

  etcd --check-config [flags]
    Show each setting and its origin, and exit.

  etcd --version
    Show the version.

  etcd -h | --help
    Show this help.
";

/// The help text of all flags with an effect.
pub fn flag_lines() -> String {
    let mut text = String::new();
    for flag in FLAGS.iter().filter(|flag| !matches!(flag.kind, Kind::Ignored)) {
        text += &format!("  --{} '{}'\n    {}.\n", flag.name, flag.default, flag.help);
    }
    text
}
