//! These flags reach the part that acts on them, whose own tests show the effect.
use crate::config::*;
use detcd_core::Retention;
use detcd_runtime_tokio::{process::clock, transport::tls};

fn settings(args: &[&str]) -> Settings {
    Settings::from_args(args).unwrap()
}

#[test]
fn the_tls_flags_of_each_side_reach_its_certificates() {
    let read = settings(&[
        "--cert-file=cert",
        "--key-file=key",
        "--client-cert-file=own-cert",
        "--client-key-file=own-key",
        "--trusted-ca-file=ca",
        "--client-cert-auth",
        "--client-crl-file=crl",
        "--client-cert-allowed-hostname=host",
        "--client-cert-allowed-cn=cn",
        "--peer-cert-file=peer-cert",
        "--peer-key-file=peer-key",
        "--peer-client-cert-file=peer-own-cert",
        "--peer-client-key-file=peer-own-key",
        "--peer-trusted-ca-file=peer-ca",
        "--peer-client-cert-auth",
        "--peer-crl-file=peer-crl",
        "--peer-cert-allowed-hostname=peer-host",
        "--peer-cert-allowed-cn=peer-cn",
        "--peer-skip-client-san-verification",
    ]);
    for (side, start) in [(read.tls.client, ""), (read.tls.peer, "peer-")] {
        let expected = tls::Settings {
            cert_file: format!("{start}cert"),
            key_file: format!("{start}key"),
            client_cert_file: format!("{start}own-cert"),
            client_key_file: format!("{start}own-key"),
            trusted_ca_file: format!("{start}ca"),
            client_cert_auth: true,
            crl_file: format!("{start}crl"),
            allowed_cns: vec![format!("{start}cn")],
            allowed_hostnames: vec![format!("{start}host")],
            ..tls::Settings::default()
        };
        assert_eq!(side, expected);
    }
    assert!(settings(&[]).tls.peer.checks_client_address);
}

#[test]
fn certificates_are_generated_for_the_given_years() {
    let folder = std::env::temp_dir().join(format!("detcd-generated-{}", std::process::id()));
    let folder_flag = format!("--data-dir={}", folder.display());
    let given = settings(&[&folder_flag, "--auto-tls", "--peer-auto-tls", "--self-signed-cert-validity=3"]);
    let certificates = Certificates::open(&given).unwrap();
    let reloads = certificates.reloads();
    assert_eq!(reloads.len(), 2, "for clients and for members");
    let years = |at_secs: u64| (at_secs - clock::wall_nanos() / 1_000_000_000) / (364 * 86_400);
    for expiry in reloads.iter().flat_map(|side| side.expiries()) {
        assert_eq!(years(expiry.at_secs), 3, "{}", expiry.file);
    }
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn checks_and_compactions_have_the_given_intervals() {
    let config = |args: &[&str]| settings(args).core_config(None).unwrap();
    let given = config(&[
        "--corrupt-check-time=7m",
        "--compact-hash-check-time=8m",
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=1000",
    ]);
    assert_eq!(given.corrupt_check_interval, Some(Span::secs(420)));
    assert_eq!(given.compact_hash_check_interval, Some(Span::secs(480)));
    assert_eq!(given.auto_compaction, Some(Retention::Revisions { kept: 1000, every: Span::secs(300) }));
    let off = config(&["--corrupt-check-time=0", "--feature-gates=CompactHashCheck=false"]);
    assert_eq!((off.corrupt_check_interval, off.compact_hash_check_interval), (None, None));
}

#[test]
fn the_first_election_comes_early_unless_told_otherwise() {
    let config = |args: &[&str]| settings(args).core_config(None).unwrap();
    assert!(config(&[]).advance_first_election);
    assert!(!config(&["--initial-election-tick-advance=false"]).advance_first_election);
}

#[test]
fn the_initial_cluster_token_decides_about_the_ids() {
    let ids = |args: &[&str]| {
        let config = settings(args).core_config(None).unwrap();
        (config.me.id, config.cluster_id)
    };
    let (usual, other) =
        (ids(&["--initial-cluster-token=etcd-cluster"]), ids(&["--initial-cluster-token=b"]));
    assert!(usual == ids(&[]) && usual.0 != other.0 && usual.1 != other.1);
}

#[test]
fn every_flag_without_effect_is_accepted_and_named() {
    let args = [
        "--max-wals=9",
        "--max-snapshots=9",
        "--backend-bbolt-freelist-type=array",
        "--backend-batch-interval=1s",
        "--backend-batch-limit=9",
        "--bootstrap-defrag-threshold-megabytes=9",
        "--v2-deprecation=gone",
    ];
    let read = Values::parse(FLAGS, &args.map(str::to_owned)).unwrap();
    assert_eq!(without_effect(&read).count(), args.len());
}

#[test]
fn gates_switch_lease_checkpoints_and_the_priority_of_revocations() {
    let effects = |gates: &str| {
        let config = settings(&[&format!("--feature-gates={gates}")]).core_config(None).unwrap();
        (config.lease_checkpoint_interval, config.limits.requests.revocation_gaps)
    };
    assert_eq!(effects(""), (Span::secs(300), 1));
    assert_eq!(effects("LeaseCheckpoint=false,PriorityRequest=true"), (Span(u64::MAX), 2));
    assert_eq!(effects("AllAlpha=false"), (Span(u64::MAX), 1));
}

#[test]
fn repeated_flags_merge_as_in_etcd() {
    let twice = |flag: &str, values: [&str; 2]| {
        let [earlier, later] = values.map(|value| format!("--{flag}={value}"));
        Settings::from_args(&[&earlier, &later]).unwrap()
    };
    for (values, expected) in [
        (["InitialCorruptCheck=0", "CompactHashCheck=0"], [false, false]),
        (["InitialCorruptCheck=0", "InitialCorruptCheck=1"], [true, true]),
        (["InitialCorruptCheck=0", ""], [false, true]),
        (["AllAlpha=0", "CompactHashCheck=1"], [false, true]),
        (["AllAlpha=0", "AllAlpha=1"], [false, false]),
    ] {
        let gates = twice("feature-gates", values).gates;
        assert_eq!(["InitialCorruptCheck", "CompactHashCheck"].map(|name| gates.is_on(name)), expected);
    }
    let both = "http://127.0.0.1:1,http://127.0.0.1:2";
    for (later, expected) in
        [("", both), ("http://127.0.0.1:2", both), ("http://127.0.0.1:3", "http://127.0.0.1:3")]
    {
        assert_eq!(twice("listen-peer-urls", [both, later]).listen_peer_urls.join(","), expected);
        assert_eq!(twice("listen-metrics-urls", [both, later]).listen_metrics_urls.join(","), expected);
    }
    assert_eq!(twice("host-whitelist", ["a,b", "a"]).access.hosts, ["a"]);
}
