//! A proxy of the environment, which alone knows the hosts behind it.
use crate::support::{Member, TempDir, cluster, etcdctl_command};
use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _, copy},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

/// `CONNECT`, or the scheme of a request that is passed on, and the host.
type Seen = Arc<Mutex<BTreeSet<String>>>;

/// Starts a proxy for which every host is this machine. It serves until the process ends.
fn start() -> (String, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, seen) = (format!("http://ann:pw@{}", listener.local_addr().unwrap()), Seen::default());
    let kept = seen.clone();
    thread::spawn(move || {
        while let Ok((client, _)) = listener.accept() {
            let seen = seen.clone();
            // A member that stops cuts its connections.
            thread::spawn(move || forward(client, &seen).ok());
        }
    });
    (url, kept)
}

fn forward(mut client: TcpStream, seen: &Seen) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.to_lowercase().contains("\r\nproxy-authorization: basic yw5uonb3\r\n"), "{head}");
    let mut words = head.splitn(3, ' ');
    let (method, target, rest) = (words.next().unwrap(), words.next().unwrap(), words.next().unwrap());
    let (kind, place) = target.split_once("://").unwrap_or((method, target));
    let (authority, path) = place.split_once('/').unwrap_or((place, ""));
    let (host, port) = authority.rsplit_once(':').unwrap();
    seen.lock().unwrap().insert(format!("{kind} {host}"));
    let mut server = TcpStream::connect(format!("127.0.0.1:{port}"))?;
    match method {
        "CONNECT" => client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?,
        _ => write!(server, "{method} /{path} {rest}")?,
    }
    let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
    thread::spawn(move || copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write)));
    copy(&mut server, &mut client)?;
    client.shutdown(Shutdown::Write)
}

#[test]
fn etcdctl_and_members_find_each_other_behind_a_proxy() {
    let folder = TempDir::new("forward-proxy");
    let (url, seen) = start();
    let mut members = cluster(&folder, 2);
    for (number, member) in members.iter_mut().enumerate() {
        let name = |urls: &str| urls.replace("127.0.0.1", "m.invalid");
        for flag in ["initial-cluster", "initial-advertise-peer-urls"] {
            member.set(flag, &name(member.setting(flag)));
        }
        member.start_with(&[(["HTTP_PROXY", "http_proxy"][number], &url)]);
    }
    members.iter_mut().for_each(Member::wait_healthy);
    let endpoint = members[0].client.replace("127.0.0.1", "c.invalid");
    let put = |variables: &[(&str, &str)]| {
        let args = [&format!("--endpoints={endpoint}"), "--command-timeout=20s", "put", "a", "b"];
        etcdctl_command().envs(variables.iter().copied()).args(args).output().unwrap().status.success()
    };
    assert!(put(&[("HTTPS_PROXY", &url), ("NO_PROXY", "m.invalid")]));
    assert_eq!(Vec::from_iter(seen.lock().unwrap().clone()), ["CONNECT c.invalid", "http m.invalid"]);
}
