//! `space`: the prefixes that hold the most data. Not in etcdctl.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use detcd_proto::etcdserverpb::RangeRequest;
use detcd_proto::mvccpb::KeyValue;
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;

use super::context::Context;
use super::globals::Options;
use super::print::{Format, Rows, draw};
use crate::cli::{Exit, write_out};
use crate::client::{CallError, Client, KeySpan, Timeout};
use crate::go::{self, human_size};

const AFTER_HELP: &str = "\
Prefixes end at a slash. With a depth of 2, /registry/pods/default/web is in /registry/pods/, and /registry/health in \
/registry/. Each key is counted once.

  size       keys and their current values
  keys       existing keys
  versions   writes to these keys since each was created

Deleted keys do not count, nor do the older revisions of a key, which stay on disk until a compaction. So a prefix with \
many versions can need more space than its size.

All keys are read once from one member, about a megabyte at a time. Concurrent writes may or may not be counted.

Examples:
  etcdctl space
  etcdctl space --prefix /registry/ --depth 2   by resource and namespace
  etcdctl space -w json                         all prefixes, in bytes";

/// Lists the prefixes that hold the most data (not in etcd's etcdctl)
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub struct SpaceArgs {
    /// Count only keys with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    /// Number of slash-separated segments after --prefix
    #[arg(long, default_value = "2", value_name = "N")]
    depth: i64,
    /// Length of each list; 0 means all
    #[arg(long, default_value = "10", value_name = "N")]
    limit: i64,
    #[arg(hide = true)]
    words: Vec<OsString>,
}

/// The number of keys in the first page, and the maximum for later ones.
const PAGE_KEYS: i64 = 100;
const PAGE_KEYS_MAX: i64 = 10_000;
/// Intended size of a page in bytes.
const PAGE_BYTES: u64 = 1 << 20;

impl SpaceArgs {
    pub async fn run(self, context: &Context) -> Result<(), Exit> {
        if !self.words.is_empty() {
            return Err(Exit::bad_args("space command accepts no arguments; did you mean --prefix?"));
        }
        let Some(depth) = usize::try_from(self.depth).ok().filter(|depth| *depth > 0) else {
            return Err(Exit::bad_args("--depth must be at least 1"));
        };
        let Options { settings, printer, .. } = context.options()?;
        let format = printer.format;
        match format {
            Format::Simple | Format::Table | Format::Json => {}
            Format::Fields => return Err(Exit::bad_feature("fields not supported as output format")),
            Format::Protobuf => return Err(Exit::bad_feature("protobuf not supported as output format")),
        }
        let mut tally = Tally { start: self.prefix.len(), depth, by_prefix: BTreeMap::new() };
        let mut client = Client::open(&settings, Timeout::Command).await?;
        let span = KeySpan::prefix(self.prefix.into());
        tally.read(&mut client, span, settings.command_timeout, u64::MAX).await?;
        let text = match format {
            Format::Json => tally.json(),
            _ => tally.tables(usize::try_from(self.limit).ok().filter(|limit| *limit > 0)),
        };
        write_out(text.as_bytes())
    }
}

/// The number of keys for the next page, from the number and size of the last one.
fn next_limit(limit: i64, bytes: u64) -> i64 {
    let fitting = PAGE_BYTES.saturating_mul(limit.unsigned_abs()) / bytes.max(1);
    i64::try_from(fitting).unwrap_or(i64::MAX).clamp(1, limit * 2).min(PAGE_KEYS_MAX)
}

/// The prefixes with the most data, and with the most writes.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Largest {
    pub total: Usage,
    pub by_bytes: Vec<Prefix>,
    pub by_versions: Vec<Prefix>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Prefix {
    /// The prefix, with Go's escapes for unprintable characters.
    pub prefix: String,
    #[serde(flatten)]
    pub usage: Usage,
}

/// Counts the keys by their first two parts, for at most `time`. The second value tells whether all were read.
pub async fn largest(
    client: &mut Client,
    time: Duration,
    bytes_max: u64,
    limit: usize,
) -> (Largest, Result<bool, CallError>) {
    let mut tally = Tally { start: 0, depth: 2, by_prefix: BTreeMap::new() };
    let reading = tally.read(client, KeySpan::prefix(Bytes::new()), time, bytes_max);
    let is_complete = timeout(time, reading).await.unwrap_or(Ok(false));
    let list = |by: Measure| {
        let named = |(prefix, usage): Line<'_>| Prefix { prefix: shown(prefix), usage };
        tally.sorted(by).into_iter().take(limit).map(named).collect()
    };
    let by_bytes = list(|usage| usage.bytes);
    (Largest { total: tally.total(), by_bytes, by_versions: list(|usage| usage.versions) }, is_complete)
}

