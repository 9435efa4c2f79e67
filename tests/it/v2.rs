//! `--enable-v2`: the sessions of etcd 2's tutorial, and what its recipes rely on.
use crate::support::{Member, TempDir, retry, started};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _},
    net::TcpStream,
    thread,
};

fn one(name: &str) -> (TempDir, Member) {
    let folder = TempDir::new(&format!("v2-{name}"));
    let member = started(&folder, &["--enable-v2", "--bcrypt-cost=4"]);
    (folder, member)
}

fn send(member: &Member, method: &str, path: &str) -> (u16, String) {
    let mut reply = String::new();
    member.http(method, path, "").unwrap().read_to_string(&mut reply).unwrap();
    let (head, body) = reply.split_once("\r\n\r\n").unwrap();
    assert!(path.starts_with("/v2/stats") || head.contains("X-Etcd-Cluster-Id: "), "{head}");
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_string())
}

fn call(member: &Member, method: &str, path: &str) -> Value {
    let (code, body) = send(member, method, path);
    assert!(code == 200 || code == 201, "{method} {path}: {code} {body}");
    serde_json::from_str(&body).unwrap()
}

/// Reads the events of a `wait`, whose answer begins before them.
struct Events(BufReader<TcpStream>);

impl Events {
    fn of(member: &Member, path: &str) -> Events {
        let mut reader = BufReader::new(member.http("GET", path, "").unwrap());
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            assert_ne!(reader.read_line(&mut line).unwrap(), 0, "{path} has no answer");
        }
        Events(reader)
    }

    fn next(&mut self) -> Value {
        loop {
            let mut line = String::new();
            assert_ne!(self.0.read_line(&mut line).unwrap(), 0, "the answer ended");
            // The lines between are the lengths of chunks.
            if line.starts_with('{') {
                return serde_json::from_str(&line).unwrap();
            }
        }
    }
}

