//! The report as one HTML page without scripts and external resources.

use std::fmt::Display;

use super::facts::{Facts, Log, Member, Prefixes, Quantiles, Read, Status};
use super::finding::{Finding, Severity};
use super::verdict::{COMMIT_MAX, FSYNC_MAX, Report, span, summary};
use crate::ctl::space::Prefix;
use crate::go::human_size;

const STYLE: &str = include_str!("page.css");

pub fn page(report: &Report) -> String {
    let Report { facts, findings, healthy, .. } = report;
    let mut page = Page::default();
    page.markup("<!doctype html>\n<html lang=en><meta charset=utf-8>")
        .markup("<meta name=viewport content=\"width=device-width\"><meta name=robots content=noindex>")
        .markup("<title>etcd: ")
        .text(if *healthy { "healthy" } else { "unhealthy" })
        .markup("</title><style>\n")
        .markup(STYLE)
        .markup("</style>\n<main>\n");
    verdict(&mut page, report);
    if let [_, others @ ..] = &findings[..]
        && !others.is_empty()
    {
        page.markup("<h2>Also</h2>\n<ul>");
        others.iter().for_each(|finding| page.finding(finding));
        page.markup("</ul>\n");
    }
    cluster(&mut page, facts);
    page.markup("<h2>Members</h2>\n<div class=cards>");
    facts.members.iter().for_each(|one| member(&mut page, facts, one));
    page.markup("</div>\n");
    if let Some(found) = &facts.prefixes {
        prefixes(&mut page, found);
    }
    facts.logs.iter().for_each(|one| log(&mut page, one));
    command(&mut page, facts);
    page.markup("</main>\n</html>\n");
    page.0
}

/// The page so far. Markup is fixed text; all other text is escaped.
#[derive(Default)]
struct Page(String);

impl Page {
    fn markup(&mut self, markup: &'static str) -> &mut Page {
        self.0.push_str(markup);
        self
    }

    fn text(&mut self, text: impl Display) -> &mut Page {
        for letter in text.to_string().chars() {
            match letter {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                // Bidirectional control characters would reorder the text around them.
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => self.0.push('\u{fffd}'),
                other => self.0.push(other),
            }
        }
        self
    }

    fn row(&mut self, name: &'static str, value: impl Display, mark: Option<Severity>) -> &mut Page {
        self.markup(match mark {
            None => "<dt>",
            Some(Severity::Warning) => "<dt class=warning>",
            Some(Severity::Problem) => "<dt class=problem>",
        });
        self.markup(name).markup("<dd>").text(value).markup("\n")
    }

    fn finding(&mut self, finding: &Finding) {
        self.markup(match finding.severity {
            Severity::Problem => "<li class=problem><b>Problem:</b> ",
            Severity::Warning => "<li class=warning><b>Warning:</b> ",
        });
        self.text(&finding.text).markup(".").command(finding).markup("\n");
    }

    fn command(&mut self, finding: &Finding) -> &mut Page {
        if finding.command.is_empty() {
            return self;
        }
        self.markup(" <span>").text(capital(&finding.advice())).markup(":</span><pre>");
        self.text(&finding.command).markup("</pre>")
    }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or(String::new(), |first| first.to_uppercase().chain(letters).collect())
}

fn verdict(page: &mut Page, report: &Report) {
    let (class, word) = match (report.healthy, report.findings.is_empty()) {
        (true, true) => ("<header class=healthy>", "✓ Healthy"),
        (true, false) => ("<header class=warning>", "! Healthy, with warnings"),
        (false, _) => ("<header class=problem>", "✗ Unhealthy"),
    };
    page.markup(class).markup("<h1>").text(word).markup("</h1><p>");
    match report.findings.first() {
        None => page.text(capital(&summary(&report.facts))).markup(".</p>"),
        Some(first) => {
            // A member's name is not capitalized.
            let is_name = report.facts.members.iter().any(|member| first.text.starts_with(member.label()));
            let text = if is_name { first.text.clone() } else { capital(&first.text) };
            page.text(text).markup(".</p>").command(first)
        }
    };
    page.markup("<small>etcd, ").text(time(&report.facts.time)).markup("</small></header>\n");
}

/// Formats a time as `2006-01-02 15:04:05 UTC`.
fn time(rfc3339: &str) -> String {
    format!("{} UTC", rfc3339.split('.').next().unwrap_or_default().replace('T', " "))
}

