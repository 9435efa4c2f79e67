//! Members of a cluster on free loopback ports.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use detcd_test_cluster::{Server, Signal, unused_address};
use serde_json::Value;

use super::Stop;
use crate::clients::certificates::Certificates;

/// Maximum time until a member is healthy, with all its data to read.
const START_MAX: Duration = Duration::from_secs(300);
/// Maximum time until a member has exited after SIGTERM.
const END_MAX: Duration = Duration::from_secs(60);
/// Maximum time for a response, such as that of a large compaction.
const RESPONSE_MAX: Duration = Duration::from_secs(300);
/// Time between two looks for Ctrl-C while a response is awaited.
const STOP_INTERVAL: Duration = Duration::from_millis(200);
/// Both servers give unused memory back to the system within this time.
const RETURN_TIME: Duration = Duration::from_secs(25);
/// A server that needs less than this share of a core is idle.
const IDLE_SHARE: f64 = 0.03;
const IDLE_MAX: Duration = Duration::from_secs(60);
const FLAGS: [&str; 2] = ["--quota-backend-bytes=8589934592", "--log-level=error"];

pub struct Cluster {
    members: Vec<Server>,
    dir: PathBuf,
    /// Flags that only our server has.
    own_flags: Vec<String>,
    variables: Vec<(String, String)>,
    stop: Stop,
}

impl Cluster {
    /// Starts `size` members with data below `folder`, and waits until they are healthy.
    pub fn start(etcd: &Path, folder: &Path, size: usize, stop: &Stop) -> Result<Cluster, String> {
        Cluster::start_with(etcd, folder, size, &[], &[], stop)
    }

    /// Like [`Cluster::start`], with further flags and with variables.
    pub fn start_with(
        etcd: &Path,
        folder: &Path,
        size: usize,
        flags: &[&str],
        variables: &[(String, String)],
        stop: &Stop,
    ) -> Result<Cluster, String> {
        Cluster::start_members(Server::cluster(etcd, folder, size)?, folder, flags, variables, stop)
    }

    /// Starts three members with mutual TLS for peers and clients. A second client port without TLS serves the health and
    /// status requests of this type.
    pub fn start_with_tls(
        etcd: &Path,
        folder: &Path,
        certificates: &Certificates,
        flags: &[&str],
        stop: &Stop,
    ) -> Result<Cluster, String> {
        let mut members = Server::cluster(etcd, folder, 3)?;
        for member in &mut members {
            member.args.iter_mut().for_each(|arg| *arg = arg.replace("http://", "https://"));
            member.args.extend(certificates.flags().into_iter().chain(certificates.peer_flags()));
            member.client = unused_address()?;
            let urls = format!("{},http://{}", member.setting("listen-client-urls"), member.client);
            member.set("listen-client-urls", &urls);
        }
        Cluster::start_members(members, folder, flags, &[], stop)
    }

    pub fn start_members(
        members: Vec<Server>,
        folder: &Path,
        flags: &[&str],
        variables: &[(String, String)],
        stop: &Stop,
    ) -> Result<Cluster, String> {
        std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let mut cluster = Cluster {
            members: Vec::new(),
            dir: folder.to_owned(),
            own_flags: flags.iter().map(ToString::to_string).collect(),
            variables: variables.to_vec(),
            stop: stop.clone(),
        };
        members.into_iter().try_for_each(|member| cluster.launch(member))?;
        cluster.wait_healthy()?;
        Ok(cluster)
    }

    fn launch(&mut self, mut member: Server) -> Result<(), String> {
        member.args.extend(FLAGS.map(str::to_owned).into_iter().chain(self.own_flags.clone()));
        // A variable of AWS could lead an archive to a real bucket.
        member.hidden_env_prefix = Some("AWS_");
        member.env.clone_from(&self.variables);
        member.start()?;
        self.members.push(member);
        Ok(())
    }

