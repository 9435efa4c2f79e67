//! Histories in Jepsen's model name operations, but not the object that they are about. This module recognises the
//! object and chooses the checker.
//!
//! ```
//! use detcd_jepsen_like::{check::wgl::Options, formats::jepsen, subject::{self, Subject}};
//!
//! let recording = jepsen::read("
//!     {:process 0, :type :invoke, :f :acquire}
//!     {:process 0, :type :ok, :f :acquire}
//!     {:process 1, :type :invoke, :f :acquire}
//!     {:process 1, :type :ok, :f :acquire}
//! ")?;
//! let subject = Subject::of(&recording.ops).expect("only a lock is acquired");
//! assert_eq!(subject, Subject::Mutex);
//! let checked = subject::check(&recording, subject, &Options::default())?;
//! assert!(checked.verdict.violation().is_some());
//! # Ok::<(), detcd_jepsen_like::formats::ReadError>(())
//! ```

mod basis;
mod chart;
mod keyed;
mod models;
mod normal;
mod precheck;
mod register;
mod search;
#[cfg(test)]
mod tests;
mod transactions;
mod translate;
mod watches;

pub use self::{
    basis::Basis,
    chart::{Bar, Chart, Mark},
    transactions::check as check_transactions,
};
use self::{
    keyed::search_by_key,
    models::{Bank, Counter, Registers},
    normal::normalize,
    search::search,
};
use crate::{
    check::{Verdict, txn::Level, wgl},
    formats::{
        ReadError, Value,
        jepsen::{Op, Recording},
    },
    model::{mutex::Mutex, strings::Strings},
};

/// The object that a history is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// `read`, `write`, `cas`: one register, or one for each key.
    Register,
    /// `get`, `put`, `append` of strings, by key.
    Strings,
    /// `acquire`, `release`.
    Mutex,
    /// `add` of a number, `read` of the sum.
    Counter,
    /// `add` of an element, `read` of all.
    Set,
    /// `transfer` between accounts, `read` of all balances.
    Bank,
    /// Transactions of `read` and `write` on registers with unknown initial values.
    Registers,
    /// Transactions of `append` and `r` on lists, or of `w` and `r` on registers where each value is written once.
    Transactions(Level),
    /// `write` of one key, and `watch` of its changes.
    Watches,
}

impl Subject {
    pub const ALL: [Self; 9] = [
        Self::Register,
        Self::Strings,
        Self::Mutex,
        Self::Counter,
        Self::Set,
        Self::Bank,
        Self::Registers,
        Self::Transactions(Level::StrictSerializable),
        Self::Watches,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Strings => "strings",
            Self::Mutex => "mutex",
            Self::Counter => "counter",
            Self::Set => "set",
            Self::Bank => "bank",
            Self::Registers => "registers",
            Self::Transactions(_) => "transactions",
            Self::Watches => "watches",
        }
    }

    /// Recognises the object by the names and values of the operations.
    pub fn of(ops: &[Op]) -> Option<Self> {
        let ops = &*normalize(ops);
        let all = |names: &[&str]| ops.iter().all(|op| names.contains(&op.f.as_str()));
        let some = |name: &str| ops.iter().any(|op| op.f == name);
        let answers = || ops.iter().filter_map(Op::answer);
        Some(if all(&["write", "watch", "final-watch"]) && ops.iter().any(watches::is_watch) {
            Self::Watches
        } else if all(&["acquire", "release"]) {
            Self::Mutex
        } else if all(&["get", "put", "append"]) {
            Self::Strings
        } else if all(&["read", "transfer"]) && (some("transfer") || answers().all(is_map)) {
            Self::Bank
        } else if all(&["add", "read"]) && some("add") {
            let is_list =
                |op: &Op| op.f == "read" && op.answer().is_some_and(|value| value.items().is_some());
            if ops.iter().any(is_list) { Self::Set } else { Self::Counter }
        } else if all(&["read", "write", "cas"]) && !is_transaction(ops) && !answers().any(is_set) {
            Self::Register
        } else if !ops.is_empty() && ops.iter().all(|op| transactions::accesses(&op.asked).is_some()) {
            let is_told = transactions::has_lists(ops) || transactions::has_unique_writes(ops);
            if is_told { Self::Transactions(Level::default()) } else { Self::Registers }
        } else {
            return None;
        })
    }
}

/// Whether any operation is a transaction. Some tests use the name `read` for transactions that only read.
fn is_transaction(ops: &[Op]) -> bool {
    let some = |op: &Op| transactions::accesses(&op.asked).is_some_and(|accesses| !accesses.is_empty());
    ops.iter().any(some)
}

fn is_set(value: &Value) -> bool {
    matches!(value, Value::Set(_))
}

fn is_map(value: &Value) -> bool {
    matches!(value, Value::Map(_))
}

/// A verdict with the operations that explain it.
#[derive(Clone, Debug)]
pub struct Checked {
    pub verdict: Verdict,
    /// The part of an illegal history that proves the violation, else the beginning.
    pub chart: Chart,
}

/// Checks a history with the checker for `subject`. An operation that does not fit it is an error.
///
/// A history without responses is legal; [`Basis::qualify`] withholds such a verdict.
pub fn check(
    recording: &Recording,
    subject: Subject,
    options: &wgl::Options<'_>,
) -> Result<Checked, ReadError> {
    let ops = &*normalize(&recording.ops);
    match subject {
        Subject::Register => register::check(ops, recording.nil_is_known, options),
        Subject::Strings => search(&Strings, ops, options, translate::string),
        Subject::Mutex => search_by_key(&Mutex, ops, options, translate::mutex),
        Subject::Counter => search_by_key(&Counter, ops, options, translate::counter),
        Subject::Set => translate::set(ops, options),
        Subject::Bank => search(&Bank, ops, options, translate::bank),
        Subject::Registers => search(&Registers, ops, options, translate::registers),
        Subject::Transactions(level) => Ok(transactions::check(ops, level.into())?.0),
        Subject::Watches => watches::check(ops),
    }
}

#[doc(hidden)]
pub use crate::old_names::subject::*;
