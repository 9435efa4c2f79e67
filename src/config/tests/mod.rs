mod effects;

use super::*;
use crate::server::listen::Listeners;
use detcd_runtime_tokio::transport::tls::TlsVersions;

fn values(args: &[&str]) -> Result<Values, UsageError> {
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    Values::parse(FLAGS, &args)
}

#[test]
fn flags_follow_gos_syntax() {
    let read = values(&["-name", "a", "--data-dir=b=c", "-pre-vote=false", "--snapshot-count", "5"]).unwrap();
    assert_eq!((read.text("name"), read.text("data-dir")), ("a", "b=c"));
    assert_eq!((read.switch("pre-vote"), read.unsigned("snapshot-count")), (false, 5));
    assert_eq!(read.signed("quota-backend-bytes"), 0);
    // A boolean does not take the next argument.
    let read = values(&["--version", "true", "--name", "a"]).unwrap();
    assert!(read.switch("version"));
    assert_eq!(read.rest, ["true", "--name", "a"]);
    assert_eq!(values(&["--", "--name"]).unwrap().rest, ["--name"]);
}

#[test]
fn invalid_flags_have_gos_errors() {
    for (args, line) in [
        (&["--frobnicate"][..], "flag provided but not defined: -frobnicate"),
        (&["-x=1"], "flag provided but not defined: -x"),
        (&["---name"], "bad flag syntax: ---name"),
        (&["--name"], "flag needs an argument: -name"),
        (&["--snapshot-count=x"], "invalid value \"x\" for flag -snapshot-count: parse error"),
        (&["--snapshot-count=-1"], "invalid value \"-1\" for flag -snapshot-count: parse error"),
        (
            &["--max-txn-ops", "99999999999999999999"],
            "invalid value \"99999999999999999999\" for flag -max-txn-ops: value out of range",
        ),
        (&["--pre-vote=maybe"], "invalid boolean value \"maybe\" for -pre-vote: parse error"),
        (
            &["--initial-cluster-state=old"],
            "invalid value \"old\" for flag -initial-cluster-state: invalid value",
        ),
        (
            &["--feature-gates=Nothing=true"],
            "invalid value \"Nothing=true\" for flag -feature-gates: unrecognized feature gate: Nothing",
        ),
        (&["--log-level=loud"], "invalid value \"loud\" for flag -log-level: unrecognized level: \"loud\""),
        (&["--config-file"], "flag needs an argument: -config-file"),
        (&["--discovery-fallback=a"], "invalid value \"a\" for flag -discovery-fallback: invalid value"),
        (&["--discovery", "a"], "flag provided but not defined: -discovery"),
        (&["--backend-batch-limit=x"], "invalid value \"x\" for flag -backend-batch-limit: parse error"),
        (
            &["--v2-deprecation=gone,not-yet"],
            "invalid value \"gone,not-yet\" for flag -v2-deprecation: invalid value \"not-yet\"",
        ),
        (
            &["--listen-metrics-urls=*"],
            "invalid value \"*\" for flag -listen-metrics-urls: URL scheme must be http, https, unix, or unixs: *",
        ),
        (
            &["--cors=*,http://a:1"],
            "invalid value \"*,http://a:1\" for flag -cors: URL scheme must be http, https, unix, or unixs: *",
        ),
        (
            &["--max-concurrent-streams=4294967296"],
            "invalid value \"4294967296\" for flag -max-concurrent-streams: \
             strconv.ParseUint: parsing \"4294967296\": value out of range",
        ),
        (
            &["--grpc-keepalive-min-time=5"],
            "invalid value \"5\" for flag -grpc-keepalive-min-time: parse error",
        ),
        (
            &["--listen-client-urls=x"],
            "invalid value \"x\" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: x",
        ),
    ] {
        assert_eq!(values(args).unwrap_err(), UsageError::Line(line.to_string()));
    }
    assert_eq!(values(&["--help"]).unwrap_err(), UsageError::Help);
    assert_eq!(values(&["-h"]).unwrap_err(), UsageError::Help);
}

