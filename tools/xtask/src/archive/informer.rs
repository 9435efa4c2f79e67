//! An informer of Kubernetes lives through a restore to an earlier time.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Bench, now_us, output, rfc3339, s3};
use detcd_test_cluster::Process;

pub fn run(bench: &Bench, source: &Path) -> Result<(), String> {
    let (program, url, server) =
        (bench.tools.join("informer"), format!("s3://{}/informer", s3::BUCKET), &bench.s3()?.address);
    output(Command::new("go").current_dir(source).args(["build", "-o"]).arg(&program).arg("."))?;
    let mut cluster = bench.cluster("informer", 1, &url, server, &[])?;
    while bench.archive(server, &["list", &url]).is_err() {
        bench.stop.sleep(Duration::from_millis(100))?;
    }
    let mut command = Command::new(program);
    let mut informer =
        Process::start(command.arg(&cluster.clients()[0]).stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let (Some(mut input), Some(lines)) = (informer.0.stdin.take(), informer.0.stdout.take()) else {
        return Err("the informer has no pipes".to_owned());
    };
    let (snapshot, mut moment) = (bench.folder.0.join("informer.db"), String::new());
    for line in BufReader::new(lines).lines().map_while(Result::ok) {
        match line.as_str() {
            "moment" => {
                moment = rfc3339(now_us() / 1000 + 1)?;
                bench.stop.sleep(Duration::from_millis(10))?;
            }
            "restore" => {
                cluster.terminate()?;
                bench.archive(server, &["restore", &url, &snapshot.to_string_lossy(), "--time", &moment])?;
                bench.serve(&mut cluster, &snapshot, &[])?;
            }
            _ => {
                println!("{line}");
                continue;
            }
        }
        input.write_all(b"\n").map_err(|error| error.to_string())?;
    }
    if bench.stop.wait_for(&mut informer)?.success() {
        Ok(())
    } else {
        Err("the informer has failed".to_owned())
    }
}
