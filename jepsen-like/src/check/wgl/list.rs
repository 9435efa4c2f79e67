//! Calls and responses by time, in a linked list. An operation leaves the list when it is linearized, and returns when
//! the search backtracks.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Call(u32),
    /// The response of this operation.
    Answer(u32),
}

/// A circular doubly linked list, with [`HEAD`] as its sentinel.
pub(super) struct Events {
    events: Vec<Event>,
    previous: Vec<u32>,
    next: Vec<u32>,
}

pub(super) const HEAD: u32 = 0;

impl Events {
    pub fn new(events: Vec<Event>) -> Self {
        let len = u32::try_from(events.len() + 1).expect("fewer than four billion events");
        Self {
            previous: (0..len).map(|at| at.checked_sub(1).unwrap_or(len - 1)).collect(),
            next: (0..len).map(|at| (at + 1) % len).collect(),
            events,
        }
    }

    /// The event at `place`; `None` at the head.
    pub fn at(&self, place: u32) -> Option<Event> {
        place.checked_sub(1).map(|n| self.events[n as usize])
    }

    pub fn next(&self, place: u32) -> u32 {
        self.next[place as usize]
    }

    pub fn previous(&self, place: u32) -> u32 {
        self.previous[place as usize]
    }

    pub fn unlink(&mut self, place: u32) {
        let (previous, next) = (self.previous(place), self.next(place));
        self.next[previous as usize] = next;
        self.previous[next as usize] = previous;
    }

    /// Undoes the [`Events::unlink`] of `place`. Unlinks must be undone in reverse order.
    pub fn relink(&mut self, place: u32) {
        let (previous, next) = (self.previous(place), self.next(place));
        self.next[previous as usize] = place;
        self.previous[next as usize] = place;
    }
}
