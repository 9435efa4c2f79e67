//! Real S3 servers on loopback: versitygw, MinIO and SeaweedFS.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use detcd_test_cluster::{unused_address, unused_port};

use super::{eventually, output};
use crate::bench::Stop;
use crate::bench::cluster::last_line;
use detcd_test_cluster::Process;

const MODULE: &str = "github.com/versity/versitygw/cmd/versitygw@v1.8.0";
pub const BUCKET: &str = "backups";
const USER: &str = "tester";
const SECRET: &str = "secret-of-the-tester";

pub struct S3 {
    pub address: String,
    _process: Process,
}

/// The variables of a program that reaches the server through this address.
pub fn variables(address: &str) -> Vec<(String, String)> {
    let endpoint = format!("http://{address}");
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", USER),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_REGION", "us-east-1"),
    ];
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

impl S3 {
    /// Builds versitygw into `tools` if it is not there, and starts it with one empty bucket.
    pub fn versitygw(tools: &Path, folder: &Path, stop: &Stop) -> Result<S3, String> {
        let program = tools.join("versitygw");
        if !program.exists() {
            println!("building {MODULE}");
            output(Command::new("go").args(["install", MODULE]).env("GOBIN", tools).env("CGO_ENABLED", "0"))?;
        }
        let (objects, address) = (folder.join("objects"), unused_address()?);
        fs::create_dir_all(objects.join(BUCKET)).map_err(|error| error.to_string())?;
        let mut command = Command::new(program);
        command.args(["--port", &address, "--access", USER, "--secret", SECRET, "--quiet", "posix"]);
        S3::launch(command.arg(objects), address, folder, stop)
    }

    /// Starts `minio` with one empty bucket, and without its update check.
    pub fn minio(directory: &Path, stop: &Stop) -> Result<S3, String> {
        let (mut command, address) = (Command::new("minio"), unused_address()?);
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)]);
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        command.args(["server", "--quiet", "--address", &address, "objects"]);
        S3::launch(&mut command, address, directory, stop)?.with_bucket(stop)
    }

    /// Starts `weed` with one empty bucket, and without telemetry.
    pub fn seaweedfs(directory: &Path, stop: &Stop) -> Result<S3, String> {
        let port = || unused_port().map_err(|error| error.to_string());
        let (mut command, s3_port) = (Command::new("weed"), port()?);
        command.envs([("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=16", "-volume.max=32", "-filer.localSocket=filer.sock"]);
        command.args([
            "-s3",
            &format!("-s3.port={s3_port}"),
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
        ]);
        command.arg(format!("-s3.port.grpc={}", port()?));
        for service in ["master", "volume", "filer"] {
            command
                .args([format!("-{service}.port={}", port()?), format!("-{service}.port.grpc={}", port()?)]);
        }
        S3::launch(&mut command, format!("127.0.0.1:{s3_port}"), directory, stop)?.with_bucket(stop)
    }

    fn launch(command: &mut Command, address: String, directory: &Path, stop: &Stop) -> Result<S3, String> {
        let (text, log) = (|error: std::io::Error| error.to_string(), directory.join("log"));
        fs::create_dir_all(directory).map_err(text)?;
        // The servers read and write configuration in the home directory.
        command.current_dir(directory).env("HOME", directory);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).map_err(text)?);
        let mut process = Process::start(command)?;
        while TcpStream::connect(&address).is_err() {
            if process.0.try_wait().map_err(text)?.is_some() {
                return Err(format!("{} has exited: {}", command.get_program().display(), last_line(&log)));
            }
            stop.sleep(Duration::from_millis(50))?;
        }
        Ok(S3 { address, _process: process })
    }

    fn with_bucket(self, stop: &Stop) -> Result<S3, String> {
        eventually(stop, || self.curl("", &["--request", "PUT"]).map(drop))?;
        Ok(self)
    }

    /// Sends a signed request for the bucket's URL followed by `suffix`, and returns the response's body.
    pub fn curl(&self, suffix: &str, args: &[&str]) -> Result<String, String> {
        let mut curl = Command::new("curl");
        curl.args([
            "--disable",
            "--no-progress-meter",
            "--fail-with-body",
            "--noproxy",
            "*",
            "--max-time",
            "60",
        ]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{USER}:{SECRET}")]);
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(args);
        Ok(output(curl.arg(format!("http://{}/{BUCKET}{suffix}", self.address)))?.0)
    }
}
