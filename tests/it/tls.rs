//! A member that requires client certificates.
use crate::support::{Member, TempDir, alone, etcdctl_command, free_port};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::Path,
    process::Output,
};

/// Writes `ca.crt`, and certificate and key of the server and of each user.
pub fn issue(folder: &Path, users: &[&str]) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    fs::write(folder.join("ca.crt"), authority.pem()).unwrap();
    for name in users.iter().chain(&["server"]) {
        let mut params =
            CertificateParams::new(vec!["127.0.0.1".to_string(), "localhost".to_string()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, *name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        fs::write(folder.join(format!("{name}.crt")), params.signed_by(&key, &authority).unwrap().pem())
            .unwrap();
        fs::write(folder.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

/// A running member of one with mutual TLS, and a plain metrics port.
fn secured(folder: &TempDir, users: &[&str]) -> Member {
    issue(folder.path(), users);
    let file = |name: &str| folder.path().join(name).display().to_string();
    let mut member = alone(folder);
    let client = member.client.clone();
    for (flag, value) in [
        ("cert-file", file("server.crt")),
        ("key-file", file("server.key")),
        ("trusted-ca-file", file("ca.crt")),
        ("listen-client-urls", format!("https://{client}")),
        ("advertise-client-urls", format!("https://{client}")),
    ] {
        member.flag(&format!("--{flag}={value}"));
    }
    member.flag("--client-cert-auth");
    member.start();
    member
}

fn etcdctl(folder: &TempDir, member: &Member, user: &str, args: &[&str]) -> Output {
    let file = |name: &str| folder.path().join(name).display().to_string();
    etcdctl_command()
        .arg(format!("--endpoints=https://{}", member.client))
        .arg(format!("--cacert={}", file("ca.crt")))
        .arg(format!("--cert={}", file(&format!("{user}.crt"))))
        .arg(format!("--key={}", file(&format!("{user}.key"))))
        .arg("--command-timeout=30s")
        .args(args)
        .output()
        .unwrap()
}

#[test]
fn a_certificate_names_its_user() {
    let folder = TempDir::new("tls-users");
    let member = secured(&folder, &["root", "ann"]);
    let run = |user: &str, args: &str| {
        let output = etcdctl(&folder, &member, user, &args.split(' ').collect::<Vec<_>>());
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for setup in [
        "user add root --no-password",
        "user grant-role root root",
        "user add ann --no-password",
        "role add reader",
        "role grant-permission reader read a",
        "user grant-role ann reader",
        "put a 1",
        "auth enable",
    ] {
        let (is_done, error) = run("root", setup);
        assert!(is_done, "{setup}: {error}");
    }
    assert!(run("ann", "get a").0);
    let (is_done, error) = run("ann", "put a 2");
    assert!(!is_done && error.contains("permission denied"), "{error}");
    assert!(run("root", "put a 2").0);
}

#[test]
fn load_is_accounted_to_the_name_in_a_certificate_which_no_stranger_sees() {
    let directory = TempDir::new("tls-load");
    let mut member = secured(&directory, &["ann"]);
    let metrics = format!("127.0.0.1:{}", free_port());
    member.kill();
    member.flag(&format!("--listen-metrics-urls=http://{metrics}"));
    member.start();
    assert!(etcdctl(&directory, &member, "ann", &["put", "a", "1"]).status.success());
    let top = etcdctl(&directory, &member, "ann", &["top", "--once", "-w", "json"]);
    assert!(String::from_utf8_lossy(&top.stdout).contains(r#""name":"ann""#), "{top:?}");
    member.client = metrics;
    crate::accounting::wait_for_top_client(&member, "");
}

/// The first bytes of a TLS record that never becomes complete.
const UNFINISHED: [u8; 6] = [22, 3, 1, 1, 0, 1];

#[test]
fn idle_handshakes_do_not_delay_other_clients() {
    let folder = TempDir::new("tls-idle");
    let member = secured(&folder, &["ann"]);
    assert!(etcdctl(&folder, &member, "ann", &["put", "a", "1"]).status.success());
    let mut idle: Vec<TcpStream> = Vec::new();
    for number in 0..300 {
        let mut stream = TcpStream::connect(&member.client).unwrap();
        stream.write_all(&UNFINISHED[..number % 7]).unwrap();
        idle.push(stream);
    }
    assert!(etcdctl(&folder, &member, "ann", &["get", "a"]).status.success());
    // The server ends them.
    for mut stream in idle {
        stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        let ended = stream.read(&mut [0; 64]);
        assert!(ended.as_ref().is_ok_and(|read| *read < 64) || ended.is_err(), "{ended:?}");
    }
    assert!(member.log_text().contains("rejected connection on client endpoint"));
}
