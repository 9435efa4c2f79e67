//! Serialization of numbers, strings and collections.
use super::{Reader, Saved, SavedStateError, Writer};
use crate::store::tree::{Counted, Key, Tree};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
    sync::Arc,
    vec::Vec,
};
use bytes::Bytes;

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Saved for $number {
            fn save(&self, to: &mut Writer<'_>) {
                to.write_varint(*self as u64);
            }
            fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
                <$number>::try_from(from.read_varint()?).map_err(|_| SavedStateError)
            }
        }
    )*};
}

numbers! { u32 u64 usize }

impl Saved for u8 {
    fn save(&self, to: &mut Writer<'_>) {
        to.write_byte(*self);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        from.read_byte()
    }
}

impl Saved for i64 {
    /// Zigzag encoding, so that small numbers of either sign take few bytes.
    fn save(&self, to: &mut Writer<'_>) {
        to.write_varint(((self << 1) ^ (self >> 63)) as u64);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let number = from.read_varint()?;
        Ok((number >> 1) as i64 ^ -((number & 1) as i64))
    }
}

impl Saved for bool {
    fn save(&self, to: &mut Writer<'_>) {
        to.write_byte(u8::from(*self));
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        match from.read_byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(SavedStateError),
        }
    }
}

/// `()` takes one byte, because the reader assumes that every list item takes at least one.
impl Saved for () {
    fn save(&self, to: &mut Writer<'_>) {
        to.write_byte(0);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        from.read_byte().map(|_| ())
    }
}

impl Saved for String {
    fn save(&self, to: &mut Writer<'_>) {
        to.bytes(self.as_bytes());
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        core::str::from_utf8(from.read_bytes()?).map(String::from).map_err(|_| SavedStateError)
    }
}

impl Saved for Bytes {
    fn save(&self, to: &mut Writer<'_>) {
        to.bytes(self);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        from.read_bytes().map(Bytes::copy_from_slice)
    }
}

impl<T: Saved> Saved for Option<T> {
    fn save(&self, to: &mut Writer<'_>) {
        self.is_some().save(to);
        if let Some(value) = self {
            value.save(to);
        }
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        if bool::load(from)? { T::load(from).map(Some) } else { Ok(None) }
    }
}

impl<T: Saved> Saved for Box<T> {
    fn save(&self, to: &mut Writer<'_>) {
        (**self).save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        T::load(from).map(Box::new)
    }
}

impl<T: Saved> Saved for Arc<T> {
    fn save(&self, to: &mut Writer<'_>) {
        (**self).save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        T::load(from).map(Arc::new)
    }
}

impl<A: Saved, B: Saved> Saved for (A, B) {
    fn save(&self, to: &mut Writer<'_>) {
        self.0.save(to);
        self.1.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok((A::load(from)?, B::load(from)?))
    }
}

impl<A: Saved, B: Saved, C: Saved> Saved for (A, B, C) {
    fn save(&self, to: &mut Writer<'_>) {
        self.0.save(to);
        self.1.save(to);
        self.2.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok((A::load(from)?, B::load(from)?, C::load(from)?))
    }
}

impl<T: Saved + Copy + Default, const N: usize> Saved for [T; N] {
    fn save(&self, to: &mut Writer<'_>) {
        self.iter().for_each(|item| item.save(to));
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let mut items = [T::default(); N];
        for item in &mut items {
            *item = T::load(from)?;
        }
        Ok(items)
    }
}

pub(crate) fn save_list<T: Saved>(
    items: impl ExactSizeIterator<Item: core::borrow::Borrow<T>>,
    to: &mut Writer<'_>,
) {
    to.begin_list(items.len());
    for item in items {
        core::borrow::Borrow::borrow(&item).save(to);
        to.flush_if_full();
    }
}

pub(crate) fn load_list<T: Saved, L: FromIterator<T>>(from: &mut Reader<'_>) -> Result<L, SavedStateError> {
    (0..from.read_len()?).map(|_| T::load(from)).collect()
}

macro_rules! lists {
    ($($list:ident $(: $order:ident)?;)*) => {$(
        impl<T: Saved $(+ $order)?> Saved for $list<T> {
            fn save(&self, to: &mut Writer<'_>) {
                save_list::<T>(self.iter(), to);
            }
            fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
                load_list::<T, _>(from)
            }
        }
    )*};
}

lists! {
    Vec;
    VecDeque;
    BTreeSet: Ord;
}

impl<K: Saved + Ord, V: Saved> Saved for BTreeMap<K, V> {
    fn save(&self, to: &mut Writer<'_>) {
        to.begin_list(self.len());
        for (key, value) in self {
            key.save(to);
            value.save(to);
            to.flush_if_full();
        }
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        load_list::<(K, V), _>(from)
    }
}

impl<K: Key + Saved, V: Counted + Saved> Saved for Tree<K, V> {
    fn save(&self, to: &mut Writer<'_>) {
        to.begin_list(self.len());
        for (key, value) in self.iter() {
            key.save(to);
            value.save(to);
            to.flush_if_full();
        }
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        let entries: Vec<(K, V)> = load_list(from)?;
        if entries.is_sorted_by(|(a, _), (b, _)| a < b) {
            Ok(Tree::from_sorted(entries.into_iter()))
        } else {
            Err(SavedStateError)
        }
    }
}
