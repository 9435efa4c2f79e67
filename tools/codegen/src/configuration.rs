//! Writes `docs/reference/configuration.md` from the flag tables in `src/config`, so that the page and `etcd --help` agree.
//!
//! The tables are read as text: linking the server would build it before every check of the generated files.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use crate::Failure;

/// The path of the page, below the workspace root.
pub const PAGE: &str = "docs/reference/configuration.md";

const TABLES: &str = "src/config";

/// Headings, and the flags below each in their order on the page.
const TOPICS: &[(&str, &[&str])] = &[
    ("Configuration file", &["config-file", "check-config"]),
    (
        "Member and cluster",
        &[
            "name",
            "data-dir",
            "wal-dir",
            "initial-cluster",
            "initial-cluster-state",
            "initial-cluster-token",
            "strict-reconfig-check",
            "max-learners",
            "pods-file",
            "promote-learners",
            "force-new-cluster",
            "force-new-cluster-once",
        ],
    ),
    (
        "Discovery",
        &[
            "discovery-endpoints",
            "discovery-token",
            "discovery-dial-timeout",
            "discovery-request-timeout",
            "discovery-keepalive-time",
            "discovery-keepalive-timeout",
            "discovery-insecure-transport",
            "discovery-insecure-skip-tls-verify",
            "discovery-cert",
            "discovery-key",
            "discovery-cacert",
            "discovery-user",
            "discovery-password",
            "discovery-srv",
            "discovery-srv-name",
            "discovery-fallback",
        ],
    ),
    (
        "Addresses",
        &[
            "listen-peer-urls",
            "listen-client-urls",
            "listen-client-http-urls",
            "listen-metrics-urls",
            "initial-advertise-peer-urls",
            "advertise-client-urls",
            "socket-reuse-port",
            "socket-reuse-address",
        ],
    ),
    (
        "Raft and peers",
        &[
            "heartbeat-interval",
            "election-timeout",
            "initial-election-tick-advance",
            "pre-vote",
            "raft-read-timeout",
            "raft-write-timeout",
            "downgrade-check-time",
        ],
    ),
    (
        "Space and history",
        &[
            "quota-backend-bytes",
            "auto-disarm-nospace",
            "auto-compaction-mode",
            "auto-compaction-retention",
            "compaction-batch-limit",
            "compaction-sleep-interval",
            "snapshot-count",
            "snapshot-catchup-entries",
            "experimental-snapshot-catchup-entries",
            "client-limits-file",
            "memory-limit-bytes",
            "memory-mlock",
            "unsafe-no-fsync",
        ],
    ),
    (
        "Requests",
        &[
            "max-txn-ops",
            "max-request-bytes",
            "max-concurrent-streams",
            "grpc-keepalive-min-time",
            "grpc-keepalive-interval",
            "grpc-keepalive-timeout",
            "watch-progress-notify-interval",
            "enable-grpc-gateway",
            "enable-v2",
            "cors",
            "host-whitelist",
        ],
    ),
    ("Authentication", &["auth-token", "auth-token-ttl", "bcrypt-cost"]),
    (
        "TLS for clients",
        &[
            "cert-file",
            "key-file",
            "trusted-ca-file",
            "client-cert-auth",
            "client-crl-file",
            "client-cert-allowed-hostname",
            "client-cert-allowed-cn",
            "client-cert-file",
            "client-key-file",
            "auto-tls",
        ],
    ),
    (
        "TLS for peers",
        &[
            "peer-cert-file",
            "peer-key-file",
            "peer-trusted-ca-file",
            "peer-client-cert-auth",
            "peer-client-cert-file",
            "peer-client-key-file",
            "peer-crl-file",
            "peer-cert-allowed-cn",
            "peer-cert-allowed-hostname",
            "peer-skip-client-san-verification",
            "peer-auto-tls",
        ],
    ),
    ("TLS for both", &["self-signed-cert-validity", "cipher-suites", "tls-min-version", "tls-max-version"]),
    ("Corruption checks", &["corrupt-check-time", "compact-hash-check-time", "feature-gates"]),
    (
        "Logs and metrics",
        &[
            "logger",
            "log-level",
            "log-format",
            "log-outputs",
            "enable-log-rotation",
            "log-rotation-config-json",
            "warning-unary-request-duration",
            "warning-apply-duration",
            "metrics",
            "audit-log",
            "audit-log-rotation-config-json",
            "enable-pprof",
            "version",
        ],
    ),
    (
        "Tracing",
        &[
            "enable-distributed-tracing",
            "distributed-tracing-address",
            "distributed-tracing-service-name",
            "distributed-tracing-instance-id",
            "distributed-tracing-sampling-rate",
        ],
    ),
    (
        "Archive",
        &[
            "archive",
            "archive-interval",
            "archive-keep",
            "archive-buffer-bytes",
            "archive-cacert",
            "archive-key-file",
            "archive-always",
            "archive-restore",
            "archive-must-exist",
        ],
    ),
    ("Recordings", &["record", "record-max-bytes", "record-max-age", "record-hashed-values"]),
    (
        "Accepted without effect",
        &[
            "max-wals",
            "max-snapshots",
            "backend-batch-interval",
            "backend-batch-limit",
            "backend-bbolt-freelist-type",
            "bootstrap-defrag-threshold-megabytes",
            "v2-deprecation",
        ],
    ),
];

