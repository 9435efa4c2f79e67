//! A streaming parser that finds the values of `:authority` in the header blocks of an HTTP/2 connection.
use super::{PREFACE, value::repair};
use std::ops::Range;

const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

const AUTHORITY: &[u8] = b":authority";
/// The name `:authority` in HPACK's Huffman code.
const AUTHORITY_HUFFMAN: &[u8] = &[0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];
/// The index of `:authority` in HPACK's static table, and the size of that table.
const AUTHORITY_INDEX: u64 = 1;
const STATIC_ENTRIES: u64 = 61;

/// The parser's position in the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// Bytes of the preface matched so far.
    Preface(usize),
    /// Bytes of the frame header read so far.
    Head(usize),
    /// The padding length and the priority, in front of a header block.
    Lead,
    Block,
    /// Padding, or the payload of a frame without headers.
    Rest,
    /// The connection is not HTTP/2.
    Elsewhere,
}

/// The parser's position in a header block (RFC 7541, section 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FieldPosition {
    Field,
    /// The index of a complete field, or a table size update.
    Skipped,
    NameIndex,
    NameLength,
    Name,
    ValueLength,
    Value,
}

/// The parser's state. Cheap to copy, so that an incomplete value can be parsed again with more bytes.
#[derive(Clone, Copy, Debug)]
pub struct Parser {
    at: Position,
    head: [u8; FRAME_HEAD_BYTES],
    /// Bytes left in each part of the frame.
    lead: usize,
    block: usize,
    rest: usize,
    /// The next byte is the padding length.
    is_padded: bool,

    place: FieldPosition,
    number: u64,
    /// Set while an integer continues: the shift of its next bits.
    shift: Option<u32>,
    /// Bytes left of a name or value.
    text: u64,
    is_huffman: bool,
    is_authority: bool,
    /// The field enters the dynamic table.
    is_kept: bool,
    /// One bit for each entry of the dynamic table, the newest lowest: the entry's name is `:authority`. A table of 4096
    /// bytes, the HTTP/2 library's limit, has at most 128 entries.
    kept: u128,
}

impl Default for Parser {
    fn default() -> Parser {
        Parser {
            at: Position::Preface(0),
            head: [0; FRAME_HEAD_BYTES],
            lead: 0,
            block: 0,
            rest: 0,
            is_padded: false,
            place: FieldPosition::Field,
            number: 0,
            shift: None,
            text: 0,
            is_huffman: false,
            is_authority: false,
            is_kept: false,
            kept: 0,
        }
    }
}

/// An incomplete value: the parser's state before it, and where its bytes are, as frames may separate them.
struct PartialValue {
    before: Parser,
    from: usize,
    pieces: Vec<Range<usize>>,
}

