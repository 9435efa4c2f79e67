//! Decides from the facts whether the cluster is healthy, and names the commands that help.

use std::collections::BTreeSet;

use detcd_core::ClientError;
use detcd_driver::{DISK_FULL, KEEP_BOTH_COPIES, LOGS_DIFFER, OLD_DATA_ELSEWHERE, PEER_LOST_DATA};
use serde::Serialize;

use super::facts::{Facts, Member, Metrics, Quantiles};
use super::finding::{Finding, Findings, Severity};
use super::platform::Platform;
use super::remedy::{Remedy, adapt_etcdctl};
use crate::cli::shell_quote;
use crate::go::human_size;

#[derive(Debug, Serialize)]
pub struct Report {
    pub healthy: bool,
    /// One line, with the most important finding.
    pub verdict: String,
    pub findings: Vec<Finding>,
    #[serde(flatten)]
    pub facts: Facts,
}

/// Limits of etcd's documentation for the p99, in milliseconds.
pub const FSYNC_MAX: f64 = 10.0;
pub const COMMIT_MAX: f64 = 25.0;
const MEASURED_MIN: u64 = 1000;

/// The largest difference of clocks without a warning. HTTP dates have only whole seconds.
const CLOCK_SECONDS_MAX: i64 = 2;
const DAY: u64 = 86_400;
const EXPIRY_DAYS_MIN: u64 = 14;
/// etcd rejects requests if this many entries are not applied yet.
const BEHIND_MAX: u64 = 5000;
const FULL_PERCENT: i64 = 80;
/// Errors of authentication and authorization, which say nothing about the cluster's health.
const REFUSED: [&str; 5] = [
    ClientError::UserEmpty.text(),
    ClientError::InvalidAuthToken.text(),
    ClientError::AuthFailed.text(),
    ClientError::NoPasswordUser.text(),
    ClientError::PermissionDenied.text(),
];
/// Free space in the file that is worth a defragmentation.
const FREE_BYTES: i64 = 100 << 20;

impl Report {
    pub fn new(facts: Facts) -> Report {
        let findings = findings(&facts);
        let healthy = !findings.iter().any(|finding| finding.severity == Severity::Problem);
        let verdict = match (findings.first(), healthy) {
            (None, _) => format!("healthy: {}", summary(&facts)),
            (Some(first), true) => format!("healthy, with a warning: {}", first.line()),
            (Some(first), false) => format!("unhealthy: {}", first.line()),
        };
        Report { healthy, verdict, findings, facts }
    }
}

/// The number of members that answer, and of those that can fail.
pub fn summary(facts: &Facts) -> String {
    let (all, up, needed) = facts.quorum();
    let answer = match (all, up) {
        (0, _) => return "no member list".to_owned(),
        (1, 1) => "the only member answers".to_owned(),
        (all, up) if all == up => format!("all {all} voting members answer"),
        (all, 1) => format!("1 of {all} voting members answers"),
        (all, up) => format!("{up} of {all} voting members answer"),
    };
    let failures = match up.checked_sub(needed) {
        None => format!("{needed} are needed"),
        Some(0) => "none of them can fail".to_owned(),
        Some(1) => "one of them can fail".to_owned(),
        Some(more) => format!("{more} of them can fail"),
    };
    if all == 1 { answer } else { format!("{answer}, {failures}") }
}

/// All findings, the most important first.
fn findings(facts: &Facts) -> Vec<Finding> {
    let mut found = Findings { list: Vec::new(), platform: facts.platform.clone() };
    for member in &facts.members {
        disk(member, &mut found);
    }
    let has_two_histories = histories(facts, &mut found);
    quorum(facts, has_two_histories, &mut found);
    alarms(facts, &mut found);
    for member in &facts.members {
        answers(facts, member, &mut found);
    }
    differences(facts, &mut found);
    let has_alarm = facts.alarms.iter().any(|alarm| alarm.alarm == "NOSPACE");
    for member in &facts.members {
        data(member, has_alarm, &mut found);
        if let Some(metrics) = &member.metrics {
            machine(member, metrics, &mut found);
        }
    }
    size(facts, &mut found);
    let mut found = found.list;
    found.sort_by_key(|finding| finding.severity);
    found.iter_mut().for_each(|finding| adapt_etcdctl(facts, finding));
    found
}

fn has_quorum(facts: &Facts) -> bool {
    facts.members.iter().any(Member::has_quorum)
}

