//! The record format of a recording file; see `docs/reference/formats/recording.md`.
use detcd_core::{
    ClusterId, MemberId, Moment, crc32c,
    saved::{LAYOUT_VERSION, Reader, Saved, SavedStateError, Writer},
};

/// The magic bytes at the start of a recording file.
pub const MAGIC: [u8; 8] = *b"detcdrec";
// Not in `Limits`: part of a format, or a unit.
/// The version of the format, which follows [`MAGIC`].
pub const FORMAT_VERSION: u32 = 1;

pub const KIND_HEADER: u8 = 1;
pub const KIND_STATE: u8 = 2;
pub const KIND_STAGED_CHECKPOINT: u8 = 3;
pub const KIND_INPUTS: u8 = 4;
pub const KIND_OUTPUTS: u8 = 5;
pub const KIND_WAL_END: u8 = 6;
pub const KIND_CHECKSUM: u8 = 7;

// Not in `Limits`: part of a format, or a unit.
/// Size of a record's header: its length and checksum. The kind byte follows.
pub const RECORD_HEADER_BYTES: usize = 8;

/// The header of a group of turns. Each group is one recording file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupHeader {
    /// The detcd version that made the recording.
    pub program_version: String,
    pub member: MemberId,
    pub cluster: ClusterId,
    /// The wall-clock time of the member's start, which identifies the recording.
    pub started_ns: u64,
    /// The number of this group in its recording.
    pub group: u64,
    /// The number of the group's first turn in the recording.
    pub turn: u64,
    /// The time of the group's first turn: monotonic in `now`, and as Unix nanoseconds in `wall_ns`.
    pub now: Moment,
    pub wall_ns: u64,
    /// Whether clients' values are redacted.
    pub is_redacted: bool,
}

impl GroupHeader {
    pub fn save(&self, to: &mut Writer<'_>) {
        LAYOUT_VERSION.save(to);
        self.program_version.save(to);
        self.member.save(to);
        self.cluster.save(to);
        for number in [self.started_ns, self.group, self.turn] {
            number.save(to);
        }
        self.now.save(to);
        self.wall_ns.save(to);
        self.is_redacted.save(to);
    }

    /// Decodes the header. Also returns the layout version of the serialized core state.
    pub fn load(from: &mut Reader<'_>) -> Result<(GroupHeader, u32), SavedStateError> {
        let layout = u32::load(from)?;
        let header = GroupHeader {
            program_version: Saved::load(from)?,
            member: Saved::load(from)?,
            cluster: Saved::load(from)?,
            started_ns: Saved::load(from)?,
            group: Saved::load(from)?,
            turn: Saved::load(from)?,
            now: Saved::load(from)?,
            wall_ns: Saved::load(from)?,
            is_redacted: Saved::load(from)?,
        };
        Ok((header, layout))
    }
}

/// Starts a record with a zeroed header. Returns its offset, for [`end_record`].
pub fn begin_record(kind: u8, into: &mut Vec<u8>) -> usize {
    let start = into.len();
    into.extend_from_slice(&[0; RECORD_HEADER_BYTES]);
    into.push(kind);
    start
}

/// Fills in the length and checksum of the record at offset `start`.
pub fn end_record(start: usize, into: &mut [u8]) {
    let (frame, record) = into[start..].split_at_mut(RECORD_HEADER_BYTES);
    let len = u32::try_from(record.len()).expect("a turn has less than 4 GiB of inputs");
    frame[..4].copy_from_slice(&len.to_le_bytes());
    frame[4..].copy_from_slice(&crc32c::checksum(record).to_le_bytes());
}

/// Encodes a complete record with its header.
pub fn record(kind: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(RECORD_HEADER_BYTES + 1 + content.len());
    let start = begin_record(kind, &mut bytes);
    bytes.extend_from_slice(content);
    end_record(start, &mut bytes);
    bytes
}

const EXTENSION: &str = ".recording";

impl GroupHeader {
    /// The name of the group's file. Names sort by time.
    pub fn file_name(&self) -> String {
        format!("{:016x}-{:08x}{EXTENSION}", self.started_ns, self.group)
    }
}

pub fn is_file_name(name: &str) -> bool {
    name.strip_suffix(EXTENSION).and_then(|stem| stem.split_once('-')).is_some_and(|(started_ns, group)| {
        let is_hex = |text: &str, len| text.len() == len && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex(started_ns, 16) && is_hex(group, 8)
    })
}
