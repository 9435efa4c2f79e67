//! Real processes on loopback.
#![allow(dead_code, clippy::unwrap_used)]
pub mod load;

use detcd_proto::etcdserverpb as pb;
use detcd_runtime_tokio::api::grpc::clients::{KvClient, MaintenanceClient};
use std::{
    io::{Read, Write},
    net::TcpStream,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};
use tonic::transport::{Channel, Endpoint};

/// The limit of each wait, long enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary folder, kept if the test fails.
pub struct Folder(PathBuf);

impl Folder {
    pub fn new(name: &str) -> Folder {
        // The tests share a process ID.
        static MADE: AtomicU32 = AtomicU32::new(0);
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("detcd-{name}-{}-{number}", std::process::id()));
        if path.exists() {
            std::fs::remove_dir_all(&path).unwrap();
        }
        std::fs::create_dir_all(&path).unwrap();
        Folder(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // The logs explain the failure.
        if !std::thread::panicking()
            && let Err(error) = std::fs::remove_dir_all(&self.0)
        {
            eprintln!("{}: {error}", self.0.display());
        }
    }
}

pub fn free_port() -> u16 {
    detcd_loadgen::unused_port().unwrap()
}

/// One member: its arguments, and its process while it runs.
pub struct Member {
    args: Vec<String>,
    log: PathBuf,
    pub client: String,
    child: Option<Child>,
    /// The soft and the hard limit of file descriptors.
    pub descriptors: Option<(u32, u32)>,
}

impl Member {
    /// Adds a flag.
    pub fn flag(&mut self, flag: &str) {
        self.args.push(flag.to_string());
    }

    /// Leaves the settings to the environment.
    pub fn clear_flags(&mut self) {
        self.args.clear();
    }