/// Selects the field of [`Usage`] to sort by.
type Measure = fn(&Usage) -> u64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Usage {
    pub keys: u64,
    pub bytes: u64,
    pub versions: u64,
}

impl Usage {
    fn add(&mut self, other: Usage) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.versions += other.versions;
    }
}

struct Tally {
    /// The length of `--prefix`.
    start: usize,
    depth: usize,
    by_prefix: BTreeMap<Vec<u8>, Usage>,
}

type Line<'a> = (&'a [u8], Usage);

impl Tally {
    /// Counts the keys page by page. Returns false if it stopped after `bytes_max`.
    async fn read(
        &mut self,
        client: &mut Client,
        KeySpan { key, end }: KeySpan,
        page_timeout: Duration,
        bytes_max: u64,
    ) -> Result<bool, CallError> {
        // One member's state suffices; a linearizable read would involve the others.
        let mut request =
            RangeRequest { key, range_end: end, limit: PAGE_KEYS, serializable: true, ..Default::default() };
        let mut read = 0;
        loop {
            client.set_timeout(page_timeout);
            let page = client.range(request.clone()).await?;
            let bytes = page.kvs.iter().map(|pair| self.add(pair)).sum();
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(true) };
            read += bytes;
            if read >= bytes_max {
                return Ok(false);
            }
            request.key = [&last.key[..], b"\0"].concat().into();
            request.limit = next_limit(request.limit, bytes);
        }
    }

    /// Counts a key. Returns its size in bytes.
    fn add(&mut self, pair: &KeyValue) -> u64 {
        let bytes = (pair.key.len() + pair.value.len()) as u64;
        let usage = Usage { keys: 1, bytes, versions: pair.version.unsigned_abs() };
        let prefix = prefix_of(&pair.key, self.start, self.depth);
        match self.by_prefix.get_mut(prefix) {
            Some(sum) => sum.add(usage),
            None => drop(self.by_prefix.insert(prefix.to_vec(), usage)),
        }
        bytes
    }

    fn total(&self) -> Usage {
        let mut total = Usage::default();
        self.by_prefix.values().for_each(|usage| total.add(*usage));
        total
    }

    /// The prefixes, the largest first.
    fn sorted(&self, by: Measure) -> Vec<Line<'_>> {
        let mut lines: Vec<Line<'_>> =
            self.by_prefix.iter().map(|(prefix, usage)| (&prefix[..], *usage)).collect();
        lines.sort_by_key(|(_, usage)| Reverse(by(usage)));
        lines
    }

    fn json(&self) -> String {
        let Usage { keys, bytes, versions } = self.total();
        let line = |(prefix, usage): Line<'_>| {
            json!({
                "prefix": String::from_utf8_lossy(prefix),
                "bytes": usage.bytes,
                "keys": usage.keys,
                "versions": usage.versions,
            })
        };
        let prefixes: Vec<_> = self.sorted(|usage| usage.bytes).into_iter().map(line).collect();
        format!("{}\n", json!({ "bytes": bytes, "keys": keys, "versions": versions, "prefixes": prefixes }))
    }

    /// One table for each order, or a single one if it has room for every prefix.
    fn tables(&self, limit: Option<usize>) -> String {
        let total = self.total();
        let mut text =
            format!("{} in {} keys with {} versions\n", human_size(total.bytes), total.keys, total.versions);
        let limit = limit.unwrap_or(usize::MAX);
        let orders: [(&str, Measure); 3] = [
            ("by size", |usage| usage.bytes),
            ("by keys", |usage| usage.keys),
            ("by versions", |usage| usage.versions),
        ];
        for (title, by) in orders {
            let cells = self.sorted(by).into_iter().take(limit).map(cells).collect();
            text += &format!(
                "\n{title}\n{}",
                draw(&Rows { header: &["prefix", "size", "keys", "versions"], cells })
            );
            if self.by_prefix.len() <= limit {
                break;
            }
        }
        text
    }
}

