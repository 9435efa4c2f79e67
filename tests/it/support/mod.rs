//! Real processes on loopback.
#![allow(dead_code, clippy::unwrap_used)]
pub mod load;

pub use detcd_test_cluster::{Signal, TempDir};

use detcd_proto::etcdserverpb as pb;
use detcd_runtime_tokio::api::grpc::clients::{KvClient, MaintenanceClient};
use detcd_test_cluster::Server;
use std::{
    io::{Read, Write},
    net::TcpStream,
    ops::{Deref, DerefMut},
    os::unix::process::ExitStatusExt as _,
    path::Path,
    process::{Command, Output, Stdio},
    time::{Duration, Instant},
};
use tonic::transport::{Channel, Endpoint};

/// The limit of each wait, long enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub fn free_port() -> u16 {
    detcd_test_cluster::unused_port().unwrap()
}

/// A server of this build, with the calls that tests make to it. Failures panic.
pub struct Member(Server);

impl Deref for Member {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.0
    }
}

impl DerefMut for Member {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.0
    }
}

fn etcd() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_etcd"))
}

impl Member {
    // Unlike calls through `DerefMut`, these two may borrow the member in their arguments.
    pub fn flag(&mut self, flag: &str) {
        self.0.flag(flag);
    }

    pub fn set(&mut self, name: &str, value: &str) {
        assert!(self.args.iter().any(|arg| arg.starts_with(&format!("--{name}="))), "--{name} is not set");
        self.0.set(name, value);
    }

    pub fn start(&mut self) {
        self.start_with(&[]);
    }

    /// Starts it and waits until it is healthy.
    pub fn start_healthy(&mut self) {
        self.start();
        self.wait_healthy();
    }

    /// Starts it with environment variables.
    pub fn start_with(&mut self, variables: &[(&str, &str)]) {
        assert!(!self.is_running(), "still running, or its exit went unnoticed");
        self.env = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        self.clears_env = true;
        self.0.start().unwrap();
    }

    pub fn signal(&mut self, signal: Signal) -> Result<(), String> {
        assert!(self.is_running(), "not running");
        self.0.signal(signal)
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        assert!(self.is_running(), "not running");
        self.0.kill();
    }

    /// Sends SIGTERM, and waits for the exit.
    pub fn terminate(&mut self) {
        self.signal(Signal::TERM).unwrap();
        let status = self.wait_ended();
        assert_eq!(status.signal(), Some(15), "{status}: {}", self.log_text());
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.pid().expect("running")
    }

    pub fn is_running(&self) -> bool {
        self.pid().is_some()
    }

    pub fn http_get(&self, path: &str) -> std::io::Result<(u16, String)> {
        http_get(&self.client, path)
    }

    pub fn metric(&self, series: &str) -> String {
        let (code, text) = self.http_get("/metrics").unwrap();
        assert_eq!(code, 200);
        let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {series} in {text}")).to_string()
    }

    pub fn http_post(&self, path: &str, json: &str) -> (u16, String) {
        let mut reply = String::new();
        self.http("POST", path, json).unwrap().read_to_string(&mut reply).unwrap();
        code_and_body(&reply)
    }

    /// Sends a request; the caller reads the response.
    pub fn http(&self, method: &str, path: &str, body: &str) -> std::io::Result<TcpStream> {
        http(&self.client, method, path, body)
    }

    pub fn wait_healthy(&mut self) {
        assert!(self.wait_outcome(), "the member has exited; its log: {}", self.log_text());
    }

    /// Waits until the member is healthy or has exited. Returns whether it serves.
    pub fn wait_outcome(&mut self) -> bool {
        let is_healthy =
            |server: &Server| Ok(http_get(&server.client, "/health").is_ok_and(|(code, _)| code == 200));
        let Err(error) = self.wait_ready(TIMEOUT, is_healthy) else { return true };
        assert!(self.exit_status().is_some(), "{error}");
        self.wait_ended();
        false
    }

    /// The sorted file names in a folder of the data directory.
    pub fn files(&self, folder: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.data_dir().join(folder)).unwrap();
        let mut names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Whether a thread that writes the log is runnable or waits for the disk.
    fn is_writing_log(&self) -> bool {
        let tasks = self.pid().into_iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")));
        let mut states =
            tasks.flatten().flatten().flat_map(|task| std::fs::read_to_string(task.path().join("stat")));
        states.any(|stat| stat.contains("(log-output) R") || stat.contains("(log-output) D"))
    }

    /// Includes the lines that were queued before the call.
    pub fn log_text(&self) -> String {
        let begin = Instant::now();
        while self.is_writing_log() && begin.elapsed() < TIMEOUT {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Connects on first use, so that a stopped member causes an error instead of a wait.
    pub fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.client))
            .unwrap()
            .connect_timeout(Duration::from_secs(1))
            .connect_lazy()
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel())
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, tonic::Status> {
        let reply = MaintenanceClient::new(self.channel()).status(pb::StatusRequest {}).await?;
        Ok(reply.into_inner())
    }

    pub fn etcdctl(&self, args: &[&str]) -> Output {
        etcdctl(&self.client, args)
    }
}

/// A command with a soft and a hard limit of file descriptors.
pub fn limited(program: &str, descriptors: Option<(u32, u32)>) -> Command {
    let mut server = Server::default();
    (server.program, server.descriptors) = (program.into(), descriptors);
    server.command()
}

/// etcdctl without environment and input.
pub fn etcdctl_command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.env_clear().stdin(Stdio::null());
    command
}

/// Runs etcdctl.
pub fn etcdctl(endpoints: &str, args: &[&str]) -> Output {
    etcdctl_command().arg(format!("--endpoints={endpoints}")).args(args).output().unwrap()
}

