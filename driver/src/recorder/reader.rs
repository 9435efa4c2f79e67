//! Reads a recording file, which may be truncated anywhere, for example by a power failure.
use super::format::{FORMAT, FRAME, HEAD, Head, INPUTS, LOG_END, MAGIC, OUTPUTS, STAGED, STATE, SUM};
use bytes::Bytes;
use detcd_core::{
    Input, Moment, Replica, crc32c,
    saved::{Damaged, LAYOUT, Reader, Saved as _},
    view::Restored,
};
use std::fmt;

/// The reason why a file cannot be replayed at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unreadable {
    NoRecording,
    Format(u32),
    /// The recorded state has the layout of a newer version of the core.
    Layout {
        layout: u32,
        program: String,
    },
    /// The file ends before its first turn.
    Short,
    Damaged,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreadable::NoRecording => f.write_str("this is no recording"),
            Unreadable::Format(format) => {
                write!(f, "the recording has format {format}, and only {FORMAT} is known")
            }
            Unreadable::Layout { layout, program } => write!(
                f,
                "the recording has a state of layout {layout}, and this version knows those up to {LAYOUT}: replay it \
                 with version {program}"
            ),
            Unreadable::Short => f.write_str("the recording ends before its first turn"),
            Unreadable::Damaged => f.write_str("the recording's head or state is damaged"),
        }
    }
}

impl std::error::Error for Unreadable {}

/// An opened recording file: its header, its initial state, and a cursor at its first turn.
pub struct Group {
    pub head: Head,
    /// The state of the core before the file's first turn.
    pub replica: Box<Replica>,
    pub records: Reading,
}

#[derive(Debug)]
pub enum Record {
    /// The inputs of a turn. If no [`Record::Outputs`] follows, the member died during that turn.
    Inputs { now: Moment, inputs: Vec<Input> },
    /// The turn's wake-up deadline, and the kind and checksum of each effect.
    Outputs { wake: Option<Moment>, sums: Vec<(u8, u32)> },
    /// The end of the member's WAL, for [`Replica::load_log_end`]. Only in redacted recordings.
    LogEnd(Vec<u8>),
    /// The checksum of the state in the checkpoint at `index`.
    Sum { index: u64, sum: u32 },
}

/// A cursor over the remaining records of a recording file.
#[derive(Clone, Debug)]
pub struct Reading {
    rest: Bytes,
    /// The layout version in which this file serializes the core's types.
    layout: u32,
    /// Whether reading stopped at a truncated or corrupt record.
    is_torn: bool,
}

impl Reading {
    /// Reads the next record's kind and content. `None` if the record is missing, truncated or corrupt.
    fn next_whole(&mut self) -> Option<(u8, Bytes)> {
        let Some((kind, content, rest)) = split_record(&self.rest) else {
            self.is_torn |= !self.rest.is_empty();
            return None;
        };
        self.rest = rest;
        Some((kind, content))
    }

    /// Whether the file ends inside a record. Valid only after the last record was read.
    pub fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// If the next record is corrupt, the number of bytes that it makes unreadable. A torn record does not count: it is
    /// the last record, and is truncated or ends with zeros.
    pub fn damage(&self) -> Option<usize> {
        let rest = &self.rest;
        if split_record(rest).is_some() {
            return None;
        }
        let len = rest.first_chunk().map_or(0, |len| u32::from_le_bytes(*len) as usize);
        let is_complete = len > 0 && rest.len() >= FRAME + len && rest[FRAME + len - 1] != 0;
        let is_record =
            |at: usize| (HEAD..=SUM).contains(&rest[at + FRAME]) && split_record(&rest.slice(at..)).is_some();
        (is_complete || (1..rest.len().saturating_sub(FRAME)).any(is_record)).then_some(rest.len())
    }

