//! The format of `--client-limits-file`.
use super::document::{self, Content, Entry, Problem};
use crate::go::quote;
use detcd_driver::load::{ClientLimit, ClientLimits};
use rustix::fs::{Mode, OFlags};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _},
    net::{IpAddr, SocketAddr},
    path::Path,
};

const FILE_BYTES_MAX: u64 = 16 << 20;
/// Parsing takes many times the file's size, so the file may have only this fraction of the memory limit.
const MEMORY_LIMIT_DIVISOR: u64 = 256;
const QUOTED_CHARS_MAX: usize = 64;
const FILE_KEYS: [&str; 3] = ["mode", "default", "clients"];
const LIMIT_KEYS: [&str; 5] = ["calls-per-second", "bytes-per-second", "calls-in-flight", "watchers", "mode"];

pub fn read(path: &Path, memory_limit: Option<u64>) -> io::Result<Vec<u8>> {
    let bytes_max = FILE_BYTES_MAX.min(memory_limit.unwrap_or(u64::MAX) / MEMORY_LIMIT_DIVISOR);
    // Opening a FIFO would block the start, or the reloading of certificates.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    if metadata.len() > bytes_max || file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let cause = if bytes_max < FILE_BYTES_MAX { ", the maximum for this memory limit" } else { "" };
        return Err(io::Error::other(format!("the file is larger than {bytes_max} bytes{cause}")));
    }
    Ok(bytes)
}

pub fn load(path: &Path, memory_limit: Option<u64>) -> Result<ClientLimits, String> {
    parse(&read(path, memory_limit).map_err(|error| error.to_string())?)
}

/// The error names its line.
pub fn parse(bytes: &[u8]) -> Result<ClientLimits, String> {
    document::read_single(bytes).and_then(|entries| limits(&entries)).map_err(|problem| problem.to_string())
}

fn limits(entries: &[Entry]) -> Result<ClientLimits, Problem> {
    let [mode, default, clients] = fields(entries, FILE_KEYS)?;
    let report_only = mode.map_or(Ok(false), is_report_mode)?;
    let default = default.map(|entry| limit(entry, report_only)).transpose()?.unwrap_or_default();
    let clients = clients.map(|entry| section(entry, "NAME: {calls-per-second: 100}")).transpose()?;
    let mut by_name = BTreeMap::new();
    for client in clients.unwrap_or_default() {
        if let Some((first, _)) = by_name.insert(client_name(client)?, (client, limit(client, report_only)?))
        {
            return Err(duplicate(client, first));
        }
    }
    Ok(ClientLimits {
        default,
        by_name: by_name.into_iter().map(|(name, (_, limit))| (name, limit)).collect(),
    })
}

fn limit(entry: &Entry, report_only: bool) -> Result<ClientLimit, Problem> {
    let [calls, bytes, in_flight, watchers, mode] =
        fields(section(entry, "calls-per-second: 100")?, LIMIT_KEYS)?;
    let count = |entry| amount(entry, parse_count, "a whole number such as 100");
    Ok(ClientLimit {
        calls_per_second: count(calls)?,
        bytes_per_second: amount(bytes, parse_size, "a size such as 4096, 500kB or 10MiB")?,
        calls_in_flight: count(in_flight)?,
        watchers: count(watchers)?,
        report_only: mode.map_or(Ok(report_only), is_report_mode)?,
    })
}

/// Spells an address as the accounting does, and refuses patterns, which would silently match no client.
fn client_name(entry: &Entry) -> Result<String, Problem> {
    let name = entry.key.as_str();
    let address = |text: &str| text.trim_matches(['[', ']']).split('%').next()?.parse::<IpAddr>().ok();
    if name.is_empty() || name == "*" {
        Err(problem(entry, "names no client; `default` applies to all clients that are not named"))
    } else if name.parse::<SocketAddr>().is_ok()
        || name.split_once('/').and_then(|(ip, _)| address(ip)).is_some()
    {
        Err(problem(entry, "must be a single address, without a port or a prefix length"))
    } else {
        Ok(address(name).map_or_else(|| name.to_owned(), |address| address.to_canonical().to_string()))
    }
}

/// The entry of each key. Other keys and repeated keys are errors.
fn fields<'a, const N: usize>(
    entries: &'a [Entry],
    keys: [&str; N],
) -> Result<[Option<&'a Entry>; N], Problem> {
    let mut fields = [None; N];
    for entry in entries {
        let found = keys.iter().zip(&mut fields).find(|(key, _)| key.eq_ignore_ascii_case(&entry.key));
        let (_, field) = found.ok_or_else(|| unknown_key(entry, &keys))?;
        if let Some(first) = field.replace(entry) {
            return Err(duplicate(entry, first));
        }
    }
    Ok(fields)
}