const HEAD: &str = "\
# Configuration

Every flag of `etcd`. Each has an environment variable: `--data-dir` is `ETCD_DATA_DIR`. Setting both is a startup
error. Boolean flags take their value after `=` only: `--pre-vote=false`. Durations are written as in Go: `1h30m`, `500ms`.

This page is generated by `cargo xtask codegen`. The [operator's guide](../operating/guide.md) says which settings a cluster needs. Every flag of
etcd 3.7.1 is accepted; the flags under [Accepted without effect](#accepted-without-effect) change nothing.
";

/// One row of the flag table.
#[derive(Debug, PartialEq, Eq)]
pub struct Flag {
    pub name: String,
    kind: String,
    choices: Vec<String>,
    default: String,
    help: String,
}

/// The text of the files with the tables.
pub fn sources(root: &Path) -> Result<String, Failure> {
    let mut sources = String::new();
    for entry in fs::read_dir(root.join(TABLES))? {
        let path = entry?.path();
        if path.is_file() {
            sources += &fs::read_to_string(path)?;
        }
    }
    Ok(sources)
}

pub fn flags(sources: &str) -> Result<Vec<Flag>, Failure> {
    Ok(rows(sources, "= flags! {", "};")?.iter().filter_map(|row| flag(row)).collect())
}

/// The whole page. A flag without a topic is an error.
pub fn page(root: &Path) -> Result<Vec<u8>, Failure> {
    let sources = sources(root)?;
    let flags = flags(&sources)?;
    let mut page = HEAD.to_owned();
    for (topic, names) in TOPICS {
        write!(page, "\n## {topic}\n\n| flag | value | default | meaning |\n|---|---|---|---|\n")?;
        for name in *names {
            let flag = flags.iter().find(|flag| flag.name == *name);
            let flag = flag.ok_or_else(|| format!("{TABLES} has no flag {name}, which {PAGE} lists"))?;
            page += &flag.row();
        }
    }
    let listed = |flag: &&Flag| TOPICS.iter().any(|(_, names)| names.contains(&flag.name.as_str()));
    if let Some(flag) = flags.iter().filter(|flag| flag.kind != "Ignored").find(|flag| !listed(flag)) {
        return Err(format!("give --{} a topic in tools/codegen/src/configuration.rs", flag.name).into());
    }
    Ok(page.into_bytes())
}

/// The lines of a table between its first line, which ends with `head`, and its last.
fn rows<'a>(sources: &'a str, head: &str, end: &str) -> Result<Vec<&'a str>, Failure> {
    let mut lines = sources.lines().skip_while(|line| !line.ends_with(head));
    lines.next().ok_or_else(|| format!("{TABLES} has no table that begins with `{head}`"))?;
    Ok(lines.take_while(|line| *line != end).collect())
}

/// Parses a row of the form `"name" Kind(choices) "default" "help";`.
fn flag(row: &str) -> Option<Flag> {
    let mut literals = literals(row);
    let help = literals.pop()?;
    let default = literals.pop()?;
    let kind = row.split('"').nth(2)?.trim().split('(').next()?.to_owned();
    let choices = literals.split_off(1.min(literals.len()));
    Some(Flag { name: literals.pop()?, kind, choices, default, help })
}

impl Flag {
    fn row(&self) -> String {
        let value = match self.kind.as_str() {
            "Switch" => "`true`, `false`".to_owned(),
            "Unsigned" | "Small" | "Signed" => "number".to_owned(),
            "Duration" | "Span" => "duration".to_owned(),
            "Urls" => "URLs".to_owned(),
            "OneOf" | "SomeOf" => {
                self.choices.iter().map(|choice| code(choice)).collect::<Vec<_>>().join(", ")
            }
            _ => "text".to_owned(),
        };
        let help = self.help.replace('|', "\\|").replace('<', "&lt;");
        format!("| `--{}` | {value} | {} | {help} |\n", self.name, code(&self.default))
    }
}

fn code(value: &str) -> String {
    if value.is_empty() { "empty".to_owned() } else { format!("`{value}`") }
}

/// The string literals of a line, without their escapes.
fn literals(line: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut letters = line.chars();
    while letters.by_ref().any(|letter| letter == '"') {
        let mut literal = String::new();
        while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
            literal.extend(if letter == '\\' { letters.next() } else { Some(letter) });
        }
        found.push(literal);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_a_name_a_kind_choices_a_default_and_help() {
        let row = r#"    "state" OneOf(&["new", "old"]) "new" "the state (\"new\" or \"old\")";"#;
        let flag = flag(row).expect("the row is complete");
        assert_eq!((&*flag.name, &*flag.kind, &*flag.default), ("state", "OneOf", "new"));
        assert_eq!(
            (flag.choices, &*flag.help),
            (vec!["new".into(), "old".into()], r#"the state ("new" or "old")"#)
        );
        assert_eq!(super::flag("    // A remark."), None);
    }
}
