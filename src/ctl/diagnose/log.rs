//! The end of a member's log, with warnings and errors grouped by message.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use serde_json::Value;

use super::facts::{Log, Message};

/// Bytes at the end of the file that are read.
const END: u64 = 8 << 20;
/// The number of last lines that the report shows, and the maximum length of each.
const TAIL: usize = 40;
const LINE_MAX: usize = 1000;

/// The levels that count, the most severe first.
const LEVELS: [&str; 5] = ["fatal", "panic", "dpanic", "error", "warn"];

/// Summarizes the end of a log file. `with_fields`: whether to keep fields and whole lines, which can contain keys.
pub fn read(path: &str, with_fields: bool) -> io::Result<Log> {
    let mut file = File::open(path)?;
    let length = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(length.saturating_sub(END)))?;
    let mut bytes = Vec::new();
    file.take(END).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // The first line can be incomplete.
    let whole = if length > END { text.split_once('\n').map_or("", |(_, rest)| rest) } else { &text };
    Ok(Log { file: path.to_owned(), ..summary(whole, with_fields) })
}

pub fn summary(text: &str, with_fields: bool) -> Log {
    let mut groups: BTreeMap<(usize, String), Message> = BTreeMap::new();
    for line in text.lines() {
        let Some(Line { level, time, text, fields }) = parse(line) else { continue };
        let Some(rank) = LEVELS.iter().position(|known| *known == level) else { continue };
        let group = groups.entry((rank, text.clone())).or_insert_with(|| Message {
            level,
            text,
            first: time.clone(),
            ..Message::default()
        });
        group.count += 1;
        group.last = time;
        if with_fields {
            group.fields = short(&fields);
        }
    }
    let mut messages: Vec<Message> = groups.into_values().collect();
    let rank = |message: &Message| LEVELS.iter().position(|level| *level == message.level);
    messages.sort_by_key(|message| (rank(message), usize::MAX - message.count));
    let lines = text.lines().collect::<Vec<_>>();
    let tail = lines.iter().skip(lines.len().saturating_sub(TAIL)).filter(|_| with_fields);
    Log { file: String::new(), messages, tail: tail.map(|line| short(line)).collect() }
}

fn short(text: &str) -> String {
    match text.char_indices().nth(LINE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

struct Line {
    level: String,
    time: String,
    text: String,
    fields: String,
}

/// A line as a member writes it, in JSON or as text, or as Docker, Kubernetes or journald keep it.
fn parse(line: &str) -> Option<Line> {
    if let Some(start) = line.find('{')
        && let Ok(Value::Object(mut object)) = serde_json::from_str(&line[start..])
    {
        let mut take = |name: &str| match object.remove(name) {
            Some(Value::String(text)) => Some(text),
            _ => None,
        };
        if let Some(line) = take("log") {
            return parse(line.trim_end());
        }
        if let Some(level) = take("level") {
            let (time, text) = (take("ts").unwrap_or_default(), take("msg")?);
            take("caller");
            let fields = if object.is_empty() { String::new() } else { Value::Object(object).to_string() };
            return Some(Line { level, time, text, fields });
        }
    }
    let [time, level, _, text, rest @ ..] = &line.split('\t').collect::<Vec<_>>()[..] else { return None };
    let level = level.to_lowercase();
    Some(Line { level, time: (*time).to_owned(), text: (*text).to_owned(), fields: rest.join(" ") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_and_errors_are_grouped_in_every_form_of_a_log() {
        let text = r#"{"level":"info","ts":"1","msg":"ready"}
{"level":"warn","ts":"2","caller":"a.go:1","msg":"slow","took":"1s"}
2026-01-01T00:00:00Z stderr F {"level":"warn","ts":"3","msg":"slow","took":"2s"}
{"log":"{\"level\":\"error\",\"ts\":\"4\",\"msg\":\"disk\"}\n","stream":"stderr"}
Jan 01 00:00:00 m1 etcd[7]: {"level":"warn","ts":"5","msg":"once"}
6	warn	b.rs:2	slow	{"took": "3s"}
no log line
"#;
        let log = summary(text, true);
        let found: Vec<_> = log
            .messages
            .iter()
            .map(|Message { level, text, count, first, last, fields }| {
                format!("{level} {text} {count} {first}-{last} {fields}")
            })
            .collect();
        assert_eq!(found, ["error disk 1 4-4 ", r#"warn slow 3 2-6 {"took": "3s"}"#, "warn once 1 5-5 "]);
        assert_eq!((log.tail.len(), log.tail[6].as_str()), (7, "no log line"));

        let private = summary(text, false);
        assert!(private.tail.is_empty() && private.messages.iter().all(|message| message.fields.is_empty()));
    }
}
