//! The world's timer queue. madsim only wakes the world for the earliest timer.
//!
//! madsim's own sleeps last at least a millisecond and cannot be cancelled: a driver that waits for "a message or the
//! deadline" would leave a dead timer behind for every message.
use crate::slot::Slot;
use std::{cmp::Reverse, collections::BinaryHeap, task::Waker};

/// Identifies and orders timers. From high to low bits: the deadline, a sequence number, and an index into
/// `Timers::timers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(u128);

/// The bits of a key that hold the index. The rest of the low 64 bits holds the sequence number.
const INDEX_BITS: u32 = 24;

impl Key {
    fn new(at: u64, number: u64, index: usize) -> Key {
        assert!(index >> INDEX_BITS == 0 && number >> (u64::BITS - INDEX_BITS) == 0);
        Key(u128::from(at) << 64 | u128::from(number << INDEX_BITS | index as u64))
    }

    pub fn at(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// The sequence number and the index, which are unique even without the deadline.
    fn identity(self) -> u64 {
        self.0 as u64
    }

    fn index(self) -> usize {
        self.0 as usize & ((1 << INDEX_BITS) - 1)
    }
}

/// `W` is the world that an action changes.
pub enum Timer<W> {
    Wake(Waker),
    /// Wakes a task that sleeps by the clock of this member.
    Alarm(Slot, Waker),
    Run(Box<dyn FnOnce(&mut W) + Send>),
}

impl<W> Timer<W> {
    pub fn fire(self, world: &mut W) {
        match self {
            Timer::Wake(waker) | Timer::Alarm(_, waker) => waker.wake(),
            Timer::Run(action) => action(world),
        }
    }
}

/// A min-heap of timers. Most timers are cancelled, so cancellation is lazy: the key stays in the heap.
pub struct Timers<W> {
    /// The first key is never that of a cancelled timer.
    queue: BinaryHeap<Reverse<Key>>,
    /// A slab of timers. Each is stored with its key's identity, so that a stale key does not match a reused entry.
    timers: Vec<Option<(u64, Timer<W>)>>,
    free: Vec<usize>,
    next_number: u64,
}

impl<W> Default for Timers<W> {
    fn default() -> Timers<W> {
        Timers { queue: BinaryHeap::new(), timers: Vec::new(), free: Vec::new(), next_number: 0 }
    }
}

impl<W> Timers<W> {
    pub fn add(&mut self, at: u64, timer: Timer<W>) -> Key {
        let number = self.next_number;
        self.next_number += 1;
        let index = self.free.pop().unwrap_or(self.timers.len());
        if index == self.timers.len() {
            self.timers.push(None);
        }
        let key = Key::new(at, number, index);
        self.timers[index] = Some((key.identity(), timer));
        self.queue.push(Reverse(key));
        key
    }

    pub fn remove(&mut self, key: Key) -> Option<Timer<W>> {
        let timer = self.take(key)?;
        if self.queue.len() > 2 * self.len() + 64 {
            let timers = &self.timers;
            self.queue.retain(|Reverse(key)| is_set(timers, *key));
        }
        self.drop_cancelled();
        Some(timer)
    }

    fn take(&mut self, key: Key) -> Option<Timer<W>> {
        let (_, timer) = self.timers.get_mut(key.index())?.take_if(|(known, _)| *known == key.identity())?;
        self.free.push(key.index());
        Some(timer)
    }

    /// Pops cancelled keys until the first key is live.
    fn drop_cancelled(&mut self) {
        while let Some(Reverse(key)) = self.queue.peek()
            && !is_set(&self.timers, *key)
        {
            self.queue.pop();
        }
    }

    /// Replaces a timer's waker, since a future can move between tasks.
    pub fn set_waker(&mut self, key: Key, waker: &Waker) {
        if let Some(Some((known, Timer::Wake(old) | Timer::Alarm(_, old)))) = self.timers.get_mut(key.index())
            && *known == key.identity()
            && !old.will_wake(waker)
        {
            *old = waker.clone();
        }
    }

    /// Wakes every task that sleeps by the clock of this member, because the clock was set.
    pub fn wake_all_of(&self, member: Slot) {
        for key in self.keys() {
            if let Some((_, Timer::Alarm(owner, waker))) = &self.timers[key.index()]
                && *owner == member
            {
                waker.wake_by_ref();
            }
        }
    }

    /// The keys of all timers that are set, ascending.
    fn keys(&self) -> Vec<Key> {
        let all = self.queue.iter().map(|Reverse(key)| *key);
        let mut keys: Vec<Key> = all.filter(|key| is_set(&self.timers, *key)).collect();
        keys.sort_unstable();
        keys
    }

    /// Takes the first timer that is due by `now`.
    #[inline]
    pub fn pop_due(&mut self, now: u64) -> Option<Timer<W>> {
        if self.earliest()? <= now { self.pop() } else { None }
    }

    fn pop(&mut self) -> Option<Timer<W>> {
        let Reverse(key) = self.queue.pop()?;
        let timer = self.take(key);
        self.drop_cancelled();
        timer
    }

    pub fn earliest(&self) -> Option<u64> {
        self.queue.peek().map(|Reverse(key)| key.at())
    }

    pub fn len(&self) -> usize {
        self.timers.len() - self.free.len()
    }

    /// Takes all remaining timers, to be dropped outside the world's lock.
    pub fn take_all(&mut self) -> Vec<Timer<W>> {
        let left = self.keys().into_iter().filter_map(|key| self.take(key)).collect();
        self.queue.clear();
        left
    }
}

fn is_set<W>(timers: &[Option<(u64, Timer<W>)>], key: Key) -> bool {
    timers[key.index()].as_ref().is_some_and(|(known, _)| *known == key.identity())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_by_time_and_then_in_the_order_in_which_they_were_set() {
        let mut timers: Timers<Vec<u64>> = Timers::default();
        let mut expected = std::collections::BTreeMap::new();
        let (mut fired, mut should) = (Vec::new(), Vec::new());
        for step in 0..5_000_u64 {
            let at = step + step * step % 97;
            let key = timers.add(at, Timer::Run(Box::new(move |fired: &mut Vec<u64>| fired.push(step))));
            expected.insert(key, step);
            if step % 3 > 0 {
                // Cancel an arbitrary timer. Cancelling it again must find nothing.
                let key =
                    *expected.keys().nth((step * 7) as usize % expected.len()).expect("one was just added");
                expected.remove(&key);
                assert!(timers.remove(key).is_some() && timers.remove(key).is_none());
            }
            while let Some(timer) = timers.pop_due(step) {
                timer.fire(&mut fired);
            }
            while let Some(entry) = expected.first_entry().filter(|entry| entry.key().at() <= step) {
                should.push(entry.remove());
            }
            assert_eq!(timers.len(), expected.len());
            assert_eq!(timers.earliest(), expected.first_key_value().map(|(key, _)| key.at()));
        }
        assert_eq!(fired, should);
        assert!(timers.queue.len() <= 2 * timers.len() + 64);
        assert_eq!(timers.take_all().len(), expected.len());
        assert_eq!((timers.len(), timers.earliest()), (0, None));
    }
}
