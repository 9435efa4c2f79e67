//! Members of a cluster on free loopback ports.

use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use detcd_loadgen::unused_port;
use serde_json::Value;

use super::Stop;

/// Maximum time until a member is healthy, with all its data to read.
const START_MAX: Duration = Duration::from_secs(300);
/// Maximum time until a member has exited after SIGTERM.
const END_MAX: Duration = Duration::from_secs(60);
/// Maximum time for a response, such as that of a large compaction.
const RESPONSE_MAX: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Time between two looks for Ctrl-C while a response is awaited.
const STOP_INTERVAL: Duration = Duration::from_millis(200);
/// Both servers give unused memory back to the system within this time.
const RETURN_TIME: Duration = Duration::from_secs(25);
/// A server that needs less than this share of a core is idle.
const IDLE_SHARE: f64 = 0.03;
const IDLE_MAX: Duration = Duration::from_secs(60);
const INITIAL: &str = "--initial-cluster=";

pub struct Cluster {
    members: Vec<Member>,
    stop: Stop,
}

struct Member {
    process: Process,
    etcd: PathBuf,
    args: Vec<String>,
    /// Flags that only our server has.
    own_flags: Vec<String>,
    variables: Vec<(String, String)>,
    log: PathBuf,
    data: PathBuf,
    client: String,
}

/// A child process that ends with its owner.
pub struct Process(pub Child);

impl Process {
    pub fn start(command: &mut Command) -> Result<Process, String> {
        let program = command.get_program().to_string_lossy().into_owned();
        command.spawn().map(Process).map_err(|error| format!("{program}: {error}"))
    }

    /// Waits for its exit. Fails on Ctrl-C.
    pub fn wait(&mut self, stop: &Stop) -> Result<ExitStatus, String> {
        loop {
            if let Some(status) = self.0.try_wait().map_err(|error| error.to_string())? {
                return Ok(status);
            }
            stop.sleep(POLL_INTERVAL)?;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !matches!(self.0.try_wait(), Ok(Some(_)))
            && let Err(error) = self.0.kill().and_then(|()| self.0.wait())
        {
            eprintln!("process {} is still running: {error}", self.0.id());
        }
    }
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
        std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let addresses = free_addresses(2 * size)?;
        let (clients, peers) = addresses.split_at(size);
        let names = peers.iter().enumerate().map(|(at, peer)| format!("m{at}=http://{peer}"));
        let initial = names.collect::<Vec<_>>().join(",");
        let mut members = Vec::new();
        for (at, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let flags = flags.iter().map(ToString::to_string).collect();
            members.push(Member::new(etcd, folder, at, [client, peer], &initial, flags, variables)?);
        }
        let mut cluster = Cluster { members, stop: stop.clone() };
        cluster.wait_healthy()?;
        Ok(cluster)
    }

