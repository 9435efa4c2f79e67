//! A server's command line, and its process while it runs.
use crate::{Result, Signal, unused_address};
use rustix::process::{Pid, kill_process};
use std::{
    fs::File,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

/// Short, because the benchmark times starts with it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LOG_TAIL_LINES: usize = 12;

/// A member or a proxy. Changes to the public fields take effect at the next start. Dropping it kills the process.
#[derive(Default)]
pub struct Server {
    pub program: PathBuf,
    pub args: Vec<String>,
    /// Added to the inherited environment.
    pub env: Vec<(String, String)>,
    /// Inherit no variable. `ETCD_*` is never inherited.
    pub clears_env: bool,
    /// Further variables with this prefix are not inherited.
    pub hidden_env_prefix: Option<&'static str>,
    /// Run in a new process group, which Ctrl-C does not reach, and die with the starting thread.
    pub is_detached: bool,
    /// The soft and the hard limit of file descriptors.
    pub descriptors: Option<(u32, u32)>,
    /// Every start appends its stdout and stderr to this file.
    pub log: PathBuf,
    /// `HOST:PORT` for clients.
    pub client: String,
    process: Option<Process>,
}

impl Server {
    /// The only member of a new cluster, with `NAME.etcd` and `NAME.log` in `dir`.
    pub fn member(program: &Path, dir: &Path, name: &str, client_url: &str, peer_url: &str) -> Server {
        let args = vec![
            format!("--name={name}"),
            format!("--data-dir={}.etcd", dir.join(name).display()),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster={name}={peer_url}"),
            "--initial-cluster-state=new".to_owned(),
        ];
        let client = client_url.split_once("://").map_or(client_url, |(_, address)| address).to_owned();
        Server {
            program: program.to_owned(),
            args,
            log: dir.join(format!("{name}.log")),
            client,
            ..Server::default()
        }
    }

    /// A [`Server::member`] on unused ports. `scheme` is `http` or `https`.
    pub fn on_loopback(program: &Path, dir: &Path, name: &str, scheme: &str) -> Result<Server> {
        let url = || unused_address().map(|address| format!("{scheme}://{address}"));
        Ok(Server::member(program, dir, name, &url()?, &url()?))
    }

    /// The members `m0`, `m1`, … of a new cluster.
    pub fn cluster(program: &Path, dir: &Path, size: usize) -> Result<Vec<Server>> {
        let members = (0..size).map(|at| Server::on_loopback(program, dir, &format!("m{at}"), "http"));
        let mut members = members.collect::<Result<Vec<_>>>()?;
        let initial =
            Vec::from_iter(members.iter().map(|member| member.setting("initial-cluster"))).join(",");
        members.iter_mut().for_each(|member| member.set("initial-cluster", &initial));
        Ok(members)
    }

    /// `etcd gateway` or `etcd grpc-proxy` on an unused port. `endpoints` is a comma-separated list.
    pub fn proxy(program: &Path, dir: &Path, subcommand: &str, endpoints: &str) -> Result<Server> {
        let client = unused_address()?;
        let args = vec![
            subcommand.to_owned(),
            "start".to_owned(),
            format!("--listen-addr={client}"),
            format!("--endpoints={endpoints}"),
        ];
        let log = dir.join(format!("{subcommand}-{client}.log"));
        Ok(Server { program: program.to_owned(), args, log, client, ..Server::default() })
    }

    /// Appends an argument, such as `--name=value`.
    pub fn flag(&mut self, flag: &str) {
        self.args.push(flag.to_owned());
    }

    /// Replaces the value of the flag `--NAME`, or appends the flag.
    pub fn set(&mut self, name: &str, value: &str) {
        let prefix = format!("--{name}=");
        match self.args.iter_mut().find(|arg| arg.starts_with(&prefix)) {
            Some(arg) => *arg = prefix + value,
            None => self.args.push(prefix + value),
        }
    }

    /// The value of the flag `--NAME`, which must be set.
    pub fn setting(&self, name: &str) -> &str {
        let prefix = format!("--{name}=");
        self.args
            .iter()
            .find_map(|arg| arg.strip_prefix(&prefix))
            .unwrap_or_else(|| panic!("--{name} is not set"))
    }

    pub fn data_dir(&self) -> &Path {
        Path::new(self.setting("data-dir"))
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        if let Some((soft, hard)) = self.descriptors {
            // The program replaces the shell, and so has the child's process ID.
            command = Command::new("/bin/sh");
            command
                .arg("-c")
                .arg(format!(r#"ulimit -Sn {soft} && ulimit -Hn {hard} && exec "$0" "$@""#))
                .arg(&self.program);
        }
        for (name, _) in std::env::vars_os() {
            let has_prefix = |prefix: &str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
            if self.clears_env || has_prefix("ETCD_") || self.hidden_env_prefix.is_some_and(has_prefix) {
                command.env_remove(name);
            }
        }
        if self.is_detached {
            detcd_platform::signal_on_parent_death(command.process_group(0), Signal::KILL);
        }
        command.args(&self.args).envs(self.env.iter().cloned()).stdin(Stdio::null());
        command
    }

    /// Starts the process, without waiting until it serves.
    pub fn start(&mut self) -> Result<()> {
        assert!(self.process.is_none() || self.exit_status().is_some(), "the server is already running");
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.and_then(|file| Ok((file.try_clone()?, file)));
        let (stdout, stderr) = log.map_err(|error| format!("{}: {error}", self.log.display()))?;
        self.process = Some(Process::start(self.command().stdout(stdout).stderr(stderr))?);
        Ok(())
    }

    /// `None` before the start, and after [`Server::kill`] or [`Server::wait_exit`].
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.0.id())
    }

    /// The status of a process that has exited by itself.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.0.try_wait().ok().flatten()
    }

    /// Fails, with the tail of the log, if the process has exited by itself.
    pub fn check_running(&mut self) -> Result<()> {
        self.exit_status().map_or(Ok(()), |status| Err(self.failure(&format!("ended with {status}"))))
    }

    /// Does nothing if the process has exited: its ID may belong to another process by now.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        let (None, Some(process)) = (self.exit_status(), &self.process) else { return Ok(()) };
        kill_process(Pid::from_child(&process.0), signal)
            .map_err(|error| self.failure(&format!("cannot be signalled: {error}")))
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Polls `is_ready`. Fails if the probe fails, the process exits or the timeout expires.
    pub fn wait_ready(
        &mut self,
        timeout: Duration,
        mut is_ready: impl FnMut(&Server) -> Result<bool>,
    ) -> Result<()> {
        self.poll(timeout, "does not serve", |server| match is_ready(server)? {
            true => Ok(Some(())),
            false => server.check_running().map(|()| None),
        })
    }

    pub fn wait_exit(&mut self, timeout: Duration) -> Result<ExitStatus> {
        self.poll(timeout, "does not exit", |server| Ok(server.exit_status()))
            .inspect(|_| self.process = None)
    }

    /// A message that names the program and ends with the tail of its log.
    pub fn failure(&self, problem: &str) -> String {
        format!("{} {problem}:\n{}", self.program.display(), log_tail(&self.log))
    }

    fn poll<T>(
        &mut self,
        timeout: Duration,
        problem: &str,
        mut probe: impl FnMut(&mut Server) -> Result<Option<T>>,
    ) -> Result<T> {
        let start = Instant::now();
        loop {
            match probe(self)? {
                Some(value) => return Ok(value),
                None if start.elapsed() > timeout => return Err(self.failure(problem)),
                None => thread::sleep(POLL_INTERVAL),
            }
        }
    }
}

