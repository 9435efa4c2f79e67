//! Measures the lengths of all collections in a saved type, for leak checks.
//!
//! Every field must be saved, so a collection that is added to the core is measured automatically.
use super::{Saved, Writer};
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

/// The length of each non-empty collection, by field path, such as `raft.log.slots`. Collections nested in the items of
/// a list are added up.
pub type CollectionSizes = BTreeMap<String, usize>;

#[derive(Default)]
pub(super) struct SizeCollector {
    /// The fields that are being saved, outermost first.
    path: Vec<&'static str>,
    sizes: CollectionSizes,
}

/// Measures every collection in `value`.
pub fn collection_sizes(value: &impl Saved) -> CollectionSizes {
    let mut to = Writer { measurement: Some(Box::default()), ..Writer::default() }.for_checksum();
    value.save(&mut to);
    to.measurement.map(|measurement| measurement.sizes).unwrap_or_default()
}

impl Writer<'_> {
    /// Saves a field. `name` only labels the field for size measurement, and is not serialized.
    pub fn write_field(&mut self, name: &'static str, value: &impl Saved) {
        self.enter_field(name);
        value.save(self);
        self.leave_field();
    }

    /// Writes the length prefix of a list.
    pub fn begin_list(&mut self, len: usize) {
        self.record_len(len);
        self.write_varint(len as u64);
    }

    /// Records, for leak checks, the length of a collection that does not go through [`Writer::write_field`].
    pub fn record_field_len(&mut self, name: &'static str, len: usize) {
        self.enter_field(name);
        self.record_len(len);
        self.leave_field();
    }

    fn enter_field(&mut self, name: &'static str) {
        if let Some(measurement) = &mut self.measurement {
            measurement.path.push(name);
        }
    }

    fn leave_field(&mut self) {
        if let Some(measurement) = &mut self.measurement {
            measurement.path.pop();
        }
    }

    fn record_len(&mut self, len: usize) {
        if let Some(measurement) = &mut self.measurement
            && len > 0
        {
            *measurement.sizes.entry(measurement.path.join(".")).or_default() += len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    struct Outer {
        inner: Vec<Inner>,
        empty: Vec<u64>,
    }

    struct Inner {
        numbers: Vec<u64>,
    }

    crate::saved::saved!(struct Outer { inner, empty });
    crate::saved::saved!(struct Inner { numbers });

    #[test]
    fn collections_are_measured_by_their_paths() {
        let inner = vec![Inner { numbers: vec![1, 2] }, Inner { numbers: vec![3] }];
        let sizes = collection_sizes(&Outer { inner, empty: Vec::new() });
        assert_eq!(sizes, CollectionSizes::from([("inner".into(), 2), ("inner.numbers".into(), 3)]));
    }
}
