//! Reads a YAML file, of which JSON is a part, into a tree whose values know their lines.
use saphyr_parser::{Event, Parser, ScalarStyle};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    rc::Rc,
};

/// Maximum nesting, so that a file cannot overflow the stack. The configuration has four levels.
const DEPTH_MAX: usize = 16;

#[derive(Debug)]
pub enum Content {
    Null,
    Text(String),
    List(Vec<Rc<Content>>),
    Section(Vec<Entry>),
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub key: String,
    pub line: usize,
    pub value: Rc<Content>,
}

/// An error and its line, counted from 1.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub line: usize,
    pub why: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.why)
    }
}

/// The keys of the first document; none for an empty file.
pub fn read(bytes: &[u8]) -> Result<Vec<Entry>, Problem> {
    read_with(bytes, LaterDocuments::Ignored)
}

/// Like [`read`], but a second document is an error.
pub fn read_single(bytes: &[u8]) -> Result<Vec<Entry>, Problem> {
    read_with(bytes, LaterDocuments::Refused)
}

#[derive(Clone, Copy, PartialEq)]
enum LaterDocuments {
    /// As in etcd's configuration file.
    Ignored,
    Refused,
}

fn read_with(bytes: &[u8], later: LaterDocuments) -> Result<Vec<Entry>, Problem> {
    let text = decode(bytes)?;
    let root = match parse(&text, later) {
        Ok(root) => root,
        Err(problem) => return Err(cause(&text, problem.line).unwrap_or(problem)),
    };
    match root.as_deref() {
        None | Some(Content::Null) => Ok(Vec::new()),
        Some(Content::Section(entries)) => Ok(entries.clone()),
        Some(_) => {
            let is_remark = |line: &&str| line.trim().is_empty() || line.starts_with('#');
            let line = text.lines().take_while(is_remark).count() + 1;
            let why = "expected settings such as `name: m1`".to_string();
            Err(cause(&text, line).unwrap_or(Problem { line, why }))
        }
    }
}

/// Accepts UTF-8 and UTF-16, with and without a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, Problem> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [first, 0, ..] if *first > 0 => utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second > 0 => utf16(bytes, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let valid = bytes.get(..error.utf8_error().valid_up_to()).unwrap_or_default();
            String::from_utf8_lossy(valid).into_owned()
        }),
    };
    let line = |before: &str| before.matches('\n').count() + 1;
    let text = text.map_err(|before| Problem {
        line: line(&before),
        why: "a character is not valid UTF-8; save the file in this encoding".to_string(),
    })?;
    // The parser would take a zero byte for the end of the file.
    if let Some((before, _)) = text.split_once('\0') {
        return Err(Problem {
            line: line(before),
            why: "the file is damaged: it contains zeros".to_string(),
        });
    }
    Ok(text.strip_prefix('\u{feff}').map(str::to_string).unwrap_or(text))
}

/// Decodes UTF-16. The error is the text before the first invalid character.
fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::new();
    for letter in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match letter {
            Ok(letter) => text.push(letter),
            Err(_) => return Err(text),
        }
    }
    if rest.is_empty() { Ok(text) } else { Err(text) }
}

/// Common causes of an error near a line, which the parser does not name.
fn cause(text: &str, near: usize) -> Option<Problem> {
    let find = |is_meant: &dyn Fn(&str) -> bool, why: &str| {
        let lines = text.lines().enumerate().take(near + 1).skip(near.saturating_sub(2));
        let (at, _) = lines.filter(|(_, line)| is_meant(line)).last()?;
        Some(Problem { line: at + 1, why: why.to_string() })
    };
    let has_tab = |line: &str| {
        let mut indent = line.chars().take_while(|letter| letter.is_whitespace());
        indent.any(|letter| letter == '\t') && !line.trim().is_empty()
    };
    find(
        &|line| line.starts_with("ETCD_") && line.contains('='),
        "variables belong into the environment; this file has settings such as `name: m1`",
    )
    .or_else(|| find(&|line| line.trim_start().starts_with("//"), "a comment begins with #, not with //"))
    .or_else(|| find(&has_tab, "YAML permits no tabs in the indentation; use spaces"))
    .or_else(|| find(&|line| line.contains('\u{a0}'), "a no-break space stands where a space belongs"))
}

