//! The launcher for shell scripts.
use detcd_test_cluster::{Result, Server, unused_port};
use std::{os::unix::process::CommandExt as _, path::Path, process::ExitCode};

const USAGE: &str = "\
Usage: test-cluster port
           Print an unused loopback port.
       test-cluster member PROGRAM DATA_DIR CLIENT_URL PEER_URL [FLAG]...
           Exec PROGRAM as the only member of a new cluster. Later flags override earlier flags.";

fn run(args: &[String]) -> Result<()> {
    match args {
        [verb] if verb == "port" => {
            unused_port().map(|port| println!("{port}")).map_err(|error| error.to_string())
        }
        [verb, program, data_dir, client_url, peer_url, flags @ ..] if verb == "member" => {
            let mut member =
                Server::member(Path::new(program), Path::new("."), "default", client_url, peer_url);
            member.set("data-dir", data_dir);
            Err(format!("{program}: {}", member.command().args(flags).exec()))
        }
        _ => Err(USAGE.to_owned()),
    }
}

fn main() -> ExitCode {
    let result = run(&Vec::from_iter(std::env::args().skip(1)));
    ExitCode::from(if result.inspect_err(|error| eprintln!("{error}")).is_ok() { 0 } else { 2 })
}