fn size(facts: &Facts, found: &mut Findings) {
    let Platform::Chart(chart) = &facts.platform else { return };
    let (voters, replicas) = (facts.voters().count(), chart.replicas);
    if facts.command.cluster && has_quorum(facts) && voters != replicas {
        let text = format!(
            "the chart's `replicas` is {replicas}, but the number of voters is {voters}: the pods add and remove members \
             themselves, so change the size only by `replicas`"
        );
        found.add(Severity::Warning, &text, facts.leader().as_slice(), Remedy::ReadLog);
    }
}

fn disk(member: &Member, found: &mut Findings) {
    if member.is_disk_full() {
        let name = member.label();
        let text = format!(
            "the disk of {name} is full: it stores nothing new, and goes on by itself once there is space"
        );
        found.add(Severity::Problem, &text, &[member], Remedy::FreeDisk);
    }
}

/// Reports a member that founded another cluster, from an empty data directory and another `--initial-cluster`.
fn other_cluster(facts: &Facts, member: &Member, cluster: &str, found: &mut Findings) {
    let name = member.label();
    let mut ours = facts.members.iter().filter(|member| member.own_status().is_some());
    let (Some(healthy), false) = (ours.next(), member.peer_urls.is_empty()) else {
        let text = format!("{name} belongs to another cluster ({cluster})");
        return found
            .problem(text, format!("etcdctl --endpoints {} member list", shell_quote(&member.endpoint)));
    };
    let text = format!(
        "{name} has begun a cluster of its own ({cluster}): its data directory was empty and its --initial-cluster wrong{}",
        found.manual(
            ". Stop it, set its data directory aside, and start it with the settings that this prints"
        )
    );
    let (endpoint, urls) = (shell_quote(&healthy.endpoint), shell_quote(&member.peer_urls.join(",")));
    let command =
        format!("etcdctl --endpoints {endpoint} member replace {} {urls} --remove-first", member.id);
    found.replace(facts, &text, member, &command);
}

/// Whether the member refuses to answer this user.
fn needs_user(member: &Member) -> bool {
    let read = member.linearizable_read.as_ref().and_then(|read| read.error.as_deref());
    member.error.as_deref().or(read).is_some_and(|error| REFUSED.iter().any(|text| error.contains(text)))
}

/// Reports members that have lost their data. Returns whether some of them have begun a second history.
fn histories(facts: &Facts, found: &mut Findings) -> bool {
    let named = |prefix: &str| -> BTreeSet<&str> {
        let errors = facts.members.iter().filter_map(Member::own_status).flat_map(|status| &status.errors);
        errors.filter_map(|error| error.strip_prefix(prefix)).collect()
    };
    if let Some(fork) = named(LOGS_DIFFER).first() {
        let text = format!(
            "members have committed different writes, as after a rollback of disks: {fork}. {KEEP_BOTH_COPIES}. Then replace the members without a leader"
        );
        found.problem(text, "etcdctl endpoint status --cluster");
        return true;
    }
    let holders: Vec<_> = named(OLD_DATA_ELSEWHERE).into_iter().map(|id| facts.member(id)).collect();
    if let Some(holder) = holders.first() {
        let steps = if found.is_chart() {
            "restore from there"
        } else {
            "first stop the others and move their data directories aside"
        };
        let text = format!(
            "the cluster has two histories: the old data is on {}, and the others have lost theirs and begun anew. To keep \
             the old data, {steps}",
            holders.iter().map(Member::label).collect::<Vec<_>>().join(" and ")
        );
        found.add(Severity::Problem, &text, &[holder], Remedy::ForceNewCluster);
        return true;
    }
    for id in named(PEER_LOST_DATA) {
        let steps = found.manual(": mount its disk, or move its data directory aside");
        let text = format!("{} has lost its data{steps}", facts.name_of(id));
        let replace = format!("etcdctl member replace {id} {} --remove-first", peer_urls(facts, id));
        found.replace(facts, &text, &facts.member(id), if has_quorum(facts) { &replace } else { "" });
    }
    false
}

