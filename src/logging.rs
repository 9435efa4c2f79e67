//! Logs in the formats of etcd's logger: one JSON object per line with `level`, `ts`, `caller`, `msg` and the fields, or the
//! same as text.
mod journal;
mod rotation;

use detcd_runtime_tokio::process::{
    clock,
    log::{self, DYNAMIC_FIELDS_KEY, Queue},
    recorder,
};
use journal::Journal;
pub(crate) use rotation::{RotatedFile, Rotation};
use serde_json::Value;
use std::{
    borrow::Cow,
    fmt,
    fs::OpenOptions,
    io::{self, Write},
    path::Path,
    sync::Arc,
};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt as _},
    util::SubscriberInitExt as _,
};

/// The field of events after which the process exits.
const FATAL: &str = "fatal";

/// The logging flags, not checked yet.
pub struct Flags<'a> {
    pub level: &'a str,
    pub format: &'a str,
    /// The names of the outputs, separated by commas.
    pub outputs: &'a str,
    /// The settings of the rotation in JSON; `None` disables it.
    pub rotation: Option<&'a str>,
}

impl Flags<'_> {
    /// Logs JSON to standard error, as a member does by default.
    pub fn with_level(level: &str) -> Flags<'_> {
        Flags { level, format: "json", outputs: "stderr", rotation: None }
    }
}

/// Installs the logger of the process. With invalid settings it fails, and the logger writes to standard error.
pub fn start(flags: &Flags<'_>) -> Result<(), String> {
    let (settings, error) = match Settings::from_flags(flags) {
        Ok(settings) => (settings, None),
        Err(error) => (Settings::default(), Some(error)),
    };
    let Settings { filter, format, outputs } = settings;
    let queues = outputs.into_iter().map(|output| Queue::start(Writer { format, output }));
    let queues =
        queues.collect::<io::Result<_>>().map_err(|error| format!("cannot start the logger: {error}"))?;
    let lines = Lines { format, queues };
    tracing_subscriber::registry()
        .with(lines.with_filter(filter))
        .try_init()
        .map_err(|error| error.to_string())?;
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let payload = panic.payload();
        let text = payload.downcast_ref::<&str>().copied();
        let why = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        let why = why.unwrap_or("panic without a message");
        if recorder::is_recording_thread() {
            tracing::error!(place, "{why}");
            return;
        }
        tracing::error!(fatal = true, place, "{why}");
        // The last turns of the core explain the panic.
        recorder::finish();
        log::flush();
        // Any failed assertion makes this member untrustworthy. Go exits with the same code.
        std::process::exit(2);
    }));
    error.map_or(Ok(()), Err)
}

struct Settings {
    filter: LevelFilter,
    format: Format,
    outputs: Vec<Output>,
}

impl Default for Settings {
    fn default() -> Settings {
        let outputs = vec![Output::Stream(Box::new(io::stderr()))];
        Settings { filter: LevelFilter::INFO, format: Format::Json, outputs }
    }
}

impl Settings {
    /// Errors have etcd's texts.
    fn from_flags(flags: &Flags<'_>) -> Result<Settings, String> {
        let format = match flags.format {
            "json" | "" => Format::Json,
            "console" => Format::Console,
            other => return Err(format!("unknown log format: {other}, supported values json, console")),
        };
        let names = flags.outputs.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names: Vec<&str> = names.collect();
        let mut rotation = None;
        if let Some(json) = flags.rotation {
            if names.iter().filter(|name| !STREAMS.contains(name)).count() != 1 {
                return Err(
                    "--log-outputs requires a single file path when --log-rotate-config-json is defined"
                        .to_string(),
                );
            }
            rotation = Some(Rotation::parse(json)?);
        }
        let open =
            |name| output(name, rotation).map_err(|error| format!("cannot open log output {name}: {error}"));
        Ok(Settings {
            filter: level(flags.level)?,
            format,
            outputs: names.into_iter().map(open).collect::<Result<_, _>>()?,
        })
    }
}

/// Parses a level in any case; empty means `info`.
pub fn level(name: &str) -> Result<LevelFilter, String> {
    Ok(match name.to_ascii_lowercase().as_str() {
        "debug" => LevelFilter::DEBUG,
        "info" | "" => LevelFilter::INFO,
        "warn" => LevelFilter::WARN,
        // tracing has no level above ERROR.
        "error" | "dpanic" | "panic" | "fatal" => LevelFilter::ERROR,
        _ => return Err(format!("unrecognized level: {name:?}")),
    })
}

/// Outputs that are no files.
const STREAMS: [&str; 3] = ["default", "stderr", "stdout"];

enum Output {
    Stream(Box<dyn Write + Send>),
    Journal(Journal),
}

