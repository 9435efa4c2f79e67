//! Verdicts as the command reports them.

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: CheckArgs,
}

fn report(flags: &[&str], text: &str) -> serde_json::Value {
    let args = Command::parse_from([&["check", "file"], flags].concat()).args;
    let recorded = detcd_jepsen_like::formats::read(text).unwrap();
    let loaded = Loaded { recorded, log: None, remark: None, incomplete: None };
    json(&args.paths[0], &check_loaded(&args, &args.paths[0], loaded))
}

fn op(end: &str, op: &str) -> String {
    format!("0 :invoke {op}\n0 :{end} {op}\n")
}

#[test]
fn too_little_gives_no_verdict() {
    let etcd = r#"{"client":1,"call":1,"request":{"put":{"key":"a","value":"1"}},"outcome":{"unknown":""}}"#;
    let mut cases = vec![
        (etcd.to_owned(), "no operation succeeded"),
        (op("ok", ":write 1") + &op("ok", ":read nil"), "no read"),
        (op("ok", ":txn [[:append 1 1]]"), "no read"),
        (op("fail", ":write 1").repeat(99) + &op("ok", ":read 0"), "only 1 of 100"),
        ((op("fail", ":add 1") + &op("ok", ":read []")).repeat(20), "none of 20 writes"),
    ];
    for name in [":write 1", ":acquire", ":add 1", ":watch", ":txn [[:w 1 1] [:r 2 nil]]"] {
        cases.extend(["info", "fail"].map(|end| (op(end, name), "no operation succeeded")));
    }
    for (text, why) in cases {
        let report = report(&[], &text);
        assert_eq!(report["verdict"], "unknown", "{text}");
        assert!(report["reason"].to_string().contains(why), "{report}");
    }
}

#[test]
fn every_verdict_has_its_counts() {
    let start = op("info", ":write 1") + &op("fail", ":write 2") + &op("ok", ":read nil");
    for (read, verdict) in [(":read 1", "legal"), (":read 2", "illegal")] {
        let report = report(&[], &(start.clone() + &op("ok", read)));
        assert_eq!(report["verdict"], verdict);
        let counts = json!({"ok": 1, "failed": 1, "unknown": 1, "not_judged": 1, "observations": 1});
        assert_eq!(report["operations"], counts);
    }
}

#[test]
fn a_weaker_model_is_not_judged_as_strict() {
    let verdict = |text: &str| report(&["--consistency=snapshot-isolation"], text)["verdict"].clone();
    let stale =
        ["[:w 1 1]", "[:w 1 2]", "[:r 1 1]"].map(|access| op("ok", &format!(":txn [{access}]"))).concat();
    assert_eq!(verdict(&stale), "legal");
    assert_eq!(verdict(&stale.repeat(2)), "unknown");
}

#[test]
fn a_checker_without_a_clock_is_timed_out() {
    let (_sender, never) = std::sync::mpsc::channel::<()>();
    let result = progress::supervise(Path::new("file"), true, Some(Duration::ZERO), move |_| never.recv());
    assert_eq!(result, Err("out of time".into()));
}

#[test]
fn unread_and_incomplete_histories_are_reported() {
    let directory = detcd_test_cluster::TempDir::new("expect");
    let [expect, html, ok, missing] =
        ["expect", "html", "ok", "missing"].map(|name| directory.path().join(name).display().to_string());
    let put = r#"{"client":1,"call":1,"ret":2,"request":{"put":{"key":"a"}},"outcome":{"ok":{"put":{"revision":2}}}}"#;
    std::fs::write(&ok, format!("{{\"incomplete\":\"500 puts\"}}\n{put}")).unwrap();
    for (rules, second, code) in [
        ("\u{feff}legal ok", &ok, 0),
        ("legal typo", &ok, 2),
        ("legal ok", &missing, 2),
        ("illegal ok", &missing, 1),
        ("unread missing", &missing, 0),
    ] {
        std::fs::write(&expect, rules).unwrap();
        let args = Command::parse_from(["check", "--expect", &expect, "--html", &html, &ok, second]).args;
        assert_eq!(run(&args), Ok(ExitCode::from(code)), "{rules}");
        let page = std::fs::read_to_string(&html).unwrap();
        assert!(page.contains(second) && page.contains("500 puts"), "{rules}");
    }
}
