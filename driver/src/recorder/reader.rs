//! Reads a recording file, which may be truncated anywhere, for example by a power failure.
use super::format::{
    FORMAT_VERSION, GroupHeader, KIND_CHECKSUM, KIND_HEADER, KIND_INPUTS, KIND_OUTPUTS,
    KIND_STAGED_CHECKPOINT, KIND_STATE, KIND_WAL_END, MAGIC, RECORD_HEADER_BYTES,
};
use bytes::Bytes;
use detcd_core::{
    Input, Moment, Replica, crc32c,
    saved::{LAYOUT_VERSION, Reader, Saved as _, SavedStateError},
    view::RestoredState,
};
use std::fmt;

/// The reason why a file cannot be replayed at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnreadableRecording {
    NotARecording,
    UnsupportedFormat(u32),
    /// The recorded state has the layout of a newer version of the core.
    UnsupportedLayout {
        layout: u32,
        program: String,
    },
    /// The file ends before its first turn.
    Truncated,
    Damaged,
}

impl fmt::Display for UnreadableRecording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnreadableRecording::NotARecording => f.write_str("this is no recording"),
            UnreadableRecording::UnsupportedFormat(format) => {
                write!(f, "the recording has format {format}, and only {FORMAT_VERSION} is known")
            }
            UnreadableRecording::UnsupportedLayout { layout, program } => write!(
                f,
                "the recording has a state of layout {layout}, and this version knows those up to {LAYOUT_VERSION}: replay it \
                 with version {program}"
            ),
            UnreadableRecording::Truncated => f.write_str("the recording ends before its first turn"),
            UnreadableRecording::Damaged => f.write_str("the recording's head or state is damaged"),
        }
    }
}

impl std::error::Error for UnreadableRecording {}

/// An opened recording file: its header, its initial state, and a cursor at its first turn.
pub struct TurnGroup {
    pub header: GroupHeader,
    /// The state of the core before the file's first turn.
    pub replica: Box<Replica>,
    pub records: RecordCursor,
}

#[derive(Debug)]
pub enum Record {
    /// The inputs of a turn. If no [`Record::Outputs`] follows, the member died during that turn.
    Inputs { now: Moment, inputs: Vec<Input> },
    /// The turn's wake-up deadline, and the kind and checksum of each effect.
    Outputs { wake: Option<Moment>, checksums: Vec<(u8, u32)> },
    /// The end of the member's WAL, for [`Replica::load_wal_end`]. Only in redacted recordings.
    WalEnd(Vec<u8>),
    /// The checksum of the state in the checkpoint at `index`.
    StateChecksum { index: u64, checksum: u32 },
}

/// A cursor over the remaining records of a recording file.
#[derive(Clone, Debug)]
pub struct RecordCursor {
    rest: Bytes,
    /// The layout version in which this file serializes the core's types.
    layout: u32,
    /// Whether reading stopped at a truncated or corrupt record.
    is_torn: bool,
}

impl RecordCursor {
    /// Reads the next record's kind and content. `None` if the record is missing, truncated or corrupt.
    fn next_intact_record(&mut self) -> Option<(u8, Bytes)> {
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
    pub fn unreadable_bytes(&self) -> Option<usize> {
        let rest = &self.rest;
        if split_record(rest).is_some() {
            return None;
        }
        let len = rest.first_chunk().map_or(0, |len| u32::from_le_bytes(*len) as usize);
        let is_complete =
            len > 0 && rest.len() >= RECORD_HEADER_BYTES + len && rest[RECORD_HEADER_BYTES + len - 1] != 0;
        let is_record = |at: usize| {
            (KIND_HEADER..=KIND_CHECKSUM).contains(&rest[at + RECORD_HEADER_BYTES])
                && split_record(&rest.slice(at..)).is_some()
        };
        (is_complete || (1..rest.len().saturating_sub(RECORD_HEADER_BYTES)).any(is_record))
            .then_some(rest.len())
    }

    /// A decoder for `content` that uses this file's layout version.
    pub fn reader<'a>(&self, content: &'a [u8]) -> Reader<'a> {
        Reader::with_layout(self.layout, content)
    }

    /// The error for a file whose readable records end before the first turn.
    fn early_end_error(&self) -> UnreadableRecording {
        self.unreadable_bytes().map_or(UnreadableRecording::Truncated, |_| UnreadableRecording::Damaged)
    }

    fn concat_records(&mut self, kind: u8) -> Vec<u8> {
        let mut bytes = Vec::new();
        loop {
            let before = self.clone();
            match self.next_intact_record() {
                Some((found, content)) if found == kind => bytes.extend_from_slice(&content),
                _ => {
                    *self = before;
                    return bytes;
                }
            }
        }
    }

    /// The next record, or `None` at the end of the file. Skips unknown kinds, for forward compatibility.
    pub fn next_record(&mut self) -> Result<Option<Record>, SavedStateError> {
        let mut staged = None;
        loop {
            let before = self.clone();
            let Some((kind, content)) = self.next_intact_record() else { return Ok(None) };
            let mut from = self.reader(&content);
            let record = match kind {
                KIND_STAGED_CHECKPOINT => {
                    *self = before;
                    let bytes = self.concat_records(KIND_STAGED_CHECKPOINT);
                    let Ok(restored) = RestoredState::load(&mut self.reader(&bytes)) else {
                        if split_record(&self.rest).is_some() {
                            return Err(SavedStateError);
                        }
                        // The staged checkpoint is truncated, or one of its records is corrupt.
                        self.is_torn = true;
                        return Ok(None);
                    };
                    staged = Some(Box::new(restored));
                    continue;
                }
                KIND_INPUTS => {
                    from.staged_checkpoint = staged.take();
                    let now = Moment::load(&mut from)?;
                    let number = from.read_varint()?;
                    let inputs = (0..number).map(|_| Input::load(&mut from)).collect::<Result<_, _>>()?;
                    Record::Inputs { now, inputs }
                }
                KIND_OUTPUTS => {
                    let (wake, mut checksums) = (Option::load(&mut from)?, Vec::new());
                    while !from.is_at_end() {
                        // Not simulated: a failure of `read_byte`; the loop's condition leaves at least one byte.
                        checksums.push((from.read_byte()?, from.read_fixed32()?));
                    }
                    Record::Outputs { wake, checksums }
                }
                KIND_WAL_END => Record::WalEnd(content.to_vec()),
                KIND_CHECKSUM => {
                    Record::StateChecksum { index: from.read_varint()?, checksum: from.read_fixed32()? }
                }
                _ => continue,
            };
            return Ok(Some(record));
        }
    }
}