    /// A decoder for `content` that uses this file's layout version.
    pub fn reader<'a>(&self, content: &'a [u8]) -> Reader<'a> {
        Reader::of_layout(self.layout, content)
    }

    /// The error for a file whose readable records end before the first turn.
    fn cut_off(&self) -> Unreadable {
        self.damage().map_or(Unreadable::Short, |_| Unreadable::Damaged)
    }

    fn collect(&mut self, kind: u8) -> Vec<u8> {
        let mut bytes = Vec::new();
        loop {
            let before = self.clone();
            match self.next_whole() {
                Some((found, content)) if found == kind => bytes.extend_from_slice(&content),
                _ => {
                    *self = before;
                    return bytes;
                }
            }
        }
    }

    /// The next record, or `None` at the end of the file. Skips unknown kinds, for forward compatibility.
    pub fn next_record(&mut self) -> Result<Option<Record>, Damaged> {
        let mut staged = None;
        loop {
            let before = self.clone();
            let Some((kind, content)) = self.next_whole() else { return Ok(None) };
            let mut from = self.reader(&content);
            let record = match kind {
                STAGED => {
                    *self = before;
                    let bytes = self.collect(STAGED);
                    let Ok(restored) = Restored::load(&mut self.reader(&bytes)) else {
                        if split_record(&self.rest).is_some() {
                            return Err(Damaged);
                        }
                        // The staged checkpoint is truncated, or one of its records is corrupt.
                        self.is_torn = true;
                        return Ok(None);
                    };
                    staged = Some(Box::new(restored));
                    continue;
                }
                INPUTS => {
                    from.staged = staged.take();
                    let now = Moment::load(&mut from)?;
                    let number = from.number()?;
                    let inputs = (0..number).map(|_| Input::load(&mut from)).collect::<Result<_, _>>()?;
                    Record::Inputs { now, inputs }
                }
                OUTPUTS => {
                    let (wake, mut sums) = (Option::load(&mut from)?, Vec::new());
                    while !from.is_at_end() {
                        sums.push((from.byte()?, from.fixed()?));
                    }
                    Record::Outputs { wake, sums }
                }
                LOG_END => Record::LogEnd(content.to_vec()),
                SUM => Record::Sum { index: from.number()?, sum: from.fixed()? },
                _ => continue,
            };
            return Ok(Some(record));
        }
    }
}

/// Splits off the first record: returns its kind, its content and the remaining bytes. `None` if the record is
/// truncated or fails its checksum.
fn split_record(bytes: &Bytes) -> Option<(u8, Bytes, Bytes)> {
    let (len, crc) = bytes.get(..FRAME)?.split_at(4);
    let len = usize::try_from(u32::from_le_bytes(len.try_into().ok()?)).ok()?;
    let end = FRAME.checked_add(len)?;
    let record = bytes.get(FRAME..end)?;
    let kind = *record.first()?;
    let is_whole = crc32c::of(record).to_le_bytes() == crc;
    is_whole.then(|| (kind, bytes.slice(FRAME + 1..end), bytes.slice(end..)))
}

/// Reads only the file's header. Also returns a cursor at the next record.
pub fn read_head(file: &Bytes) -> Result<(Head, Reading), Unreadable> {
    let Some((magic, rest)) = file.split_at_checked(MAGIC.len()) else {
        // A full disk or a power failure can leave an empty file.
        return Err(if MAGIC.starts_with(file) { Unreadable::Short } else { Unreadable::NoRecording });
    };
    if magic != MAGIC {
        return Err(Unreadable::NoRecording);
    }
    let format = u32::from_le_bytes(*rest.first_chunk().ok_or(Unreadable::Short)?);
    if format != FORMAT {
        return Err(Unreadable::Format(format));
    }
    let mut records =
        Reading { rest: file.slice(MAGIC.len() + size_of::<u32>()..), layout: LAYOUT, is_torn: false };
    let Some((HEAD, content)) = records.next_whole() else { return Err(records.cut_off()) };
    let (head, layout) = Head::load(&mut Reader::new(&content)).map_err(|_| Unreadable::Damaged)?;
    if !(1..=LAYOUT).contains(&layout) {
        return Err(Unreadable::Layout { layout, program: head.program });
    }
    records.layout = layout;
    Ok((head, records))
}

impl Group {
    pub fn read(file: &Bytes) -> Result<Group, Unreadable> {
        let (head, mut records) = read_head(file)?;
        let state = records.collect(STATE);
        let is_over = records.clone().next_whole().is_none();
        let replica = Replica::load(&mut records.reader(&state));
        let replica = replica.map_err(|_| if is_over { records.cut_off() } else { Unreadable::Damaged })?;
        Ok(Group { head, replica: Box::new(replica), records })
    }
}