/// The bodies are those of etcd 3.4, where its indexes begin at the same number.
#[test]
fn the_tutorial_has_etcds_answers() {
    let (_folder, mut member) = one("tutorial");
    for (method, path, code, body) in [
        (
            "PUT",
            "message?value=Hello",
            201,
            r#"{"action":"set","node":{"key":"/message","value":"Hello","modifiedIndex":2,"createdIndex":2}}"#,
        ),
        (
            "GET",
            "message",
            200,
            r#"{"action":"get","node":{"key":"/message","value":"Hello","modifiedIndex":2,"createdIndex":2}}"#,
        ),
        (
            "PUT",
            "message?value=%3Cb%3E",
            200,
            r#"{"action":"set","node":{"key":"/message","value":"\u003cb\u003e","modifiedIndex":3,"createdIndex":3},"prevNode":{"key":"/message","value":"Hello","modifiedIndex":2,"createdIndex":2}}"#,
        ),
        (
            "DELETE",
            "message",
            200,
            r#"{"action":"delete","node":{"key":"/message","modifiedIndex":4,"createdIndex":3},"prevNode":{"key":"/message","value":"\u003cb\u003e","modifiedIndex":3,"createdIndex":3}}"#,
        ),
        (
            "GET",
            "message",
            404,
            r#"{"errorCode":100,"message":"Key not found","cause":"/message","index":4}"#,
        ),
        (
            "PUT",
            "foo?prevExist=false&value=one",
            201,
            r#"{"action":"create","node":{"key":"/foo","value":"one","modifiedIndex":5,"createdIndex":5}}"#,
        ),
        (
            "PUT",
            "foo?prevExist=false&value=x",
            412,
            r#"{"errorCode":105,"message":"Key already exists","cause":"/foo","index":5}"#,
        ),
        (
            "PUT",
            "foo?prevValue=two&value=x",
            412,
            r#"{"errorCode":101,"message":"Compare failed","cause":"[two != one]","index":5}"#,
        ),
        (
            "PUT",
            "foo?prevIndex=5&value=two",
            200,
            r#"{"action":"compareAndSwap","node":{"key":"/foo","value":"two","modifiedIndex":6,"createdIndex":5},"prevNode":{"key":"/foo","value":"one","modifiedIndex":5,"createdIndex":5}}"#,
        ),
        (
            "DELETE",
            "foo?prevIndex=1",
            412,
            r#"{"errorCode":101,"message":"Compare failed","cause":"[1 != 6]","index":6}"#,
        ),
        (
            "DELETE",
            "foo?prevValue=two",
            200,
            r#"{"action":"compareAndDelete","node":{"key":"/foo","modifiedIndex":7,"createdIndex":5},"prevNode":{"key":"/foo","value":"two","modifiedIndex":6,"createdIndex":5}}"#,
        ),
        (
            "PUT",
            "dir?dir=true",
            201,
            r#"{"action":"set","node":{"key":"/dir","dir":true,"modifiedIndex":8,"createdIndex":8}}"#,
        ),
        ("PUT", "dir?value=x", 403, r#"{"errorCode":102,"message":"Not a file","cause":"/dir","index":8}"#),
        (
            "PUT",
            "dir/sub/b?value=1",
            201,
            r#"{"action":"set","node":{"key":"/dir/sub/b","value":"1","modifiedIndex":9,"createdIndex":9}}"#,
        ),
        (
            "PUT",
            "dir/sub-a?value=2",
            201,
            r#"{"action":"set","node":{"key":"/dir/sub-a","value":"2","modifiedIndex":10,"createdIndex":10}}"#,
        ),
        (
            "PUT",
            "dir/_hidden?value=3",
            201,
            r#"{"action":"set","node":{"key":"/dir/_hidden","value":"3","modifiedIndex":11,"createdIndex":11}}"#,
        ),
        (
            "GET",
            "",
            200,
            r#"{"action":"get","node":{"dir":true,"nodes":[{"key":"/dir","dir":true,"modifiedIndex":8,"createdIndex":8}]}}"#,
        ),
        (
            "GET",
            "dir?recursive=true&sorted=true",
            200,
            r#"{"action":"get","node":{"key":"/dir","dir":true,"nodes":[{"key":"/dir/sub","dir":true,"nodes":[{"key":"/dir/sub/b","value":"1","modifiedIndex":9,"createdIndex":9}],"modifiedIndex":9,"createdIndex":9},{"key":"/dir/sub-a","value":"2","modifiedIndex":10,"createdIndex":10}],"modifiedIndex":8,"createdIndex":8}}"#,
        ),
        (
            "GET",
            "dir/sub/b/c",
            400,
            r#"{"errorCode":104,"message":"Not a directory","cause":"/dir/sub/b","index":11}"#,
        ),
        (
            "DELETE",
            "dir?dir=true",
            403,
            r#"{"errorCode":108,"message":"Directory not empty","cause":"/dir","index":11}"#,
        ),
        (
            "DELETE",
            "dir?recursive=true",
            200,
            r#"{"action":"delete","node":{"key":"/dir","dir":true,"modifiedIndex":12,"createdIndex":8},"prevNode":{"key":"/dir","dir":true,"modifiedIndex":8,"createdIndex":8}}"#,
        ),
        ("DELETE", "", 400, r#"{"errorCode":107,"message":"Root is read only","cause":"/","index":12}"#),
    ] {
        let answer = send(&member, method, &format!("/v2/keys/{path}"));
        assert_eq!(answer, (code, format!("{body}\n")), "{method} {path}");
    }
    let members = call(&member, "GET", "/v2/members");
    assert_eq!(members["members"][0]["clientURLs"], json!([format!("http://{}", member.client)]));
    let (own, store) = (call(&member, "GET", "/v2/stats/self"), call(&member, "GET", "/v2/stats/store"));
    assert_eq!((&own["state"], &store["compareAndSwapSuccess"]), (&json!("StateLeader"), &json!(1)));
    member.terminate();
}

#[test]
fn no_concurrent_change_is_lost() {
    const WRITERS: usize = 10;
    let (_folder, member) = one("races");
    call(&member, "PUT", "/v2/keys/count?value=0");
    let increment = || {
        loop {
            let node = call(&member, "GET", "/v2/keys/count")["node"].take();
            let next = node["value"].as_str().unwrap().parse::<usize>().unwrap() + 1;
            let path = format!("/v2/keys/count?value={next}&prevIndex={}", node["modifiedIndex"]);
            match send(&member, "PUT", &path) {
                (200, _) => return,
                (code, body) => assert_eq!(code, 412, "{body}"),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..WRITERS {
            scope.spawn(|| {
                for _ in 0..10 {
                    increment();
                }
                for _ in 0..3 {
                    let node = call(&member, "POST", "/v2/keys/queue?value=x")["node"].take();
                    assert!(node["key"].as_str().unwrap().starts_with("/queue/0000000000"), "{node}");
                }
            });
        }
    });
    assert_eq!(call(&member, "GET", "/v2/keys/count")["node"]["value"], "100");
    let queue = call(&member, "GET", "/v2/keys/queue?sorted=true")["node"]["nodes"].take();
    let created: Vec<u64> =
        queue.as_array().unwrap().iter().map(|node| node["createdIndex"].as_u64().unwrap()).collect();
    assert_eq!(created.len(), 3 * WRITERS);
    assert!(created.is_sorted(), "{queue}");
}

#[test]
fn waits_see_changes_from_an_index_on_and_expiry() {
    let (_folder, member) = one("waits");
    let first = call(&member, "PUT", "/v2/keys/a/b?value=1");
    let index = first["node"]["modifiedIndex"].as_u64().unwrap();
    assert_eq!(Events::of(&member, &format!("/v2/keys/a/b?wait=true&waitIndex={index}")).next(), first);

    let mut all = Events::of(&member, "/v2/keys/?wait=true&recursive=true&stream=true");
    let second = call(&member, "PUT", "/v2/keys/a/b?value=2");
    assert_eq!(all.next(), second);
    call(&member, "PUT", "/v2/keys/a/_hidden?value=2");
    call(&member, "PUT", "/v2/keys/a/b?refresh=true&ttl=600&prevExist=true");
    let deleted = call(&member, "DELETE", "/v2/keys/a?recursive=true");
    assert_eq!(all.next(), deleted, "neither hidden nodes nor a refresh are seen");

    call(&member, "PUT", "/v2/keys/lease?dir=true&ttl=1");
    call(&member, "PUT", "/v2/keys/lease/c/d?value=3");
    let mut below = Events::of(&member, "/v2/keys/lease/c/d?wait=true");
    assert_eq!((all.next()["action"].take(), all.next()["action"].take()), (json!("set"), json!("set")));
    for event in [all.next(), below.next()] {
        assert_eq!((&event["action"], &event["node"]["key"]), (&json!("expire"), &json!("/lease")));
    }
    assert_eq!(send(&member, "GET", "/v2/keys/lease/c/d").0, 404);
    call(&member, "PUT", "/v2/keys/lease/e?value=4");
    let nodes = call(&member, "GET", "/v2/keys/lease?recursive=true")["node"]["nodes"].take();
    assert_eq!(nodes.as_array().unwrap().len(), 1, "{nodes}");

    let revision = call(&member, "PUT", "/v2/keys/x?value=5")["node"]["modifiedIndex"].to_string();
    retry(&member, &["compaction", &revision]);
    let (code, body) = send(&member, "GET", "/v2/keys/a?wait=true&waitIndex=3");
    assert!(code == 400 && body.starts_with(r#"{"errorCode":401,"#), "{code} {body}");
}

#[test]
fn users_need_the_permission_for_the_prefix() {
    let (_folder, member) = one("users");
    call(&member, "PUT", "/v2/keys/a?value=1");
    for args in [
        &["user", "add", "root:r"][..],
        &["user", "grant-role", "root", "root"],
        &["user", "add", "ann:a"],
        &["role", "add", "reader"],
        &["role", "grant-permission", "reader", "read", "--prefix=true", "/_v2/"],
        &["user", "grant-role", "ann", "reader"],
        &["user", "add", "bob:b"],
        &["auth", "enable"],
    ] {
        retry(&member, args);
    }
    let send = |method: &str, path: &str, login: &str| {
        use std::io::Write as _;
        let mut stream = TcpStream::connect(&member.client).unwrap();
        write!(stream, "{method} {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{login}\r\n").unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        reply.split(' ').nth(1).unwrap().parse::<u16>().unwrap()
    };
    // `ann:a`, `ann:x`, `bob:b` and `root:r` in base64.
    let [ann, wrong, bob, root] =
        ["YW5uOmE=", "YW5uOng=", "Ym9iOmI=", "cm9vdDpy"].map(|it| format!("Authorization: Basic {it}\r\n"));
    for (login, read, write, members) in [
        ("", 401, 401, 401),
        (&ann, 200, 401, 200),
        (&wrong, 401, 401, 401),
        (&bob, 401, 401, 200),
        (&root, 200, 200, 200),
    ] {
        assert_eq!(send("GET", "/v2/keys/a", login), read, "{login}");
        assert_eq!(send("PUT", "/v2/keys/a?value=2", login), write, "{login}");
        assert_eq!(send("GET", "/v2/members", login), members, "{login}");
    }
}