/// Splits off the first record: returns its kind, its content and the remaining bytes. `None` if the record is
/// truncated or fails its checksum.
fn split_record(bytes: &Bytes) -> Option<(u8, Bytes, Bytes)> {
    let (len, crc) = bytes.get(..RECORD_HEADER_BYTES)?.split_at(4);
    // Not simulated: a failed conversion or addition; a 4-byte length cannot overflow on a 64-bit target.
    let len = usize::try_from(u32::from_le_bytes(len.try_into().ok()?)).ok()?;
    let end = RECORD_HEADER_BYTES.checked_add(len)?;
    let record = bytes.get(RECORD_HEADER_BYTES..end)?;
    let kind = *record.first()?;
    let is_intact = crc32c::checksum(record).to_le_bytes() == crc;
    is_intact.then(|| (kind, bytes.slice(RECORD_HEADER_BYTES + 1..end), bytes.slice(end..)))
}

/// Reads only the file's header. Also returns a cursor at the next record.
pub fn read_header(file: &Bytes) -> Result<(GroupHeader, RecordCursor), UnreadableRecording> {
    let Some((magic, rest)) = file.split_at_checked(MAGIC.len()) else {
        // A full disk or a power failure can leave an empty file.
        return Err(if MAGIC.starts_with(file) {
            UnreadableRecording::Truncated
        } else {
            UnreadableRecording::NotARecording
        });
    };
    if magic != MAGIC {
        return Err(UnreadableRecording::NotARecording);
    }
    let format = u32::from_le_bytes(*rest.first_chunk().ok_or(UnreadableRecording::Truncated)?);
    if format != FORMAT_VERSION {
        return Err(UnreadableRecording::UnsupportedFormat(format));
    }
    let mut records = RecordCursor {
        rest: file.slice(MAGIC.len() + size_of::<u32>()..),
        layout: LAYOUT_VERSION,
        is_torn: false,
    };
    let Some((KIND_HEADER, content)) = records.next_intact_record() else {
        return Err(records.early_end_error());
    };
    let (header, layout) =
        GroupHeader::load(&mut Reader::new(&content)).map_err(|_| UnreadableRecording::Damaged)?;
    if !(1..=LAYOUT_VERSION).contains(&layout) {
        return Err(UnreadableRecording::UnsupportedLayout { layout, program: header.program_version });
    }
    records.layout = layout;
    Ok((header, records))
}

impl TurnGroup {
    pub fn read(file: &Bytes) -> Result<TurnGroup, UnreadableRecording> {
        let (header, mut records) = read_header(file)?;
        let state = records.concat_records(KIND_STATE);
        let is_at_end = records.clone().next_intact_record().is_none();
        let replica = Replica::load(&mut records.reader(&state));
        let replica = replica
            .map_err(|_| if is_at_end { records.early_end_error() } else { UnreadableRecording::Damaged })?;
        Ok(TurnGroup { header, replica: Box::new(replica), records })
    }
}
