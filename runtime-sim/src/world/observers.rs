//! Dispatches world events to observers, each of which subscribes to some kinds of events.
use super::World;
use crate::event::{Kind, WorldEvent};
use std::iter::zip;

/// Sees what happens, in order, and may act immediately: invariants, probes and triggered faults. Observers that need
/// only some kinds of events are written with [`observer!`](crate::observer).
pub trait Observer: Send {
    /// The kinds of events to subscribe to. Called once, when the observer is added.
    fn kinds(&self) -> &'static [Kind] {
        Kind::ALL
    }

    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World);
}

/// Implements [`Observer`] with the arms of a match on [`WorldEvent`]. The observer subscribes to the kinds that have
/// an arm, so it misses no event that it handles.
#[macro_export]
macro_rules! observer {
    (impl Observer for $observer:ident (&mut $this:tt, $world:tt) {
        $($kind:ident { $($field:tt)* } $(if $guard:expr)? => $body:block)*
    }) => {
        impl $crate::Observer for $observer {
            fn kinds(&self) -> &'static [$crate::event::Kind] {
                &[$($crate::event::Kind::$kind),*]
            }

            fn happened(&mut $this, what: &$crate::WorldEvent<'_>, $world: &mut $crate::World) {
                match *what {
                    $($crate::WorldEvent::$kind { $($field)* } $(if $guard)? => $body,)*
                    _ => {}
                }
            }
        }
    };
}

/// The observers of a world, in the order in which they were added.
#[derive(Default)]
pub(super) struct Observers {
    all: Vec<Box<dyn Observer>>,
    /// For each of [`Kind::ALL`], its subscribers' indexes in `all`. Most events have few subscribers.
    by_kind: Vec<Vec<usize>>,
}

impl Observers {
    pub fn add(&mut self, observer: Box<dyn Observer>) {
        let kinds = observer.kinds();
        self.by_kind.resize_with(Kind::ALL.len(), Vec::new);
        for (kind, places) in zip(Kind::ALL, &mut self.by_kind) {
            if kinds.contains(kind) {
                places.push(self.all.len());
            }
        }
        self.all.push(observer);
    }

    pub fn append(&mut self, added: Observers) {
        added.all.into_iter().for_each(|observer| self.add(observer));
    }

    pub fn show(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let Some(places) = self.by_kind.get(what.kind() as usize) else { return };
        for &place in places {
            self.all[place].happened(what, world);
        }
    }
}
