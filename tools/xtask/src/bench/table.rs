//! The rows that are measured, their goals, and the table of results.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::failover::Fault::{self, Killed, Silent, Stopped};
use Group::Failover;

/// The servers and data that a row needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// One member with small values.
    Requests,
    ThreeMembers,
    /// Three members with TLS, under an API server's requests.
    Kubernetes,
    /// A million keys.
    Keys,
    /// 2 GiB of large values.
    Values,
    /// More data than a memory limit holds.
    Limited,
    /// A memory limit that equals the quota.
    Full,
    /// Three voters, with and without two learners.
    Learners,
    /// Three members with a heavy client and a probe.
    Stalls,
    /// One member with this many MB, under writes at a fixed rate.
    Storage(u32),
    /// Three members whose leader fails, with this RTT in milliseconds.
    Failover(Fault, u64),
}

const SMALL: Group = Group::Storage(400);
const LARGE: Group = Group::Storage(4000);

impl Group {
    pub const ALL: [Group; 17] = [
        Group::Requests,
        Group::ThreeMembers,
        Group::Kubernetes,
        Group::Keys,
        Group::Values,
        SMALL,
        LARGE,
        Group::Learners,
        Group::Stalls,
        Failover(Killed, 0),
        Failover(Killed, 5),
        Failover(Silent, 0),
        Failover(Silent, 5),
        Failover(Stopped, 0),
        Failover(Stopped, 5),
        Group::Limited,
        Group::Full,
    ];

