//! An API server and a controller manager on loopback. Without nodes, pods stay pending.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Debug;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use detcd_test_cluster::{Process, log_tail, unused_port};
use serde_json::{Value, json};

use crate::Failure;
use crate::bench::Stop;
use crate::bench::cluster::http;
use crate::clients::process;

const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// ConfigMaps bypass the watch cache, so that their lists and watches test the members.
const API_SERVER: &str = "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
    --etcd-cafile=ca.pem --etcd-certfile=client.pem --etcd-keyfile=client-key.pem \
    --etcd-compaction-interval=1m --watch-cache-sizes=configmaps#0 \
    --tls-cert-file=server.pem --tls-private-key-file=server-key.pem --token-auth-file=tokens.csv \
    --authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/16 --service-account-issuer=https://localhost \
    --service-account-key-file=server.pem --service-account-signing-key-file=server-key.pem";
/// With leader election, the controller manager would exit while all members are down.
const CONTROLLER_MANAGER: &str = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false --flex-volume-plugin-dir=plugins \
    --service-account-private-key-file=server-key.pem";

pub struct ControlPlane {
    /// The working directory of all programs, with the certificates.
    directory: PathBuf,
    /// The address of `kubectl proxy`, which saves xtask a TLS client.
    proxy: String,
    processes: Vec<(PathBuf, Process)>,
}

impl ControlPlane {
    pub fn start(directory: &Path, endpoints: &str, flags: &str) -> Result<ControlPlane, Failure> {
        let (port, proxy_port) = (unused_port()?, unused_port()?);
        let server =
            json!({ "server": format!("https://127.0.0.1:{port}"), "certificate-authority": "ca.pem" });
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "soak",
            "clusters": [{ "name": "soak", "cluster": server }],
            "users": [{ "name": "soak", "user": { "token": "soak" } }],
            "contexts": [{ "name": "soak", "context": { "cluster": "soak", "user": "soak" } }],
        });
        std::fs::write(directory.join("kubeconfig"), kubeconfig.to_string())?;
        std::fs::write(directory.join("tokens.csv"), "soak,soak,1,system:masters\n")?;
        let mut plane = ControlPlane {
            directory: directory.to_owned(),
            proxy: format!("127.0.0.1:{proxy_port}"),
            processes: Vec::new(),
        };
        plane.spawn(
            "kube-apiserver",
            &format!("{API_SERVER} --secure-port={port} --etcd-servers={endpoints} {flags}"),
        )?;
        plane.spawn("kubectl", &format!("proxy --address=127.0.0.1 --port={proxy_port}"))?;
        plane.wait_served("/readyz")?;
        plane.spawn("kube-controller-manager", CONTROLLER_MANAGER)?;
        plane.wait_served("/api/v1/namespaces/default/serviceaccounts/default")?;
        println!("Kubernetes {} is ready", string(&plane.get("/version")?["gitVersion"]));
        Ok(plane)
    }

    fn spawn(&mut self, program: &str, args: &str) -> Result<(), Failure> {
        let log = self.directory.join(format!("{program}.log"));
        let file = File::create(&log)?;
        let process = Process::start(self.command(program, args).stdout(file.try_clone()?).stderr(file))?;
        self.processes.push((log, process));
        Ok(())
    }

    fn wait_served(&mut self, path: &str) -> Result<(), Failure> {
        eventually(|| match self.check_running() {
            Ok(()) => self.request("GET", path, "").map(|_| Ok(())),
            exited => Ok(exited),
        })?
    }

    pub fn check_running(&mut self) -> Result<(), Failure> {
        for (log, process) in &mut self.processes {
            if let Some(status) = process.0.try_wait()? {
                return Err(format!("{}: {status}\n{}", log.display(), log_tail(log)).into());
            }
        }
        Ok(())
    }

    /// The environment is cleared, so that no variable or configuration file leads to a developer's real cluster.
    pub fn command(&self, program: impl AsRef<OsStr>, args: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", &self.directory).env("KUBECONFIG", self.directory.join("kubeconfig"));
        command.current_dir(&self.directory).args(args.split_whitespace()).stdin(Stdio::null());
        command
    }

    pub fn run(&self, command: &mut Command) -> Result<(), Failure> {
        let log = self.directory.join("command.log");
        match process::run(command, &log, TIMEOUT)? {
            ended if ended.succeeded() => Ok(()),
            ended => {
                let line = Vec::from_iter([command.get_program()].into_iter().chain(command.get_args()))
                    .join(OsStr::new(" "));
                Err(format!("`{}` {}:\n{}", line.display(), ended.describe(), log_tail(&log)).into())
            }
        }
    }

    pub fn kubectl(&self, args: &str) -> Result<(), Failure> {
        self.run(&mut self.command("kubectl", args))
    }

    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<String, Failure> {
        Ok(http(&Stop::default(), &self.proxy, method, path, body)?)
    }

    pub fn get(&self, path: &str) -> Result<Value, Failure> {
        Ok(serde_json::from_str(&self.request("GET", path, "")?)?)
    }

    /// The objects of a collection, by name.
    pub fn list(&self, path: &str) -> Result<BTreeMap<String, Value>, Failure> {
        Ok(by_name(&self.get(path)?))
    }
}

pub fn by_name(list: &Value) -> BTreeMap<String, Value> {
    let items = list["items"].as_array().into_iter().flatten();
    items.map(|item| (string(&item["metadata"]["name"]), item.clone())).collect()
}

pub fn string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Retries until `attempt` succeeds. After the timeout, returns its last error.
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < TIMEOUT => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

pub fn expect_equal<T: PartialEq + Debug>(subject: &str, found: T, expected: T) -> Result<(), Failure> {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{subject}: found {found:?}, expected {expected:?}").into())
    }
}

/// Names the first object that differs.
pub fn expect_same_objects<T: PartialEq + Debug>(
    subject: &str,
    found: &BTreeMap<String, T>,
    expected: &BTreeMap<String, T>,
) -> Result<(), Failure> {
    expected
        .keys()
        .chain(found.keys())
        .try_for_each(|name| expect_equal(&format!("{subject}: {name}"), found.get(name), expected.get(name)))
}