/// Names the member that can go on alone, if the members that answer show which has the most of one history.
fn survivor(facts: &Facts, down: &str, found: &mut Findings) {
    let lost = |member: &Member| format!("{PEER_LOST_DATA}{}", member.id);
    let statuses = facts.members.iter().filter_map(Member::own_status);
    let errors: Vec<&String> = statuses.flat_map(|status| &status.errors).collect();
    let ranked: Vec<_> = facts
        .voters()
        .filter(|member| !errors.contains(&&lost(member)))
        .filter_map(|member| Some((member.own_status()?, member.label(), &member.id)))
        .map(|(status, name, id)| (status.committed_index, status.revision, status.applied_index, name, id))
        .collect();
    let Some((_, revision, applied, name, id)) = ranked.iter().max().copied() else { return };
    // In one history, a member that has applied more has no lower revision.
    let contradicts = ranked.iter().any(|other| other.2 <= applied && other.1 > revision);
    if contradicts || facts.differs() {
        let text = "the members that answer hold different histories: keep all data directories, and compare their keys";
        found.warning(text.to_owned(), "etcdctl get --prefix '' --keys-only --consistency s");
    } else if revision <= 1 {
        found.warning(format!("{name} has never stored a key: the data may be on {down} only"), "");
    } else {
        let text = format!(
            "only if {down} can never come back: {name} has the newest data and can go on alone, and new members join it"
        );
        found.add(Severity::Warning, &text, &[&facts.member(id)], Remedy::ForceNewCluster);
    }
}

fn quorum(facts: &Facts, has_two_histories: bool, found: &mut Findings) {
    if facts.members.iter().any(needs_user) {
        found.problem(
            "the cluster does not answer without a valid user".to_owned(),
            "etcdctl diagnose --user NAME",
        );
    } else if facts.members.iter().all(|member| member.status.is_none()) {
        let why = facts.members.iter().find_map(|member| member.error.as_deref()).unwrap_or_default();
        let text = format!("no member answers: {why}");
        match facts.platform {
            // Without a shell, ETCDCTL_ENDPOINTS cannot be unset, and it excludes --endpoints.
            Platform::Chart(_) | Platform::Pod if facts.command.has_variable => {
                let text = format!("{text}. Run `etcdctl diagnose` in another member's pod too");
                found.add(Severity::Problem, &text, facts.members.first().as_slice(), Remedy::ReadLog);
            }
            Platform::Kubeadm if !facts.command.tls => found.problem(text, "etcdctl diagnose"),
            _ => found.problem(text, "etcdctl diagnose --endpoints HOST:2379,HOST:2379"),
        }
    } else if !has_quorum(facts) {
        let text = format!("the cluster has no quorum and takes no writes: {}", summary(facts));
        let down: Vec<&Member> = facts.voters().filter(|member| member.own_status().is_none()).collect();
        found.add(Severity::Problem, &text, &down, Remedy::Start);
        let down = down.into_iter().map(Member::label).collect::<Vec<_>>().join(" and ");
        if !down.is_empty() && !has_two_histories {
            survivor(facts, &down, found);
        }
    }
}

fn alarms(facts: &Facts, found: &mut Findings) {
    let revision = facts.members.iter().filter_map(Member::own_status).map(|it| it.revision).max();
    let disarm = if found.is_chart() { "; `etcdctl alarm disarm` must follow its replacement" } else { "" };
    for alarm in &facts.alarms {
        let name = facts.name_of(&alarm.member);
        match alarm.alarm.as_str() {
            "NOSPACE" => {
                let revision = revision.unwrap_or(0);
                let compact =
                    format!("etcdctl compaction {revision}; etcdctl defrag --cluster; etcdctl alarm disarm");
                let (advice, command) = match keys_fill_quota(facts) {
                    Some(true) => (
                        "; delete keys, as they fill the quota, or raise --quota-backend-bytes",
                        "etcdctl space".to_owned(),
                    ),
                    Some(false) => ("", compact),
                    None => (
                        "; if it comes back, keys fill the quota: delete some or raise --quota-backend-bytes",
                        compact,
                    ),
                };
                let text = "has no space left, and the cluster takes no writes (alarm NOSPACE)";
                found.problem(format!("{name} {text}{advice}"), command);
            }
            "CORRUPT" if facts.is_outvoted(&alarm.member) => found.replace(
                facts,
                &format!("{name} holds other data than a majority (alarm CORRUPT), and may have the only copy of some writes, so save a snapshot of it first{disarm}"),
                &facts.member(&alarm.member),
                &format!(
                    "etcdctl member replace {} {} --remove-first",
                    alarm.member,
                    peer_urls(facts, &alarm.member)
                ),
            ),
            // etcd blames any follower that differs from the leader, and no member if there is no majority.
            "CORRUPT" => found.problem(
                "members hold different data, and it is not clear which is right (alarm CORRUPT)".to_owned(),
                "etcdctl endpoint hashkv --cluster",
            ),
            other => found.problem(format!("{name} has the alarm {other}"), "etcdctl alarm list"),
        }
    }
}

/// The peer URLs with which a member can join again, or a placeholder.
fn peer_urls(facts: &Facts, id: &str) -> String {
    let member = facts.members.iter().find(|member| member.id == id && !member.peer_urls.is_empty());
    member.map_or("http://HOST:2380".to_owned(), |member| shell_quote(&member.peer_urls.join(",")))
}

