//! Serializes and deserializes the complete state of a member's core. A recording begins with this state.
//!
//! A checkpoint holds only replicated state. The saved state holds everything that the next turn depends on: timers,
//! random generators, waiting clients, messages in flight. Given the same inputs, a loaded replica emits the same
//! effects as the replica that was saved.
//!
//! Each type lists its fields once, in a `saved!` next to its definition; a missing field is a compile error. Data
//! directories never use this format, so it may change between releases: see [`LAYOUT_VERSION`].
mod effects;
mod inputs;
mod messages;
mod redact;
mod settings;
mod sizes;
pub(crate) mod values;

pub use effects::{effect_checksum, effect_name};
pub use redact::Redactor;
pub use sizes::{CollectionSizes, collection_sizes};

use crate::varint;
use alloc::vec::Vec;
use core::{fmt, ops::RangeInclusive};
use redact::RedactionSchema;

// Not in `Limits`: part of a format, or a unit.
/// The version of the serialization layout. Every release that changes a saved type or a decision increments it.
///
/// Recordings of every released layout must replay. A new field therefore names the layout that introduced it, and
/// takes its default in older layouts. That default must preserve the behaviour of the release that made the recording.
pub const LAYOUT_VERSION: u32 = 11;

/// A type that is saved as a part of the core's state.
pub trait Saved: Sized {
    fn save(&self, to: &mut Writer<'_>);
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError>;
}

/// The saved bytes are corrupt or have a different layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedStateError;

impl fmt::Display for SavedStateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the saved state of the core is damaged, or has another layout")
    }
}

impl core::error::Error for SavedStateError {}

/// Whether client values are redacted when they are saved.
#[derive(Clone, Copy, Debug, Default)]
pub enum ValueMode<'a> {
    #[default]
    Plain,
    /// Every value is redacted, and hashes of real values are omitted.
    Redact(&'a Redactor),
    /// The values are already redacted. Hashes are omitted, so that the output equals that of [`ValueMode::Redact`].
    AlreadyRedacted,
}

/// Receives the serialized bytes in chunks.
pub type Sink<'a> = dyn FnMut(&[u8]) + 'a;

// Not in `Limits`: a scenario exceeds the real value.
/// The number of bytes to buffer before flushing to the sink.
const CHUNK_BYTES: usize = 256 << 10;

/// Serializes saved types into a buffer, or streams them to a sink in chunks.
#[derive(Default)]
pub struct Writer<'a> {
    bytes: Vec<u8>,
    sink: Option<&'a mut Sink<'a>>,
    value_mode: ValueMode<'a>,
    /// Write only the length of large values: they may be on disk, and a checksum must not read them all.
    is_for_checksum: bool,
    /// Collects collection lengths. Set only by [`collection_sizes`].
    measurement: Option<alloc::boxed::Box<sizes::SizeCollector>>,
}