fn cells((prefix, usage): Line<'_>) -> Vec<String> {
    vec![shown(prefix), human_size(usage.bytes), usage.keys.to_string(), usage.versions.to_string()]
}

fn shown(prefix: &[u8]) -> String {
    let quoted = go::quote(prefix);
    // Quotes are needed only to show that there is no prefix.
    if prefix.is_empty() { quoted } else { quoted.trim_matches('"').to_owned() }
}

/// The part of a key that it counts for: up to the slash after `depth` parts, or to the last slash. A slash directly after
/// the first `start` bytes begins the first part.
fn prefix_of(key: &[u8], start: usize, depth: usize) -> &[u8] {
    let start = start + usize::from(key.get(start) == Some(&b'/'));
    let slashes = (start..key.len()).filter(|at| key[*at] == b'/');
    let end = slashes.take(depth).last().map_or(start, |slash| slash + 1);
    &key[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(key: &str, start: usize, depth: usize, prefix: &str) {
        assert_eq!(prefix_of(key.as_bytes(), start, depth), prefix.as_bytes(), "{key}");
    }

    #[test]
    fn a_key_counts_for_the_longest_prefix_of_the_depth() {
        check("/registry/pods/default/web", 0, 1, "/registry/");
        check("/registry/pods/default/web", 0, 2, "/registry/pods/");
        check("/registry/pods/default/web", 0, 9, "/registry/pods/default/");
        check("/registry/health", 0, 2, "/registry/");
        check("registry/pods/web", 0, 1, "registry/");
        check("plain", 0, 2, "");
        check("/plain", 0, 2, "/");
        check("//a", 0, 1, "//");
        check("/registry/pods/default/web", "/registry/".len(), 1, "/registry/pods/");
        check("/registry/pods/default/web", "/registry".len(), 1, "/registry/pods/");
        check("/registry/pods/default/web", "/registry/po".len(), 1, "/registry/pods/");
        check("/registry", "/registry".len(), 1, "/registry");
    }

    fn tally() -> Tally {
        let mut tally = Tally { start: 0, depth: 1, by_prefix: BTreeMap::new() };
        for (key, value_len, version) in [("/a/1", 6, 1), ("/a/2", 6, 1), ("/b/1", 96, 2), ("c", 1, 50)] {
            let value = vec![b'v'; value_len].into();
            tally.add(&KeyValue { key: key.into(), value, version, ..Default::default() });
        }
        tally
    }

    #[test]
    fn prefixes_are_sorted_by_size_keys_and_versions() {
        let tally = tally();
        let order = |by: Measure| tally.sorted(by).into_iter().map(|(prefix, _)| prefix).collect::<Vec<_>>();
        assert_eq!(order(|usage| usage.bytes), [&b"/b/"[..], b"/a/", b""]);
        assert_eq!(order(|usage| usage.keys), [&b"/a/"[..], b"", b"/b/"]);
        assert_eq!(order(|usage| usage.versions), [&b""[..], b"/a/", b"/b/"]);
        assert_eq!(tally.total(), Usage { keys: 4, bytes: 122, versions: 54 });
    }

    #[test]
    fn the_output_has_one_table_if_all_prefixes_fit() {
        let text = tally().tables(Some(3));
        assert!(text.starts_with("122 B in 4 keys with 54 versions\n\nby size\n┌"), "{text}");
        assert_eq!(text.matches("PREFIX").count(), 1);
        let text = tally().tables(Some(1));
        assert_eq!(text.matches("PREFIX").count(), 3);
        assert!(text.contains("│    /b/ │"), "{text}");
        assert!(text.contains("│     \"\" │ "), "{text}");
        let json: serde_json::Value = serde_json::from_str(&tally().json()).unwrap();
        let first = json!({ "prefix": "/b/", "bytes": 100, "keys": 1, "versions": 2 });
        assert_eq!((&json["bytes"], &json["prefixes"][0]), (&json!(122), &first));
    }

    #[test]
    fn pages_have_about_a_megabyte() {
        assert_eq!(next_limit(100, 1_000), 200);
        assert_eq!(next_limit(100, 100 << 20), 1);
        assert_eq!(next_limit(1_000, 2 << 20), 500);
        assert_eq!(next_limit(10_000, 1_000), 10_000);
    }
}
