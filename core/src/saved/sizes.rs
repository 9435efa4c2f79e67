//! Measures the lengths of all collections in a saved type, for leak checks.
//!
//! Every field must be saved, so a collection that is added to the core is measured automatically.
use super::{Saved, Writer};
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

/// The length of each non-empty collection, by field path, such as `raft.log.slots`. Collections nested in the items of
/// a list are added up.
pub type Sizes = BTreeMap<String, usize>;

#[derive(Default)]
pub(super) struct Measurement {
    /// The fields that are being saved, outermost first.
    path: Vec<&'static str>,
    sizes: Sizes,
}

/// Measures every collection in `value`.
pub fn sizes_of(value: &impl Saved) -> Sizes {
    let mut to = Writer { measurement: Some(Box::default()), ..Writer::default() }.for_sum();
    value.save(&mut to);
    to.measurement.map(|measurement| measurement.sizes).unwrap_or_default()
}

impl Writer<'_> {
    /// Saves a field. `name` only labels the field for size measurement, and is not serialized.
    pub fn field(&mut self, name: &'static str, value: &impl Saved) {
        self.enter(name);
        value.save(self);
        self.leave();
    }

    /// Writes the length prefix of a list.
    pub fn list(&mut self, len: usize) {
        self.measure(len);
        self.number(len as u64);
    }

    /// Records, for leak checks, the length of a collection that does not go through [`Writer::write_field`].
    pub fn length_of(&mut self, name: &'static str, len: usize) {
        self.enter(name);
        self.measure(len);
        self.leave();
    }

    fn enter(&mut self, name: &'static str) {
        if let Some(measurement) = &mut self.measurement {
            measurement.path.push(name);
        }
    }

    fn leave(&mut self) {
        if let Some(measurement) = &mut self.measurement {
            measurement.path.pop();
        }
    }

    fn measure(&mut self, len: usize) {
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
        let sizes = sizes_of(&Outer { inner, empty: Vec::new() });
        assert_eq!(sizes, Sizes::from([("inner".into(), 2), ("inner.numbers".into(), 3)]));
    }
}
