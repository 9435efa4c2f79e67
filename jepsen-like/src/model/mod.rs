//! Sequential specifications of objects, as a single client would see them.
//!
//! The general checker ([`crate::check::wgl`]) searches for an order of concurrent operations that such a model
//! accepts. The models are simple rather than fast; the fast checker of etcd histories ([`crate::check::etcd`]) is
//! tested against one.

pub mod etcd;
pub mod mutex;
pub mod register;
pub mod strings;

use std::{fmt::Debug, hash::Hash};

/// A sequential specification.
///
/// For example, a counter whose reads may miss the latest addition:
///
/// ```
/// use detcd_jepsen_like::{check::wgl::{self, Call, Options}, model::Model};
///
/// struct Counter;
///
/// #[derive(Debug, PartialEq)]
/// enum Op { Add(u64), Read }
///
/// impl Model for Counter {
///     /// The sum, and the sum without the newest addition.
///     type State = (u64, u64);
///     type Op = Op;
///     type Ret = u64;
///     type Part = ();
///
///     fn init(&self) -> (u64, u64) {
///         (0, 0)
///     }
///
///     fn step(&self, state: &(u64, u64), op: &Op, ret: Option<&u64>) -> impl IntoIterator<Item = (u64, u64)> {
///         match op {
///             Op::Add(n) => Some((state.0 + n, state.0)),
///             Op::Read => ret.is_none_or(|ret| *ret == state.0 || *ret == state.1).then_some(*state),
///         }
///     }
///
///     fn part(&self, _op: &Op) {}
/// }
///
/// let call = |call, ret, op, answer| Call { call, op, answer: Some((ret, answer)) };
/// let calls = [call(1, 2, Op::Add(5), 0), call(3, 4, Op::Add(2), 0), call(5, 6, Op::Read, 5)];
/// assert!(wgl::check(&Counter, &calls, &Options::default()).is_ok());
/// let calls = [call(1, 2, Op::Add(5), 0), call(3, 4, Op::Add(2), 0), call(5, 6, Op::Read, 0)];
/// assert!(wgl::check(&Counter, &calls, &Options::default()).violation().is_some());
/// ```
pub trait Model {
    type State: Clone + Debug + Eq + Hash;
    type Op: Debug + PartialEq;
    type Ret: Debug;
    /// Divides a history into independent parts; `()` if that is not possible.
    type Part: Debug + Ord;

    fn init(&self) -> Self::State;

    /// All states that `op` can leave behind if it returns `ret`; none if it cannot return that. Without `ret`, any
    /// response is possible. An `Option` suffices for a deterministic model.
    fn step(
        &self,
        state: &Self::State,
        op: &Self::Op,
        ret: Option<&Self::Ret>,
    ) -> impl IntoIterator<Item = Self::State>;

    /// Operations in different parts must not affect each other: each part is checked alone.
    fn part(&self, op: &Self::Op) -> Self::Part;

    /// Whether `op`, returning `ret`, leaves *every* state unchanged. That saves most of the search. A wrong `true`
    /// makes verdicts wrong.
    fn is_read(&self, _op: &Self::Op, _ret: Option<&Self::Ret>) -> bool {
        false
    }

    /// Whether `op` can take effect in any state and always leaves the same one behind, like a write. That speeds up
    /// the search.
    fn forgets(&self, _op: &Self::Op) -> bool {
        false
    }

    /// Whether `op` can never return `ret` again after `state`, unless an operation with [`Model::forgets`] comes
    /// between. That saves most of the search for lists that only grow.
    fn is_lost(&self, _state: &Self::State, _op: &Self::Op, _ret: &Self::Ret) -> bool {
        false
    }

    /// Whether [`Model::is_lost`] is implemented.
    fn grows(&self) -> bool {
        false
    }

    /// Whether the number of states stays small when operations repeat, as for a register and not for a growing list.
    /// It helps to find smaller counter-examples.
    fn has_few_states(&self) -> bool {
        false
    }

    /// Describes an operation with its response.
    fn describe(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> String {
        match ret {
            Some(ret) => format!("{op:?} -> {ret:?}"),
            None => format!("{op:?} -> ?"),
        }
    }

    /// Describes a state.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }
}
