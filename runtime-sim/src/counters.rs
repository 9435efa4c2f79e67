//! Named counters of a run. Some are incremented at every event, so the fast path finds a counter by the address of its
//! name, without comparing strings.
use std::{cell::OnceCell, collections::BTreeMap};

/// The number of slots in the `recent` cache: a power of two, larger than the number of names.
const RECENT: usize = 1024;

pub(crate) struct Counters {
    counts: Vec<(&'static str, u64)>,
    indexes: BTreeMap<&'static str, usize>,
    /// Caches indexes into `counts`, by a hash of the name's address. Addresses affect only speed, never results.
    recent: Vec<u16>,
    /// Caches the result of `all` until a counter changes.
    sorted: OnceCell<BTreeMap<&'static str, u64>>,
}

impl Default for Counters {
    fn default() -> Counters {
        let (counts, indexes, sorted) = (Vec::new(), BTreeMap::new(), OnceCell::new());
        Counters { counts, indexes, recent: vec![0; RECENT], sorted }
    }
}

impl Counters {
    pub fn add(&mut self, name: &'static str, n: u64) {
        if self.sorted.get().is_none()
            && let Some((known, count)) = self.counts.get_mut(usize::from(self.recent[recent_slot(name)]))
            && std::ptr::eq(*known, name)
        {
            *count += n;
            return;
        }
        self.find_and_add(name, n);
    }

    #[cold]
    fn find_and_add(&mut self, name: &'static str, n: u64) {
        self.sorted.take();
        let index = *self.indexes.entry(name).or_insert(self.counts.len());
        if index == self.counts.len() {
            self.counts.push((name, 0));
        }
        let (known, count) = &mut self.counts[index];
        // Equal strings can have different addresses. The fast path compares with the most recent address.
        *known = name;
        *count += n;
        self.recent[recent_slot(name)] = u16::try_from(index).unwrap_or(0);
    }

    pub fn all(&self) -> &BTreeMap<&'static str, u64> {
        self.sorted.get_or_init(|| self.counts.iter().copied().collect())
    }
}

fn recent_slot(name: &'static str) -> usize {
    let address = name.as_ptr() as usize;
    (address ^ address >> 10) % RECENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_count_wherever_it_is() {
        let copy: &'static str = Box::leak("frames".to_owned().into_boxed_str());
        let mut counters = Counters::default();
        for _ in 0..3 {
            counters.add("frames", 1);
            counters.add(copy, 2);
            counters.add(&copy[..5], 5);
        }
        assert_eq!(counters.all(), &BTreeMap::from([("frame", 15), ("frames", 9)]));
        counters.add("frame", 1);
        assert_eq!(counters.all()["frame"], 16);
    }
}