    /// Replaces the value of a flag.
    pub fn set(&mut self, flag: &str, value: &str) {
        let prefix = format!("--{flag}=");
        let arg = self.args.iter_mut().find(|arg| arg.starts_with(&prefix)).unwrap();
        *arg = prefix + value;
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
        assert!(self.child.is_none(), "already running");
        let log = std::fs::File::options().create(true).append(true).open(&self.log).unwrap();
        let child = limited(env!("CARGO_BIN_EXE_etcd"), self.descriptors)
            .args(&self.args)
            .env_clear()
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("running");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends a signal, such as `HUP`.
    pub fn signal(&self, name: &str) {
        let id = self.child.as_ref().expect("running").id().to_string();
        assert!(Command::new("kill").args(["-s", name, &id]).status().unwrap().success());
    }

    /// SIGTERM.
    pub fn terminate(&mut self) {
        self.signal("TERM");
        let mut child = self.child.take().expect("running");
        let ended = child.wait().unwrap();
        assert_eq!(ended.signal(), Some(15), "{ended}: {}", self.log_text());
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.child.as_ref().expect("running").id()
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub fn http_get(&self, path: &str) -> std::io::Result<(u16, String)> {
        let mut reply = String::new();
        self.http("GET", path, "")?.read_to_string(&mut reply)?;
        Ok(code_and_body(&reply))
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
        let mut stream = TcpStream::connect(&self.client)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let (host, length) = (&self.client, body.len());
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )?;
        Ok(stream)
    }

    pub fn wait_healthy(&mut self) {
        let begin = Instant::now();
        loop {
            if self.http_get("/health").is_ok_and(|(code, _)| code == 200) {
                return;
            }
            let child = self.child.as_mut().expect("running");
            if let Some(status) = child.try_wait().unwrap() {
                panic!("the member ended ({status}); its log: {}", self.log_text());
            }
            assert!(begin.elapsed() < TIMEOUT, "not healthy; its log: {}", self.log_text());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until the member is healthy, or has ended. Returns whether it serves.
    pub fn wait_outcome(&mut self) -> bool {
        let begin = Instant::now();
        while !self.http_get("/health").is_ok_and(|(code, _)| code == 200) {
            if self.child.as_mut().expect("running").try_wait().unwrap().is_some() {
                self.child = None;
                return false;
            }
            assert!(begin.elapsed() < TIMEOUT, "not healthy; its log: {}", self.log_text());
            std::thread::sleep(Duration::from_millis(20));
        }
        true
    }

    /// The sorted file names in a folder of the data directory.
    pub fn files(&self, folder: &str) -> Vec<String> {
        let data = self.args.iter().find_map(|arg| arg.strip_prefix("--data-dir=")).unwrap();
        let entries = std::fs::read_dir(Path::new(data).join(folder)).unwrap();
        let mut names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Whether a thread that writes the log is runnable or waits for the disk.
    fn is_writing_log(&self) -> bool {
        let tasks =
            self.child.iter().flat_map(|child| std::fs::read_dir(format!("/proc/{}/task", child.id())));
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

    pub fn setting(&self, flag: &str) -> &str {
        let prefix = format!("--{flag}=");
        self.args.iter().find_map(|arg| arg.strip_prefix(&prefix)).unwrap()
    }

    pub fn etcdctl(&self, args: &[&str]) -> Output {
        etcdctl(&self.client, args)
    }
}

/// A command with a soft and a hard limit of file descriptors. The program replaces the shell, so it has the child's ID.
pub fn limited(program: &str, descriptors: Option<(u32, u32)>) -> Command {
    let Some((soft, hard)) = descriptors else { return Command::new(program) };
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &format!(r#"ulimit -Sn {soft} && ulimit -Hn {hard} && exec "$0" "$@""#), program]);
    command
}

/// Reports that this machine cannot run a test or a part of it. The test harness does not capture this output.
pub fn not_tested(why: &str) {
    let line = format!("NOT TESTED: {}: {why}\n", std::thread::current().name().unwrap_or_default());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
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

impl Drop for Member {
    fn drop(&mut self) {
        if self.child.is_some() {
            self.kill();
        }
    }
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
    pub fn joining(folder: &Folder, name: &str, peer: u16, lines: &str) -> Member {
        let client = format!("127.0.0.1:{}", free_port());
        let setting = |name: &str| {
            let line = lines.lines().find_map(|line| line.strip_prefix(&format!("ETCD_{name}=")));
            line.unwrap_or_else(|| panic!("no {name} in {lines}")).trim_matches('"').to_string()
        };
        let peer_url = format!("http://127.0.0.1:{peer}");
        assert_eq!(setting("INITIAL_ADVERTISE_PEER_URLS"), peer_url);
        let flags = [
            ("name", setting("NAME")),
            ("data-dir", folder.path().join(format!("{name}.etcd")).to_str().unwrap().to_string()),
            ("listen-client-urls", format!("http://{client}")),
            ("advertise-client-urls", format!("http://{client}")),
            ("listen-peer-urls", peer_url.clone()),
            ("initial-advertise-peer-urls", peer_url),
            ("initial-cluster", setting("INITIAL_CLUSTER")),
            ("initial-cluster-state", setting("INITIAL_CLUSTER_STATE")),
        ];
        Member {
            args: flags.iter().map(|(name, value)| format!("--{name}={value}")).collect(),
            log: folder.path().join(format!("{name}.log")),
            client,
            child: None,
            descriptors: None,
        }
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
        let begin = Instant::now();
        loop {
            if let Some(status) = self.child.as_mut().expect("running").try_wait().unwrap() {
                self.child = None;
                return status;
            }
            assert!(begin.elapsed() < TIMEOUT, "it does not end; its log: {}", self.log_text());
            std::thread::sleep(Duration::from_millis(20));
        }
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
pub fn proxy(folder: &Folder, kind: &str, members: &[Member], flags: &[&str]) -> Member {
    let client = format!("127.0.0.1:{}", free_port());
    let endpoints: Vec<&str> = members.iter().map(|member| member.client.as_str()).collect();
    let own = [format!("--listen-addr={client}"), format!("--endpoints={}", endpoints.join(","))];
    // Flags can stand on both sides of the subcommand.
    let rest = ["start"].into_iter().chain(flags.iter().copied()).map(str::to_string);
    let log = folder.path().join(format!("{kind}-{client}.log"));
    Member {
        args: [kind.to_string()].into_iter().chain(own).chain(rest).collect(),
        log,
        client,
        child: None,
        descriptors: None,
    }
}

/// The members of a new cluster, not started yet.
pub fn cluster(folder: &Folder, count: usize) -> Vec<Member> {
    let ports = || Vec::from_iter((0..count).map(|_| free_port()));
    let (clients, peers) = (ports(), ports());
    let peer_url = |at: usize| format!("http://127.0.0.1:{}", peers[at]);
    let initial: Vec<String> = (0..count).map(|at| format!("m{at}={}", peer_url(at))).collect();
    let member = |at: usize| {
        let client = format!("127.0.0.1:{}", clients[at]);
        let data = folder.path().join(format!("m{at}.etcd"));
        let flags = [
            ("name", format!("m{at}")),
            ("data-dir", data.to_str().unwrap().to_string()),
            ("listen-client-urls", format!("http://{client}")),
            ("advertise-client-urls", format!("http://{client}")),
            ("listen-peer-urls", peer_url(at)),
            ("initial-advertise-peer-urls", peer_url(at)),
            ("initial-cluster", initial.join(",")),
            ("initial-cluster-state", "new".to_string()),
        ];
        Member {
            args: flags.iter().map(|(name, value)| format!("--{name}={value}")).collect(),
            log: folder.path().join(format!("m{at}.log")),
            client,
            child: None,
            descriptors: None,
        }
    };
    (0..count).map(member).collect()
}

/// The only member of a new cluster, not started yet.
pub fn alone(folder: &Folder) -> Member {
    cluster(folder, 1).remove(0)
}

/// The only member of a new cluster, started with additional flags and healthy.
pub fn started(folder: &Folder, flags: &[&str]) -> Member {
    started_cluster(folder, 1, flags).remove(0)
}

/// The members of a new cluster, started with additional flags and healthy.
pub fn started_cluster(folder: &Folder, count: usize, flags: &[&str]) -> Vec<Member> {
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