fn section<'a>(entry: &'a Entry, example: &str) -> Result<&'a [Entry], Problem> {
    match &*entry.value {
        Content::Section(entries) => Ok(entries),
        // A limit that lacks its indentation would otherwise be blamed for its value.
        _ if LIMIT_KEYS.contains(&entry.key.as_str()) => {
            Err(problem(entry, "must be indented under a client's name"))
        }
        Content::Null => Ok(&[]),
        _ => Err(bad_value(entry, &format!("a mapping such as `{example}`"))),
    }
}

fn is_report_mode(entry: &Entry) -> Result<bool, Problem> {
    match lowercase_value(entry).as_str() {
        "enforce" => Ok(false),
        "report" => Ok(true),
        _ => Err(bad_value(entry, "`enforce` or `report`")),
    }
}

fn amount(
    entry: Option<&Entry>,
    parse: fn(&str) -> Option<u64>,
    expected: &str,
) -> Result<Option<u64>, Problem> {
    let Some(entry) = entry else { return Ok(None) };
    match lowercase_value(entry).as_str() {
        "unlimited" => Ok(None),
        text if text.starts_with('-') => Err(problem(entry, "cannot be negative; `unlimited` lifts a limit")),
        text => parse(text).map(Some).ok_or_else(|| bad_value(entry, expected)),
    }
}

/// Accepts floats, because Helm writes a million as `1e+06`. `1.000` is ambiguous.
fn parse_number(text: &str) -> Option<f64> {
    let number = text.replace('_', "").parse().ok().filter(|_| !text.ends_with(".000"));
    number.filter(|number| (0.0..=u64::MAX as f64).contains(number))
}

fn parse_count(text: &str) -> Option<u64> {
    parse_number(text).filter(|number| number.fract() == 0.0).map(|number| number as u64)
}

fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let factor: u32 = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => return parse_count(number.trim_end()),
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        _ => return None,
    };
    Some((parse_number(number.trim_end())? * f64::from(factor)).round() as u64)
}

fn lowercase_value(entry: &Entry) -> String {
    match &*entry.value {
        Content::Text(text) => text.trim().to_ascii_lowercase(),
        _ => String::new(),
    }
}

fn unknown_key(entry: &Entry, keys: &[&str]) -> Problem {
    let given = shortened(&entry.key).to_ascii_lowercase();
    let nearest = keys.iter().map(|key| (strsim::osa_distance(key, &given), key)).min();
    match nearest.filter(|(distance, key)| distance * 3 <= key.len()) {
        Some((_, key)) => problem(entry, &format!("is unknown; did you mean {key}?")),
        None => problem(entry, &format!("is unknown; the keys at this level are {}", keys.join(", "))),
    }
}

fn duplicate(entry: &Entry, first: &Entry) -> Problem {
    problem(entry, &format!("is a duplicate of line {}", first.line))
}

fn bad_value(entry: &Entry, expected: &str) -> Problem {
    let found = match &*entry.value {
        Content::Text(text) => &quote(shortened(text).as_bytes()),
        Content::Null => "empty",
        Content::List(_) => "a list",
        Content::Section(_) => "a mapping",
    };
    problem(entry, &format!("must be {expected}, but is {found}"))
}

/// A line for the default, and one for each client that is named.
pub fn describe(limits: &ClientLimits) -> Vec<String> {
    let named =
        limits.by_name.iter().map(|(name, limit)| (format!("client {}", quote(name.as_bytes())), limit));
    let line = |(name, limit): (String, &ClientLimit)| {
        let amounts = [limit.calls_per_second, limit.bytes_per_second, limit.calls_in_flight, limit.watchers];
        let amounts = amounts.map(|amount| amount.map_or("unlimited".into(), |amount| amount.to_string()));
        let values = amounts.into_iter().chain([if limit.report_only { "report" } else { "enforce" }.into()]);
        let pairs =
            Vec::from_iter(LIMIT_KEYS.iter().zip(values).map(|(key, value)| format!("{key}: {value}")));
        format!("limits of {name}: {}", pairs.join(", "))
    };
    [("other clients".into(), &limits.default)].into_iter().chain(named).map(line).collect()
}

fn problem(entry: &Entry, why: &str) -> Problem {
    Problem { line: entry.line, why: format!("{} {why}", quote(shortened(&entry.key).as_bytes())) }
}

fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests;