/// A child process that is killed on drop.
pub struct Process(pub Child);

impl Process {
    pub fn start(command: &mut Command) -> Result<Process> {
        command.spawn().map(Process).map_err(|error| format!("{}: {error}", command.get_program().display()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("process {} is still running: {error}", self.0.id());
        }
    }
}

/// The last lines of a log file.
pub fn log_tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TempDir;

    fn shell(dir: &TempDir, script: &str) -> Server {
        let args = vec!["-c".to_owned(), script.to_owned()];
        let mut server =
            Server { program: "/bin/sh".into(), args, log: dir.path().join("log"), ..Server::default() };
        server.start().unwrap();
        server
    }

    #[test]
    fn an_early_exit_is_reported_with_the_log() {
        let dir = TempDir::new("exit");
        let result = shell(&dir, "echo no such flag >&2; exit 3").wait_ready(Duration::MAX, |_| Ok(false));
        assert_eq!(result.unwrap_err(), "/bin/sh ended with exit status: 3:\nno such flag");
    }

    #[test]
    fn a_server_that_never_serves_times_out_and_dies_on_drop() {
        let dir = TempDir::new("timeout");
        let mut server = shell(&dir, "exec sleep 600");
        assert_eq!(server.wait_ready(POLL_INTERVAL, |_| Ok(false)).unwrap_err(), "/bin/sh does not serve:\n");
        let pid = Pid::from_raw(server.pid().unwrap().cast_signed()).unwrap();
        drop(server);
        assert!(rustix::process::test_kill_process(pid).is_err());
    }
}
