//! The dashboard and the alert rules in `docs/examples` ask only for metrics that a member exports and measures.

use std::fs;
use std::path::Path;

const EXAMPLES: [&str; 2] = ["docs/examples/etcd-dashboard.json", "docs/examples/etcd-alerts.yml"];

const SOURCES: [&str; 2] = ["runtime-tokio/src/api/metrics", "runtime-tokio/src/api/grpc"];

/// The metrics in this file are always zero.
const ABSENT: &str = "placeholders.rs";

#[test]
fn every_query_uses_exported_metrics() {
    let root = crate::workspace_root();
    let text = |path: &Path| fs::read_to_string(path).expect("the file can be read");
    let mut sources = String::new();
    for folder in SOURCES {
        for entry in fs::read_dir(root.join(folder)).expect("the folder is there") {
            let path = entry.expect("it can be listed").path();
            if !path.ends_with(ABSENT) {
                sources += &text(&path);
            }
        }
    }
    let mut seen = 0;
    for example in EXAMPLES {
        let example = text(&root.join(example));
        let words = example.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        for word in
            words.filter(|word| ["etcd_", "grpc_", "process_"].iter().any(|start| word.starts_with(start)))
        {
            let name = word.strip_suffix("_bucket").unwrap_or(word);
            assert!(sources.contains(&format!("\"{name}\"")), "no member exports {name}");
            seen += 1;
        }
    }
    assert!(seen > 30, "the queries were found");
}
