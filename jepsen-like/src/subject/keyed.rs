//! Independent instances of a model, one for each key.

use super::{
    Checked,
    precheck::{Entry, Precheck, Refutation},
    search::{Translated, search},
};
use crate::{
    check::wgl,
    formats::{ReadError, Value, jepsen::Op},
    model::Model,
};

/// Like [`search`], for each `:key` separately. An operation without a key may touch all keys, and prevents
/// partitioning.
pub(super) fn search_by_key<M>(
    model: &M,
    ops: &[Op],
    options: &wgl::Options<'_>,
    translate: impl Fn(&Op) -> Translated<M>,
) -> Result<Checked, ReadError>
where
    M: Precheck + Sync,
    M::Op: Sync,
    M::Ret: Sync,
{
    let key = |op: &Op| op.key.clone().unwrap_or(Value::Nil);
    if ops.iter().any(|op| key(op) == Value::Nil) || ops.iter().all(|op| op.key == ops[0].key) {
        return search(model, ops, options, translate);
    }
    search(&Keyed(model), ops, options, |op| Ok(translate(op)?.map(|(inner, ret)| ((key(op), inner), ret))))
}

struct Keyed<'m, M>(&'m M);

impl<M: Model> Model for Keyed<'_, M> {
    type State = M::State;
    type Op = (Value, M::Op);
    type Ret = M::Ret;
    type Part = Value;

    fn init(&self) -> M::State {
        self.0.init()
    }

    fn step(
        &self,
        state: &M::State,
        (_, op): &Self::Op,
        ret: Option<&M::Ret>,
    ) -> impl IntoIterator<Item = M::State> {
        self.0.step(state, op, ret)
    }

    fn part(&self, (key, _): &Self::Op) -> Value {
        key.clone()
    }

    fn is_read(&self, (_, op): &Self::Op, ret: Option<&M::Ret>) -> bool {
        self.0.is_read(op, ret)
    }

    fn forgets(&self, (_, op): &Self::Op) -> bool {
        self.0.forgets(op)
    }

    fn is_lost(&self, state: &M::State, (_, op): &Self::Op, ret: &M::Ret) -> bool {
        self.0.is_lost(state, op, ret)
    }

    fn grows(&self) -> bool {
        self.0.grows()
    }

    fn has_few_states(&self) -> bool {
        self.0.has_few_states()
    }

    fn describe(&self, (key, op): &Self::Op, ret: Option<&M::Ret>) -> String {
        format!("{key}: {}", self.0.describe(op, ret))
    }

    fn describe_state(&self, state: &M::State) -> String {
        self.0.describe_state(state)
    }
}

impl<M: Precheck> Precheck for Keyed<'_, M> {
    fn precheck(&self, part: &[Entry<'_, Self>]) -> Result<(), Refutation> {
        self.0.precheck(&part.iter().map(|&(span, (_, op), ret)| (span, op, ret)).collect::<Vec<_>>())
    }
}
