//! Lays a report out as lines of text.

use clap::ValueEnum;

use super::metric::{Metric, format_micros};
use super::report::{Grouping, Report, Row};
use super::sample::{Call, MemberLoad, Source};
use super::table::{self, Column, ESSENTIAL, Style};

/// Both tables have a blank line above them, titles, and a line that counts omitted rows.
const TABLE_FRAME_LINES: usize = 6;

/// With a height, the result fits a screen. Without a height, only the tables keep to the width.
pub fn lines(report: &Report, width: Option<usize>, height: Option<usize>) -> Vec<String> {
    let (width, mut lines) = (width.unwrap_or(usize::MAX), summary(report));
    let room = height.unwrap_or(usize::MAX).saturating_sub(lines.len() + TABLE_FRAME_LINES).max(1);
    let rows = report.rows.len().min(room - report.calls.len().min(room / 3));
    let calls = report.calls.len().min(room - rows);
    for (columns, shown, count, noun) in [
        (row_columns(report, &report.rows[..rows]), rows, report.row_count, "load"),
        (call_columns(&report.calls[..calls]), calls, report.call_count, "running calls"),
    ] {
        lines.push(String::new());
        lines.extend(table::lines(columns, width));
        if count == 0 {
            lines.push(format!("(no {noun})"));
        } else if count > shown {
            lines.push(format!("({} more)", count - shown));
        }
    }
    match height {
        Some(height) => lines.iter().take(height).map(|line| table::shorten(line, width)).collect(),
        None => lines,
    }
}

fn summary(report: &Report) -> Vec<String> {
    let members = || report.members.iter();
    let total = |metric: Metric| metric.format(report.total[metric]);
    let mut lines = vec![format!(
        "{} UTC, {} of {} members, last {}: cost {}/s, {} calls/s",
        report.time.get(11..19).unwrap_or_default(),
        members().filter(|member| member.error.is_none()).count(),
        members().count(),
        format_micros(members().map(|member| member.window_ms).max().unwrap_or(0) as f64 * 1e3),
        total(Metric::Cost),
        total(Metric::Calls),
    )];
    lines.extend(members().filter_map(|member| Some(format!("{}: {}", member.name, note(member)?))));
    lines
}

fn note(member: &MemberLoad) -> Option<String> {
    let shared = match (&member.error, member.sharing_writes, member.sharing_reads) {
        (Some(error), ..) => return Some(format!("not counted: {error}")),
        (None, true, true) => "writes and heavy reads",
        (None, true, false) => "writes",
        (None, false, true) => "heavy reads",
        (None, false, false) => return None,
    };
    Some(format!("overloaded, sharing {shared} fairly"))
}

fn row_columns(report: &Report, rows: &[Row]) -> Vec<Column> {
    let heaviest = |title, priority, cell: fn(&Source) -> &str| {
        Column::new(title, Style::Text, priority, rows.iter().map(|row| cell(&row.heaviest).to_owned()))
    };
    let client = heaviest("CLIENT", ESSENTIAL, Source::caller_label);
    let method = heaviest("METHOD", 13, |source| &source.method);
    let prefix = heaviest("PREFIX", ESSENTIAL, |source| &source.prefix);
    let (title, details) = match report.by {
        Grouping::Client | Grouping::Connection => ("CLIENT", [method, prefix]),
        Grouping::Prefix => ("PREFIX", [method, client]),
        Grouping::Method => ("METHOD", [prefix, client]),
    };
    let mut columns = vec![
        Column::new(title, Style::Text, ESSENTIAL, rows.iter().map(|row| row.name.clone())),
        Column::new(
            "SHARE",
            Style::Number,
            ESSENTIAL,
            rows.iter().map(|row| format!("{:.0}%", row.share * 100.0)),
        ),
    ];
    columns.extend(Metric::value_variants().iter().map(|&metric| {
        let priority = match metric {
            // SHARE tells nearly the same.
            Metric::Cost => 3,
            _ if metric == report.sort => ESSENTIAL,
            Metric::Leases => 4,
            Metric::In => 5,
            Metric::Watchers => 6,
            Metric::Unread => 7,
            Metric::Running => 8,
            Metric::Out => 9,
            Metric::Refused | Metric::OverLimit => 11,
            Metric::Calls => 12,
        };
        Column::new(
            metric.names().0,
            Style::Number,
            priority,
            rows.iter().map(|row| metric.format(row.figures[metric])),
        )
    }));
    columns.extend(details);
    let is_by_connection = report.by == Grouping::Connection;
    let adds_address = rows.iter().any(|row| row.name != row.heaviest.address);
    columns.push(heaviest(
        "ADDRESS",
        if is_by_connection && adds_address { ESSENTIAL } else { 1 },
        |source| &source.address,
    ));
    columns.push(heaviest("MEMBER", if is_by_connection { 10 } else { 2 }, |source| &source.member));
    let ids = rows.iter().map(|row| row.heaviest.connection.map(|id| id.to_string()).unwrap_or_default());
    columns.push(Column::new("ID", Style::Id, ESSENTIAL, ids));
    columns
}

fn call_columns(calls: &[&Call]) -> Vec<Column> {
    let column = |title, style, priority, cell: fn(&Call) -> String| {
        Column::new(title, style, priority, calls.iter().map(|call| cell(call)))
    };
    vec![
        column("RUNNING CALL", Style::Id, ESSENTIAL, |call| call.id.to_string()),
        column("AGE", Style::Number, ESSENTIAL, |call| format_micros(call.elapsed_ms as f64 * 1e3)),
        column("COST", Style::Number, 5, |call| format_micros(call.cost_us as f64)),
        column("OUT", Style::Number, 2, |call| Metric::Out.format(call.bytes_out as f64)),
        column("WATCH", Style::Number, 3, |call| Metric::Watchers.format(call.watchers as f64)),
        column("UNREAD", Style::Number, 4, |call| Metric::Unread.format(call.unread_bytes as f64)),
        column("CLIENT", Style::Text, ESSENTIAL, |call| call.source.caller_label().to_owned()),
        column("METHOD", Style::Text, 7, |call| call.source.method.clone()),
        column("PREFIX", Style::Text, 6, |call| call.source.prefix.clone()),
        column("MEMBER", Style::Text, 1, |call| call.source.member.clone()),
    ]
}