#[test]
fn the_environment_sets_flags_that_the_command_line_omits() {
    let environment = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>()
    };
    let mut read = values(&["--name", "a"]).unwrap();
    let seen = read
        .add_environment(environment(&[
            ("ETCD_DATA_DIR", "d"),
            ("ETCD_LOG_LEVEL", ""),
            ("ETCD_VERSION", "v3"),
            ("ETCD_OTHER", "1"),
            ("ETCDCTL_API", "3"),
            ("PATH", "/bin"),
        ]))
        .unwrap();
    assert_eq!(seen.used, [("ETCD_DATA_DIR".to_string(), "d".to_string())]);
    assert_eq!(seen.unknown, ["ETCD_VERSION", "ETCD_OTHER"]);
    assert_eq!((read.text("data-dir"), read.text("log-level")), ("d", "info"));

    for value in ["b", ""] {
        let shadowed =
            values(&["--name", "a"]).unwrap().add_environment(environment(&[("ETCD_NAME", value)]));
        assert!(matches!(shadowed, Err(EnvironmentError::Shadowed(_))), "{value:?}");
    }
    let bad = values(&[]).unwrap().add_environment(environment(&[("ETCD_MAX_TXN_OPS", "x")]));
    let line = "invalid value \"x\" for ETCD_MAX_TXN_OPS: parse error".to_string();
    assert_eq!(bad, Err(EnvironmentError::Value(line)));
}

#[test]
fn variables_need_not_be_text_unless_they_are_flags() {
    let parsed = |variable: &str| {
        let value = std::os::unix::ffi::OsStringExt::from_vec(b"\xff".to_vec());
        values(&[]).unwrap().add_environment([(variable.into(), value)])
    };
    let why = "ETCD_DATA_DIR is not valid UTF-8".to_string();
    assert_eq!(parsed("ETCD_DATA_DIR"), Err(EnvironmentError::Value(why)));
    assert_eq!(parsed("PATH"), Ok(Environment::default()));
    let foreign = "ETCD_PORT_2379_TCP_ADDR".to_string();
    let seen = Environment { used: vec![], unknown: vec![foreign.clone()] };
    assert_eq!(parsed(&foreign), Ok(seen));
}

#[test]
fn invalid_settings_have_etcds_errors() {
    let required = "--advertise-client-urls is required when --listen-client-urls is set explicitly";
    for (args, line) in [
        (&["word"][..], "\"word\" is not a valid flag"),
        (&["--logger="], "unknown logger option \"\""),
        (&["--max-learners=-1"], "membership: too many learner members in cluster"),
        (&["--listen-client-urls=http://127.0.0.1:1"], required),
        (
            &["--listen-peer-urls=http://example.com:1"],
            "expected IP in URL for binding (http://example.com:1)",
        ),
        (&["--heartbeat-interval=0"], "--heartbeat-interval must be >0 (set to 0ms)"),
        (&["--election-timeout=0"], "--election-timeout must be >0 (set to 0ms)"),
        (
            &["--election-timeout=400"],
            "--election-timeout[400ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (
            &["--election-timeout=50001"],
            "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
        ),
        (
            &["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=-1"],
            "distributed tracing configurition is not valid: (tracing sampling rate must be positive)",
        ),
        (
            &["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000001"],
            "distributed tracing configurition is not valid: (tracing sampling rate must be less than 1000000)",
        ),
    ] {
        assert_eq!(Settings::from_args(args).unwrap_err(), line);
    }
}

