use std::process::ExitCode;

use clap::Parser;
use detcd_jepsen_like::history::{History, Outcome, PutResponse, Request, Response};

use super::checkers::Observations;
use super::results::{self, RunInfo};
use super::{RunArgs, run_cluster};

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    run: RunArgs,
}

fn args(line: &str) -> RunArgs {
    Cli::parse_from(std::iter::once("run").chain(line.split(' '))).run
}

#[tokio::test]
async fn an_invalid_program_leaves_no_files() {
    let folder = std::env::temp_dir().join(format!("jepsen-like-none-{}", std::process::id()));
    for (program, why) in [
        ("/no/such/file", "No such file"),
        ("true", "does not say its version"),
        ("https://127.0.0.1:1", "must be a program"),
    ] {
        let line = format!("--etcd {program} --out {}", folder.display());
        let wrong = run_cluster(&args(&line)).await.unwrap_err();
        assert!(wrong.contains(why), "{wrong}");
        assert!(!folder.exists());
    }
}

#[test]
fn a_run_that_stops_early_is_never_legal() {
    let folder = std::env::temp_dir().join(format!("jepsen-like-broken-{}", std::process::id()));
    let mut history = History::new();
    let put = history.call(1, 10, Request::put("a", "1"));
    history.ret(put, 20, Outcome::Ok(Response::Put(PutResponse { revision: 2, prev_kv: None })));
    let code = |broken: Option<&str>, observations: &Observations| {
        std::fs::create_dir_all(&folder).unwrap();
        let info = RunInfo {
            folder: &folder,
            facts: String::new(),
            workloads: vec![super::Workload::Register],
            faults: Vec::new(),
            data: Vec::new(),
            broken: broken.map(str::to_owned),
        };
        let code = results::report(info, &history, observations, false).unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
        format!("{code:?}")
    };
    let is = |code: u8| format!("{:?}", ExitCode::from(code));
    assert_eq!(code(None, &Observations::default()), is(0));
    assert_eq!(code(Some("there is no leader"), &Observations::default()), is(2));
    let observations = Observations::default();
    observations.note("members", Err("m1 ended by itself".to_owned()));
    assert_eq!(code(Some("there is no leader"), &observations), is(1));
}
