//! The complete state of a member's core as bytes, and back. A recording begins with it.
//!
//! A checkpoint has what the cluster agreed on. This has everything that the next turn depends on: timers, random
//! generators, waiting clients, messages in flight. A replica that is loaded gives the same effects for the same inputs as
//! the one that was saved.
//!
//! Each type lists its fields once, by `saved!`, next to its definition; a field that is missing there does not compile.
//! No data directory has this format, so it may change between versions: [`LAYOUT`] numbers it.
mod effects;
mod hidden;
mod inputs;
mod messages;
mod settings;
mod sizes;
mod values;

pub use effects::{name_of_effect, sum_of_effect};
pub use hidden::Hider;
pub use sizes::{Sizes, sizes_of};

use crate::varint;
use alloc::vec::Vec;
use core::{fmt, ops::RangeInclusive};
use hidden::Schema;

/// The number of this layout. It grows with every release that changes a saved type.
///
/// Recordings of every released layout are replayed. So a field that is added names the layout that it came with, and has
/// its default in older ones. That default must keep the decisions of the version that recorded.
pub const LAYOUT: u32 = 6;

/// A type that is saved as a part of the core's state.
pub trait Saved: Sized {
    fn save(&self, to: &mut Writer<'_>);
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged>;
}

/// The bytes do not have this layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damaged;

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the saved state of the core is damaged, or has another layout")
    }
}

impl core::error::Error for Damaged {}

/// The treatment of clients' values.
#[derive(Clone, Copy, Debug, Default)]
pub enum Values<'a> {
    #[default]
    Plain,
    /// Each is replaced by a stand-in, and hashes of real values are left out.
    Hidden(&'a Hider),
    /// They are stand-ins already. Hashes are left out, so that the bytes equal those of [`Values::Hidden`].
    StandIns,
}

/// Takes saved bytes piece by piece.
pub type Sink<'a> = dyn FnMut(&[u8]) + 'a;

/// Bytes collected before they go to the sink.
const PIECE: usize = 256 << 10;

/// Collects the bytes of saved types, or passes them on in pieces.
#[derive(Default)]
pub struct Writer<'a> {
    bytes: Vec<u8>,
    sink: Option<&'a mut Sink<'a>>,
    values: Values<'a>,
    /// Large values are represented by their lengths: they may be on the disk, and a sum must not read them all.
    is_for_sum: bool,
    /// Only for [`sizes_of`].
    measurement: Option<alloc::boxed::Box<sizes::Measurement>>,
}

