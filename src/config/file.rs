//! `--config-file`: etcd's keys in YAML or JSON become flags, so that both have the same checks, defaults and errors.
use super::{
    FLAGS, Values,
    document::{self, Content, Entry, Problem},
    flags::{Flag, Kind, check},
    variable::{self, PREFIX},
};
use crate::go::{parse_int, quote};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// A key after its sections, and the flag that it sets; an empty one has no effect.
type Nested = (&'static str, &'static str);

const NESTED: &[Nested] = &[
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-cn", "client-cert-allowed-cn"),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    // The addresses of clients are never compared with their certificates.
    ("client-transport-security.skip-client-san-verification", ""),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    ("discovery-config.client.secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
];

/// Flags that etcd ignores in a file.
const FLAGS_ONLY: [&str; 6] = [
    "check-config",
    "config-file",
    "discovery-fallback",
    "raft-read-timeout",
    "raft-write-timeout",
    "version",
];

/// Flags of the kind `Text` that take a list.
const LISTS: [&str; 2] = ["initial-cluster", "log-outputs"];

/// A configuration file.
#[derive(Debug)]
pub struct File {
    path: PathBuf,
    pub values: Values,
    /// The line in which each flag is set.
    lines: BTreeMap<&'static str, usize>,
    /// Keys that set nothing, in the order of their lines.
    pub ignored: Vec<String>,
}

impl File {
    /// The path in the flag, else in the variable.
    pub fn path(command: &Values) -> Option<PathBuf> {
        let given = Some(PathBuf::from(command.text("config-file")));
        let variable = std::env::var_os(format!("{PREFIX}{}", variable::of_flag("config-file")));
        given.into_iter().chain(variable.map(PathBuf::from)).find(|path| !path.as_os_str().is_empty())
    }

    /// Errors name the file and the lines.
    pub fn read(path: &Path) -> Result<File, String> {
        let at = path.display();
        let bytes = std::fs::read(path).map_err(|error| format!("{at}: {error}"))?;
        File::parse(path, &bytes).map_err(|mut problems| {
            problems.sort();
            let problems: Vec<String> = problems.iter().map(Problem::to_string).collect();
            format!("{at}: {}", problems.join("; "))
        })
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<File, Vec<Problem>> {
        let entries = document::read(bytes).map_err(|problem| vec![problem])?;
        let mut reader = Reader::default();
        reader.read("", &entries);
        let Reader { mut args, lines, mut ignored, problems } = reader;
        if !problems.is_empty() {
            return Err(problems);
        }
        if !lines.contains_key("advertise-client-urls") {
            // In a file, unlike on the command line, `listen-client-urls` may be set without this flag.
            args.push("--advertise-client-urls=".to_string());
        }
        let values = Values::parse(FLAGS, &args).expect("each value was checked");
        ignored.sort();
        let ignored = ignored.iter().map(Problem::to_string).collect();
        Ok(File { path: path.to_path_buf(), values, lines, ignored })
    }

    pub fn log(&self) {
        tracing::info!(
            path = %self.path.display(),
            "loaded server configuration, other configuration command line flags and environment variables will be \
             ignored if provided"
        );
        if self.lines.is_empty() {
            tracing::warn!(path = %self.path.display(), "the configuration file sets nothing; all settings have their defaults");
        }
        if !self.ignored.is_empty() {
            tracing::warn!(path = %self.path.display(), keys = ?self.ignored, "ignored keys of the configuration file");
        }
    }

    /// File and line of a setting.
    pub fn place(&self, flag: &str) -> Option<String> {
        self.lines.get(flag).map(|line| format!("{}:{line}", self.path.display()))
    }

    /// Adds the lines that an error is about.
    pub fn locate(&self, why: &str) -> String {
        let words = why.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
        let names: Vec<&str> = words.filter_map(|word| word.strip_prefix("--")).collect();
        let is_meant = |flag: &str| {
            let is_quoted =
                |value: &str| why.contains(&quote(value.as_bytes())) || why.contains(&format!("({value})"));
            names.contains(&flag) || self.values.text(flag).split(',').any(is_quoted)
        };
        let flags = FLAGS.iter().filter(|flag| is_meant(flag.name));
        let places: Vec<String> = flags.filter_map(|flag| self.place(flag.name)).collect();
        if places.is_empty() { why.to_string() } else { format!("{why} ({})", places.join(", ")) }
    }
}

/// Collects flags from the entries of a file.
#[derive(Default)]
struct Reader {
    args: Vec<String>,
    lines: BTreeMap<&'static str, usize>,
    ignored: Vec<Problem>,
    problems: Vec<Problem>,
}

impl Reader {
    /// Reads one section. `above`: the names of the enclosing sections, each followed by a dot.
    fn read(&mut self, above: &str, entries: &[Entry]) {
        let mut entries: Vec<&Entry> = entries.iter().collect();
        // Go ignores case, and reads in this order: of `Name` and `name`, the second counts.
        entries.sort_by(|one, other| one.key.cmp(&other.key));
        for Entry { key, line, value } in entries {
            let path = format!("{above}{}", key.to_lowercase());
            let read = match (&**value, flag_of(&path)) {
                (Content::Null, _) => Ok(()),
                (Content::Section(inner), _) if is_section(&path) => {
                    self.read(&format!("{path}."), inner);
                    Ok(())
                }
                _ if is_section(&path) => Err("expected a section".to_string()),
                (_, Some("")) => Ok(()),
                (value, Some(flag)) => self.set(flag, key, *line, value),
                (_, None) => {
                    let hint = near(&path).map(|near| format!("; did you mean {near}?")).unwrap_or_default();
                    self.ignored.push(Problem { line: *line, why: format!("{key} is unknown{hint}") });
                    Ok(())
                }
            };
            if let Err(why) = read {
                self.problems.push(Problem { line: *line, why: format!("{key}: {why}") });
            }
        }
    }

    fn set(&mut self, flag: &'static str, key: &str, line: usize, value: &Content) -> Result<(), String> {
        let row = FLAGS.iter().find(|row| row.name == flag).expect("each key has a flag");
        let Some(text) = text(row, value)? else { return Ok(()) };
        check(row, &text).map_err(|why| format!("invalid value {}: {why}", quote(text.as_bytes())))?;
        if let Some(earlier) = self.lines.insert(flag, line) {
            let why = format!("{key} is set again in line {line}");
            self.ignored.push(Problem { line: earlier, why });
        }
        self.args.push(format!("--{flag}={text}"));
        Ok(())
    }
}

/// The value as the flag takes it; `None` for its default.
fn text(row: &Flag, value: &Content) -> Result<Option<String>, String> {
    let is_list = !matches!(row.kind, Kind::Text) || LISTS.contains(&row.name);
    let text = match value {
        Content::Null => return Ok(None),
        Content::Text(text) => text.clone(),
        Content::List(items) if is_list => {
            let words = items.iter().map(|item| match &**item {
                Content::Text(word) => Ok(word.as_str()),
                _ => Err("expected a list of words".to_string()),
            });
            words.collect::<Result<Vec<&str>, String>>()?.join(",")
        }
        Content::List(_) => return Err("expected one value, not a list".to_string()),
        Content::Section(_) => return Err("expected a value, not a section".to_string()),
    };
    Ok(match row.kind {
        Kind::Text if !is_list => Some(text),
        Kind::Switch => Some(truth(&text).to_string()),
        Kind::Duration | Kind::Span => Some(duration(&text)),
        Kind::Unsigned | Kind::Small | Kind::Signed => Some(whole(&text)),
        _ => Some(text).filter(|text| !text.is_empty()),
    })
}

/// YAML's other words for true and false.
fn truth(text: &str) -> &str {
    match text.to_lowercase().as_str() {
        "y" | "yes" | "on" => "true",
        "n" | "no" | "off" => "false",
        _ => text,
    }
}

/// A number counts nanoseconds, as Go's durations do in a file.
fn duration(text: &str) -> String {
    let text = whole(text);
    if parse_int(&text, 10).is_ok() { text + "ns" } else { text }
}

/// Turns a float such as `8.589934592e+09` into an integer: templates write large numbers that way.
fn whole(text: &str) -> String {
    let is_float = text.contains(['.', 'e', 'E']) && text.starts_with(|first: char| first.is_ascii_digit());
    let number = text.parse::<f64>().ok().filter(|number| is_float && number.fract() == 0.0);
    number.map_or_else(|| text.to_string(), |number| format!("{number:.0}"))
}

fn is_section(path: &str) -> bool {
    NESTED.iter().any(|(nested, _)| nested.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

/// The flag that a key sets. `path`: the key after its sections, in lower case.
fn flag_of(path: &str) -> Option<&'static str> {
    if path.contains('.') {
        return NESTED.iter().find(|(nested, _)| *nested == path).map(|(_, flag)| *flag);
    }
    keys().find(|key| *key == path)
}

/// Whether a flag's name is its key.
fn is_key(flag: &str) -> bool {
    !FLAGS_ONLY.contains(&flag) && NESTED.iter().all(|(_, nested)| *nested != flag)
}

/// Supported keys outside of sections.
fn keys() -> impl Iterator<Item = &'static str> {
    let flags = FLAGS.iter().filter(|flag| !matches!(flag.kind, Kind::Ignored));
    flags.map(|flag| flag.name).filter(|name| is_key(name))
}

/// The known key that an unknown one may stand for.
fn near(path: &str) -> Option<&'static str> {
    let (above, name) = path.rsplit_once('.').unwrap_or(("", path));
    let name = name.replace('_', "-");
    let prefixes = ["--", "etcd-", "experimental-"];
    let name = prefixes.into_iter().fold(&*name, |name, prefix| name.trim_start_matches(prefix));
    let distance = |key: &str| {
        let is_its_end = key.strip_suffix(name).is_some_and(|rest| rest.ends_with('-'));
        if is_its_end { 2 } else { strsim::osa_distance(key, name) }
    };
    let mut known: Vec<(&str, &'static str)> = keys().map(|key| (key, key)).collect();
    for (path, flag) in NESTED {
        known.extend([(last(path), *path), (*flag, *path)]);
        let sections = path.match_indices('.').map(|(at, _)| path.split_at(at).0);
        known.extend(sections.map(|section| (last(section), section)));
    }
    let ranked = known.iter().map(|(key, path)| (distance(key), !path.starts_with(above), *path));
    let near = ranked.filter(|(distance, ..)| *distance <= 2 && distance * 3 <= name.len()).min();
    near.map(|(_, _, path)| path)
}

fn last(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

#[cfg(test)]
mod tests;