fn http(host: &str, method: &str, path: &str, body: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(host)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let length = body.len();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )?;
    Ok(stream)
}

fn http_get(host: &str, path: &str) -> std::io::Result<(u16, String)> {
    let mut reply = String::new();
    http(host, "GET", path, "")?.read_to_string(&mut reply)?;
    Ok(code_and_body(&reply))
}

fn code_and_body(reply: &str) -> (u16, String) {
    let (head, body) = reply.split_once("\r\n\r\n").unwrap_or((reply, ""));
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    if !head.to_lowercase().contains("transfer-encoding: chunked") {
        return (code, body.to_string());
    }
    let (mut joined, mut rest) = (String::new(), body);
    while let Some((len, chunk)) = rest.split_once("\r\n").filter(|(len, _)| *len != "0") {
        let len = usize::from_str_radix(len, 16).unwrap();
        joined.push_str(&chunk[..len]);
        rest = &chunk[len + 2..];
    }
    (code, joined)
}

impl Member {
    /// A member that joins an existing cluster, not started yet. `lines`: the output of `etcdctl member add`.
    pub fn joining(folder: &TempDir, name: &str, peer: u16, lines: &str) -> Member {
        let client = format!("127.0.0.1:{}", free_port());
        let setting = |name: &str| {
            let line = lines.lines().find_map(|line| line.strip_prefix(&format!("ETCD_{name}=")));
            line.unwrap_or_else(|| panic!("no {name} in {lines}")).trim_matches('"').to_string()
        };
        let peer_url = format!("http://127.0.0.1:{peer}");
        assert_eq!(setting("INITIAL_ADVERTISE_PEER_URLS"), peer_url);
        let mut server = Server::member(etcd(), folder.path(), name, &format!("http://{client}"), &peer_url);
        server.set("name", &setting("NAME"));
        server.set("initial-cluster", &setting("INITIAL_CLUSTER"));
        server.set("initial-cluster-state", &setting("INITIAL_CLUSTER_STATE"));
        Member(server)
    }

    /// Returns the first line of the log that contains `text`.
    pub fn wait_for_line(&self, text: &str) -> String {
        let begun = Instant::now();
        loop {
            if let Some(line) = self.log_text().lines().find(|line| line.contains(text)) {
                return line.to_string();
            }
            assert!(begun.elapsed() < TIMEOUT, "no {text} in {}", self.log_text());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until the process exits.
    pub fn wait_ended(&mut self) -> std::process::ExitStatus {
        self.wait_exit(TIMEOUT).unwrap()
    }
}

/// Repeats an etcdctl command until it succeeds, since some errors are temporary.
pub fn retry(member: &Member, args: &[&str]) -> String {
    let begin = Instant::now();
    loop {
        let output = member.etcdctl(args);
        let stdout = String::from_utf8(output.stdout).unwrap();
        if output.status.success() {
            return stdout;
        }
        let why = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(begin.elapsed() < TIMEOUT, "{args:?}: {why}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Runs etcdutl.
pub fn etcdutl(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_etcdutl")).env_clear().args(args).stdin(Stdio::null()).output().unwrap()
}

/// A proxy in front of members, not started yet. `kind`: `gateway` or `grpc-proxy`.
pub fn proxy(folder: &TempDir, kind: &str, members: &[Member], flags: &[&str]) -> Member {
    let endpoints: Vec<&str> = members.iter().map(|member| member.client.as_str()).collect();
    let mut server = Server::proxy(etcd(), folder.path(), kind, &endpoints.join(",")).unwrap();
    // Flags can stand on both sides of `start`.
    server.args[1..].rotate_left(1);
    flags.iter().for_each(|flag| server.flag(flag));
    Member(server)
}

/// The members of a new cluster, not started yet.
pub fn cluster(folder: &TempDir, count: usize) -> Vec<Member> {
    Server::cluster(etcd(), folder.path(), count).unwrap().into_iter().map(Member).collect()
}

/// The only member of a new cluster, not started yet.
pub fn alone(folder: &TempDir) -> Member {
    cluster(folder, 1).remove(0)
}

/// The only member of a new cluster, started with additional flags and healthy.
pub fn started(folder: &TempDir, flags: &[&str]) -> Member {
    started_cluster(folder, 1, flags).remove(0)
}

/// The members of a new cluster, started with additional flags and healthy.
pub fn started_cluster(folder: &TempDir, count: usize, flags: &[&str]) -> Vec<Member> {
    let mut members = cluster(folder, count);
    for member in &mut members {
        flags.iter().for_each(|flag| member.flag(flag));
    }
    load::start(&mut members);
    members
}

pub async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("done in time")
}

pub fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

pub fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// Standard output of a command that must succeed.
pub fn stdout_of(output: Output) -> String {
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}{err}");
    out.into_owned()
}

/// Exit code and last error line of a command that must fail.
pub fn error_of(output: Output) -> (i32, String) {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let err = String::from_utf8_lossy(&output.stderr);
    (output.status.code().unwrap(), err.lines().last().unwrap_or_default().to_string())
}

pub fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Hash, revision and compaction revision of a member's keyspace.
pub fn hash_kv(member: &Member) -> (u64, u64, i64) {
    let answer = json(&stdout_of(member.etcdctl(&["endpoint", "hashkv", "-w", "json"])));
    let hash = &answer[0]["HashKV"];
    (
        hash["hash"].as_u64().unwrap(),
        hash["header"]["revision"].as_u64().unwrap(),
        hash["compact_revision"].as_i64().unwrap(),
    )
}

/// Exit code, standard output and standard error.
pub fn texts(output: Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}
