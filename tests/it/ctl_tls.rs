//! etcdctl against a member that requires certificates.
use crate::support::{Member, TempDir, alone, etcdctl, etcdctl_command, free_port, proxy, retry, texts};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::{Child, Output, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(folder: &TempDir, name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    fs::write(folder.path().join(name), authority.pem()).unwrap();
    authority
}

/// Writes `NAME.crt` and `NAME.key`, for 127.0.0.1 and the file `sock`.
fn issue(folder: &TempDir, name: &str, by: &Authority) {
    issue_to(folder, name, Some(name), by);
}

fn issue_to(folder: &TempDir, name: &str, common_name: Option<&str>, by: &Authority) {
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_string(), "sock".to_string()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    if let Some(common_name) = common_name {
        params.distinguished_name.push(DnType::CommonName, common_name);
    }
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, by).unwrap();
    fs::write(folder.path().join(format!("{name}.crt")), certificate.pem()).unwrap();
    fs::write(folder.path().join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

/// The flags as a client would give them; `-` leaves one out.
fn flags(folder: &TempDir, names: [&str; 3]) -> Vec<String> {
    let given = ["cacert", "cert", "key"].into_iter().zip(names).filter(|(_, name)| *name != "-");
    given.map(|(flag, name)| format!("--{flag}={}", folder.path().join(name).display())).collect()
}

fn run(endpoints: &str, flags: &[String], command: &str) -> Output {
    let args: Vec<&str> = flags.iter().map(String::as_str).chain(command.split(' ')).collect();
    etcdctl(endpoints, &args)
}

#[test]
fn etcdctl_uses_certificates() {
    let folder = TempDir::new("ctl-tls");
    let ca = authority(&folder, "ca");
    authority(&folder, "other");
    issue(&folder, "server", &ca);
    issue(&folder, "ann", &ca);

    let mut member = alone(&folder);
    let secure = format!("127.0.0.1:{}", free_port());
    let socket = folder.path().join("sock").display().to_string();
    // The tests' own requests are plain.
    let plain = member.client.clone();
    member.set("listen-client-urls", &format!("http://{plain},https://{secure},unixs://{socket}"));
    member.set("advertise-client-urls", &format!("https://{secure}"));
    for (flag, name) in [("cert-file", "server.crt"), ("key-file", "server.key"), ("trusted-ca-file", "ca")] {
        member.flag(&format!("--{flag}={}", folder.path().join(name).display()));
    }
    member.flag("--client-cert-auth");
    member.start_healthy();

    let ann = flags(&folder, ["ca", "ann.crt", "ann.key"]);
    for endpoint in [secure.clone(), format!("https://{secure}"), format!("unixs://{socket}")] {
        let (code, stdout, stderr) = texts(run(&endpoint, &ann, "put a b"));
        assert_eq!((code, stdout.as_str()), (Some(0), "OK\n"), "{endpoint}: {stderr}");
    }
    // The member's advertised URL needs TLS.
    let (code, stdout, stderr) = texts(run(&secure, &ann, "endpoint health --cluster"));
    assert!(
        code == Some(0) && stdout.starts_with(&format!("https://{secure} is healthy")),
        "{stdout}{stderr}"
    );

    std::thread::scope(|scope| {
        for (names, reason) in [
            (["ca", "-", "-"], "remote error: tls: certificate required"),
            (["other", "ann.crt", "ann.key"], "x509: certificate signed by unknown authority"),
        ] {
            let (folder, secure) = (&folder, &secure);
            scope.spawn(move || {
                let (code, _, stderr) = texts(run(secure, &flags(folder, names), "put a c"));
                assert_eq!(code, Some(1));
                assert!(stderr.contains(reason), "{stderr}");
                assert!(stderr.ends_with("\nError: context deadline exceeded\n"), "{stderr}");
            });
        }
    });
    let (code, _, stderr) = texts(run(&secure, &[], "put a c"));
    assert!(code == Some(1) && stderr.contains("need https://?"), "{stderr}");

    // The common name is the user.
    for command in ["user add root:pw", "user add ann --no-password", "role add r", "user grant-role ann r"] {
        assert!(run(&plain, &[], command).status.success(), "{command}");
    }
    for command in ["role grant-permission r read a", "user grant-role root root", "auth enable"] {
        assert!(run(&plain, &[], command).status.success(), "{command}");
    }
    for endpoint in [secure, format!("unixs://{socket}")] {
        assert_eq!(texts(run(&endpoint, &ann, "get a --print-value-only")).1, "b\n");
        assert!(texts(run(&endpoint, &ann, "put a c")).2.contains("permission denied"));
    }
}

#[test]
fn an_unusable_key_is_explained() {
    let folder = TempDir::new("ctl-key");
    issue(&folder, "ann", &authority(&folder, "ca"));
    fs::write(folder.path().join("locked"), "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n").unwrap();
    fs::write(folder.path().join("ann.p12"), [0x30, 0x82, 0xff]).unwrap();
    for (key, reason) in
        [("locked", "it is encrypted"), ("ann.p12", "failed to find any PEM data in key input")]
    {
        let given = flags(&folder, ["-", "ann.crt", key]);
        let (code, _, stderr) = texts(run("127.0.0.1:1", &given, "get a"));
        assert!(code == Some(128) && stderr.contains(reason), "{stderr}");
    }
}

/// A process that ends with its test.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn a_renewed_certificate_is_used_for_the_next_connection() {
    let folder = TempDir::new("ctl-renewed");
    let (old, new) = (authority(&folder, "old"), authority(&folder, "new"));
    issue(&folder, "server", &old);
    issue_to(&folder, "first", None, &old);
    issue_to(&folder, "second", None, &new);
    let path = |name: &str| folder.path().join(name);
    let renew = |name: &str, trusted: &str| {
        for end in ["crt", "key"] {
            fs::copy(path(&format!("{name}.{end}")), path(&format!("own.{end}"))).unwrap();
        }
        fs::copy(path(trusted), path("trusted")).unwrap();
    };
    renew("first", "old");

    let mut member = alone(&folder);
    let secure = format!("127.0.0.1:{}", free_port());
    member.set("listen-client-urls", &format!("http://{},https://{secure}", member.client));
    for (flag, name) in
        [("cert-file", "server.crt"), ("key-file", "server.key"), ("trusted-ca-file", "trusted")]
    {
        member.flag(&format!("--{flag}={}", path(name).display()));
    }
    member.flag("--client-cert-auth");
    member.start_healthy();

    let own = flags(&folder, ["old", "own.crt", "own.key"]);
    let mut proxy = proxy(&folder, "grpc-proxy", &[], &own.iter().map(String::as_str).collect::<Vec<_>>());
    proxy.set("endpoints", &format!("https://{secure}"));
    proxy.start();
    let watch = etcdctl_command()
        .args([&format!("--endpoints={secure}"), "watch", "--rev=1", "k"])
        .args(&own)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut watch, (sender, seen)) = (Ended(watch), mpsc::channel());
    let lines = BufReader::new(watch.0.stdout.take().unwrap()).lines();
    thread::spawn(move || lines.map(Result::unwrap).try_for_each(|line| sender.send(line)));
    let check = |member: &Member, value: &str| {
        retry(&proxy, &["put", "p", value]);
        retry(member, &["put", "k", value]);
        while seen.recv_timeout(Duration::from_secs(60)).expect("the watch goes on") != value {}
    };
    check(&member, "1");
    for (name, value) in [("second", "2"), ("cut off", "3")] {
        match name {
            "second" => renew("second", "new"),
            _ => fs::write(path("own.crt"), "-----BEGIN CERTIFICATE-----\nMII").unwrap(),
        }
        member.kill();
        member.start_healthy();
        check(&member, value);
    }
}
