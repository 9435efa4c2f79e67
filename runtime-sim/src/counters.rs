//! Counts of what happened in a run, by name. Some are raised at every event, so most calls find their count without
//! comparing texts.
use std::{cell::OnceCell, collections::BTreeMap};

/// The number of places that `recent` has. A power of two, and more than there are names.
const RECENT: usize = 1024;

pub(crate) struct Counters {
    counts: Vec<(&'static str, u64)>,
    places: BTreeMap<&'static str, usize>,
    /// The place of the name whose address leads here. Only a shortcut: nothing depends on addresses but speed.
    recent: Vec<u16>,
    /// All counts, from when they are asked for until one changes.
    shown: OnceCell<BTreeMap<&'static str, u64>>,
}

impl Default for Counters {
    fn default() -> Counters {
        let (counts, places, shown) = (Vec::new(), BTreeMap::new(), OnceCell::new());
        Counters { counts, places, recent: vec![0; RECENT], shown }
    }
}

impl Counters {
    pub fn add(&mut self, name: &'static str, n: u64) {
        if self.shown.get().is_none()
            && let Some((known, count)) = self.counts.get_mut(usize::from(self.recent[recent_place(name)]))
            && std::ptr::eq(*known, name)
        {
            *count += n;
            return;
        }
        self.find_and_add(name, n);
    }

    #[cold]
    fn find_and_add(&mut self, name: &'static str, n: u64) {
        self.shown.take();
        let place = *self.places.entry(name).or_insert(self.counts.len());
        if place == self.counts.len() {
            self.counts.push((name, 0));
        }
        let (known, count) = &mut self.counts[place];
        // One name can have several addresses.
        *known = name;
        *count += n;
        self.recent[recent_place(name)] = u16::try_from(place).unwrap_or(0);
    }

    pub fn all(&self) -> &BTreeMap<&'static str, u64> {
        self.shown.get_or_init(|| self.counts.iter().copied().collect())
    }
}

fn recent_place(name: &'static str) -> usize {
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
