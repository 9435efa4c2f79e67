//! The table of the server's flags. `etcd --help` and `docs/reference/configuration.md` are made from it.
use super::flags::{Flag, Kind};

macro_rules! flags {
    ($([$topic:literal] $($name:literal $kind:ident$(($of:expr))? $default:literal $help:literal;)*)*) => {
        &[$($(Flag { topic: $topic, name: $name, kind: Kind::$kind$(($of))?, default: $default, help: $help },)*)*]
    };
}

/// All flags: those of etcd 3.7, and ours. `tools/codegen` reads this text, and needs one line per heading or flag.
pub const FLAGS: &[Flag] = flags! {
    ["Configuration file"]
    "config-file" Text "" "YAML or JSON file with all settings; other flags and variables are then ignored";
    "check-config" Switch "false" "print each setting with its value and origin, and exit; 1 if a setting is invalid";

    ["Member and cluster"]
    "name" Text "default" "identifies this member in initial-cluster and in the member list";
    "data-dir" Text "" "where this member keeps its WAL and checkpoints; NAME.etcd if not set";
    "wal-dir" Text "" "keep the WAL here, for example on a faster disk; member/wal becomes a symlink to it";
    "initial-cluster" Text "default=http://localhost:2380" "comma-separated NAME=PEER_URL of all members, for the first start; if only name is set, this member alone under that name";
    "initial-cluster-state" OneOf(&["new", "existing"]) "new" "whether a member without data founds a cluster or joins a running cluster";
    "initial-cluster-token" Text "etcd-cluster" "seeds a new cluster's IDs; use the same token on all its members, and another for each cluster";
    "strict-reconfig-check" Switch "true" "refuse to add or remove a member if too few running voters would remain for a quorum";
    "max-learners" Signed "1" "refuse to add a learner once the cluster has this many";
    "pods-file" Text "" "JSON file that describes the pods of a StatefulSet; members then join, leave and replace lost volumes by themselves";
    "promote-learners" Switch "false" "promote learners automatically once they have caught up";
    "force-new-cluster" Switch "false" "keep this member's data and drop all other members, at every start; unsafe while they run";
    "force-new-cluster-once" Switch "false" "like force-new-cluster, at the first start with this flag only: members that join later stay";

    ["Discovery"]
    "discovery-endpoints" Words "" "comma-separated endpoints of the etcd cluster that serves as discovery service";
    "discovery-token" Text "" "name of the new cluster in the discovery service, which stores its size";
    "discovery-dial-timeout" Duration "2s" "timeout for connections to the discovery service";
    "discovery-request-timeout" Duration "5s" "how long to wait for the discovery service's response, once connected";
    "discovery-keepalive-time" Duration "2s" "interval of pings to the discovery service; values below 10s count as 10s";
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

    ["Addresses"]
    "listen-peer-urls" Urls "http://localhost:2380" "where this member accepts connections from other members";
    "listen-client-urls" Urls "http://localhost:2379" "where this member accepts connections from clients";
    "listen-client-http-urls" UrlsOr("") "" "separate URLs for the JSON gateway and the status pages; listen-client-urls then serve gRPC only";
    "listen-metrics-urls" UrlsOr("") "" "additional URLs for /metrics and the health endpoints";
    "initial-advertise-peer-urls" Urls "http://localhost:2380" "where other members reach this member; after the first start, change it with `etcdctl member update`";
    "advertise-client-urls" Urls "http://localhost:2379" "where clients reach this member, as published in the member list";
    "socket-reuse-port" Switch "false" "set SO_REUSEPORT, so that another process can listen on the same port";
    "socket-reuse-address" Switch "false" "set SO_REUSEADDR; always on, as in etcd";

    ["Raft and peers"]
    "heartbeat-interval" Unsigned "100" "milliseconds between the leader's heartbeats";
    "election-timeout" Unsigned "1000" "milliseconds that a follower waits for a silent leader before it may campaign; at least 5 heartbeats";
    "initial-election-tick-advance" Switch "true" "hold the first election soon after the peers connect, not after a full election timeout";
    "pre-vote" Switch "true" "poll the voters before campaigning, so that a member that was cut off does not depose the leader";
    "raft-read-timeout" Duration "5s" "read timeout of peer connections; at least 5s";
    "raft-write-timeout" Duration "5s" "write timeout of peer connections; at least 5s";
    "downgrade-check-time" Duration "5s" "interval at which the leader checks whether a downgrade is complete; 0 disables the check";

    ["Space and history"]
    "quota-backend-bytes" Signed "0" "database size beyond which the NOSPACE alarm stops writes; 0 means 2 GiB, negative no quota";
    "auto-disarm-nospace" Switch "true" "disarm the NOSPACE alarm when space is available again";
    "auto-compaction-mode" Text "periodic" "unit of auto-compaction-retention: periodic for a time, revision for a count of revisions";
    "auto-compaction-retention" Text "0" "history kept by automatic compaction: hours, a duration such as 30m, or a number of revisions; 0 disables it";
    "compaction-batch-limit" Signed "0" "number of records in a compaction batch; 0 means 1000";
    "compaction-sleep-interval" Duration "0s" "pause between compaction batches; 0 for none";
    "snapshot-count" Unsigned "10000" "applied entries between checkpoints; a large state also waits for the WAL to grow; 0 means the default";
    "snapshot-catchup-entries" Unsigned "5000" "Raft entries kept behind a checkpoint, so that a lagging follower needs no snapshot; 0 means the default";
    "experimental-snapshot-catchup-entries" Unsigned "5000" "the name of snapshot-catchup-entries before etcd 3.6; deprecated";
    "client-limits-file" Text "" "YAML file with rate and concurrency limits per client; reloaded when it changes";
    "memory-limit-bytes" Signed "0" "memory limit to stay within; 0 means the cgroup's limit, negative none";
    "memory-mlock" Switch "false" "lock the process's memory so that it is not swapped out";
    "unsafe-no-fsync" Switch "false" "skip every fsync; acknowledged writes are lost when the machine fails";

    ["Requests"]
    "max-txn-ops" Unsigned "128" "reject a transaction with more comparisons, or more requests in a branch, than this";
    "max-request-bytes" Unsigned "1572864" "reject a write that is larger than this";
    "max-concurrent-streams" Small "4294967295" "limit of simultaneous calls on one client connection";
    "grpc-keepalive-min-time" Duration "5s" "disconnect clients that keep pinging at shorter intervals than this";
    "grpc-keepalive-interval" Duration "2h" "interval of the server's pings to a client";
    "grpc-keepalive-timeout" Duration "20s" "time to wait for a ping's response before closing the connection; if this or the interval is 0, both use their defaults";
    "watch-progress-notify-interval" Duration "0s" "interval of watch progress notifications, at least 100ms; 0 means 10m";
    "enable-grpc-gateway" Switch "true" "serve the client API as JSON over HTTP";
    "enable-v2" Switch "false" "serve the etcd v2 API, stored in keys under /_v2/";
    "cors" UrlsOr("*") "*" "comma-separated origins allowed by CORS; * allows all";
    "host-whitelist" Words "*" "comma-separated host names accepted in HTTP requests; * accepts all";

    ["Authentication"]
    "auth-token" Text "simple" "what a login returns: simple, or jwt,sign-method=METHOD,priv-key=FILE with optional pub-key=FILE and ttl=DURATION";
    "auth-token-ttl" Unsigned "300" "seconds after which an unused simple token expires";
    "bcrypt-cost" Unsigned "10" "bcrypt cost of password hashes, 4 to 31";

    ["TLS for clients"]
    "cert-file" Text "" "server certificate for client connections";
    "key-file" Text "" "key for cert-file";
    "trusted-ca-file" Text "" "CA bundle to verify client certificates; if set, clients must present a certificate";
    "client-cert-auth" Switch "false" "require a certificate from clients, and take the user from its common name";
    "client-crl-file" Text "" "reject the client certificates in this CRL";
    "client-cert-allowed-hostname" Words "" "comma-separated host names, one of which a client's certificate must contain";
    "client-cert-allowed-cn" Words "" "comma-separated common names, one of which a client's certificate must have";
    "client-cert-file" Text "" "for compatibility only; etcd needs it to connect to itself, which this server never does";
    "client-key-file" Text "" "key for client-cert-file";
    "auto-tls" Switch "false" "serve clients with a self-signed certificate";

    ["TLS for peers"]
    "peer-cert-file" Text "" "certificate to present to other members";
    "peer-key-file" Text "" "key for peer-cert-file";
    "peer-trusted-ca-file" Text "" "CA bundle to verify peer certificates";
    "peer-client-cert-auth" Switch "false" "require a client certificate from peers";
    "peer-client-cert-file" Text "" "separate certificate for outgoing peer connections";
    "peer-client-key-file" Text "" "key for peer-client-cert-file";
    "peer-crl-file" Text "" "reject the peer certificates in this CRL";
    "peer-cert-allowed-cn" Words "" "comma-separated common names, one of which a peer's certificate must have";
    "peer-cert-allowed-hostname" Words "" "comma-separated host names, one of which a peer's certificate must contain";
    "peer-skip-client-san-verification" Switch "false" "do not verify a peer's address against the SANs of its certificate";
    "peer-auto-tls" Switch "false" "use self-signed certificates between peers, which encrypts but does not authenticate";

    ["TLS for both"]
    "self-signed-cert-validity" Small "1" "validity of self-signed certificates, in years";
    "cipher-suites" Words "" "comma-separated TLS 1.2 cipher suites by IANA name; empty for all";
    "tls-min-version" Text "TLS1.2" "oldest protocol to allow: TLS1.2 or TLS1.3";
    "tls-max-version" Text "" "newest protocol to allow: TLS1.2 or TLS1.3; no limit if not set";

    ["Corruption checks"]
    "corrupt-check-time" Duration "10m" "interval at which the leader compares the members' keyspace hashes; 0 disables the check";
    "compact-hash-check-time" Duration "1m" "interval at which the leader compares the members' compaction hashes";
    "feature-gates" Gates "" "comma-separated name=bool pairs: etcd's gates, LearnerReads, FairSharing, FastFailover, DiskBudget, and State-, Write- and ResponseMemoryBudget; repeated flags add up";

    ["Logs and metrics"]
    "logger" Text "zap" "only zap is accepted";
    "log-level" Level "info" "omit messages below this level; from quietest to most verbose: fatal, panic, error, warn, info, debug";
    "log-format" Text "json" "json or console";
    "log-outputs" Text "default" "comma-separated outputs: default, stdout, stderr, systemd/journal or file paths";
    "enable-log-rotation" Switch "false" "rotate the log file; needs exactly one file in log-outputs";
    "log-rotation-config-json" Text "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" "size in MiB at which the log file is rotated; days and number of old files to keep, 0 for all; local time in their names; gzip";
    "warning-unary-request-duration" Duration "300ms" "log requests slower than this; 0 means the default";
    "warning-apply-duration" Duration "100ms" "log a batch of entries if applying an entry takes longer";
    "metrics" Text "basic" "basic, or extensive for latency histograms of gRPC calls";
    "audit-log" Text "" "file for one JSON line per client request; stdout and stderr work too; empty for none";
    "audit-log-rotation-config-json" Text "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" "audit log rotation, as in log-rotation-config-json";
    "enable-pprof" Switch "false" "serve CPU and memory profiles under /debug/pprof/ at the client URLs";
    "version" Switch "false" "show which release this is, without starting a member";

    ["Tracing"]
    "enable-distributed-tracing" Switch "false" "send traces to an OpenTelemetry collector";
    "distributed-tracing-address" Text "localhost:4317" "the collector's host and port, for OTLP over gRPC; TLS needs the OTEL variables";
    "distributed-tracing-service-name" Text "etcd" "service name in traces; the same on all members";
    "distributed-tracing-instance-id" Text "" "name of this member in traces";
    "distributed-tracing-sampling-rate" Signed "0" "calls out of a million that are traced; traces sampled by a client are always continued";

    ["Archive"]
    "archive" Text "" "continuous backup to s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///PATH; set it on every member";
    "archive-interval" Span "5s" "time for which writes are batched into one upload";
    "archive-keep" Span "720h" "retention for point-in-time restores, such as 36h, 30d or 2w; at least 1h, 0 keeps everything";
    "archive-buffer-bytes" Unsigned "67108864" "buffer for the newest entries, to ride out an object store outage or a leader change; unless set, at most 1/24 of the memory limit";
    "archive-cacert" Text "" "additional CAs to verify the object store's certificate";
    "archive-key-file" Text "" "encrypt the archive with this age identity file, from `etcdutl archive keygen`; reloaded when it changes";
    "archive-always" Switch "false" "upload even as a follower, for example if the leader has no archive";
    "archive-restore" Switch "false" "restore the archive's latest state if the data directory is empty; single-member clusters only";
    "archive-must-exist" Switch "false" "with --archive-restore, refuse to start a new cluster if the archive is empty; set it after the first start";

    ["Recordings"]
    "record" Text "" "directory in which to record every input to this member's core, for etcdsim replay; empty for none";
    "record-max-bytes" Unsigned "1073741824" "size at which the oldest part of the recording is removed; several times the data size";
    "record-max-age" Duration "0s" "age at which a part of the recording is removed; 0 for none";
    "record-hashed-values" Switch "false" "redact recorded values, passwords and tokens by hashing them";

    ["Accepted without effect"]
    "max-wals" Unsigned "5" "no effect: the log is kept from the oldest checkpoint on";
    "max-snapshots" Unsigned "5" "no effect: at most two checkpoints are kept";
    "backend-batch-interval" Duration "0s" "no effect: the backend tunes itself";
    "backend-batch-limit" Signed "0" "no effect: the backend tunes itself";
    "backend-bbolt-freelist-type" Text "map" "no effect: the backend tunes itself";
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
