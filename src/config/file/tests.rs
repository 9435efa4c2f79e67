use super::*;
use crate::config::Settings;

/// Has every key of the sample file that etcd ships, with the same values.
const SAMPLE: &str = include_str!("../../../tests/data/environments/etcd.conf.yml");

fn parse(text: impl AsRef<[u8]>) -> Result<File, String> {
    File::parse(Path::new("f.yml"), text.as_ref())
        .map_err(|problems| problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("; "))
}

#[test]
fn the_sample_file_of_etcd_is_accepted() {
    let file = parse(SAMPLE).unwrap();
    let settings = Settings::from_values(&file.values).unwrap();
    assert_eq!((settings.name.as_str(), settings.strict_reconfig_check), ("default", false));
    assert_eq!(settings.data_dir, Path::new("default.etcd"));
    assert_eq!(settings.auto_compaction_retention, "1");
    assert_eq!(file.values.text("log-level"), "debug");
    assert_eq!(settings.tls.client.suites.0.len(), 2);
    assert!(settings.observation.enable_pprof);
    let unknown = ["discovery-fallback", "proxy", "proxy-failure-wait", "proxy-refresh-interval"];
    for (key, ignored) in unknown.iter().zip(&file.ignored) {
        assert!(ignored.ends_with(&format!(": {key} is unknown")), "{ignored}");
    }
}