fn cluster(page: &mut Page, facts: &Facts) {
    let (_, up, needed) = facts.quorum();
    let leader = match facts.leader() {
        Some(leader) => leader.label().to_owned(),
        None => {
            let known = facts.members.iter().filter_map(|member| member.status.as_ref());
            let known = known.map(|status| status.leader.as_str()).find(|leader| !leader.is_empty());
            known.map_or("none".to_owned(), |id| facts.name_of(id).to_owned())
        }
    };
    let lost = Some(Severity::Problem);
    page.markup("<h2>Cluster</h2>\n<dl>");
    page.row("Quorum", capital(&summary(facts)), lost.filter(|_| up < needed));
    page.row("Leader", &leader, lost.filter(|_| leader == "none"));
    let hashes = &facts.hashes;
    let (count, revision) = (hashes.by_member.len(), hashes.revision);
    let same = match &hashes.error {
        _ if facts.differs() => format!("different at revision {revision}"),
        Some(error) => format!("not compared: {error}"),
        None if count < 2 => "not compared: fewer than two members answer".to_owned(),
        None => format!("equal on {count} members at revision {revision}"),
    };
    page.row("Data", same, lost.filter(|_| facts.differs()));
    if let Some(client) = &facts.heaviest_client {
        page.row("Heaviest client", client, None);
    }
    if !facts.cluster_id.is_empty() {
        page.row("ID", &facts.cluster_id, None);
    }
    page.markup("</dl>\n");
}

fn member(page: &mut Page, facts: &Facts, member: &Member) {
    page.markup("<section><h3>")
        .text(member.label())
        .markup(" <small>")
        .text(role(member))
        .markup("</small></h3>\n<dl>");
    if let Some(error) = &member.error {
        page.row("No answer", error, Some(Severity::Problem));
    }
    let alarms = facts.alarms.iter().filter(|alarm| alarm.member == member.id && !member.id.is_empty());
    let alarms: Vec<&str> = alarms.map(|alarm| alarm.alarm.as_str()).collect();
    if !alarms.is_empty() {
        page.row("Alarms", alarms.join(", "), Some(Severity::Problem));
    }
    if let Some(status) = &member.status {
        state(page, status);
    }
    for (name, read) in
        [("Linearizable read", &member.linearizable_read), ("Serializable read", &member.serializable_read)]
    {
        let Some(Read { milliseconds: took, error }) = read else { continue };
        let text = error.clone().unwrap_or_else(|| milliseconds(*took));
        page.row(name, text, error.as_ref().map(|_| Severity::Problem));
    }
    machine(page, member);
    if !member.endpoint.is_empty() {
        page.row("Endpoint", &member.endpoint, None);
    }
    if !member.id.is_empty() {
        page.row("ID", &member.id, None);
    }
    page.markup("</dl></section>\n");
}

pub fn role(member: &Member) -> &'static str {
    match &member.status {
        None => "no answer",
        Some(_) if member.other_cluster.is_some() => "other cluster",
        Some(_) if member.is_leader() => "leader",
        Some(_) if member.is_learner => "learner",
        Some(_) => "follower",
    }
}

pub fn milliseconds(count: f64) -> String {
    if count < 10.0 { format!("{count:.1} ms") } else { format!("{count:.0} ms") }
}

fn state(page: &mut Page, status: &Status) {
    page.row("Version", &status.version, None);
    page.row("Term", status.term, None);
    let behind = status.committed_index.saturating_sub(status.applied_index);
    let applied = if behind == 0 { "all applied".to_owned() } else { format!("{behind} not applied yet") };
    page.row("Log", format!("{} entries, {applied}", status.committed_index), None);
    let (size, used) = (human_size(status.db_bytes), human_size(status.db_bytes_in_use));
    page.row("Database", format!("{size}, {used} in use"), None);
    if status.quota_bytes > 0 {
        let percent = status.db_bytes.saturating_mul(100) / status.quota_bytes;
        page.row("Quota", format!("{}, {percent} % used", human_size(status.quota_bytes)), None);
    }
}