    /// Adds a learner with the flags of the first member, and waits until it is healthy.
    pub fn add_learner(&mut self) -> Result<(), String> {
        let [client, peer] = <[String; 2]>::try_from(free_addresses(2)?).expect("as many as were asked for");
        let (request, begun) =
            (format!(r#"{{"peerURLs":["http://{peer}"],"isLearner":true}}"#), Instant::now());
        // A cluster takes no member before the connections of the others have stood for a while.
        while let Err(error) = self.call(self.leader()?, "cluster/member/add", &request) {
            if begun.elapsed() > END_MAX {
                return Err(error);
            }
            self.stop.sleep(STOP_INTERVAL)?;
        }
        let (first, at) = (&self.members[0], self.members.len());
        let known =
            self.members.last().and_then(|last| last.args.iter().find_map(|arg| arg.strip_prefix(INITIAL)));
        let initial = format!("{},m{at}=http://{peer}", known.unwrap_or_default());
        let flags = [&first.own_flags[..], &["--initial-cluster-state=existing".to_owned()]].concat();
        let folder = first.data.parent().ok_or("a data directory is in no folder")?;
        let learner =
            Member::new(&first.etcd, folder, at, [&client, &peer], &initial, flags, &first.variables)?;
        self.members.push(learner);
        self.wait_healthy()
    }

    /// Fails if a member has ended.
    pub fn check_running(&mut self) -> Result<(), String> {
        self.members.iter_mut().try_for_each(Member::check_running)
    }

    fn wait_healthy(&mut self) -> Result<(), String> {
        let begun = Instant::now();
        for member in &mut self.members {
            while !http(&self.stop, &member.client, "GET", "/health?exclude=NOSPACE", "")
                .is_ok_and(|body| body.contains("true"))
            {
                self.stop.check()?;
                member.check_running()?;
                if begun.elapsed() > START_MAX {
                    return Err(format!("a server does not become healthy, see {}", member.log.display()));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    /// Kills the only member with SIGKILL. Returns the time from its new start until it is healthy.
    pub fn restart(&mut self) -> Result<Duration, String> {
        self.kill_all()?;
        let begun = Instant::now();
        self.start_again()?;
        Ok(begun.elapsed())
    }

    /// Starts members that have ended, with their data, and waits until they are healthy.
    pub fn start_again(&mut self) -> Result<(), String> {
        for member in &mut self.members {
            member.start()?;
        }
        self.wait_healthy()
    }

    /// Like [`Cluster::start_again`], with another program, and without the further flags.
    pub fn start_as(&mut self, etcd: &Path) -> Result<(), String> {
        for member in &mut self.members {
            (member.etcd, member.own_flags) = (etcd.to_owned(), Vec::new());
        }
        self.start_again()
    }

    pub fn kill_all(&mut self) -> Result<(), String> {
        self.members.iter_mut().try_for_each(Member::kill)
    }

    /// Kills the leader with SIGKILL, and starts it again after a while.
    pub fn kill_leader(&mut self, down: Duration) -> Result<(), String> {
        let leader = self.leader()?.to_owned();
        let member = self
            .members
            .iter_mut()
            .find(|member| member.client == leader)
            .ok_or("the leader is no member")?;
        member.kill()?;
        self.stop.sleep(down)?;
        member.start()?;
        self.wait_healthy()
    }

    /// The flags with which `etcdutl snapshot restore` makes the data of the first member.
    pub fn restore_flags(&self) -> impl Iterator<Item = &String> {
        let is_wanted = |arg: &&String| {
            ["--name=", "--data-dir=", "--initial-"].iter().any(|start| arg.starts_with(start))
        };
        self.members[0].args.iter().filter(is_wanted)
    }

    /// The addresses for clients.
    pub fn clients(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client.clone()).collect()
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
        for id in self.processes() {
            let sent = Command::new("kill").arg(id.to_string()).status();
            if !sent.map_err(|error| format!("kill: {error}"))?.success() {
                return Err("a server cannot be signalled".to_owned());
            }
        }
        let (begun, mut statuses) = (Instant::now(), Vec::new());
        for member in &mut self.members {
            let status = loop {
                if let Some(status) = member.process.0.try_wait().map_err(|error| error.to_string())? {
                    break status;
                }
                if begun.elapsed() > END_MAX {
                    return Err(format!("a server does not exit after SIGTERM: {}", last_line(&member.log)));
                }
                self.stop.sleep(POLL_INTERVAL)?;
            };
            statuses.push(status);
        }
        Ok(statuses)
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
        self.members.iter().map(|member| member.process.0.id()).collect()
    }

    /// The data directory of the first member.
    pub fn data(&self) -> &Path {
        &self.members[0].data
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

    /// Resident memory, and the part of it that the system cannot take back, in MB.
    pub fn memory(&self) -> Result<(f64, f64), String> {
        let status = read(&format!("/proc/{}/status", self.members[0].process.0.id()))?;
        let kib = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            let number = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
            number.ok_or_else(|| format!("/proc has no {name}"))
        };
        let megabytes = |kib: f64| kib * 1024.0 / 1e6;
        Ok((megabytes(kib("VmRSS")?), megabytes(kib("RssAnon")? + kib("RssShmem")?)))
    }
}

impl Member {
    /// Starts the member with this number on an empty data directory.
    fn new(
        etcd: &Path,
        folder: &Path,
        at: usize,
        [client, peer]: [&str; 2],
        initial: &str,
        own_flags: Vec<String>,
        variables: &[(String, String)],
    ) -> Result<Member, String> {
        let data = folder.join(format!("m{at}"));
        let args = vec![
            format!("--name=m{at}"),
            format!("--data-dir={}", data.display()),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("{INITIAL}{initial}"),
            "--quota-backend-bytes=8589934592".to_owned(),
            "--log-level=error".to_owned(),
        ];
        let log = folder.join(format!("m{at}.log"));
        let process = spawn(etcd, args.iter().chain(&own_flags), variables, &log)?;
        let (etcd, variables, client) = (etcd.to_owned(), variables.to_vec(), client.to_owned());
        Ok(Member { process, etcd, args, own_flags, variables, log, data, client })
    }

    fn check_running(&mut self) -> Result<(), String> {
        match self.process.0.try_wait() {
            Ok(Some(status)) => Err(format!("a server ended with {status}: {}", last_line(&self.log))),
            _ => Ok(()),
        }
    }

    fn start(&mut self) -> Result<(), String> {
        self.process =
            spawn(&self.etcd, self.args.iter().chain(&self.own_flags), &self.variables, &self.log)?;
        Ok(())
    }

    fn kill(&mut self) -> Result<(), String> {
        self.process
            .0
            .kill()
            .and_then(|()| self.process.0.wait())
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

fn spawn<'a>(
    etcd: &Path,
    args: impl Iterator<Item = &'a String>,
    variables: &[(String, String)],
    log: &Path,
) -> Result<Process, String> {
    let output = File::options().create(true).append(true).open(log);
    let output = output.and_then(|file| Ok((file.try_clone()?, file)));
    let (stdout, stderr) = output.map_err(|error| format!("{}: {error}", log.display()))?;
    let mut command = Command::new(etcd);
    // A variable of etcd would change both servers, and one of AWS could lead an archive to a real bucket.
    let is_setting = |name: &[u8]| name.starts_with(b"ETCD_") || name.starts_with(b"AWS_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name.as_encoded_bytes())) {
        command.env_remove(name);
    }
    command.envs(variables.iter().cloned());
    Process::start(command.args(args).stdin(Stdio::null()).stdout(stdout).stderr(stderr))
}

fn free_addresses(count: usize) -> Result<Vec<String>, String> {
    let address = || unused_port().map(|port| format!("127.0.0.1:{port}")).map_err(|error| error.to_string());
    std::iter::repeat_with(address).take(count).collect()
}

/// Returns the body of a response with the code 200.
pub fn http(stop: &Stop, address: &str, method: &str, path: &str, body: &str) -> Result<String, String> {
    let begun = Instant::now();
    let exchange = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(STOP_INTERVAL))?;
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}"
        )?;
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
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(format!("{path}: {}", response.trim())),
    }
}

fn read(path: &str) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}

/// The last line that is not empty.
pub fn last_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("").to_owned()
}