#[test]
fn every_form_of_a_value_sets_its_flag() {
    let file = parse(
        "
Name: m1
PRE-VOTE: no
quota-backend-bytes: 8.589934592e+09
grpc-keepalive-min-time: 600000000000
corrupt-check-time: 10m
cors: [http://a:1, http://b:1]
log-outputs: stderr,a.log
feature-gates: CompactHashCheck=false
max-txn-ops: \"64\"
listen-client-urls: http://127.0.0.1:1
wal-dir: ''
discovery-config:
  client: {dial-timeout: 2000000000, endpoints: []}
peer-transport-security: &tls
  cert-file: c.pem
  key-file: k.pem
  allowed-cn: [a, b]
client-transport-security:
  <<: *tls
  key-file: other.pem
",
    )
    .unwrap();
    let settings = Settings::from_values(&file.values).unwrap();
    assert_eq!((settings.name.as_str(), settings.pre_vote, settings.max_txn_ops), ("m1", false, 64));
    assert_eq!(settings.quota_backend_bytes, 8 << 30);
    assert_eq!(settings.transport.client_ping_interval_min.as_secs(), 600);
    assert_eq!(settings.corrupt_check_interval.as_secs(), 600);
    assert_eq!(settings.access.origins, ["http://a:1", "http://b:1"]);
    assert!(!settings.gates.is_on("CompactHashCheck"));
    assert_eq!(settings.advertise_client_urls, ["http://localhost:2379"], "as in etcd with a file");
    let (client, peer) = (&settings.tls.client, &settings.tls.peer);
    assert_eq!((client.key_file.as_str(), peer.key_file.as_str()), ("other.pem", "k.pem"));
    assert_eq!((client.cert_file.as_str(), peer.cert_file.as_str()), ("c.pem", "c.pem"));
    assert_eq!(
        (&client.allowed_cns[..], peer.allowed_cns.len()),
        (&["a".to_string(), "b".to_string()][..], 2)
    );
    assert_eq!(file.ignored, Vec::<String>::new());
    assert_eq!(file.place("name").unwrap(), "f.yml:2");
    assert_eq!(file.place("peer-key-file").unwrap(), "f.yml:17");
}

#[test]
fn unknown_keys_are_named_with_a_near_one() {
    let ignored = |text: &str| parse(text).unwrap().ignored.join("; ");
    for (text, remark) in [
        (
            "client-transport-security:\n  trused-ca-file: a",
            "line 2: trused-ca-file is unknown; did you mean client-transport-security.trusted-ca-file?",
        ),
        (
            "peer-transport-security:\n  ca-file: a",
            "line 2: ca-file is unknown; did you mean peer-transport-security.trusted-ca-file?",
        ),
        (
            "client-transport-securty: {cert-file: a}",
            "line 1: client-transport-securty is unknown; did you mean client-transport-security?",
        ),
        ("cert-file: a", "line 1: cert-file is unknown; did you mean client-transport-security.cert-file?"),
        (
            "peer-cert-file: a",
            "line 1: peer-cert-file is unknown; did you mean peer-transport-security.cert-file?",
        ),
        ("data_dir: a", "line 1: data_dir is unknown; did you mean data-dir?"),
        (
            "experimental-corrupt-check-time: 1",
            "line 1: experimental-corrupt-check-time is unknown; did you mean corrupt-check-time?",
        ),
        (
            "raft-read-timeout: 1\nconfig-file: a",
            "line 1: raft-read-timeout is unknown; line 2: config-file is unknown",
        ),
        ("name: a\ndata-dir: d\nname: b", "line 1: name is set again in line 3"),
        ("name: a\nproxy:", ""),
    ] {
        assert_eq!(ignored(text), remark, "{text}");
    }
    assert_eq!(parse("name: a\nname: b").unwrap().values.text("name"), "b");
    assert_eq!(parse("name: a\nNAME: b").unwrap().values.text("name"), "a", "as Go decides");
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (text, why) in [
        ("name: a\nsnapshot-count: many", "line 2: snapshot-count: invalid value \"many\": parse error"),
        ("name: a\n\nmax-learners: x", "line 3: max-learners: invalid value \"x\": parse error"),
        ("name: [a]", "line 1: name: expected one value, not a list"),
        ("feature-gates: {AllAlpha: true}", "line 1: feature-gates: expected a value, not a section"),
        ("client-transport-security: a", "line 1: client-transport-security: expected a section"),
        (
            "client-transport-security:\n\tcert-file: a",
            "line 2: YAML permits no tabs in the indentation; use spaces",
        ),
        (
            "a: 1\nclient-transport-security:\n  cert-file: a\n\tkey-file: b",
            "line 4: YAML permits no tabs in the indentation; use spaces",
        ),
        (
            "# etcd\nETCD_NAME=\"a\"\n",
            "line 2: variables belong into the environment; this file has settings such as `name: m1`",
        ),
        ("name:\u{a0}a\ndata-dir: b", "line 1: a no-break space stands where a space belongs"),
        ("\n# etcd\nname", "line 3: expected settings such as `name: m1`"),
        ("name: a\ndata-dir: \0\0", "line 2: the file is damaged: it contains zeros"),
    ] {
        assert_eq!(parse(text).unwrap_err(), why, "{text}");
    }
    assert!(parse("name: 'a\ndata-dir: b").unwrap_err().starts_with("line "));
    let why = "line 2: a character is not valid UTF-8; save the file in this encoding";
    assert_eq!(parse(b"name: a\n# f\xfcr").unwrap_err(), why);

    let file = parse("name: a\nheartbeat-interval: 500\nelection-timeout: 1000").unwrap();
    let why = file.locate(&Settings::from_values(&file.values).unwrap_err());
    assert!(why.ends_with("--heartbeat-interval[500ms] (f.yml:2, f.yml:3)"), "{why}");
    let file = parse("name: a\ntls-min-version: TLS1.1").unwrap();
    let why = file.locate(&Settings::from_values(&file.values).unwrap_err());
    assert!(why.ends_with("TLS1.3) (f.yml:2)"), "{why}");
}

#[test]
fn files_are_read_as_people_save_them() {
    let values = |bytes: &[u8]| {
        let file = parse(bytes).unwrap();
        ["name", "client-cert-auth", "log-outputs"].map(|flag| file.values.text(flag).to_string())
    };
    let text = "name: é\nclient-transport-security:\n  client-cert-auth: true\nlog-outputs: [a, b]\n";
    let json = "{\n\t\"name\": \"é\",\n\t\"client-transport-security\": {\"client-cert-auth\": true,},\n\t\"log-outputs\": [\"a\", \"b\",],\n}";
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let marked = format!("\u{feff}{text}");
    for bytes in [
        text.into(),
        json.into(),
        marked.clone().into_bytes(),
        text.replace('\n', "\r\n").into_bytes(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
        utf16(text, u16::to_le_bytes),
        format!("---\n{text}...\n").into_bytes(),
    ] {
        assert_eq!(values(&bytes), ["é", "true", "a,b"], "{bytes:?}");
    }
    for empty in ["", "\n", "# nothing\n", "---\n"] {
        assert_eq!(parse(empty).unwrap().values.text("name"), "default", "{empty:?}");
    }
}