fn machine(page: &mut Page, member: &Member) {
    let Some(metrics) = &member.metrics else {
        if let Some(error) = &member.metrics_error {
            page.row("Metrics", error, Some(Severity::Warning));
        }
        return;
    };
    // detcd exports its WAL fsyncs under both names. Only etcd has a separate backend commit.
    let commit = metrics.backend_commit.filter(|commit| Some(*commit) != metrics.wal_fsync);
    for (name, measured, limit) in
        [("WAL fsync", metrics.wal_fsync, FSYNC_MAX), ("Backend commit", commit, COMMIT_MAX)]
    {
        let Some(measured) = measured else { continue };
        let Quantiles { p50_milliseconds, p99_milliseconds, .. } = measured;
        let is_slow = measured.exceed(limit);
        let verdict = match (is_slow, p99_milliseconds > limit) {
            (true, _) => "slow: ",
            (false, false) => "fine: ",
            // Too few measurements for a verdict.
            (false, true) => "",
        };
        let (p50, p99) = (milliseconds(p50_milliseconds), milliseconds(p99_milliseconds));
        let text = format!("{verdict}p50 {p50}, p99 {p99} (limit {limit} ms)");
        page.row(name, text, Some(Severity::Warning).filter(|_| is_slow));
    }
    let count = |value: Option<u64>| value.map_or("?".to_owned(), |value| value.to_string());
    let running = metrics.running_seconds.map(|seconds| format!(" in {}", span(seconds))).unwrap_or_default();
    page.row("Leader changes", format!("{}{running}", count(metrics.leader_changes)), None);
    let (pending, failed) = (count(metrics.proposals_pending), count(metrics.proposals_failed));
    page.row("Proposals", format!("{pending} pending, {failed} failed"), None);
    let (open, limit) = (count(metrics.open_files), count(metrics.open_files_max));
    page.row("Open files", format!("{open} of {limit}"), None);
    if let Some(bytes) = metrics.memory_bytes {
        page.row("Memory", human_size(bytes), None);
    }
    if let Some(ahead) = member.clock_ahead_seconds {
        let text = match ahead {
            -1..=1 => "as on this machine".to_owned(),
            2.. => format!("{} ahead of this machine", span(ahead.unsigned_abs())),
            _ => format!("{} behind this machine", span(ahead.unsigned_abs())),
        };
        page.row("Clock", text, None);
    }
    for (file, seconds) in &metrics.certificates {
        let is_over = *seconds <= 0;
        let text = if is_over {
            "has expired".to_owned()
        } else {
            format!("valid for {}", span(seconds.unsigned_abs()))
        };
        page.row("Certificate", format!("{file}: {text}"), Some(Severity::Problem).filter(|_| is_over));
    }
}

fn prefixes(page: &mut Page, prefixes: &Prefixes) {
    page.markup("<h2>Largest prefixes</h2>\n<p>");
    let total = &prefixes.largest.total;
    page.text(format!("{} in {} keys.", human_size(total.bytes), total.keys));
    if let Some(error) = &prefixes.error {
        page.text(format!(" Reading ended early: {error}."));
    } else if !prefixes.is_complete {
        page.markup(" These are the first keys only; <code>etcdctl space</code> counts all.");
    }
    page.markup("</p>\n<div class=tables>");
    table(page, "By size", &prefixes.largest.by_bytes);
    table(page, "By number of writes", &prefixes.largest.by_versions);
    page.markup("</div>\n");
}

fn table(page: &mut Page, title: &'static str, prefixes: &[Prefix]) {
    page.markup("<table><caption>").markup(title);
    page.markup("</caption><tr><th>Prefix<th>Size<th>Keys<th>Writes\n");
    for Prefix { prefix, usage } in prefixes {
        page.markup("<tr><td>").text(prefix).markup("<td>").text(human_size(usage.bytes));
        page.markup("<td>").text(usage.keys).markup("<td>").text(usage.versions).markup("\n");
    }
    page.markup("</table>\n");
}

fn log(page: &mut Page, log: &Log) {
    page.markup("<h2>Log ").text(&log.file).markup("</h2>\n");
    if log.messages.is_empty() {
        page.markup("<p>No warnings and no errors at the end of the file.</p>\n");
    } else {
        page.markup("<table class=log><tr><th>Level<th>Message<th>Count<th>Last\n");
        for message in &log.messages {
            page.markup(if message.level == "warn" {
                "<tr class=warning><td>"
            } else {
                "<tr class=problem><td>"
            });
            page.text(&message.level).markup("<td>").text(&message.text);
            if !message.fields.is_empty() {
                page.markup("<br><small>").text(&message.fields).markup("</small>");
            }
            page.markup("<td>")
                .text(message.count)
                .markup("<td>")
                .text(message.last.split('.').next().unwrap_or_default().replacen('T', "\n", 1))
                .markup("\n");
        }
        page.markup("</table>\n");
    }
    if !log.tail.is_empty() {
        page.markup("<details><summary>Last lines</summary><pre>").text(log.tail.join("\n"));
        page.markup("</pre></details>\n");
    }
}

fn command(page: &mut Page, facts: &Facts) {
    let command = &facts.command;
    page.markup("<footer>Made by <code>etcdctl diagnose</code> ")
        .text(command.version)
        .markup(" of detcd with the endpoints ");
    page.text(command.endpoints.join(", "));
    page.text(if command.cluster { " and the other members" } else { " only" });
    page.text(format!(", {} to connect, {} for an answer", command.dial_timeout, command.command_timeout));
    page.text(if command.tls { ", TLS" } else { "" });
    if !command.user.is_empty() {
        page.markup(", as ").text(&command.user);
    }
    page.markup(".</footer>\n");
}