/// Whether a compaction of old revisions cannot free much. `None` if unread keys decide that.
fn keys_fill_quota(facts: &Facts) -> Option<bool> {
    let statuses = || facts.members.iter().filter_map(Member::own_status);
    let quotas = statuses().map(|status| status.quota_bytes);
    let half = quotas.filter(|quota| *quota > 0).min().unwrap_or(i64::MAX) / 2;
    match &facts.prefixes {
        Some(prefixes) if prefixes.largest.total.bytes > half.unsigned_abs() => Some(true),
        Some(prefixes) if prefixes.is_complete => Some(false),
        // The bytes in use include old revisions, so they are only an upper bound for the keys.
        _ => statuses().all(|status| status.db_bytes_in_use <= half).then_some(false),
    }
}

fn answers(facts: &Facts, member: &Member, found: &mut Findings) {
    let name = member.label();
    if needs_user(member) {
        return;
    }
    if let Some(cluster) = &member.other_cluster {
        return other_cluster(facts, member, cluster, found);
    }
    if let Some(error) = &member.error {
        // A member that has not started has no endpoint.
        let is_named = member.endpoint == name || member.endpoint.is_empty();
        let place = if is_named { String::new() } else { format!(" at {}", member.endpoint) };
        let text = format!("{name} does not answer{place}: {error}");
        let is_linked = |other: &&Member| {
            let metrics = other.metrics.as_ref();
            metrics.is_some_and(|metrics| metrics.connected_peers.contains(&member.id))
        };
        // A member that hangs keeps its connections.
        match facts.members.iter().find(is_linked).filter(|_| !member.id.is_empty() && !member.is_connected) {
            Some(other) => {
                let text = format!("{text}; but it is connected to {}", other.label());
                found.warning(
                    text,
                    format!("etcdctl --endpoints {} endpoint health", shell_quote(&member.endpoint)),
                );
            }
            None => found.add(Severity::Problem, &text, &[member], Remedy::ReadLog),
        }
    }
    let mut reads = [&member.serializable_read, &member.linearizable_read].into_iter().flatten();
    let failed = reads.find_map(|read| read.error.as_ref());
    if let Some(error) = failed.filter(|_| has_quorum(facts) && !member.is_disk_full()) {
        let text = format!("{name} does not answer reads: {error}");
        found.add(Severity::Problem, &text, &[member], Remedy::ReadLog);
    }
    if let Some(status) = &member.status {
        let is_reported = |error: &str| {
            [DISK_FULL, LOGS_DIFFER, OLD_DATA_ELSEWHERE, PEER_LOST_DATA]
                .iter()
                .any(|text| error.starts_with(text))
        };
        let others = status.errors.iter().filter(|error| !is_reported(error));
        for error in others.filter(|_| has_quorum(facts)) {
            found.problem(format!("{name} reports: {error}"), "etcdctl endpoint status --cluster -w table");
        }
    }
    if member.is_learner && member.status.is_some() {
        let text = format!("{name} is a learner and does not vote yet");
        if found.is_chart() {
            found.warning(format!("{text}: it is promoted automatically once it has caught up"), "");
        } else {
            found.warning(text, format!("etcdctl member promote {}", member.id));
        }
    }
}

fn differences(facts: &Facts, found: &mut Findings) {
    if facts.differs() {
        let revision = facts.hashes.revision;
        found.problem(
            format!("members hold different data at revision {revision}"),
            format!("etcdctl endpoint hashkv --cluster --rev {revision}"),
        );
    }
    let statuses = || facts.members.iter().filter_map(Member::own_status);
    let versions: BTreeSet<&str> = statuses().map(|status| status.version.as_str()).collect();
    if versions.len() > 1 {
        let versions = versions.into_iter().collect::<Vec<_>>().join(" and ");
        found.warning(format!("members run different versions: {versions}"), "");
    }
    clocks(facts, found);
    let committed = statuses().map(|status| status.committed_index).max().unwrap_or(0);
    for member in &facts.members {
        let Some(status) = member.own_status().filter(|_| !member.is_disk_full()) else { continue };
        let behind = committed.saturating_sub(status.applied_index);
        if behind > BEHIND_MAX {
            let text = format!("{} is {behind} log entries behind", member.label());
            found.warning(text, "etcdctl endpoint status --cluster -w table");
        }
    }
}