/// A list or section whose end is not read yet.
struct OpenCollection {
    line: usize,
    anchor: usize,
    items: Vec<(usize, Rc<Content>)>,
}

fn parse(text: &str, later: LaterDocuments) -> Result<Option<Rc<Content>>, Problem> {
    let mut anchors: BTreeMap<usize, Rc<Content>> = BTreeMap::new();
    let mut open: Vec<OpenCollection> = Vec::new();
    let mut root = None;
    // Merges copy entries, so a small file could fill the memory.
    let mut entries_left = text.len();
    for event in Parser::new_from_str(text) {
        let (event, span) =
            event.map_err(|error| Problem { line: error.marker().line(), why: error.info().to_string() })?;
        let line = span.start.line();
        let problem = |why: &str| Problem { line, why: why.to_string() };
        let (line, anchor, content) = match event {
            Event::Alias(id) => {
                let content = anchors.get(&id).ok_or_else(|| problem("the anchor is not complete here"))?;
                (line, 0, content.clone())
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let content = match style {
                    ScalarStyle::Plain if is_null => Content::Null,
                    _ => Content::Text(text.into_owned()),
                };
                (line, anchor, Rc::new(content))
            }
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                if open.len() == DEPTH_MAX {
                    return Err(problem("too many levels"));
                }
                open.push(OpenCollection { line, anchor, items: Vec::new() });
                continue;
            }
            Event::SequenceEnd => {
                let list = open.pop().expect("the parser pairs start and end");
                let items = list.items.into_iter().map(|(_, item)| item).collect();
                (list.line, list.anchor, Rc::new(Content::List(items)))
            }
            Event::MappingEnd => {
                let section = open.pop().expect("the parser pairs start and end");
                let entries = entries(&section.items)?;
                entries_left = entries_left
                    .checked_sub(entries.len())
                    .ok_or_else(|| problem("`<<` merges too many keys"))?;
                (section.line, section.anchor, Rc::new(Content::Section(entries)))
            }
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd => continue,
        };
        anchors.insert(anchor, content.clone());
        match open.last_mut() {
            Some(outer) => outer.items.push((line, content)),
            None if later == LaterDocuments::Ignored => return Ok(Some(content)),
            None if matches!(*content, Content::Null) => {}
            None if root.is_none() => root = Some(content),
            None => return Err(Problem { line, why: "a second document begins here".to_string() }),
        }
    }
    Ok(root)
}

/// Pairs keys with values. The key `<<` inserts another section, whose keys yield to those beside it.
fn entries(items: &[(usize, Rc<Content>)]) -> Result<Vec<Entry>, Problem> {
    let (mut inserted, mut own) = (Vec::new(), Vec::new());
    let mut merged = BTreeSet::new();
    for pair in items.chunks_exact(2) {
        let [(line, key), (_, value)] = pair else { continue };
        match (&**key, &**value) {
            (Content::Text(key), Content::Section(entries)) if key == "<<" => {
                // Without the filter, repeated merges could double a section in each line.
                inserted.extend(
                    entries
                        .iter()
                        .filter(|entry| merged.insert((entry.line, &entry.key, Rc::as_ptr(&entry.value))))
                        .cloned(),
                );
            }
            (Content::Text(key), _) => {
                own.push(Entry { key: key.clone(), line: *line, value: value.clone() });
            }
            _ => return Err(Problem { line: *line, why: "a key must be a word, or in quotes".to_string() }),
        }
    }
    let own_keys = BTreeSet::from_iter(own.iter().map(|entry| &entry.key));
    inserted.retain(|entry: &Entry| !own_keys.contains(&entry.key));
    inserted.extend(own);
    Ok(inserted)
}