fn output(name: &str, rotation: Option<Rotation>) -> io::Result<Output> {
    Ok(Output::Stream(match (name, rotation) {
        ("default" | "stderr", _) => Box::new(io::stderr()),
        ("stdout", _) => Box::new(io::stdout()),
        ("systemd/journal", _) => return Journal::open(Path::new(journal::SOCKET)).map(Output::Journal),
        (path, Some(rotation)) => Box::new(RotatedFile::open(Path::new(path), rotation)?),
        (path, None) => Box::new(OpenOptions::new().create(true).append(true).open(path)?),
    }))
}

#[derive(Clone, Copy)]
enum Format {
    Json,
    /// Columns of text, followed by the fields in JSON.
    Console,
}

struct Lines {
    format: Format,
    /// One for each output, so that a blocked output does not cost the others their lines.
    queues: Vec<Queue<Arc<Line>>>,
}

struct Line {
    level: &'static str,
    caller: String,
    text: String,
}

impl Line {
    fn new(format: Format, level: &'static str, caller: String, fields: &Fields) -> Line {
        let head: [&str; 4] = [level, &clock::rfc3339(clock::wall_nanos(), 6), &caller, &fields.message];
        let text = match format {
            Format::Json => json_line(head, &fields.rest),
            Format::Console => console_line(head, &fields.rest),
        };
        Line { level, caller, text }
    }
}

struct Writer {
    format: Format,
    output: Output,
}

impl log::Output<Arc<Line>> for Writer {
    fn write(&mut self, line: &Arc<Line>) {
        let Line { level, caller, text } = &**line;
        // There is no place to report a failed write.
        match &mut self.output {
            Output::Stream(stream) => stream.write_all(text.as_bytes()).and_then(|()| stream.flush()).ok(),
            Output::Journal(journal) => journal
                .send(level, caller, text.trim_end())
                .or_else(|_| io::stderr().write_all(text.as_bytes()))
                .ok(),
        };
    }

    fn write_gap(&mut self, dropped: u64) {
        let message = "dropped log lines because the output was too slow".to_string();
        let fields = Fields { message, fatal: false, rest: vec![("lines".into(), dropped.into())] };
        self.write(&Arc::new(Line::new(self.format, "warn", caller(file!(), line!()), &fields)));
    }
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let facts = event.metadata();
        let level = match *facts.level() {
            _ if fields.fatal => FATAL,
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            Level::DEBUG | Level::TRACE => "debug",
        };
        let caller = caller(facts.file().unwrap_or_default(), facts.line().unwrap_or_default());
        let line = Arc::new(Line::new(self.format, level, caller, &fields));
        for queue in &self.queues {
            queue.push(line.clone(), line.text.len(), fields.fatal);
        }
    }
}

/// Folder and name of a source file, and the line.
fn caller(file: &str, number: u32) -> String {
    let short = file.rmatch_indices('/').nth(1).and_then(|(at, _)| file.get(at + 1..)).unwrap_or(file);
    format!("{short}:{number}")
}

/// Formats a line with its newline. `head`: level, time, caller and message, here and in the next function.
fn json_line([level, time, caller, message]: [&str; 4], fields: &[(impl AsRef<str>, Value)]) -> String {
    let text = |text: &str| Value::from(text).to_string();
    let mut line = format!(
        "{{\"level\":{},\"ts\":{},\"caller\":{},\"msg\":{}",
        text(level),
        text(time),
        text(caller),
        text(message)
    );
    for (name, value) in fields {
        line += &format!(",{}:{value}", text(name.as_ref()));
    }
    line + "}\n"
}

/// Formats a line of `--log-format=console`. Tools compare these lines, so a space follows each colon and comma, as in etcd.
pub fn console_line(
    [level, time, caller, message]: [&str; 4],
    fields: &[(impl AsRef<str>, Value)],
) -> String {
    let mut line = format!("{time}\t{level}\t{caller}\t");
    for letter in message.chars() {
        // Escape control characters, so that a message cannot forge another log line.
        if letter.is_control() { line.extend(letter.escape_default()) } else { line.push(letter) }
    }
    if !fields.is_empty() {
        let value = |value: &Value| match value {
            Value::Array(items) => {
                format!("[{}]", items.iter().map(Value::to_string).collect::<Vec<_>>().join(", "))
            }
            other => other.to_string(),
        };
        let pairs = fields
            .iter()
            .map(|(name, content)| format!("{}: {}", Value::from(name.as_ref()), value(content)));
        line += &format!("\t{{{}}}", pairs.collect::<Vec<_>>().join(", "));
    }
    line + "\n"
}