/// Names the clock that differs most from the middle one. Of two clocks, either can be wrong.
fn clocks(facts: &Facts, found: &mut Findings) {
    let clocks =
        facts.members.iter().filter_map(|member| Some((member.clock_ahead_seconds?, member.label())));
    let mut clocks: Vec<(i64, &str)> = clocks.collect();
    clocks.sort_unstable();
    let (Some(slow), Some(fast)) = (clocks.first(), clocks.last()) else { return };
    if fast.0 - slow.0 <= CLOCK_SECONDS_MAX {
        return;
    }
    let middle = clocks.get(clocks.len() / 2).unwrap_or(fast);
    let (wrong, other, word) = if middle.0 - slow.0 > fast.0 - middle.0 && clocks.len() > 2 {
        (slow, fast, "behind")
    } else {
        (fast, slow, "ahead of")
    };
    let difference = span((fast.0 - slow.0).unsigned_abs());
    let text = format!("the clock of {} is {difference} {word} that of {}", wrong.1, other.1);
    let member = facts.members.iter().find(|member| member.label() == wrong.1);
    found.add(Severity::Warning, &text, member.as_slice(), Remedy::OnMachine("timedatectl"));
}

/// Warns of a nearly full quota and of free space in the file. `has_alarm`: whether NOSPACE is reported already.
fn data(member: &Member, has_alarm: bool, found: &mut Findings) {
    let (name, Some(status)) = (member.label(), &member.status) else { return };
    if !has_alarm && status.quota_bytes > 0 && status.db_bytes > status.quota_bytes / 100 * FULL_PERCENT {
        let (size, quota) = (human_size(status.db_bytes), human_size(status.quota_bytes));
        found.warning(format!("{name} has used {size} of its quota of {quota}"), "etcdctl space");
    }
    let free = status.db_bytes - status.db_bytes_in_use;
    if free > FREE_BYTES.max(status.db_bytes / 2) {
        let text = format!("{} of the database file of {name} are free", human_size(free));
        found.warning(text, format!("etcdctl --endpoints {} defrag", shell_quote(&member.endpoint)));
    }
}

fn machine(member: &Member, metrics: &Metrics, found: &mut Findings) {
    let name = member.label();
    let slow = |quantiles: Option<Quantiles>, limit| {
        quantiles.filter(|quantiles| quantiles.exceed(limit)).map(|quantiles| quantiles.p99_milliseconds)
    };
    let mut warn = |text: String, remedy| found.add(Severity::Warning, &text, &[member], remedy);
    if let Some(milliseconds) = slow(metrics.wal_fsync, FSYNC_MAX) {
        let text = format!("the disk of {name} is slow: WAL fsync p99 is {milliseconds:.0} ms");
        warn(text, Remedy::OnMachine("iostat -x 1"));
    } else if let Some(milliseconds) = slow(metrics.backend_commit, COMMIT_MAX) {
        let text = format!("the disk of {name} is slow: backend commit p99 is {milliseconds:.0} ms");
        warn(text, Remedy::OnMachine("iostat -x 1"));
    }
    if let (Some(changes), Some(running)) = (metrics.leader_changes, metrics.running_seconds)
        && changes >= 4
        && changes * 3600 > running
    {
        warn(format!("{name} has seen {changes} leader changes in {}", span(running)), Remedy::ReadLog);
    }
    if let (Some(open), Some(limit)) = (metrics.open_files, metrics.open_files_max)
        && open > limit / 5 * 4
    {
        warn(format!("{name} has {open} open files, and {limit} is the limit"), Remedy::RaiseFileLimit);
    }
    for (file, seconds) in &metrics.certificates {
        let remedy = Remedy::InspectCertificate(file);
        let left = u64::try_from(*seconds).unwrap_or(0);
        if left == 0 {
            found.add(Severity::Problem, &format!("{file} of {name} has expired"), &[member], remedy);
        } else if left < EXPIRY_DAYS_MIN * DAY {
            let text = format!("{file} of {name} expires in {}", span(left));
            found.add(Severity::Warning, &text, &[member], remedy);
        }
    }
}

impl Quantiles {
    /// Whether the 99th percentile is above `limit` milliseconds. False if there are too few measurements.
    pub fn exceed(&self, limit: f64) -> bool {
        self.count >= MEASURED_MIN && self.p99_milliseconds > limit
    }
}

/// Formats a duration in a single unit, such as `5 min`.
pub fn span(seconds: u64) -> String {
    let (count, unit) = match seconds {
        0..120 => (seconds, "s"),
        120..7200 => (seconds / 60, "min"),
        7200..172_800 => (seconds / 3600, "h"),
        _ => (seconds / DAY, "days"),
    };
    format!("{count} {unit}")
}
