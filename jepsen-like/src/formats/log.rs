//! Operations as lines of text: Jepsen's log in its old and new formats, and `history.txt`.
//!
//! | written by | a line |
//! |---|---|
//! | Jepsen in 2014, and Porcupine's collection | `INFO  jepsen.util - 0 :ok :read 5` |
//! | Jepsen in 2015 | `INFO [2015-07-02 12:53:09,100] jepsen worker 0 - jepsen.util 0 :ok :read 5` |
//! | Jepsen since 2016: `jepsen.log` | `2025-02-03 10:00:01,600{GMT} INFO [jepsen worker 0] jepsen.util: 0 :ok :read 5` |
//! | the same with `--logging-json` | `{"message":"0 :ok :read 5","logger_name":"jepsen.util",…}` |
//! | `history.txt` | `0 :ok :read 5`, then an error; some files have line numbers |
//!
//! Times, line numbers, levels, container names and bracketed fields before an operation are skipped.

use std::borrow::Cow;

use super::{
    ReadError, Value,
    recording::{Event, Kind, NONMONOTONIC, Pairing, Recording},
    value::{Notation, Parser},
};

/// The loggers that Jepsen writes operations with.
const LOGGERS: [&str; 3] = ["jepsen.util", "jepsen.print", "jepsen.core"];

const DATE_NAMES: &str = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec Mon Tue Wed Thu Fri Sat Sun";

/// A log line without the logger's prefix.
struct LogLine<'l> {
    text: Cow<'l, str>,
    has_logger: bool,
    /// Whether the line has the 2014 format, `jepsen.util - `. In that format a read of nil means an empty register,
    /// and a failed cas means that the comparison did not hold.
    has_2014_format: bool,
}

impl<'l> LogLine<'l> {
    fn of(line: &'l str) -> Self {
        if line.trim_start().starts_with('{') {
            return Self::of_json(line);
        }
        let found = LOGGERS.iter().filter_map(|logger| Some((line.find(logger)?, logger.len()))).min();
        // After an operation, a logger's name is part of a value or an error.
        let Some((at, len)) = found.filter(|&(at, _)| !starts(&line[..at]).any(is_strict_operation)) else {
            return Self { text: line.into(), has_logger: false, has_2014_format: false };
        };
        let rest = &line[at + len..];
        let text = rest.strip_prefix(':').unwrap_or(rest).trim_start();
        // Logback's default pattern has the dash too, but also the thread name.
        let has_2014_format =
            (text.starts_with("- ") || text.starts_with("-\t")) && !line[..at].contains("jepsen worker");
        Self {
            text: text.trim_start_matches("- ").trim_start_matches("-\t").into(),
            has_logger: true,
            has_2014_format,
        }
    }

    fn of_json(line: &str) -> Self {
        let map = Parser::new(line, Notation::Json).value().unwrap_or(Value::Nil);
        let field = |name: &str| map.get(name).and_then(Value::word).unwrap_or_default();
        let has_logger = LOGGERS.contains(&field("logger_name"));
        let text = if has_logger { field("message").to_owned() } else { String::new() };
        Self { text: text.into(), has_logger, has_2014_format: false }
    }

    /// The message from the process on, if it looks like an operation.
    fn operation(&self) -> Option<&str> {
        let begins = |text: &str, fits: fn(&str, &str) -> bool| {
            let mut words = text.split_whitespace();
            words.next().zip(words.next()).is_some_and(|(first, second)| fits(first, second))
        };
        // The last match counts, because a time and a level, as in `17 INFO`, look like an operation too.
        starts(&self.text)
            .filter(|text| {
                is_strict_operation(text)
                    || begins(text, |first, second| is_process(first) && is_kind(second))
            })
            .last()
            .or_else(|| {
                // An unknown type, which `event` reports as an error.
                starts(&self.text).find(|text| {
                    begins(text, |first, second| first.parse::<i64>().is_ok() && second.starts_with(':'))
                })
            })
    }
}

/// The suffixes of a line at which an operation may begin.
fn starts(text: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(text.trim_start()), |text| without_prefix(text))
}

/// Whether `text` begins like `c1 :ok :read`. The two keywords identify an operation with any process name.
fn is_strict_operation(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let is_name = |word: &str| word.starts_with(|c: char| c.is_alphanumeric() || c == '"');
    words.next().is_some_and(|word| is_process(word) || is_name(word))
        && words.next().is_some_and(|word| word.starts_with(':') && is_kind(word))
        && words.next().is_some_and(|word| word.starts_with(':'))
}

/// Removes ANSI escape sequences, which would become part of a line's last value.
pub(super) fn strip_colors(text: &str) -> Cow<'_, str> {
    let Some((first, rest)) = text.split_once("\x1b[") else { return text.into() };
    let rest = rest.split("\x1b[").map(|part| {
        let part = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        part.strip_prefix(|c: char| c.is_ascii_alphabetic()).unwrap_or(part)
    });
    std::iter::once(first).chain(rest).collect()
}