    /// Adds a learner with the flags of the first member, and waits until it is healthy.
    pub fn add_learner(&mut self) -> Result<(), String> {
        let last = self.members.last().ok_or("the cluster has no member")?;
        let mut learner =
            Server::on_loopback(&last.program, &self.dir, &format!("m{}", self.members.len()), "http")?;
        let initial = [last, &learner].map(|member| member.setting("initial-cluster")).join(",");
        learner.set("initial-cluster", &initial);
        learner.set("initial-cluster-state", "existing");
        let peer = learner.setting("listen-peer-urls");
        let (request, begun) = (format!(r#"{{"peerURLs":["{peer}"],"isLearner":true}}"#), Instant::now());
        // A cluster takes no member before the connections of the others have stood for a while.
        while let Err(error) = self.call(self.leader()?, "cluster/member/add", &request) {
            if begun.elapsed() > END_MAX {
                return Err(error);
            }
            self.stop.sleep(STOP_INTERVAL)?;
        }
        self.launch(learner)?;
        self.wait_healthy()
    }

    /// Fails if a member has ended.
    pub fn check_running(&mut self) -> Result<(), String> {
        self.members.iter_mut().try_for_each(Server::check_running)
    }

    pub fn wait_healthy(&mut self) -> Result<(), String> {
        let is_healthy = |member: &Server| {
            self.stop.check()?;
            Ok(http(&self.stop, &member.client, "GET", "/health?exclude=NOSPACE", "")
                .is_ok_and(|body| body.contains("true")))
        };
        self.members.iter_mut().try_for_each(|member| member.wait_ready(START_MAX, is_healthy))
    }

    /// Kills the only member with SIGKILL. Returns the time from its new start until it is healthy.
    pub fn restart(&mut self) -> Result<Duration, String> {
        self.kill_all();
        let begun = Instant::now();
        self.start_again()?;
        Ok(begun.elapsed())
    }

    /// Starts members that have ended, with their data, and waits until they are healthy.
    pub fn start_again(&mut self) -> Result<(), String> {
        self.spawn_all()?;
        self.wait_healthy()
    }

    pub fn spawn_all(&mut self) -> Result<(), String> {
        self.members.iter_mut().try_for_each(Server::start)
    }

    /// Like [`Cluster::start_again`], with another program, and without the further flags.
    pub fn start_as(&mut self, etcd: &Path) -> Result<(), String> {
        for member in &mut self.members {
            member.program = etcd.to_owned();
            member.args.retain(|arg| !self.own_flags.contains(arg));
        }
        self.start_again()
    }

    pub fn kill_all(&mut self) {
        self.members.iter_mut().for_each(Server::kill);
    }

    /// Kills the leader with SIGKILL, and starts it again after a while.
    pub fn kill_leader(&mut self, down: Duration) -> Result<(), String> {
        let leader = self.leader()?.to_owned();
        self.kill_member(&leader, down)
    }

    /// Like [`Cluster::kill_leader`], for the member with this client address.
    pub fn kill_member(&mut self, client: &str, down: Duration) -> Result<(), String> {
        self.member_mut(client)?.kill();
        self.stop.sleep(down)?;
        self.member_mut(client)?.start()?;
        self.wait_healthy()
    }

    pub fn member_mut(&mut self, client: &str) -> Result<&mut Server, String> {
        Ok(self.members.iter_mut().find(|member| member.client == client).ok_or("no such member")?)
    }

    pub fn members(&self) -> &[Server] {
        &self.members
    }

    /// The addresses for clients.
    pub fn clients(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client.clone()).collect()
    }

    /// The advertised client URLs, separated by commas.
    pub fn endpoints(&self) -> String {
        Vec::from_iter(self.members.iter().map(|member| member.setting("advertise-client-urls"))).join(",")
    }

    /// Ends all members with SIGTERM. Fails unless they exit with 0.
    pub fn end(&mut self) -> Result<(), String> {
        let statuses = self.terminate()?;
        match statuses.iter().zip(&self.members).find(|(status, _)| !status.success()) {
            Some((status, member)) => {
                Err(format!("a server ended with {status}: {}", last_line(&member.log)))
            }
            None => Ok(()),
        }
    }

    /// Ends all members with SIGTERM.
    pub fn terminate(&mut self) -> Result<Vec<ExitStatus>, String> {
        self.members.iter_mut().try_for_each(|member| member.signal(Signal::TERM))?;
        self.members.iter_mut().map(|member| member.wait_exit(END_MAX)).collect()
    }

    /// The address of the leader for clients.
    pub fn leader(&self) -> Result<&str, String> {
        for member in &self.members {
            let status = self.call(&member.client, "maintenance/status", "{}")?;
            if status["leader"] == status["header"]["member_id"] {
                return Ok(&member.client);
            }
        }
        Err("the cluster has no leader".to_owned())
    }

    /// The highest Raft term among the members.
    pub fn term(&self) -> Result<u64, String> {
        self.members.iter().try_fold(0, |highest, member| {
            let status = self.call(&member.client, "maintenance/status", "{}")?;
            let term = status["raftTerm"].as_str().and_then(|term| term.parse::<u64>().ok());
            Ok(term.ok_or("a status has no term")?.max(highest))
        })
    }

    /// Removes all revisions before the newest one, and waits until that is done.
    pub fn compact(&self) -> Result<(), String> {
        let client = &self.members[0].client;
        let found = self.call(client, "kv/range", r#"{"key":"AA=="}"#)?;
        let revision = found["header"]["revision"].as_str().ok_or("a response has no revision")?;
        let request = format!(r#"{{"revision":"{revision}","physical":true}}"#);
        self.call(client, "kv/compaction", &request).map(drop)
    }

    /// Calls a method of the JSON gateway.
    pub fn call(&self, client: &str, method: &str, request: &str) -> Result<Value, String> {
        let body = http(&self.stop, client, "POST", &format!("/v3/{method}"), request)?;
        serde_json::from_str(&body).map_err(|error| format!("{method}: {error}"))
    }

    pub fn processes(&self) -> Vec<u32> {
        self.members.iter().filter_map(Server::pid).collect()
    }

    /// The data directory of the first member.
    pub fn data(&self) -> &Path {
        self.members[0].data_dir()
    }

    /// Waits until the servers have finished their work in the background, and have returned the memory for it.
    pub fn settle(&self) -> Result<(), String> {
        self.wait_idle()?;
        self.stop.sleep(RETURN_TIME)?;
        self.wait_idle()
    }

    /// Waits until the servers have finished their work in the background.
    pub fn wait_idle(&self) -> Result<(), String> {
        let begun = Instant::now();
        let mut before = self.cpu_seconds()?;
        while begun.elapsed() < IDLE_MAX {
            self.stop.sleep(Duration::from_secs(1))?;
            let now = self.cpu_seconds()?;
            if now - before < IDLE_SHARE {
                break;
            }
            before = now;
        }
        Ok(())
    }

    fn cpu_seconds(&self) -> Result<f64, String> {
        let mut ticks = 0.0;
        for id in self.processes() {
            let stat = read(&format!("/proc/{id}/stat"))?;
            let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
            ticks += fields.skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum::<f64>();
        }
        Ok(ticks / 100.0)
    }

    /// The bytes of page cache that all members have dirtied since their start. The kernel counts whole folios, even if it
    /// writes only one block of a folio.
    pub fn dirtied_bytes(&self) -> Result<f64, String> {
        let written = |id| {
            let io = read(&format!("/proc/{id}/io"))?;
            let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<f64>().ok());
            bytes.ok_or_else(|| "/proc has no write_bytes".to_owned())
        };
        self.processes().into_iter().map(written).sum()
    }

    /// Resident memory, and the part of it that the system cannot take back, in MB.
    pub fn memory(&self) -> Result<(f64, f64), String> {
        memory_of(self.members[0].pid().ok_or("the member is down")?)
    }
}

/// See [`Cluster::memory`].
pub fn memory_of(process: u32) -> Result<(f64, f64), String> {
    let status = read(&format!("/proc/{process}/status"))?;
    let kib = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        number.ok_or_else(|| format!("/proc has no {name}"))
    };
    let megabytes = |kib: f64| kib * 1024.0 / 1e6;
    Ok((megabytes(kib("VmRSS")?), megabytes(kib("RssAnon")? + kib("RssShmem")?)))
}

/// Returns the body of a response with the code 200 or 201.
pub fn http(stop: &Stop, address: &str, method: &str, path: &str, body: &str) -> Result<String, String> {
    let begun = Instant::now();
    let exchange = || -> std::io::Result<String> {
        let mut stream = send(address, method, path, body)?;
        stream.set_read_timeout(Some(STOP_INTERVAL))?;
        let mut response = Vec::new();
        while let Err(error) = stream.read_to_end(&mut response) {
            let is_slow = matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
            if !is_slow || begun.elapsed() > RESPONSE_MAX || stop.check().is_err() {
                return Err(error);
            }
        }
        Ok(String::from_utf8_lossy(&response).into_owned())
    };
    let response = exchange().map_err(|error| format!("{path}: {error}"))?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if matches!(head.split(' ').nth(1), Some("200" | "201")) => Ok(body.to_owned()),
        _ => Err(format!("{path}: {}", response.trim())),
    }
}

/// Sends an HTTP request on a new connection, which the server closes after its response.
pub fn send(address: &str, method: &str, path: &str, body: &str) -> std::io::Result<TcpStream> {
    let (mut stream, length) = (TcpStream::connect(address)?, body.len());
    let request =
        format!("{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

fn read(path: &str) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}

/// The last line that is not empty.
pub fn last_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("").to_owned()
}
