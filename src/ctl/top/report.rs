//! Filters, groups and sorts the members' flows. `-w json` prints the result.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use clap::ValueEnum;
use detcd_runtime_tokio::process::clock;
use serde::Serialize;

use super::id::Id;
use super::metric::{Figures, Metric, format_micros};
use super::sample::{Call, Flow, MemberLoad, Source, escape};

/// A host's anonymous connections may be different programs, so up to this many get separate rows.
const CONNECTION_ROWS: usize = 8;
/// Shares of its host's cost from which a connection gets a row. The first share that leaves few rows applies.
const CONNECTION_SHARES: [f64; 3] = [0.0, 0.02, 0.25];
/// Calls that are old by nature. They are listed last, or they would hide a slow request.
const LONG_LIVED: [&str; 5] = ["Watch", "LeaseKeepAlive", "Observe", "Lock", "Campaign"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    #[default]
    Client,
    Connection,
    Prefix,
    Method,
}

#[derive(Debug, Default)]
pub struct Query {
    pub by: Grouping,
    pub sort: Metric,
    pub client: Option<String>,
    pub prefix: Option<String>,
    pub limit: Option<usize>,
}

#[derive(Debug, Serialize)]
pub struct Report<'a> {
    pub time: String,
    pub by: Grouping,
    pub sort: Metric,
    pub members: &'a [MemberLoad],
    /// Before the filters.
    pub total: Figures,
    /// The counts are taken after the filters and before the limit.
    pub row_count: usize,
    pub call_count: usize,
    pub rows: Vec<Row>,
    pub calls: Vec<&'a Call>,
}

#[derive(Debug, Serialize)]
pub struct Row {
    pub name: String,
    /// Of the cluster's cost, from 0 to 1.
    pub share: f64,
    #[serde(flatten)]
    pub figures: Figures,
    /// The heaviest client with its heaviest connection, and the heaviest method with its heaviest prefix.
    #[serde(flatten)]
    pub heaviest: Source,
}

impl Query {
    /// A filter can be raw text, or escaped as the table shows it.
    fn matches(&self, source: &Source) -> bool {
        let passes = |filter: &Option<String>, test: &dyn Fn(&str) -> bool| {
            filter.as_ref().is_none_or(|filter| test(filter) || test(&escape(filter)))
        };
        let Source { client, address, connection, prefix, .. } = source;
        passes(&self.client, &|name| {
            let host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
            name == client
                || name == address
                || Some(name) == host
                || connection.is_some() && Id::parse(name) == *connection
        }) && passes(&self.prefix, &|start| {
            prefix.starts_with(start) || !prefix.is_empty() && start.starts_with(prefix)
        })
    }
}

impl<'a> Report<'a> {
    pub fn new(members: &'a [MemberLoad], query: &Query) -> Report<'a> {
        let mut flows = Vec::from_iter(members.iter().flat_map(|member| &member.flows));
        let total = sum(&flows);
        flows.retain(|flow| query.matches(&flow.source));
        let separate = separate_connections(&flows);
        let groups = group(&flows, |source| match query.by {
            Grouping::Prefix => (source.prefix.as_str(), "", None),
            Grouping::Method => (source.method.as_str(), "", None),
            Grouping::Client if !separate.contains(&connection(source)) => {
                (source.client_label(), source.kind, None)
            }
            _ => (source.caller_label(), source.kind, connection(source)),
        });
        let mut rows = Vec::from_iter(groups.into_iter().map(|((name, ..), flows)| {
            let figures = sum(&flows);
            let share = figures[Metric::Cost] / total[Metric::Cost].max(f64::MIN_POSITIVE);
            let heaviest = heaviest_source(&flows, query.sort).unwrap_or_default();
            Row { name: name.to_owned(), share: (share * 1e4).round() / 1e4, figures, heaviest }
        }));
        rows.sort_by(|one, other| compare(&other.figures, &one.figures, query.sort));

        let calls = members.iter().flat_map(|member| &member.calls);
        let mut calls = Vec::from_iter(calls.filter(|call| query.matches(&call.source)));
        calls.sort_by_key(|call| match LONG_LIVED.contains(&call.source.method.as_str()) {
            false => (false, Reverse(call.elapsed_ms)),
            true => (true, Reverse(call.cost_us)),
        });
        let (row_count, call_count) = (rows.len(), calls.len().max(sum(&flows)[Metric::Running] as usize));
        if let Some(limit) = query.limit {
            rows.truncate(limit);
            calls.truncate(limit);
        }
        let time = clock::rfc3339(clock::wall_nanos(), 3);
        Report { time, by: query.by, sort: query.sort, members, total, row_count, call_count, rows, calls }
    }
}

/// A member and the ID there. `None` for the connections that a member has merged.
type ConnectionKey<'a> = Option<(&'a str, Id)>;

