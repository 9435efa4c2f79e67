//! The `table` format: centred headers in capitals, cells aligned to the right.

use super::{Reply, Unsupported, rows};

pub fn render(reply: Reply<'_>) -> Result<Vec<u8>, Unsupported> {
    let rows = match reply {
        Reply::MemberList(response) => rows::members(response),
        Reply::Health(list) => rows::health(list),
        Reply::Status(list) => rows::status(list),
        Reply::HashKv(list) => rows::hash_kv(list),
        Reply::Put(_)
        | Reply::Get(_)
        | Reply::Del(_)
        | Reply::Txn(_)
        | Reply::Watch(_)
        | Reply::Grant(_)
        | Reply::Revoke { .. }
        | Reply::KeepAlive(_)
        | Reply::TimeToLive { .. }
        | Reply::Leases(_)
        | Reply::MemberAdd(_)
        | Reply::MemberChange { .. }
        | Reply::Alarm(_)
        | Reply::MoveLeader { .. }
        | Reply::Downgrade { .. }
        | Reply::Auth(_) => return Err(Unsupported("table not supported as output format")),
    };
    Ok(draw(&rows).into_bytes())
}

pub fn draw(rows: &rows::Rows) -> String {
    let header: Vec<String> = rows.header.iter().map(|name| title(name)).collect();
    let width = |column: usize| {
        let cells = rows.cells.iter().map(|row| length(&row[column]));
        cells.chain([length(&header[column])]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let rule = |left: &str, between: &str, right: &str| {
        let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(between))
    };
    let mut out = rule("┌", "┬", "┐");
    push_row(&mut out, &header, &widths, centre);
    out.push_str(&rule("├", "┼", "┤"));
    for row in &rows.cells {
        push_row(&mut out, row, &widths, right);
    }
    out.push_str(&rule("└", "┴", "┘"));
    out
}

fn push_row(out: &mut String, row: &[String], widths: &[usize], align: impl Fn(&str, usize) -> String) {
    for (cell, width) in row.iter().zip(widths) {
        out.push_str(&format!("│ {} ", align(cell, *width)));
    }
    out.push_str("│\n");
}

/// Centres the text; an odd blank goes to the right.
fn centre(text: &str, width: usize) -> String {
    let gap = width - length(text);
    let left = gap / 2;
    format!("{}{text}{}", " ".repeat(left), " ".repeat(gap - left))
}

fn right(text: &str, width: usize) -> String {
    format!("{}{text}", " ".repeat(width - length(text)))
}

fn title(name: &str) -> String {
    name.replace('_', " ").to_uppercase()
}

fn length(text: &str) -> usize {
    text.chars().count()
}