impl<'a> Writer<'a> {
    pub fn new(values: Values<'a>) -> Writer<'a> {
        Writer { values, ..Writer::default() }
    }

    /// Continues in this buffer, which [`Writer::finish`] returns.
    pub fn behind(bytes: Vec<u8>, values: Values<'a>) -> Writer<'a> {
        Writer { bytes, values, ..Writer::default() }
    }

    /// Passes the bytes to `sink`, so that a large state never is in memory twice.
    pub fn in_pieces(values: Values<'a>, sink: &'a mut Sink<'a>) -> Writer<'a> {
        Writer { sink: Some(sink), values, ..Writer::default() }
    }

    pub fn for_sum(self) -> Writer<'a> {
        Writer { is_for_sum: true, ..self }
    }

    /// The bytes that no sink has taken. With a sink there are none.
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

    /// Called between the items of a list.
    fn item_ended(&mut self) {
        if self.bytes.len() >= PIECE {
            self.flush();
        }
    }

    /// Whether what is computed from clients' values belongs into the bytes.
    pub fn has_real_values(&self) -> bool {
        matches!(self.values, Values::Plain)
    }

    pub fn byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    /// Four bytes, for checksums.
    pub fn fixed(&mut self, number: u32) {
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    pub fn number(&mut self, number: u64) {
        varint::append(number, &mut self.bytes);
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }

    /// A client's value.
    pub fn value(&mut self, value: &[u8], is_large: bool) {
        self.number(value.len() as u64);
        if self.is_for_sum && is_large {
            return;
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(value);
        if let Values::Hidden(hider) = self.values {
            hider.hide_value(&mut self.bytes[start..]);
        }
    }

    /// Bytes that are an encoded message with clients' values in the places that the schema names.
    fn encoded(&mut self, bytes: &[u8], schema: &'static Schema) {
        self.number(bytes.len() as u64);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        if let Values::Hidden(hider) = self.values {
            hider.hide_in(&mut self.bytes[start..], schema);
        }
    }

    fn message(&mut self, message: &impl detcd_proto::Message, schema: &'static Schema) {
        if self.measurement.is_some() {
            return;
        }
        self.number(message.encoded_len() as u64);
        let start = self.bytes.len();
        message.encode(&mut self.bytes).expect("a Vec grows as needed");
        if let Values::Hidden(hider) = self.values {
            hider.hide_in(&mut self.bytes[start..], schema);
        }
    }

    /// The encoded request of a proposal.
    pub fn request(&mut self, bytes: &[u8]) {
        self.encoded(bytes, &hidden::REQUEST);
    }
}

/// Reads what a [`Writer`] wrote.
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The layout of the bytes.
    layout: u32,
    /// The contents of the checkpoint that the next inputs bring, which are recorded apart from them.
    pub staged: Option<alloc::boxed::Box<crate::view::Restored>>,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader::of_layout(LAYOUT, bytes)
    }

    pub fn of_layout(layout: u32, bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes, layout, staged: None }
    }

    /// A field that came with this layout; its default if the bytes are older.
    pub fn since<T: Saved + Default>(&mut self, layout: u32) -> Result<T, Damaged> {
        if self.layout < layout { Ok(T::default()) } else { T::load(self) }
    }

    /// A field that follows one which only these layouts had. That one goes into `gone`.
    pub fn after<G: Saved, T: Saved>(
        &mut self,
        layouts: RangeInclusive<u32>,
        gone: &mut G,
    ) -> Result<T, Damaged> {
        if layouts.contains(&self.layout) {
            *gone = G::load(self)?;
        }
        T::load(self)
    }

    pub fn layout(&self) -> u32 {
        self.layout
    }

    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn byte(&mut self) -> Result<u8, Damaged> {
        let (first, rest) = self.rest.split_first().ok_or(Damaged)?;
        self.rest = rest;
        Ok(*first)
    }

    pub fn fixed(&mut self) -> Result<u32, Damaged> {
        let (number, rest) = self.rest.split_first_chunk().ok_or(Damaged)?;
        self.rest = rest;
        Ok(u32::from_le_bytes(*number))
    }

    pub fn number(&mut self) -> Result<u64, Damaged> {
        varint::take(&mut self.rest).ok_or(Damaged)
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], Damaged> {
        let len = self.len()?;
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(Damaged)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// The length of a list. No item is shorter than a byte.
    fn len(&mut self) -> Result<usize, Damaged> {
        let len = usize::try_from(self.number()?).map_err(|_| Damaged)?;
        if len <= self.rest.len() { Ok(len) } else { Err(Damaged) }
    }

    fn message<M: detcd_proto::Message + Default>(&mut self) -> Result<M, Damaged> {
        M::decode(self.bytes()?).map_err(|_| Damaged)
    }
}

/// Implements [`Saved`] for a type, given all its fields. Those behind a semicolon are not saved and have their defaults
/// after loading. Those behind `since N` came with layout N. The numbers of an enum's variants are part of the layout.
macro_rules! saved {
    (struct $name:ident {
        $($field:ident),* $(; $($rest:ident),*)?
    } $(since $layout:literal { $($new:ident),* })*) => {
        impl $crate::saved::Saved for $name {
            fn save(&self, to: &mut $crate::saved::Writer<'_>) {
                let $name { $($field,)* $($($rest: _,)*)? $($($new,)*)* } = self;
                $(to.field(stringify!($field), $field);)*
                $($(to.field(stringify!($new), $new);)*)*
            }
            fn load(from: &mut $crate::saved::Reader<'_>) -> Result<Self, $crate::saved::Damaged> {
                $(let $field = $crate::saved::Saved::load(from)?;)*
                $($(let $new = from.since($layout)?;)*)*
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
            fn load(from: &mut $crate::saved::Reader<'_>) -> Result<Self, $crate::saved::Damaged> {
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
                        to.byte($number);
                        $(to.field(stringify!($value), $value);)*
                    })*
                }
            }
            fn load(from: &mut $crate::saved::Reader<'_>) -> Result<Self, $crate::saved::Damaged> {
                match from.byte()? {
                    $($number => {
                        $(let $value = $crate::saved::Saved::load(from)?;)*
                        Ok($name::$variant { $($field: $value),* })
                    })*
                    _ => Err($crate::saved::Damaged),
                }
            }
        }
    };
}
pub(crate) use saved;
