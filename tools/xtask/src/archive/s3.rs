//! A real S3 server on loopback: versitygw, which keeps its objects in a folder.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use detcd_test_cluster::unused_port;

use super::output;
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
    /// Builds the server into `tools` if it is not there, and starts it with one empty bucket.
    pub fn start(tools: &Path, folder: &Path, stop: &Stop) -> Result<S3, String> {
        let program = tools.join("versitygw");
        if !program.exists() {
            println!("building {MODULE}");
            output(Command::new("go").args(["install", MODULE]).env("GOBIN", tools).env("CGO_ENABLED", "0"))?;
        }
        let text = |error: std::io::Error| error.to_string();
        let (objects, log) = (folder.join("objects"), folder.join("log"));
        fs::create_dir_all(objects.join(BUCKET)).map_err(text)?;
        let address = format!("127.0.0.1:{}", unused_port().map_err(text)?);
        let mut command = Command::new(program);
        command
            .args(["--port", &address, "--access", USER, "--secret", SECRET, "--quiet", "posix"])
            .arg(objects);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).map_err(text)?);
        let mut process = Process::start(&mut command)?;
        while TcpStream::connect(&address).is_err() {
            if process.0.try_wait().map_err(text)?.is_some() {
                return Err(format!("versitygw has ended: {}", last_line(&log)));
            }
            stop.sleep(Duration::from_millis(50))?;
        }
        Ok(S3 { address, _process: process })
    }
}
