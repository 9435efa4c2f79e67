//! `etcdctl diagnose`.
use crate::support::{TempDir, etcdctl, free_port, json, started};

#[test]
fn a_diagnosis_names_the_dead_endpoint_beside_a_live_member() {
    let folder = TempDir::new("diagnose");
    let member = started(&folder, &[]);
    for key in ["/app/<script>", "/app/b", "/app/b"] {
        assert!(member.etcdctl(&["put", key, "value"]).status.success());
    }
    let whole = member.etcdctl(&["diagnose", "-w", "json"]);
    let report = json(&String::from_utf8(whole.stdout).unwrap());
    assert!(whole.status.success() && report["healthy"] == true, "{report}");
    let [found] = &report["members"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!((&found["name"], &found["status"]["version"]), (&"m0".into(), &"3.7.1".into()));
    assert!(found["linearizable_read"]["milliseconds"].as_f64().unwrap() > 0.0);
    assert!(found["metrics"]["open_files"].as_f64().unwrap() > 0.0);
    assert_eq!(report["prefixes"]["by_bytes"][0]["prefix"], "/app/");
    assert_eq!(report["prefixes"]["total"]["versions"], 3);

    let piped = member.etcdctl(&["diagnose", "--output", "/dev/stdout"]);
    let page = String::from_utf8(piped.stdout).unwrap();
    assert!(piped.status.success() && page.contains("<title>etcd"), "{page}");

    let dead = format!("127.0.0.1:{}", free_port());
    let page = folder.path().join("report.html").display().to_string();
    let log = folder.path().join("m0.log").display().to_string();
    let both = format!("{dead},{}", member.client);
    let words = ["diagnose", "--output", &page, "--log", &log, "--no-keys"];
    let ended = etcdctl(&both, &words);
    let text = String::from_utf8(ended.stdout).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{text}");
    let verdict = format!("unhealthy: {dead} does not answer: connection refused; ");
    assert!(text.starts_with(&verdict) && text.contains(&format!("Report written to {page}")), "{text}");
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("✗ Unhealthy") && page.contains("<h3>m0 <small>leader</small></h3>"), "{page}");
    assert!(!page.contains("/app/"), "{page}");
}