impl<'a> Writer<'a> {
    pub fn new(values: ValueMode<'a>) -> Writer<'a> {
        Writer { value_mode: values, ..Writer::default() }
    }

    /// Creates a writer that appends to `bytes`. [`Writer::finish`] returns the buffer.
    pub fn appending_to(bytes: Vec<u8>, values: ValueMode<'a>) -> Writer<'a> {
        Writer { bytes, value_mode: values, ..Writer::default() }
    }

    /// Creates a writer that streams to `sink`, so that a large state is never in memory twice.
    pub fn streaming(values: ValueMode<'a>, sink: &'a mut Sink<'a>) -> Writer<'a> {
        Writer { sink: Some(sink), value_mode: values, ..Writer::default() }
    }

    pub fn for_checksum(self) -> Writer<'a> {
        Writer { is_for_checksum: true, ..self }
    }

    /// Returns the serialized bytes. A streaming writer flushes them to its sink and returns an empty buffer.
    pub fn finish(mut self) -> Vec<u8> {
        self.flush();
        self.bytes
    }

    fn flush(&mut self) {
        if let Some(sink) = &mut self.sink
            && !self.bytes.is_empty()
        {
            sink(&self.bytes);
            self.bytes.clear();
        }
    }

    /// Flushes to the sink once a full chunk is buffered. Called between the items of a list.
    pub(crate) fn flush_if_full(&mut self) {
        if self.bytes.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    /// Whether client values are unredacted, so that hashes derived from them may be written.
    pub fn has_real_values(&self) -> bool {
        matches!(self.value_mode, ValueMode::Plain)
    }

    pub fn write_byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    /// Writes a fixed-width little-endian `u32`, for checksums.
    pub fn write_fixed32(&mut self, number: u32) {
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    pub fn write_varint(&mut self, number: u64) {
        varint::append(number, &mut self.bytes);
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.write_varint(bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes a client's value, redacted if the mode requires it.
    pub fn write_value(&mut self, value: &[u8], is_large: bool) {
        self.write_varint(value.len() as u64);
        if self.is_for_checksum && is_large {
            return;
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(value);
        if let ValueMode::Redact(redactor) = self.value_mode {
            redactor.redact_value(&mut self.bytes[start..]);
        }
    }

    /// Writes an already encoded protobuf message. `schema` locates the client values to redact.
    fn write_encoded_message(&mut self, bytes: &[u8], schema: &'static RedactionSchema) {
        self.write_varint(bytes.len() as u64);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        if let ValueMode::Redact(redactor) = self.value_mode {
            redactor.redact_message(&mut self.bytes[start..], schema);
        }
    }

    fn write_message(&mut self, message: &impl detcd_proto::Message, schema: &'static RedactionSchema) {
        if self.measurement.is_some() {
            return;
        }
        self.write_varint(message.encoded_len() as u64);
        let start = self.bytes.len();
        message.encode(&mut self.bytes).expect("a Vec grows as needed");
        if let ValueMode::Redact(redactor) = self.value_mode {
            redactor.redact_message(&mut self.bytes[start..], schema);
        }
    }

    /// Writes the encoded `InternalRaftRequest` of a proposal.
    pub fn write_request(&mut self, bytes: &[u8]) {
        self.write_encoded_message(bytes, &redact::REQUEST);
    }
}

/// Deserializes the output of a [`Writer`].
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The layout version that the bytes were written with.
    layout: u32,
    /// The checkpoint contents for the next `Input::CheckpointStaged`. They are recorded separately from the inputs.
    pub staged_checkpoint: Option<alloc::boxed::Box<crate::view::RestoredState>>,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader::with_layout(LAYOUT_VERSION, bytes)
    }

    pub fn with_layout(layout: u32, bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes, layout, staged_checkpoint: None }
    }

    /// Loads a field that was added in `layout`, or returns its default if the bytes are older.
    pub fn load_since_layout<T: Saved + Default>(&mut self, layout: u32) -> Result<T, SavedStateError> {
        if self.layout < layout { Ok(T::default()) } else { T::load(self) }
    }

    /// Loads a field that follows a removed field. The removed field exists only in `layouts`, and is loaded into
    /// `removed`.
    pub fn load_after_removed_field<G: Saved, T: Saved>(
        &mut self,
        layouts: RangeInclusive<u32>,
        removed: &mut G,
    ) -> Result<T, SavedStateError> {
        if layouts.contains(&self.layout) {
            *removed = G::load(self)?;
        }
        T::load(self)
    }

    pub fn layout(&self) -> u32 {
        self.layout
    }

    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn read_byte(&mut self) -> Result<u8, SavedStateError> {
        let (first, rest) = self.rest.split_first().ok_or(SavedStateError)?;
        self.rest = rest;
        Ok(*first)
    }

    pub fn read_fixed32(&mut self) -> Result<u32, SavedStateError> {
        let (number, rest) = self.rest.split_first_chunk().ok_or(SavedStateError)?;
        self.rest = rest;
        Ok(u32::from_le_bytes(*number))
    }

    pub fn read_varint(&mut self) -> Result<u64, SavedStateError> {
        varint::take(&mut self.rest).ok_or(SavedStateError)
    }

    pub fn read_bytes(&mut self) -> Result<&'a [u8], SavedStateError> {
        let len = self.read_len()?;
        // Not simulated: a length past the end; `read_len` has rejected it.
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(SavedStateError)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads the length of a list. Every item takes at least one byte, so a length beyond the remaining input is
    /// corrupt.
    fn read_len(&mut self) -> Result<usize, SavedStateError> {
        // Not simulated: a length that overflows `usize`; impossible on a 64-bit target.
        let len = usize::try_from(self.read_varint()?).map_err(|_| SavedStateError)?;
        if len <= self.rest.len() { Ok(len) } else { Err(SavedStateError) }
    }

    fn read_message<M: detcd_proto::Message + Default>(&mut self) -> Result<M, SavedStateError> {
        M::decode(self.read_bytes()?).map_err(|_| SavedStateError)
    }
}

/// Implements [`Saved`] for a type, given all its fields. Fields after a semicolon are not saved, and load as their
/// defaults. Fields after `since N` were added in layout N. The numbers of an enum's variants are part of the layout.
macro_rules! saved {
    (struct $name:ident {
        $($field:ident),* $(; $($rest:ident),*)?
    } $(since $layout:literal { $($new:ident),* })*) => {
        impl $crate::saved::Saved for $name {
            fn save(&self, to: &mut $crate::saved::Writer<'_>) {
                let $name { $($field,)* $($($rest: _,)*)? $($($new,)*)* } = self;
                $(to.write_field(stringify!($field), $field);)*
                $($(to.write_field(stringify!($new), $new);)*)*
            }
            fn load(from: &mut $crate::saved::Reader<'_>) -> Result<Self, $crate::saved::SavedStateError> {
                $(let $field = $crate::saved::Saved::load(from)?;)*
                $($(let $new = from.load_since_layout($layout)?;)*)*
                Ok($name { $($field,)* $($($rest: Default::default(),)*)? $($($new,)*)* })
            }
        }
    };
    (tuple $name:ident($field:ident)) => {
        impl $crate::saved::Saved for $name {
            fn save(&self, to: &mut $crate::saved::Writer<'_>) {
                let $name($field) = self;
                $crate::saved::Saved::save($field, to);
            }
            fn load(from: &mut $crate::saved::Reader<'_>) -> Result<Self, $crate::saved::SavedStateError> {
                $crate::saved::Saved::load(from).map($name)
            }
        }
    };
    (enum $name:ident { $($number:literal $variant:ident { $($field:tt: $value:ident),* })* }) => {
        #[allow(non_shorthand_field_patterns, clippy::style, reason = "all variants have one form here")]
        impl $crate::saved::Saved for $name {
            fn save(&self, to: &mut $crate::saved::Writer<'_>) {
                match self {
                    $($name::$variant { $($field: $value),* } => {
                        to.write_byte($number);
                        $(to.write_field(stringify!($value), $value);)*
                    })*
                }
            }
            fn load(from: &mut $crate::saved::Reader<'_>) -> Result<Self, $crate::saved::SavedStateError> {
                match from.read_byte()? {
                    $($number => {
                        $(let $value = $crate::saved::Saved::load(from)?;)*
                        Ok($name::$variant { $($field: $value),* })
                    })*
                    _ => Err($crate::saved::SavedStateError),
                }
            }
        }
    };
}
pub(crate) use saved;