impl Parser {
    /// Repairs the values in the next bytes of the connection. Returns how many bytes can be passed on; the rest starts with
    /// an incomplete value and must be given again with more bytes. Without `waits` everything is passed on.
    pub fn repair(&mut self, bytes: &mut [u8], waits: bool) -> usize {
        let mut partial: Option<PartialValue> = None;
        let mut at = 0;
        while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
            if self.at != Position::Block || self.place != FieldPosition::Value || !self.is_authority {
                at += self.step(rest);
                continue;
            }
            let mut value = partial.take().unwrap_or_else(|| PartialValue {
                before: *self,
                from: at,
                pieces: Vec::new(),
            });
            let taken = self.step(rest);
            value.pieces.push(at..at + taken);
            at += taken;
            if self.place == FieldPosition::Value {
                partial = Some(value);
            } else {
                repair_pieces(self.is_huffman, bytes, &value.pieces);
            }
        }
        match partial {
            Some(value) if waits => {
                *self = value.before;
                value.from
            }
            Some(_) => {
                // The remainder of a value cannot be repaired alone.
                self.is_authority = false;
                at
            }
            None => at,
        }
    }

    /// Consumes at least one byte; returns how many.
    fn step(&mut self, bytes: &[u8]) -> usize {
        let Some(&byte) = bytes.first() else { return 0 };
        match self.at {
            Position::Elsewhere => bytes.len(),
            Position::Preface(seen) => {
                self.at = match PREFACE.get(seen) {
                    Some(expected) if *expected != byte => Position::Elsewhere,
                    _ if seen + 1 == PREFACE.len() => Position::Head(0),
                    _ => Position::Preface(seen + 1),
                };
                1
            }
            Position::Head(seen) => {
                let places = self.head.iter_mut().skip(seen);
                let taken = places.zip(bytes).map(|(place, byte)| *place = *byte).count();
                self.at = Position::Head(seen + taken);
                if seen + taken == FRAME_HEAD_BYTES {
                    self.begin_frame();
                }
                taken
            }
            Position::Lead => {
                self.lead -= 1;
                if std::mem::take(&mut self.is_padded) {
                    self.rest = self.block.min(usize::from(byte));
                    self.block -= self.rest;
                }
                self.next_part();
                1
            }
            Position::Block => {
                let taken = self.step_block(bytes.get(..self.block).unwrap_or(bytes), byte);
                self.block -= taken;
                self.next_part();
                taken
            }
            Position::Rest => {
                let taken = self.rest.min(bytes.len());
                self.rest -= taken;
                self.next_part();
                taken
            }
        }
    }

    fn begin_frame(&mut self) {
        let [a, b, c, kind, flags, ..] = self.head;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        (self.lead, self.block, self.rest, self.is_padded) = match kind {
            HEADERS => {
                let is_padded = flags & PADDED != 0;
                let priority = if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 };
                let lead = length.min(priority + usize::from(is_padded));
                (lead, length - lead, 0, is_padded)
            }
            CONTINUATION => (0, length, 0, false),
            _ => (0, 0, length, false),
        };
        self.next_part();
    }

    fn next_part(&mut self) {
        self.at = match (self.lead, self.block, self.rest) {
            (0, 0, 0) => Position::Head(0),
            (0, 0, _) => Position::Rest,
            (0, ..) => Position::Block,
            _ => Position::Lead,
        };
    }

    /// Consumes bytes of a header block. `byte` is the first of `bytes`.
    fn step_block(&mut self, bytes: &[u8], byte: u8) -> usize {
        if !matches!(self.place, FieldPosition::Name | FieldPosition::Value) {
            if self.place == FieldPosition::Field && (0x80..0xff).contains(&byte) {
                // Most fields are an index in one byte.
                return bytes.iter().take_while(|byte| (0x80..0xff).contains(*byte)).count();
            }
            self.step_number(byte);
            return 1;
        }
        let taken = usize::try_from(self.text).map_or(bytes.len(), |left| left.min(bytes.len()));
        if self.place == FieldPosition::Name && self.is_authority {
            let name = name(self.is_huffman);
            let seen = name.len() - self.text as usize;
            self.is_authority = name.get(seen..seen + taken) == bytes.get(..taken);
        }
        self.text -= taken as u64;
        if self.text == 0 {
            self.place = if self.place == FieldPosition::Name {
                FieldPosition::ValueLength
            } else {
                FieldPosition::Field
            };
        }
        taken
    }

    /// Parses an integer: the low bits of the first byte, and if all are set, seven bits in each following byte.
    fn step_number(&mut self, byte: u8) {
        if let Some(shift) = self.shift {
            let more = u64::from(byte & 0x7f).checked_mul(1u64.checked_shl(shift).unwrap_or(u64::MAX));
            self.number = self.number.saturating_add(more.unwrap_or(u64::MAX));
            self.shift = (byte & 0x80 != 0).then_some(shift.saturating_add(7));
        } else {
            let bits = match (self.place, byte) {
                (FieldPosition::Field, 0x80..) => self.begin(FieldPosition::Skipped, false, 7),
                (FieldPosition::Field, 0x40..) => self.begin(FieldPosition::NameIndex, true, 6),
                (FieldPosition::Field, 0x20..) => self.begin(FieldPosition::Skipped, false, 5),
                (FieldPosition::Field, _) => self.begin(FieldPosition::NameIndex, false, 4),
                _ => {
                    self.is_huffman = byte & 0x80 != 0;
                    7
                }
            };
            let mask = (1 << bits) - 1;
            self.number = u64::from(byte & mask);
            self.shift = (byte & mask == mask).then_some(0);
        }
        if self.shift.is_none() {
            self.end_number();
        }
    }

    /// Starts a field. `bits`: the size of its integer's prefix.
    fn begin(&mut self, place: FieldPosition, is_kept: bool, bits: u32) -> u32 {
        (self.place, self.is_kept) = (place, is_kept);
        bits
    }

    fn end_number(&mut self) {
        self.text = self.number;
        self.place = match self.place {
            FieldPosition::NameIndex if self.number == 0 => FieldPosition::NameLength,
            FieldPosition::NameIndex => {
                self.is_authority = self.is_index_of_authority(self.number);
                FieldPosition::ValueLength
            }
            FieldPosition::NameLength => {
                self.is_authority = self.number == name(self.is_huffman).len() as u64;
                if self.number == 0 { FieldPosition::ValueLength } else { FieldPosition::Name }
            }
            FieldPosition::ValueLength => {
                if self.is_kept {
                    self.kept = self.kept << 1 | u128::from(self.is_authority);
                }
                if self.number == 0 { FieldPosition::Field } else { FieldPosition::Value }
            }
            FieldPosition::Skipped | FieldPosition::Field | FieldPosition::Name | FieldPosition::Value => {
                FieldPosition::Field
            }
        };
    }

    fn is_index_of_authority(&self, index: u64) -> bool {
        match index.checked_sub(STATIC_ENTRIES + 1) {
            Some(place) => place < 128 && self.kept >> place & 1 == 1,
            None => index == AUTHORITY_INDEX,
        }
    }
}

fn name(is_huffman: bool) -> &'static [u8] {
    if is_huffman { AUTHORITY_HUFFMAN } else { AUTHORITY }
}

fn repair_pieces(is_huffman: bool, bytes: &mut [u8], pieces: &[Range<usize>]) {
    let mut value = Vec::new();
    for piece in pieces {
        value.extend_from_slice(bytes.get(piece.clone()).unwrap_or_default());
    }
    repair(is_huffman, &mut value);
    let mut repaired = value.into_iter();
    for piece in pieces {
        for (place, byte) in bytes.get_mut(piece.clone()).unwrap_or_default().iter_mut().zip(&mut repaired) {
            *place = byte;
        }
    }
}