    pub fn needs_control_group(self) -> bool {
        matches!(self, Group::Limited | Group::Full)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Goal {
    None,
    /// The maximum of this server's value divided by the other's.
    Ratio(f64),
    /// The maximum of this server's value, for rows whose values are ratios already, or have a fixed limit.
    Own(f64),
}

pub struct Row {
    pub name: &'static str,
    pub title: &'static str,
    unit: &'static str,
    goal: Goal,
    pub group: Group,
}

const fn row(name: &'static str, title: &'static str, unit: &'static str, goal: Goal, group: Group) -> Row {
    Row { name, title, unit, goal, group }
}

pub const ROWS: &[Row] = &[
    row("put-1", "put, 1 client", "µs CPU", Goal::Ratio(0.4), Group::Requests),
    row("put-100", "put, 100 clients", "µs CPU", Goal::Ratio(0.25), Group::Requests),
    row("put-1000", "put, 1,000 clients", "µs CPU", Goal::Ratio(0.25), Group::Requests),
    row("get", "get, linearizable", "µs CPU", Goal::Ratio(0.15), Group::Requests),
    row("get-serializable", "get, serializable", "µs CPU", Goal::Ratio(0.3), Group::Requests),
    row("txn", "txn: compare and put", "µs CPU", Goal::Ratio(0.35), Group::Requests),
    row("range", "range of 1,000 keys", "µs CPU", Goal::Ratio(0.12), Group::Requests),
    row("watch", "event to 1,000 streams", "µs CPU", Goal::Ratio(0.15), Group::Requests),
    row("watch-shared", "event to 10 streams of 100", "µs CPU", Goal::Ratio(0.15), Group::Requests),
    row("put-3-members", "put, 3 members", "µs CPU", Goal::Ratio(0.35), Group::ThreeMembers),
    row("kubernetes-cpu", "Kubernetes: request", "µs CPU", Goal::Ratio(0.25), Group::Kubernetes),
    row("kubernetes-p99", "Kubernetes: p99", "ms", Goal::Ratio(1.0), Group::Kubernetes),
    row("kubernetes-rss", "Kubernetes: resident memory", "MB", Goal::None, Group::Kubernetes),
    row("kubernetes-held", "Kubernetes: not reclaimable", "MB", Goal::None, Group::Kubernetes),
    row("kubernetes-disk", "Kubernetes: written per request", "kB", Goal::None, Group::Kubernetes),
    row("kubernetes-dirty", "Kubernetes: dirtied per request", "kB", Goal::None, Group::Kubernetes),
    row("keys-resident", "1 M keys: resident memory", "MB", Goal::Ratio(0.7), Group::Keys),
    row("keys-held", "1 M keys: not reclaimable", "MB", Goal::Ratio(0.4), Group::Keys),
    row("keys-start", "1 M keys: start after kill -9", "ms", Goal::Ratio(0.2), Group::Keys),
    row("keys-range", "1 M keys: range of 1,000 from files", "µs CPU", Goal::None, Group::Keys),
    row("compaction", "put p99 in a compaction / quiet", "×", Goal::Own(1.2), Group::Keys),
    row("compaction-1000", "the same with 1,000 clients", "×", Goal::Own(1.2), Group::Keys),
    row("bulk-p50", "small put beside a bulk load, p50", "µs", Goal::Ratio(1.0), Group::Values),
    row("bulk-p99", "small put beside a bulk load, p99", "µs", Goal::Ratio(1.0), Group::Values),
    row("values-resident", "2 GiB of values: resident", "MB", Goal::Ratio(1.0), Group::Values),
    row("values-held", "2 GiB of values: not reclaimable", "MB", Goal::None, Group::Values),
    row("values-start", "2 GiB of values: start after kill -9", "ms", Goal::Ratio(0.5), Group::Values),
    row("400mb-hot-written", "0.4 GB, hot: written per byte", "×", Goal::Ratio(1.0), SMALL),
    row("400mb-single-written", "0.4 GB, hot: that with one client", "×", Goal::Ratio(1.0), SMALL),
    row("400mb-hot-disk", "0.4 GB, hot: peak disk", "MB", Goal::Ratio(1.0), SMALL),
    row("400mb-hot-heap", "0.4 GB, hot: peak heap", "MB", Goal::Ratio(0.5), SMALL),
    row("400mb-hot-cpu", "0.4 GB, hot: put", "µs CPU", Goal::Ratio(1.0), SMALL),
    row("400mb-hot-p99", "0.4 GB, hot: p99 in commits", "ms", Goal::Ratio(1.0), SMALL),
    row("400mb-hot-commits", "0.4 GB, hot: that ÷ quiet p99", "×", Goal::Own(1.2), SMALL),
    row("400mb-uniform-written", "0.4 GB, uniform: written per byte", "×", Goal::Ratio(1.0), SMALL),
    row("400mb-uniform-disk", "0.4 GB, uniform: peak disk", "MB", Goal::Ratio(1.0), SMALL),
    row("400mb-uniform-heap", "0.4 GB, uniform: peak heap", "MB", Goal::Ratio(0.5), SMALL),
    row("400mb-uniform-cpu", "0.4 GB, uniform: put", "µs CPU", Goal::Ratio(1.0), SMALL),
    row("400mb-uniform-p99", "0.4 GB, uniform: p99 in commits", "ms", Goal::Ratio(1.0), SMALL),
    row("400mb-uniform-commits", "0.4 GB, uniform: that ÷ quiet p99", "×", Goal::Own(1.2), SMALL),
    row("400mb-start", "0.4 GB: start after kill -9", "ms", Goal::Ratio(0.25), SMALL),
    row("400mb-start-heap", "0.4 GB: peak heap in that start", "MB", Goal::Ratio(0.5), SMALL),
    row("400mb-snapshot", "0.4 GB: snapshot save", "ms", Goal::Ratio(1.0), SMALL),
    row("400mb-stop", "0.4 GB: clean stop", "ms", Goal::Ratio(1.0), SMALL),
    row("400mb-join", "0.4 GB: a learner joins", "ms", Goal::Ratio(1.0), SMALL),
    row("400mb-volume", "0.4 GB: smallest volume", "MB", Goal::Ratio(1.0), SMALL),
    row("4gb-hot-written", "4 GB, hot: written per byte", "×", Goal::Ratio(1.0), LARGE),
    row("4gb-single-written", "4 GB, hot: that with one client", "×", Goal::Ratio(1.0), LARGE),
    row("4gb-hot-disk", "4 GB, hot: peak disk", "MB", Goal::Ratio(1.0), LARGE),
    row("4gb-hot-heap", "4 GB, hot: peak heap", "MB", Goal::Ratio(0.5), LARGE),
    row("4gb-hot-cpu", "4 GB, hot: put", "µs CPU", Goal::Ratio(1.0), LARGE),
    row("4gb-hot-p99", "4 GB, hot: p99 in commits", "ms", Goal::Ratio(1.0), LARGE),
    row("4gb-hot-commits", "4 GB, hot: that ÷ quiet p99", "×", Goal::Own(1.2), LARGE),
    row("4gb-uniform-written", "4 GB, uniform: written per byte", "×", Goal::Ratio(1.0), LARGE),
    row("4gb-uniform-disk", "4 GB, uniform: peak disk", "MB", Goal::Ratio(1.0), LARGE),
    row("4gb-uniform-heap", "4 GB, uniform: peak heap", "MB", Goal::Ratio(0.5), LARGE),
    row("4gb-uniform-cpu", "4 GB, uniform: put", "µs CPU", Goal::Ratio(1.0), LARGE),
    row("4gb-uniform-p99", "4 GB, uniform: p99 in commits", "ms", Goal::Ratio(1.0), LARGE),
    row("4gb-uniform-commits", "4 GB, uniform: that ÷ quiet p99", "×", Goal::Own(1.2), LARGE),
    row("4gb-start", "4 GB: start after kill -9", "ms", Goal::Ratio(0.25), LARGE),
    row("4gb-start-heap", "4 GB: peak heap in that start", "MB", Goal::Ratio(0.5), LARGE),
    row("4gb-snapshot", "4 GB: snapshot save", "ms", Goal::Ratio(1.0), LARGE),
    row("4gb-stop", "4 GB: clean stop", "ms", Goal::Ratio(1.0), LARGE),
    row("4gb-join", "4 GB: a learner joins", "ms", Goal::Ratio(1.0), LARGE),
    row("4gb-volume", "4 GB: smallest volume", "MB", Goal::Ratio(1.0), LARGE),
    row("learners-reads", "with / without learners: reads", "1/s", Goal::None, Group::Learners),
    row("learners-leader", "with / without: the leader's CPU", "%", Goal::None, Group::Learners),
    row("learners-per-read", "with / without: that for each read", "µs CPU", Goal::None, Group::Learners),
    row("stall-sorted", "max beside 8 sorted ranges", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("stall-txn", "max beside a txn of 32 of them", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("stall-history", "max beside 5,000 past watchers", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("stall-unread", "max beside 300 unread streams", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("stall-delete", "max beside a watched delete", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("stall-revoke", "max beside a large revocation", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("stall-renewals", "max beside 20,000 renewals", "ms", Goal::Ratio(1.0), Group::Stalls),
    row("share-puts", "p99 beside 3,000 puts / quiet", "×", Goal::Own(3.0), Group::Stalls),
    row("share-lists", "p99 beside 100 lists / quiet", "×", Goal::Own(3.0), Group::Stalls),
    row("leader-killed-0-failed", "killed, 0 ms: failed", "", Goal::Own(0.0), Failover(Killed, 0)),
    row("leader-killed-0-median", "killed, 0 ms: slowest", "ms", Goal::Own(100.0), Failover(Killed, 0)),
    row("leader-killed-0-max", "killed, 0 ms: worst round", "ms", Goal::Own(300.0), Failover(Killed, 0)),
    row("leader-killed-5-failed", "killed, 5 ms: failed", "", Goal::Own(0.0), Failover(Killed, 5)),
    row("leader-killed-5-median", "killed, 5 ms: slowest", "ms", Goal::Own(100.0), Failover(Killed, 5)),
    row("leader-killed-5-max", "killed, 5 ms: worst round", "ms", Goal::Own(300.0), Failover(Killed, 5)),
    row("leader-silent-0-failed", "silent, 0 ms: failed", "", Goal::Own(0.0), Failover(Silent, 0)),
    row("leader-silent-0-median", "silent, 0 ms: slowest", "ms", Goal::Own(100.0), Failover(Silent, 0)),
    row("leader-silent-0-max", "silent, 0 ms: worst round", "ms", Goal::Own(100.0), Failover(Silent, 0)),
    row("leader-silent-5-failed", "silent, 5 ms: failed", "", Goal::Own(0.0), Failover(Silent, 5)),
    row("leader-silent-5-median", "silent, 5 ms: slowest", "ms", Goal::Own(100.0), Failover(Silent, 5)),
    row("leader-silent-5-max", "silent, 5 ms: worst round", "ms", Goal::Own(100.0), Failover(Silent, 5)),
    row("leader-stopped-0-failed", "stopped, 0 ms: failed", "", Goal::Own(0.0), Failover(Stopped, 0)),
    row("leader-stopped-0-median", "stopped, 0 ms: slowest", "ms", Goal::Own(100.0), Failover(Stopped, 0)),
    row("leader-stopped-0-max", "stopped, 0 ms: worst round", "ms", Goal::Own(100.0), Failover(Stopped, 0)),
    row("leader-stopped-5-failed", "stopped, 5 ms: failed", "", Goal::Own(0.0), Failover(Stopped, 5)),
    row("leader-stopped-5-median", "stopped, 5 ms: slowest", "ms", Goal::Own(100.0), Failover(Stopped, 5)),
    row("leader-stopped-5-max", "stopped, 5 ms: worst round", "ms", Goal::Own(100.0), Failover(Stopped, 5)),
    row("limit-needed", "2 GB of data: the limit it works in", "MiB", Goal::None, Group::Limited),
    row("limit-start", "in that limit: start after kill -9", "ms", Goal::None, Group::Limited),
    row("limit-get-p50", "in that limit: get, p50", "µs", Goal::None, Group::Limited),
    row("limit-get-p99", "in that limit: get, p99", "µs", Goal::None, Group::Limited),
    row("limit-put-p50", "in that limit: put, p50", "µs", Goal::None, Group::Limited),
    row("limit-put-p99", "in that limit: put, p99", "µs", Goal::None, Group::Limited),
    row("full-1000", "full of 1,000 B: peak memory / limit", "×", Goal::Own(0.9), Group::Full),
    row("full-64", "full of 64 B: peak memory / limit", "×", Goal::Own(0.9), Group::Full),
];

pub fn list() -> String {
    ROWS.iter().fold(String::new(), |mut text, row| {
        writeln!(text, "{:23} {}{}", row.name, row.title, row.goal.text()).expect("a String grows");
        text
    })
}

/// The rows whose name, or the beginning of whose name, is in `only`; all if that is empty.
pub fn selected(only: &[String]) -> Result<Vec<&'static Row>, String> {
    let is_meant = |row: &Row, part: &String| {
        row.name.strip_prefix(part.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    if let Some(unknown) = only.iter().find(|part| !ROWS.iter().any(|row| is_meant(row, part))) {
        return Err(format!("no row is called {unknown}; there are:\n{}", list()));
    }
    Ok(ROWS.iter().filter(|row| only.is_empty() || only.iter().any(|part| is_meant(row, part))).collect())
}

impl Goal {
    fn text(self) -> String {
        match self {
            Goal::None => String::new(),
            Goal::Ratio(most) | Goal::Own(most) => format!(", goal ≤ {most}"),
        }
    }
}

/// The median and the extremes.
#[derive(Debug, PartialEq)]
pub struct Spread {
    pub median: f64,
    pub least: f64,
    pub most: f64,
}

impl Spread {
    /// Returns `None` if there are no values.
    pub fn of(values: &[f64]) -> Option<Spread> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (&least, &most) = (sorted.first()?, sorted.last()?);
        let middle = sorted.len() / 2;
        let median =
            if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 };
        Some(Spread { median, least, most })
    }
}

/// The values of a row, one per round and server.
#[derive(Debug, Default)]
pub struct Values {
    pub ours: Vec<f64>,
    pub theirs: Vec<f64>,
}

impl Values {
    /// The ratio that the goal limits. Values of the same round are compared, so that noise hits both.
    fn ratio(&self, goal: Goal) -> Option<Spread> {
        let pairs = self.ours.iter().zip(&self.theirs);
        match goal {
            Goal::Own(_) => Spread::of(&self.ours),
            Goal::None | Goal::Ratio(_) => {
                Spread::of(&pairs.map(|(ours, theirs)| ours / theirs).collect::<Vec<_>>())
            }
        }
    }
}

/// Prints each row when it is known.
pub struct Table {
    done: Vec<Value>,
    pub failed: Vec<&'static str>,
}

impl Table {
    pub fn begin() -> Table {
        println!(
            "{:36} {:>9} {:>9} {:6} {:>6}  {:13} goal",
            "work", "this etcd", "the other", "", "ratio", "spread"
        );
        Table { done: Vec::new(), failed: Vec::new() }
    }

    pub fn add(&mut self, row: &'static Row, values: Result<Values, String>) {
        let result = values.and_then(|values| {
            let ratio = values.ratio(row.goal).ok_or("nothing was measured")?;
            Ok((ratio, values))
        });
        let (ratio, values) = match result {
            Ok(result) => result,
            Err(why) => {
                println!("{:36} FAILED: {why}", row.title);
                self.failed.push(row.name);
                self.done.push(json!({ "name": row.name, "title": row.title, "error": why }));
                return;
            }
        };
        let median = |values: &[f64]| Spread::of(values).map_or("-".to_owned(), |it| number(it.median));
        let (goal, is_met) = match row.goal {
            Goal::None => (None, None),
            Goal::Ratio(most) | Goal::Own(most) => (Some(most), Some(ratio.median <= most)),
        };
        let verdict = match (goal, is_met) {
            (Some(goal), Some(true)) => format!("≤ {goal}"),
            (Some(goal), _) => format!("≤ {goal}, missed"),
            (None, _) => String::new(),
        };
        println!(
            "{:36} {:>9} {:>9} {:6} {:>6}  {:13} {verdict}",
            row.title,
            median(&values.ours),
            median(&values.theirs),
            row.unit,
            number(ratio.median),
            format!("{}–{}", number(ratio.least), number(ratio.most)),
        );
        self.done.push(json!({
            "name": row.name, "title": row.title, "unit": row.unit,
            "ours": values.ours, "theirs": values.theirs,
            "ratio": ratio.median, "spread": [ratio.least, ratio.most],
            "goal": goal, "met": is_met,
        }));
    }

    pub fn json(&self) -> String {
        format!("{:#}\n", Value::from(self.done.clone()))
    }
}

/// Formats a number with three significant digits, or with all digits before the point.
fn number(value: f64) -> String {
    let decimals = if value >= 100.0 {
        0
    } else if value >= 10.0 {
        1
    } else {
        2
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_that_of_the_rounds() {
        assert_eq!(Spread::of(&[3.0, 1.0, 2.0]), Some(Spread { median: 2.0, least: 1.0, most: 3.0 }));
        assert_eq!(Spread::of(&[4.0, 1.0]), Some(Spread { median: 2.5, least: 1.0, most: 4.0 }));
        assert_eq!(Spread::of(&[]), None);
        let values = Values { ours: vec![1.0, 4.0, 3.0], theirs: vec![2.0, 4.0, 4.0] };
        assert_eq!(values.ratio(Goal::Ratio(1.0)), Some(Spread { median: 0.75, least: 0.5, most: 1.0 }));
        assert_eq!(values.ratio(Goal::Own(1.0)), Some(Spread { median: 3.0, least: 1.0, most: 4.0 }));
    }

    #[test]
    fn rows_are_selected_by_name_or_its_beginning() {
        let names = |only: &[&str]| -> Result<Vec<&str>, String> {
            let only: Vec<String> = only.iter().map(ToString::to_string).collect();
            Ok(selected(&only)?.iter().map(|row| row.name).collect())
        };
        assert_eq!(names(&["get"]), Ok(vec!["get", "get-serializable"]));
        assert_eq!(names(&["put-1", "txn"]), Ok(vec!["put-1", "txn"]));
        assert_eq!(names(&[]).map(|all| all.len()), Ok(ROWS.len()));
        assert!(names(&["pu"]).is_err());
    }

    #[test]
    fn numbers_have_three_digits() {
        assert_eq!([0.123, 12.34, 1234.4].map(number), ["0.12", "12.3", "1234"]);
    }
}