#[test]
fn listening_with_tls_needs_a_certificate() {
    let folder = std::env::temp_dir().join(format!("detcd-no-certificate-{}", std::process::id()));
    for (flag, why) in [
        (
            "--listen-client-urls=https://127.0.0.1:0",
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:0 with HTTPS scheme",
        ),
        (
            "--listen-metrics-urls=https://127.0.0.1:0",
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (
            "--listen-peer-urls=https://127.0.0.1:0",
            "cannot listen on TLS for 127.0.0.1:0: KeyFile and CertFile are not presented",
        ),
    ] {
        let folder = format!("--data-dir={}", folder.display());
        let mut args = vec![
            "--listen-client-urls=http://127.0.0.1:0",
            "--listen-peer-urls=http://127.0.0.1:0",
            "--advertise-client-urls=https://a:1",
            &folder,
        ];
        args.push(flag);
        let settings = Settings::from_args(&args).unwrap();
        assert_eq!(Listeners::bind(&settings).map(|_| ()).unwrap_err(), why);
    }
}

#[test]
fn tls_flags_have_etcds_rules() {
    for (args, why) in [
        (
            &["--tls-min-version=TLS1.1"][..],
            "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
        ),
        (
            &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_AES_128_GCM_SHA256"],
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        (&["--cipher-suites=AES128-SHA"], "unexpected TLS cipher suite \"AES128-SHA\""),
    ] {
        assert_eq!(Settings::from_args(args).unwrap_err(), why);
    }
    let both =
        Settings::from_args(&["--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA", "--tls-max-version=TLS1.2"]);
    assert_eq!(both.unwrap().tls.peer.versions, TlsVersions::Tls12Only);
}

#[test]
fn urls_of_a_tls_proxy_can_be_advertised() {
    let advertised = Settings::from_args(&[
        "--name=a",
        "--advertise-client-urls=https://a:1,unix:///run/a.sock",
        "--initial-advertise-peer-urls=https://a:2",
        "--initial-cluster=a=https://a:2",
    ])
    .unwrap();
    assert_eq!(advertised.advertise_client_urls, ["https://a:1", "unix:///run/a.sock"]);
    assert_eq!(advertised.bootstrap().unwrap()[0].peer_urls, ["https://a:2"]);
}

#[test]
fn an_empty_url_list_means_the_default() {
    let read =
        Settings::from_args(&["--listen-client-urls=", "--advertise-client-urls=", "--listen-peer-urls="])
            .unwrap();
    assert_eq!(read.listen_client_urls, ["http://localhost:2379"]);
    assert_eq!(read.advertise_client_urls, ["http://localhost:2379"]);
    assert_eq!(read.listen_peer_urls, ["http://localhost:2380"]);
}

#[test]
fn values_are_parsed_as_in_go() {
    let read = Settings::from_args(&[
        "--snapshot-count=0x10",
        "--max-txn-ops=0o17",
        "--heartbeat-interval=0b1100100",
        "--election-timeout=1_000",
        "--quota-backend-bytes=-0x10",
        "--max-learners=0x2",
        "--bcrypt-cost=010",
        "--pre-vote=F",
        "--metrics=all",
        "--log-level=WARN",
        "--force",
        "--snapshot=x",
        "--vv",
    ])
    .unwrap();
    assert_eq!((read.snapshot_count, read.max_txn_ops, read.max_learners), (16, 15, 2));
    assert_eq!((read.heartbeat_ms, read.election_ms, read.bcrypt_cost), (100, 1000, 8));
    assert_eq!((read.quota_backend_bytes, read.pre_vote, read.extensive_metrics), (-16, false, false));
}

#[test]
fn the_default_cluster_has_etcds_ids() {
    let config = Settings::from_args(&[]).unwrap().core_config(None).unwrap();
    assert_eq!(config.me.id.to_string(), "8e9e05c52164694d");
    assert_eq!(config.cluster_id.to_string(), "cdf818194e3a8c32");
    assert_eq!(Settings::from_args(&[]).unwrap().data_dir, PathBuf::from("default.etcd"));
    let named = Settings::from_args(&["--name=infra0"]).unwrap();
    assert_eq!(named.initial_cluster, "infra0=http://localhost:2380");
    assert_eq!(named.data_dir, PathBuf::from("infra0.etcd"));
    assert_eq!(named.core_config(None).unwrap().me.id.to_string(), "8e9e05c52164694d");
}

#[test]
fn the_initial_cluster_must_match_this_member() {
    let cluster = "--initial-cluster=b=http://127.0.0.1:2,a=http://127.0.0.1:1,a=http://127.0.0.1:3";
    let us = "--initial-advertise-peer-urls=http://127.0.0.1:3,http://127.0.0.1:1";
    let members = Settings::from_args(&["--name=a", cluster, us]).unwrap().bootstrap().unwrap();
    assert_eq!(members.len(), 2);
    assert!(members[0].id < members[1].id);
    let a = members.iter().find(|member| member.name == "a").unwrap();
    assert_eq!(a.peer_urls, ["http://127.0.0.1:1", "http://127.0.0.1:3"]);

    let refused = |args: &[&str]| Settings::from_args(args).unwrap().bootstrap().unwrap_err();
    assert_eq!(
        refused(&["--name=c", cluster]),
        "couldn't find local name \"c\" in the initial cluster configuration"
    );
    assert_eq!(
        refused(&["--name=b", cluster, "--initial-advertise-peer-urls=http://127.0.0.1:9"]),
        "--initial-cluster has b=http://127.0.0.1:2 but missing from \
         --initial-advertise-peer-urls=http://127.0.0.1:9"
    );
    assert_eq!(
        refused(&[
            "--name=b",
            cluster,
            "--initial-advertise-peer-urls=http://127.0.0.1:2,http://127.0.0.1:9"
        ]),
        "--initial-advertise-peer-urls has http://127.0.0.1:2,http://127.0.0.1:9 but missing from \
         --initial-cluster=b=http://127.0.0.1:2"
    );
    let twice = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:1";
    assert!(refused(&["--name=a", twice]).ends_with("has duplicate url"));
}

#[test]
fn zero_means_the_default() {
    let usual = Settings::from_args(&[]).unwrap();
    assert_eq!(usual.transport, Limits::default());
    let secs = Duration::from_secs;
    let read = Settings::from_args(&[
        "--max-concurrent-streams=0x10",
        "--grpc-keepalive-min-time=0s",
        "--grpc-keepalive-interval=-1s",
        "--grpc-keepalive-timeout=1m30s",
        "--watch-progress-notify-interval=250ms",
        "--strict-reconfig-check=false",
        "--max-learners=3",
    ])
    .unwrap();
    let expected = Limits {
        concurrent_streams: 16,
        client_ping_interval_min: secs(300),
        ping_interval: secs(7200),
        ping_timeout: secs(20),
    };
    assert_eq!(read.transport, expected);
    let config = read.core_config(None).unwrap();
    assert_eq!(config.watch_progress_interval, Span::millis(250));
    assert_eq!((config.strict_reconfig_check, config.max_learners), (false, 3));
    assert_eq!(usual.core_config(None).unwrap().watch_progress_interval, Span::secs(600));
}

#[test]
fn an_existing_log_overrides_the_bootstrap_flags() {
    let existing = Settings::from_args(&["--initial-cluster-state=existing"]).unwrap();
    let config = existing.core_config(Some((MemberId(1), ClusterId(2)))).unwrap();
    assert_eq!((config.me.id, config.cluster_id), (MemberId(1), ClusterId(2)));
    assert!(config.bootstrap.is_empty());
}

#[test]
fn the_version_block_has_etcds_shape() {
    let text = version_lines();
    let heads: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(": ")?.0)).collect();
    assert_eq!(heads, ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch", "detcd Version"]);
    assert!(text.starts_with("etcd Version: 3.7.1\n"));
}

#[test]
fn token_types_are_parsed_with_their_options() {
    let read = |text: &str| {
        let authentication =
            Settings::from_args(&[&format!("--auth-token={text}")]).unwrap().authentication()?.0;
        Ok::<String, String>(format!("{:?}", authentication.tokens))
    };
    assert_eq!(read("").as_deref(), Ok("None"));
    assert_eq!(read("simple").as_deref(), Ok("Simple { ttl: Span(300000000000) }"));
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/runtime-tokio/src/jwt/testdata");
    let signed =
        format!("jwt,sign-method=RS256,pub-key={keys}/rsa.pub.pem,priv-key={keys}/rsa.pem,ttl=1h,x=y");
    assert_eq!(read(&signed).as_deref(), Ok("Signed"));
    for wrong in [
        "jwts",
        "jwt",
        "jwt,sign-method=none",
        "jwt,sign-method=RS257",
        "jwt,sign-method=RS256,pub-key=/no/such/file",
        "jwt,sign-method=RS256,ttl=5",
        "jwt,sign-method",
        "jwt,sign-method=RS256=x",
        "jwt,sign-method=RS256,sign-method=RS256",
    ] {
        assert_eq!(read(wrong).unwrap_err(), "auth: invalid auth options", "{wrong}");
    }
    assert_eq!(read("jwt,sign-method=RS256").unwrap_err(), "auth: missing key data");
    let cost = |flag: &str| Settings::from_args(&[flag]).unwrap().authentication().unwrap().0.bcrypt_cost;
    for (flag, means) in [("4", 4), ("31", 31), ("3", 10), ("32", 10), ("4294967300", 10)] {
        assert_eq!(cost(&format!("--bcrypt-cost={flag}")), means);
    }
    let ttl = Settings::from_args(&["--auth-token-ttl=7"]).unwrap().authentication().unwrap().0;
    assert_eq!(format!("{:?}", ttl.tokens), "Simple { ttl: Span(7000000000) }");
}

#[test]
fn flags_control_http_access() {
    let open = Settings::from_args(&[]).unwrap();
    assert_eq!(
        (&*open.access.origins, &*open.access.hosts),
        (&["*".to_string()][..], &["*".to_string()][..])
    );
    assert!(open.enable_grpc_gateway && open.listen_metrics_urls.is_empty() && !open.extensive_metrics);
    let closed = Settings::from_args(&[
        "--cors=http://b:1,http://a:1",
        "--host-whitelist=b, a,a",
        "--enable-grpc-gateway=false",
        "--listen-metrics-urls=http://127.0.0.1:2381",
        "--metrics=extensive",
    ])
    .unwrap();
    assert_eq!(closed.access.origins, ["http://a:1", "http://b:1"]);
    assert_eq!(closed.access.hosts, ["a", "b"]);
    assert_eq!(closed.listen_metrics_urls, ["http://127.0.0.1:2381"]);
    assert!(!closed.enable_grpc_gateway && closed.extensive_metrics);
    let name = Settings::from_args(&["--listen-metrics-urls=http://example.com:2381"]).unwrap_err();
    assert_eq!(name, "expected IP in URL for binding (http://example.com:2381)");
}

#[test]
fn the_older_name_of_snapshot_catchup_entries_works() {
    let tuned = |args: &[&str]| {
        let settings = Settings::from_values(&values(args).unwrap())?;
        let config = settings.core_config(None)?;
        Ok::<_, String>((config.snapshot_count, config.snapshot_catchup_entries))
    };
    assert_eq!(tuned(&[]), Ok((10_000, 5_000)));
    assert_eq!(tuned(&["--snapshot-count=0", "--snapshot-catchup-entries=0"]), Ok((10_000, 5_000)));
    assert_eq!(tuned(&["--snapshot-count=7", "--experimental-snapshot-catchup-entries=3"]), Ok((7, 3)));
    assert_eq!(
        tuned(&["--snapshot-catchup-entries=1", "--experimental-snapshot-catchup-entries=3"]),
        Err("cannot set --experimental-snapshot-catchup-entries and --snapshot-catchup-entries at the same time, \
             please use --snapshot-catchup-entries only"
            .to_string())
    );
}

#[test]
fn flags_without_effect_are_named_and_accept_any_valid_value() {
    let args = ["--max-wals=0", "--max-snapshots=9", "--v2-deprecation=gone", "--backend-batch-interval=1s"];
    let read = values(&args).unwrap();
    let named: Vec<&str> = without_effect(&read).map(|flag| flag.name).collect();
    assert_eq!(named, ["max-wals", "max-snapshots", "backend-batch-interval", "v2-deprecation"]);
    assert!(without_effect(&read).all(|flag| flag.help.starts_with("no effect: ")));
    assert_eq!(without_effect(&values(&["--name=a"]).unwrap()).count(), 0);
}

#[test]
fn tuning_flags_reach_the_core() {
    let usual = Settings::from_args(&[]).unwrap().core_config(None).unwrap();
    assert_eq!((usual.compaction_batch, usual.slow_apply), (1000, Span::millis(100)));
    assert_eq!(usual.compaction_pause, Span::ZERO);
    assert_eq!(usual.downgrade_check_interval, Some(Span::secs(4)));
    let given = Settings::from_args(&[
        "--compaction-batch-limit=7",
        "--compaction-sleep-interval=10ms",
        "--warning-apply-duration=1s",
        "--downgrade-check-time=1m",
    ]);
    let given = given.unwrap().core_config(None).unwrap();
    assert_eq!(given.compaction_pause, Span::millis(10));
    assert_eq!((given.compaction_batch, given.slow_apply), (7, Span::secs(1)));
    assert_eq!(given.downgrade_check_interval, Some(Span::secs(60)));
    let off = Settings::from_args(&["--downgrade-check-time=0", "--compaction-batch-limit=-1"]).unwrap();
    let off = off.core_config(None).unwrap();
    assert_eq!((off.downgrade_check_interval, off.compaction_batch), (None, 1000));

    let raised = Settings::from_args(&["--raft-read-timeout=1s", "--raft-write-timeout=9s"]).unwrap();
    assert_eq!((raised.raft_read_timeout.as_secs(), raised.raft_write_timeout.as_secs()), (5, 9));
    assert_eq!(
        Settings::from_args(&["--warning-unary-request-duration=0"]).unwrap().slow_request.as_millis(),
        300
    );
}

#[test]
fn two_processes_can_listen_on_a_port_only_with_socket_reuse_port() {
    let bind = |port: u16, reuse: &str| {
        let urls = ["peer", "client"].map(|side| format!("--listen-{side}-urls=http://127.0.0.1:0"));
        let metrics = format!("--listen-metrics-urls=http://127.0.0.1:{port}");
        let (advertised, reuse) =
            ("--advertise-client-urls=http://a:1", format!("--socket-reuse-port={reuse}"));
        let settings = Settings::from_args(&[&urls[0], &urls[1], &metrics, advertised, &reuse]).unwrap();
        let bound = Listeners::bind(&settings)?;
        let port = bound.metrics[0].socket.local_addr().unwrap().port();
        Ok::<_, String>((bound, port))
    };
    let (_first, port) = bind(0, "true").unwrap();
    assert!(bind(port, "false").is_err_and(|why| why.ends_with("address already in use")));
    assert_eq!(bind(port, "true").unwrap().1, port);
}