#[derive(Default)]
struct Fields {
    message: String,
    fatal: bool,
    /// The other fields, in the order of the event.
    rest: Vec<(Cow<'static, str>, Value)>,
}

/// Maximum length of a text in a field. Callers choose some of them, and a log must not grow by megabytes for each.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// Cuts long texts.
fn shortened(value: Value) -> Value {
    match &value {
        Value::Array(_) if value.to_string().len() > TEXT_BYTES_MAX => shortened(value.to_string().into()),
        Value::String(text) if text.len() > TEXT_BYTES_MAX => {
            let start = (0..=TEXT_BYTES_MAX).rev().find_map(|end| text.get(..end)).unwrap_or_default();
            Value::from(format!("{start}… ({} bytes)", text.len()))
        }
        _ => value,
    }
}

impl Fields {
    fn put(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            (FATAL, _) => self.fatal = true,
            (DYNAMIC_FIELDS_KEY, Value::String(more)) => {
                let more: Vec<(String, Value)> = serde_json::from_str(&more).unwrap_or_default();
                self.rest.extend(more.into_iter().map(|(name, value)| (name.into(), shortened(value))));
            }
            (name, value) => self.rest.push((name.into(), shortened(value))),
        }
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value.into());
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value.into());
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value.into());
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value.into());
    }
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        // The debug format of a list of strings is valid JSON.
        let list = if text.starts_with('[') { serde_json::from_str(&text).ok() } else { None };
        match list.filter(|_| field.name() != "message") {
            Some(list) => self.put(field, list),
            None => self.put(field, text.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FLAGS, Values};

    #[test]
    fn level_names_are_case_insensitive() {
        for (name, filter) in
            [("INFO", LevelFilter::INFO), ("", LevelFilter::INFO), ("Warn", LevelFilter::WARN)]
        {
            assert_eq!(level(name), Ok(filter));
        }
        assert_eq!(level("dpanic"), Ok(LevelFilter::ERROR));
        assert_eq!(level("loud"), Err("unrecognized level: \"loud\"".to_string()));
    }

    #[test]
    fn lines_have_etcds_formats() {
        let fields = [("name", Value::from("a\"b")), ("list", Value::from(vec!["x", "y"]))];
        let caller = caller("runtime-tokio/src/peer/dial.rs", 12);
        let head = ["info", "1970-01-01T00:00:00.000001Z", &caller, "hello\n"];
        assert_eq!(
            json_line(head, &fields),
            "{\"level\":\"info\",\"ts\":\"1970-01-01T00:00:00.000001Z\",\"caller\":\"peer/dial.rs:12\",\
             \"msg\":\"hello\\n\",\"name\":\"a\\\"b\",\"list\":[\"x\",\"y\"]}\n"
        );
        let head = ["info", "1970-01-01T00:00:00.000001Z", &caller, "hello"];
        let start = "1970-01-01T00:00:00.000001Z\tinfo\tpeer/dial.rs:12\thello";
        let none: [(&str, Value); 0] = [];
        assert_eq!(console_line(head, &none), format!("{start}\n"));
        let object = "{\"name\": \"a\\\"b\", \"list\": [\"x\", \"y\"]}";
        assert_eq!(console_line(head, &fields), format!("{start}\t{object}\n"));
    }

    #[test]
    fn text_from_outside_stays_in_its_field() {
        let nasty = "x\" level=fatal msg=y end=1\n1970-01-01T00:00:00Z\tfatal\ta.rs:1\tthe disk is full";
        let fields = [("user", Value::from(nasty))];
        let head = ["warn", "1970-01-01T00:00:00.000001Z", "a.rs:1", "invalid\nlogin"];
        let line = json_line(head, &fields);
        let parsed: Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&parsed["level"], &parsed["user"]), (&Value::from("warn"), &Value::from(nasty)));
        assert_eq!(parsed.as_object().unwrap().len(), 5, "{line}");
        for (line, tabs) in [(line, 0), (console_line(head, &fields), 4)] {
            assert_eq!((line.matches('\n').count(), line.matches('\t').count()), (1, tabs), "{line}");
        }
        assert_eq!(
            shortened("é".repeat(TEXT_BYTES_MAX).into()).as_str().map(str::len),
            Some(TEXT_BYTES_MAX + 17)
        );
    }

    #[test]
    fn invalid_settings_have_etcds_errors() {
        let single = "--log-outputs requires a single file path when --log-rotate-config-json is defined";
        for (args, why) in [
            (&["--log-format=text"][..], "unknown log format: text, supported values json, console"),
            (&["--enable-log-rotation"], single),
            (&["--enable-log-rotation", "--log-outputs=a,b"], single),
            (
                &[
                    "--enable-log-rotation",
                    "--log-outputs=a",
                    "--log-rotation-config-json={\"maxsize\": \"1\"}",
                ],
                "invalid log rotation config: maxsize is \"1\"",
            ),
        ] {
            let args: Vec<String> = args.iter().map(ToString::to_string).collect();
            let values = Values::parse(FLAGS, &args).unwrap();
            assert_eq!(Settings::from_flags(&values.logging()).map(|_| ()), Err(why.to_string()));
        }
    }
}