fn connection(source: &Source) -> ConnectionKey<'_> {
    Some((&source.member, source.connection?))
}

fn sum(flows: &[&Flow]) -> Figures {
    flows.iter().fold(Figures::default(), |sum, flow| sum.plus(flow.figures))
}

fn compare(one: &Figures, other: &Figures, sort: Metric) -> Ordering {
    let by = |metric: Metric| one[metric].total_cmp(&other[metric]);
    by(sort).then(by(Metric::Cost)).then(by(Metric::Running))
}

fn group<'a, K: Ord>(flows: &[&'a Flow], key: impl Fn(&'a Source) -> K) -> BTreeMap<K, Vec<&'a Flow>> {
    let mut groups = BTreeMap::<K, Vec<_>>::new();
    for flow in flows {
        groups.entry(key(&flow.source)).or_default().push(*flow);
    }
    groups
}

fn heaviest_group<K>(groups: BTreeMap<K, Vec<&Flow>>, sort: Metric) -> Option<Vec<&Flow>> {
    groups.into_values().max_by(|one, other| compare(&sum(one), &sum(other), sort))
}

fn heaviest_source(flows: &[&Flow], sort: Metric) -> Option<Source> {
    let client = heaviest_group(group(flows, |source| (source.kind, &source.client)), sort)?;
    let mut connections = group(&client, connection);
    let merged = connections.remove(&None);
    let caller = &heaviest_group(connections, sort).or(merged)?.first()?.source;
    let method = heaviest_group(group(flows, |source| &source.method), sort)?;
    let work = &heaviest_group(group(&method, |source| &source.prefix), sort)?.first()?.source;
    Some(Source { method: work.method.clone(), prefix: work.prefix.clone(), ..caller.clone() })
}

/// The anonymous connections that get a row of their own. The row of their host has the rest.
fn separate_connections<'a>(flows: &[&'a Flow]) -> BTreeSet<ConnectionKey<'a>> {
    let anonymous = Vec::from_iter(flows.iter().copied().filter(|flow| flow.source.is_anonymous()));
    let of_host = |flows: Vec<&'a Flow>| {
        let (host_cost, mut connections) = (sum(&flows)[Metric::Cost], group(&flows, connection));
        connections.remove(&None);
        for share in CONNECTION_SHARES {
            if connections.len() > CONNECTION_ROWS {
                connections.retain(|_, flows| sum(flows)[Metric::Cost] > share * host_cost);
            }
        }
        connections.into_keys()
    };
    group(&anonymous, |source| &source.client).into_values().flat_map(of_host).collect()
}

/// The first row of `top`, for `diagnose`.
#[derive(Clone, Debug, Serialize)]
pub struct Heaviest {
    pub name: String,
    pub share: f64,
    pub cost_us_per_second: u64,
    pub method: String,
    /// `None` with `--no-keys`.
    pub prefix: Option<String>,
}

impl Heaviest {
    pub fn find(members: &[MemberLoad], with_keys: bool) -> Option<Heaviest> {
        let mut rows = Report::new(members, &Query::default()).rows.into_iter();
        let Row { name, share, figures, heaviest } =
            rows.find(|row| row.share > 0.0 && !row.heaviest.client.is_empty())?;
        let (cost_us_per_second, prefix) =
            (figures[Metric::Cost].ceil() as u64, with_keys.then_some(heaviest.prefix));
        Some(Heaviest { name, share, cost_us_per_second, method: heaviest.method, prefix })
    }
}

impl fmt::Display for Heaviest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cost = format_micros(self.cost_us_per_second as f64);
        write!(f, "{}, {:.0} % of the load ({cost} of work per second)", self.name, self.share * 100.0)?;
        if !self.method.is_empty() {
            write!(f, ", mostly {}", self.method)?;
        }
        self.prefix
            .iter()
            .filter(|prefix| !prefix.is_empty())
            .try_for_each(|prefix| write!(f, " on {prefix}"))
    }
}