/// The text after its first field, if that is in brackets, or is a time, a number, a level or a container name.
fn without_prefix(text: &str) -> Option<&str> {
    if let Some(field) = text.strip_prefix(['[', '(']) {
        return Some(field.split_once([']', ')'])?.1.trim_start());
    }
    let (word, rest) = text.split_once(char::is_whitespace)?;
    let rest = rest.trim_start();
    let is_time = word.trim_start_matches(['+', '-']).starts_with(|c: char| c.is_ascii_digit())
        || word.len() == 3 && DATE_NAMES.contains(word);
    let is_level_or_zone = word.bytes().all(|byte| byte.is_ascii_uppercase());
    (is_time || is_level_or_zone || matches!(word, "-" | "|" | ":") || rest.starts_with('|')).then_some(rest)
}

fn is_kind(word: &str) -> bool {
    Kind::from_word(word.strip_prefix(':').unwrap_or(word)).is_some()
}

/// The number of a client, or a name like `:nemesis`.
fn is_process(word: &str) -> bool {
    word.parse::<i64>().is_ok() || word == "nil" || word.starts_with(':') && !is_kind(word)
}

/// Whether `text` is a log of operations, judging by its beginning.
pub(super) fn has_format(text: &str) -> bool {
    let text = text.trim_start();
    let mut lines = text.lines();
    match text.chars().next() {
        Some('{') => lines.next().is_some_and(|line| line.contains("\"logger_name\"")),
        // A list of maps is not a log.
        Some('[' | '(') => {
            text[1..].trim_start().starts_with(|c: char| c.is_ascii_alphanumeric() || c == '+')
        }
        Some('#' | ';') | None => false,
        Some(_) => lines.any(|line| {
            let parsed = LogLine::of(line);
            parsed.has_logger || parsed.operation().is_some()
        }),
    }
}

pub(super) fn read(text: &str) -> Result<(Recording, Option<String>), ReadError> {
    let mut pairing = Pairing::default();
    let is_log = text.lines().any(|line| LogLine::of(line).has_logger);
    let mut nil_is_known = false;
    // An error can span several lines.
    let mut has_error = false;
    for (line, content) in (1..).zip(text.lines()) {
        let parsed = LogLine::of(content);
        let Some(operation) = parsed.operation() else {
            // An operation after an unknown prefix must not pass for the continuation of an error.
            let has_operation =
                || content.match_indices(char::is_numeric).any(|(at, _)| is_strict_operation(&content[at..]));
            if is_log || has_error && !has_operation() || content.trim().is_empty() {
                continue;
            }
            return Err(ReadError::Line { line, why: "this is not an operation".into() });
        };
        nil_is_known |= parsed.has_2014_format;
        let (event, error) = event(line, operation)?;
        has_error = !error.is_empty();
        let Some(event) = event else { continue };
        pairing.add(event, parsed.has_2014_format && !has_error)?;
    }
    if pairing.ops.is_empty()
        && let Some(n) = text.lines().position(|line| line.contains(":invoke") && !line.contains(":nemesis"))
    {
        let why = "this looks like an operation, but not like `0 :invoke :read nil`".into();
        return Err(ReadError::Line { line: n + 1, why });
    }
    let is_cut = text.rsplit('\n').next().is_some_and(|last| LogLine::of(last).operation().is_some());
    let remark = is_cut.then(|| "the last line has no newline: its operation may be truncated".into());
    Ok((Recording { ops: pairing.ops, nil_is_known }, remark))
}

/// Parses a line into its event (`None` unless it is a client's) and the trailing error message.
fn event(line: usize, text: &str) -> Result<(Option<Event>, &str), ReadError> {
    let mut parser = Parser::new(text, Notation::Edn).at_line(line);
    let process = parser.value()?;
    let kind = parser.value()?;
    // A nemesis of any name logs `:info` with text that may not be EDN. A client's `:info` leaves its call unknown
    // anyway. `:type :ok` is a line of a pretty-printed map.
    if process.word().is_some_and(|name| matches!(name, "nemesis" | "type") || kind.word() == Some("info")) {
        return Ok((None, parser.rest().trim()));
    }
    let wrong = || ReadError::Line { line, why: format!("{kind} is not a type: invoke, ok, fail or info") };
    let kind = kind.word().and_then(Kind::from_word).ok_or_else(wrong)?;
    if parser.peek()?.is_none() {
        return Err(parser.wrong("the operation has no name"));
    }
    let f = parser.value()?.word().unwrap_or_default().to_owned();
    let value = if parser.peek()?.is_some() { parser.value()? } else { Value::Nil };
    let error = parser.rest().trim();
    let is_refused = error.contains(NONMONOTONIC);
    Ok((Some(Event { line, process, kind, f, key: None, value, is_refused }), error))
}

#[cfg(test)]
mod tests;
